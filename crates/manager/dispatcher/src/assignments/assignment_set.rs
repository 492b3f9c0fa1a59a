//! Tracks the assignments sent to an agent and computes incremental updates. Of the node's own
//! assignments, only digests are kept, so that secrets are not duplicated in memory per agent.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use prost::Message;
use prost::bytes::Bytes;
use rustc_hash::FxHashMap;
use swarm_api::assignment_change::Action;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Assignment, AssignmentChange, Node, assignment};
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;

use crate::assignments::cache::Desired;
use crate::assignments::peer_list::{self, PeerList};
use crate::assignments::shared_item::{self, KnownDigests, SharedItem};
use crate::assignments::{AssignmentKey, Scope, removal_assignment};

/// Maximum encoded size of the changes in an incremental message, in bytes. The leader holds a few
/// messages for every node that is slow to receive them.
const MAX_MESSAGE_BYTES: usize = 32 << 10;

/// State of one assignments stream.
#[derive(Debug)]
pub(crate) struct AssignmentSet {
    node_id: IdBuf<Node>,
    /// Hash of each assignment in [`Desired::own`] that the agent has been sent.
    digests: FxHashMap<AssignmentKey, u64>,
    /// The versions that the agent has been sent, from which the patches to later ones are
    /// computed.
    shared: BTreeMap<AssignmentKey, Arc<SharedItem>>,
    /// Number of the last peer list change sent.
    last_peer_change: u64,
    /// Version of the last message.
    version: u64,
}

/// A change that is ready to be sent.
enum Outgoing {
    Own(Box<AssignmentChange>),
    /// Encoded for [`AssignmentsMessage::shared_changes`].
    Shared(Bytes),
}

impl Outgoing {
    fn own(change: AssignmentChange) -> Self {
        Self::Own(Box::new(change))
    }

    fn size(&self) -> usize {
        match self {
            Self::Own(change) => change.encoded_len(),
            Self::Shared(encoded) => encoded.len(),
        }
    }
}

/// A message whose shared changes still refer to the copies that all nodes use.
struct QueuedMessage {
    message: AssignmentsMessage,
    shared_changes: Vec<Bytes>,
}

impl QueuedMessage {
    fn assemble(self) -> AssignmentsMessage {
        let shared_changes = match self.shared_changes.as_slice() {
            // A change that exceeds the size limit is alone in its message, and is not copied.
            [change] => change.clone(),
            changes => changes.concat().into(),
        };
        AssignmentsMessage { shared_changes, ..self.message }
    }
}

impl AssignmentSet {
    /// Creates the state for a new stream that continues from `version` of the session's previous
    /// stream.
    pub(crate) fn new(version: u64, node_id: &Id<Node>) -> AssignmentSet {
        AssignmentSet {
            node_id: node_id.to_owned(),
            digests: FxHashMap::default(),
            shared: BTreeMap::new(),
            last_peer_change: 0,
            version,
        }
    }

    /// Returns the version of the last message.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Builds the first message of a stream. It describes the complete set, but contains only the
    /// digests of the items that are `known` to the node.
    pub(crate) fn complete_message(
        &mut self,
        desired: Desired,
        peers: &PeerList,
        known: &KnownDigests,
    ) -> AssignmentsMessage {
        let Desired { mut own, shared } = desired;

        let mut retained_digests = Vec::new();
        let mut shared_changes = peers.unknown_peers(known, &mut retained_digests);
        for item in shared.values() {
            if known.contains(item.digest()) {
                retained_digests.push(item.digest());
            } else {
                shared_changes.extend_from_slice(&item.change_from(None));
            }
        }

        self.digests = own.iter_mut().map(|(key, item)| (key.clone(), digest(item))).collect();
        self.shared = shared;
        self.last_peer_change = peers.last_change();
        self.version += 1;

        let mut changes = vec![peer_list::remove_self_change(&self.node_id)];
        changes.extend(own.into_values().map(update_change));
        AssignmentsMessage {
            r#type: Type::Complete.into(),
            applies_to: 0,
            results_in: self.version,
            changes,
            shared_changes: shared_changes.into(),
            retained_digests,
            state_version: None,
        }
    }

    /// Returns the messages that update the agent to `desired` within `scope`. Peers come first,
    /// then updates in dependency order, and then removals in reverse order.
    ///
    /// The shared changes are copied only when their message is taken from the iterator. Otherwise
    /// the leader would hold a copy of all changed endpoints for each node that is slow to receive.
    pub(crate) fn incremental_messages(
        &mut self,
        scope: &Scope,
        desired: Desired,
        peers: &mut PeerList,
    ) -> impl Iterator<Item = AssignmentsMessage> + use<> {
        let mut changes = if scope.all || scope.peers { self.peer_changes(peers) } else { vec![] };

        let mut removed = self.stale_keys(scope, &desired.own);
        removed.extend(self.stale_shared_keys(scope, &desired));
        // Keys sort in dependency order. Reverse it, so that a task is removed before what it uses.
        removed.sort_unstable_by(|a, b| b.cmp(a));

        changes.extend(self.updates(desired));
        for key in removed {
            self.digests.remove(&key);
            self.shared.remove(&key);
            let assignment = Some(removal_assignment(&key));
            let removal =
                AssignmentChange { action: Action::Remove.into(), assignment, patch: None };
            changes.push(Outgoing::own(removal));
        }

        self.split_into_messages(changes).into_iter().map(QueuedMessage::assemble)
    }

    /// Returns the unsent peer changes.
    fn peer_changes(&mut self, peers: &mut PeerList) -> Vec<Outgoing> {
        let after = std::mem::replace(&mut self.last_peer_change, peers.last_change());
        if after == peers.last_change() {
            return Vec::new();
        }

        let mut changes = vec![Outgoing::Shared(peers.changes_since(after))];
        // All nodes receive the same encoded list, which may therefore contain the node itself.
        if peers.changed_since(&self.node_id, after) {
            changes.push(Outgoing::own(peer_list::remove_self_change(&self.node_id)));
        }
        changes
    }

