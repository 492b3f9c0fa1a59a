//! Tracks the assignments sent to an agent and computes incremental updates. Only digests are kept,
//! so that secrets are not duplicated in memory per agent.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::mem::take;

use prost::Message;
use prost::bytes::Bytes;
use rustc_hash::FxHashMap;
use swarm_api::assignment_change::Action;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Assignment, AssignmentChange, Node, assignment};
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;

use super::assignments::{AssignmentKey, Scope, removal_assignment};
use super::peer_list;
use super::peer_list::PeerList;

/// Maximum encoded size of an incremental message in bytes, well below the default receive limit.
const MAX_MESSAGE_BYTES: usize = 2 << 20;

/// State of one assignments stream.
#[derive(Debug)]
pub(super) struct AssignmentSet {
    node_id: IdBuf<Node>,
    /// Hash of each assignment that the agent has been sent.
    digests: FxHashMap<AssignmentKey, u64>,
    /// Number of the last peer list change sent.
    last_peer_change: u64,
    /// Version of the last message.
    version: u64,
}

impl AssignmentSet {
    /// Creates the state for a new stream that continues from `version` of the session's previous
    /// stream.
    pub(super) fn new(version: u64, node_id: &Id<Node>) -> AssignmentSet {
        AssignmentSet {
            node_id: node_id.to_owned(),
            digests: FxHashMap::default(),
            last_peer_change: 0,
            version,
        }
    }

    /// Returns the version of the last message.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Builds the first message of a stream, containing the complete set.
    pub(super) fn complete_message(
        &mut self,
        mut desired: BTreeMap<AssignmentKey, Assignment>,
        peers: &mut PeerList,
    ) -> AssignmentsMessage {
        self.digests = desired.iter_mut().map(|(key, item)| (key.clone(), digest(item))).collect();
        self.version += 1;

        let (shared_changes, exclude_self) = self.peer_changes(peers);
        AssignmentsMessage {
            r#type: Type::Complete.into(),
            applies_to: 0,
            results_in: self.version,
            changes: exclude_self
                .into_iter()
                .chain(desired.into_values().map(update_change))
                .collect(),
            shared_changes,
        }
    }

    /// Returns the unsent peer changes, plus a change that removes the node from its own peer list
    /// if needed.
    fn peer_changes(&mut self, peers: &mut PeerList) -> (Bytes, Option<AssignmentChange>) {
        let after = std::mem::replace(&mut self.last_peer_change, peers.last_change());
        let shared_changes = peers.changes_since(after);

        // All nodes receive the same encoded list, which may therefore contain the node itself.
        if peers.changed_since(&self.node_id, after) {
            (shared_changes, Some(peer_list::remove_self_change(&self.node_id)))
        } else {
            (shared_changes, None)
        }
    }

    /// Returns the messages that update the agent to `desired` within `scope`. Updates are in
    /// dependency order and removals in reverse order.
    pub(super) fn incremental_messages(
        &mut self,
        scope: &Scope,
        desired: BTreeMap<AssignmentKey, Assignment>,
        peers: &mut PeerList,
    ) -> Vec<AssignmentsMessage> {
        let (shared_changes, exclude_self) =
            if scope.all || scope.peers { self.peer_changes(peers) } else { (Bytes::new(), None) };
        let mut removed = self.stale_keys(scope, &desired);
        // Keys sort in dependency order. Reverse it, so that a task is removed before what it uses.
        removed.sort_unstable_by(|a, b| b.cmp(a));

        let mut changes = Vec::with_capacity(desired.len());
        changes.extend(exclude_self);
        for (key, mut item) in desired {
            let digest = digest(&mut item);
            let sent_digest = self.digests.insert(key, digest);
            if sent_digest != Some(digest) {
                changes.push(update_change(item));
            }
        }

        for key in removed {
            self.digests.remove(&key);
            let assignment = Some(removal_assignment(&key));
            changes.push(AssignmentChange { action: Action::Remove.into(), assignment });
        }

        self.split_into_messages(shared_changes, changes)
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
    pub(super) fn networks_differ(&self, desired: &BTreeMap<AssignmentKey, Assignment>) -> bool {
        let sent_count = self.digests.keys().filter(|key| key.is_network()).count();
        let mut networks = desired.keys().filter(|key| key.is_network());
        networks.clone().count() != sent_count
            || networks.any(|key| !self.digests.contains_key(key))
    }

    /// Packs the changes, in order, into messages of at most [`MAX_MESSAGE_BYTES`].
    fn split_into_messages(
        &mut self,
        shared_changes: Bytes,
        changes: Vec<AssignmentChange>,
    ) -> Vec<AssignmentsMessage> {
        let mut messages: Vec<AssignmentsMessage> = Vec::new();
        let mut remaining = MAX_MESSAGE_BYTES.saturating_sub(shared_changes.len());
        let size: usize = changes.iter().map(Message::encoded_len).sum();

        // Usually everything fits in one message, which can take over the vector.
        if shared_changes.is_empty() && !changes.is_empty() && size <= remaining {
            return vec![AssignmentsMessage { changes, ..self.next_message() }];
        }

        // The peer changes go first. The first message is filled up with other changes.
        if !shared_changes.is_empty() {
            messages.push(AssignmentsMessage { shared_changes, ..self.next_message() });
        }

        for change in changes {
            let size = change.encoded_len();
            if size > remaining || messages.is_empty() {
                messages.push(self.next_message());
                remaining = MAX_MESSAGE_BYTES;
            }
            remaining = remaining.saturating_sub(size);
            if let Some(message) = messages.last_mut() {
                message.changes.push(change);
            }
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
    AssignmentChange { action: Action::Update.into(), assignment: Some(assignment) }
}

/// Hashes an assignment, excluding agent-reported and manager-only fields so that they do not
/// trigger updates. Leaves `item` unchanged.
fn digest(item: &mut Assignment) -> u64 {
    let mut hasher = DefaultHasher::new();
    match &mut item.item {
        Some(assignment::Item::Task(task)) => {
            // Take the fields out and put them back, which is cheaper than cloning the task.
            let meta = task.meta.take();
            let status = task.status.take();
            let spec_version = take(&mut task.spec_version);
            let start_after = task.start_after.take();
            let running_since = task.running_since.take();
            let canary = take(&mut task.canary);

            hasher.write(&task.encode_to_vec());

            task.meta = meta;
            task.status = status;
            task.spec_version = spec_version;
            task.start_after = start_after;
            task.running_since = running_since;
            task.canary = canary;
        }
        _ => hasher.write(&item.encode_to_vec()),
    }
    hasher.finish()
}
