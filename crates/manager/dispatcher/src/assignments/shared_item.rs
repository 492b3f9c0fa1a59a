//! Assignments that are the same for many nodes: endpoints, HTTP services, peers and the nodes of a
//! network. Each version is hashed and encoded once, so sending it costs a node's stream little
//! more than a copy.
//!
//! The digest of a version depends only on its contents. A node can therefore tell a new leader
//! which versions it has, and is sent only the others.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use prost::bytes::Bytes;
use rustc_hash::FxHashMap;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{
    Assignment, AssignmentChange, AssignmentPatch, EndpointAssignment, HttpServiceAssignment,
    NetworkNodesAssignment,
};
use swarm_rpc::{AssignmentsMessage, patch};

/// Maximum number of patches cached per version. Nodes that keep up all need the same one.
const MAX_CACHED_PATCHES: usize = 16;
/// Maximum number of digests that are read from a request. The other items are sent again.
const MAX_KNOWN_DIGESTS: usize = 200_000;

/// One version of an endpoint, an HTTP service or a network's nodes.
#[derive(Debug)]
pub(crate) struct SharedItem {
    item: Item,
    digest: u64,
    encoded: Bytes,
    /// Encoded changes from earlier versions, by the digests of these.
    patches: Mutex<FxHashMap<u64, Bytes>>,
}

impl SharedItem {
    /// Creates the version of an endpoint that has no digest yet.
    pub(crate) fn endpoint(endpoint: EndpointAssignment) -> Arc<Self> {
        let digest = digest(&endpoint);
        Self::new(Item::Endpoint(EndpointAssignment { digest, ..endpoint }), digest)
    }

    /// Creates the version of an HTTP service that has no digest yet.
    pub(crate) fn http_service(service: HttpServiceAssignment) -> Arc<Self> {
        let digest = digest(&service);
        Self::new(Item::HttpService(HttpServiceAssignment { digest, ..service }), digest)
    }

    /// Creates the version of a network's nodes that has no digest yet.
    pub(crate) fn network_nodes(nodes: NetworkNodesAssignment) -> Arc<Self> {
        let digest = digest(&nodes);
        Self::new(Item::NetworkNodes(NetworkNodesAssignment { digest, ..nodes }), digest)
    }

    fn new(item: Item, digest: u64) -> Arc<Self> {
        let encoded = encode(Action::Update, item.clone(), None);
        Arc::new(Self { item, digest, encoded, patches: Mutex::default() })
    }

    pub(crate) fn item(&self) -> &Item {
        &self.item
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the encoded change that brings a node to this version. `base` is the version that
    /// the node has, if any.
    pub(crate) fn change_from(&self, base: Option<&SharedItem>) -> Bytes {
        let Some(base) = base else { return self.encoded.clone() };

        let mut patches = self.patches.lock();
        if patches.len() >= MAX_CACHED_PATCHES {
            patches.clear();
        }
        let change = patches
            .entry(base.digest)
            .or_insert_with(|| self.encode_patch(base).unwrap_or_else(|| self.encoded.clone()));
        change.clone()
    }

    fn encode_patch(&self, base: &SharedItem) -> Option<Bytes> {
        let (partial, patch) = match (&base.item, &self.item) {
            (Item::Endpoint(old), Item::Endpoint(new)) => {
                let (partial, patch) = patch::diff(old, new)?;
                (Item::Endpoint(partial), patch)
            }
            (Item::HttpService(old), Item::HttpService(new)) => {
                let (partial, patch) = patch::diff(old, new)?;
                (Item::HttpService(partial), patch)
            }
            (Item::NetworkNodes(old), Item::NetworkNodes(new)) => {
                let (partial, patch) = patch::diff(old, new)?;
                (Item::NetworkNodes(partial), patch)
            }
            _ => return None,
        };
        Some(encode(Action::Update, partial, Some(patch)))
    }
}

/// Hashes a message. The result may differ between releases, which only causes it to be sent again.
pub(crate) fn digest<T: Message>(message: &T) -> u64 {
    let mut hasher = DefaultHasher::new();
    // Messages of different types can have the same encoding.
    hasher.write(std::any::type_name::<T>().as_bytes());
    hasher.write(&message.encode_to_vec());
    hasher.finish()
}

/// Encodes a change for [`AssignmentsMessage::shared_changes`]. Several results can be
/// concatenated, because concatenated protobuf messages decode as one that contains all changes.
pub(crate) fn encode(action: Action, item: Item, patch: Option<AssignmentPatch>) -> Bytes {
    let assignment = Some(Assignment { item: Some(item) });
    let changes = vec![AssignmentChange { action: action.into(), assignment, patch }];
    AssignmentsMessage { changes, ..AssignmentsMessage::default() }.encode_to_vec().into()
}

/// The digests of the items that a node claims to have. A false claim affects only that node.
///
/// They are sorted instead of hashed, because the node chooses them.
#[derive(Debug, Default)]
pub(crate) struct KnownDigests(Vec<u64>);

impl KnownDigests {
    pub(crate) fn new(mut digests: Vec<u64>) -> Self {
        digests.truncate(MAX_KNOWN_DIGESTS);
        digests.shrink_to_fit();
        digests.sort_unstable();
        Self(digests)
    }

    pub(crate) fn contains(&self, digest: u64) -> bool {
        self.0.binary_search(&digest).is_ok()
    }
}