    /// Records `desired` as sent, and returns the changes that this requires, in dependency order.
    fn updates(&mut self, desired: Desired) -> Vec<Outgoing> {
        let mut updates = Vec::new();

        for (key, mut item) in desired.own {
            let digest = digest(&mut item);
            if self.digests.get(&key) != Some(&digest) {
                self.digests.insert(key.clone(), digest);
                updates.push((key, Outgoing::own(update_change(item))));
            }
        }

        for (key, item) in desired.shared {
            match self.shared.get_mut(&key) {
                // The cache may have computed an equal version again. Do not retain the old copy.
                Some(sent) if sent.digest() == item.digest() => *sent = item,
                _ => {
                    let sent = self.shared.insert(key.clone(), Arc::clone(&item));
                    updates.push((key, Outgoing::Shared(item.change_from(sent.as_deref()))));
                }
            }
        }

        updates.sort_by(|(a, _), (b, _)| a.cmp(b));
        updates.into_iter().map(|(_, update)| update).collect()
    }

    /// Like [`Self::stale_keys`], for the shared items.
    fn stale_shared_keys(&self, scope: &Scope, desired: &Desired) -> Vec<AssignmentKey> {
        if !scope.covers_shared_items() {
            return Vec::new();
        }

        let covered = self.shared.keys().filter(|key| scope.covers(key));
        covered.filter(|key| !desired.shared.contains_key(*key)).cloned().collect()
    }

    /// Returns the keys within `scope` that were sent but are no longer in `desired`.
    fn stale_keys(
        &self,
        scope: &Scope,
        desired: &BTreeMap<AssignmentKey, Assignment>,
    ) -> Vec<AssignmentKey> {
        let covers_only_tasks = !scope.all
            && !scope.node_assignments
            && !scope.http
            && scope.certificates.is_empty()
            && scope.services.is_empty();

        // In this common case, look up the few changed tasks instead of scanning all assignments.
        if covers_only_tasks {
            let tasks = scope.tasks.iter().map(|id| AssignmentKey::Task(id.clone()));
            return tasks
                .chain(scope.dependencies.iter().cloned())
                .filter(|key| !desired.contains_key(key) && self.digests.contains_key(key))
                .collect();
        }

        self.digests
            .keys()
            .filter(|key| scope.covers(key) && !desired.contains_key(*key))
            .cloned()
            .collect()
    }

    /// Returns whether the set of networks in `desired` differs from the set that was sent.
    pub(crate) fn networks_differ(&self, desired: &BTreeMap<AssignmentKey, Assignment>) -> bool {
        let sent_count = self.digests.keys().filter(|key| key.is_network()).count();
        let mut networks = desired.keys().filter(|key| key.is_network());
        networks.clone().count() != sent_count
            || networks.any(|key| !self.digests.contains_key(key))
    }

    /// Returns whether the port handovers in `desired` differ from those that were sent.
    pub(crate) fn port_handovers_differ(
        &self,
        desired: &BTreeMap<AssignmentKey, Assignment>,
    ) -> bool {
        let key = AssignmentKey::PortHandovers;
        desired.get(&key).map(shared_item::digest) != self.digests.get(&key).copied()
    }

    /// Packs the changes, in order, into messages of at most [`MAX_MESSAGE_BYTES`]. Within a
    /// message, the shared changes move to the front, which is harmless: the agent applies a whole
    /// message before it acts on any of it.
    fn split_into_messages(&mut self, changes: Vec<Outgoing>) -> Vec<QueuedMessage> {
        let mut messages = Vec::new();
        let mut changes = changes.into_iter().peekable();

        while changes.peek().is_some() {
            let mut message = self.next_message();
            let mut shared_changes = Vec::new();
            let mut size = 0;

            // A change that exceeds the limit gets a separate message.
            while let Some(change) =
                changes.next_if(|change| size == 0 || size + change.size() <= MAX_MESSAGE_BYTES)
            {
                size += change.size();
                match change {
                    Outgoing::Own(change) => message.changes.push(*change),
                    Outgoing::Shared(encoded) => shared_changes.push(encoded),
                }
            }

            messages.push(QueuedMessage { message, shared_changes });
        }
        messages
    }

    /// Returns an empty incremental message with the next version.
    fn next_message(&mut self) -> AssignmentsMessage {
        let applies_to = self.version;
        self.version += 1;
        AssignmentsMessage {
            r#type: Type::Incremental.into(),
            applies_to,
            results_in: self.version,
            ..AssignmentsMessage::default()
        }
    }
}

fn update_change(assignment: Assignment) -> AssignmentChange {
    AssignmentChange { action: Action::Update.into(), assignment: Some(assignment), patch: None }
}

/// Hashes an assignment, excluding agent-reported and manager-only fields so that they do not
/// trigger updates. Leaves `item` unchanged.
fn digest(item: &mut Assignment) -> u64 {
    let Some(assignment::Item::Task(task)) = &mut item.item else {
        return shared_item::digest(&*item);
    };

    // Take the fields out and put them back, which is cheaper than cloning the task.
    let meta = task.meta.take();
    let status = task.status.take();
    let spec_version = take(&mut task.spec_version);
    let start_after = task.start_after.take();
    let running_since = task.running_since.take();
    let canary = take(&mut task.canary);

    let digest = shared_item::digest(&*task);

    task.meta = meta;
    task.status = status;
    task.spec_version = spec_version;
    task.start_after = start_after;
    task.running_since = running_since;
    task.canary = canary;
    digest
}
