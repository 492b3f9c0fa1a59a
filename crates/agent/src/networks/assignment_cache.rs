//! On-disk cache of the latest network assignments and configs, used when the daemon starts while no
//! manager is reachable. DNS resolution, network repair and the restart of tasks after a reboot
//! depend on it until a session is established. The cache contains no secrets.
//!
//! The file is a log of assignment messages: one complete message followed by incremental changes.
//! It is written before the kernel is updated, so it is never older than the kernel state. Changes
//! are not synced, because a power loss also discards the kernel state. The next message from the
//! managers replaces a corrupt file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::{Assignment, AssignmentChange, ConfigAssignment};
use swarm_rpc::AssignmentsMessage;
use swarm_rpc::assignments_message::Type;

use crate::assignment::Assignments;

/// The file is rewritten once the appended changes exceed both this size in bytes and the size of
/// the first message.
const MIN_COMPACTION_SIZE: usize = 256 << 10;

/// Assignment cache file. Reads and writes are blocking.
#[derive(Debug)]
pub struct AssignmentCache {
    path: PathBuf,
    file: Option<CacheFile>,
}

/// State of the file after the last write.
#[derive(Debug)]
struct CacheFile {
    assignments: Assignments,
    file: File,
    /// Length of the first message, in bytes.
    base_len: usize,
    /// Total length of the appended changes, in bytes.
    appended_len: usize,
}

impl AssignmentCache {
    /// Creates a cache at `path`. The first write replaces an existing file.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), file: None }
    }

    /// Reads the cached networks, endpoints, policies, peers and configs. Returns `None` if the file
    /// is missing or has no valid message.
    pub fn read(&self) -> Option<Assignments> {
        let bytes = match fs::read(&self.path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "failed to read assignment cache");
                return None;
            }
        };

        let mut assignments = Assignments::default();
        let mut remaining = bytes.as_slice();
        let has_base =
            take_message(&mut remaining).is_some_and(|base| assignments.apply(base).is_ok());
        if !has_base {
            let path = self.path.display();
            tracing::warn!(
                %path,
                "ignoring corrupt assignment cache; waiting for assignments from the managers"
            );
            return None;
        }

        // Stop at a partially written change, which was never applied to the kernel.
        while let Some(change) = take_message(&mut remaining) {
            if assignments.apply(change).is_err() {
                break;
            }
        }
        Some(assignments)
    }

    /// Writes the changes since the previous call.
    pub fn write(&mut self, assignments: &Assignments) {
        // Taking the file leaves `None` after a failure, so the next call rewrites it.
        let result = match self.file.take() {
            Some(file) if file.can_append(assignments) => file.append(assignments),
            _ => self.rewrite(assignments),
        };

        match result {
            Ok(file) => self.file = Some(file),
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "failed to write assignment cache");
            }
        }
    }

    fn rewrite(&self, assignments: &Assignments) -> io::Result<CacheFile> {
        let changes = diff_assignments(&Assignments::default(), assignments);
        let bytes = encode(Type::Complete, changes);
        let file = swarm_disk::write_atomic(&self.path, 0o600, &bytes)?;
        Ok(CacheFile {
            assignments: assignments.clone(),
            file,
            base_len: bytes.len(),
            appended_len: 0,
        })
    }
}

impl CacheFile {
    /// Returns `false` if the file is due for compaction, or has a config that must leave the disk.
    fn can_append(&self, assignments: &Assignments) -> bool {
        self.appended_len < self.base_len.max(MIN_COMPACTION_SIZE)
            && self.assignments.configs.keys().all(|id| assignments.configs.contains_key(id))
    }

    fn append(mut self, assignments: &Assignments) -> io::Result<Self> {
        let changes = diff_assignments(&self.assignments, assignments);
        if !changes.is_empty() {
            let bytes = encode(Type::Incremental, changes);
            self.file.write_all(&bytes)?;
            self.appended_len += bytes.len();
        }
        self.assignments = assignments.clone();
        Ok(self)
    }
}

/// Encodes a length-prefixed message, followed by a checksum of the prefix and the message.
fn encode(kind: Type, changes: Vec<AssignmentChange>) -> Vec<u8> {
    let message =
        AssignmentsMessage { r#type: kind.into(), changes, ..AssignmentsMessage::default() };
    let mut bytes = message.encode_length_delimited_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Decodes and consumes the first message in `input`. Returns `None` if the message is incomplete
/// or corrupt. A power loss can leave a partial message or zeros. Without the checksum, zeros would
/// decode as an empty complete message, which removes everything.
fn take_message(input: &mut &[u8]) -> Option<AssignmentsMessage> {
    let mut body = *input;
    let length = prost::decode_length_delimiter(&mut body).ok()?;
    let prefix_len = input.len() - body.len();
    let end = length.checked_add(prefix_len)?;

    let (frame, after) = input.split_at_checked(end)?;
    let (checksum, after) = after.split_first_chunk()?;
    if crc32fast::hash(frame) != u32::from_le_bytes(*checksum) {
        return None;
    }

    *input = after;
    AssignmentsMessage::decode_length_delimited(frame).ok()
}

/// Returns the changes from `old` to `new`.
fn diff_assignments(old: &Assignments, new: &Assignments) -> Vec<AssignmentChange> {
    let mut changes = diff(&old.networks, &new.networks, Item::Network);
    changes.extend(diff(&old.network_nodes, &new.network_nodes, Item::NetworkNodes));
    changes.extend(diff(&old.endpoints, &new.endpoints, Item::Endpoint));
    changes.extend(diff(&old.network_policies, &new.network_policies, Item::NetworkPolicy));
    changes.extend(diff(&old.peers, &new.peers, Item::Peer));

    // A removed config needs no change, because the file is rewritten.
    for (id, data) in &new.configs {
        if old.configs.get(id).is_none_or(|old| !Arc::ptr_eq(old, data) && old != data) {
            let is_template = new.config_templates.contains(id);
            let config = ConfigAssignment { id: id.to_string(), data: data.to_vec(), is_template };
            changes.push(change(Action::Update, Item::Config(config)));
        }
    }

    if old.floating != new.floating {
        let action = if new.floating.is_some() { Action::Update } else { Action::Remove };
        changes.push(change(action, Item::Floating(new.floating.clone().unwrap_or_default())));
    }
    if old.port_handovers != new.port_handovers {
        changes.push(change(Action::Update, Item::PortHandovers(new.port_handovers.clone())));
    }
    changes
}

fn diff<K: Ord, T: Clone + PartialEq>(
    old: &BTreeMap<K, Arc<T>>,
    new: &BTreeMap<K, Arc<T>>,
    to_item: fn(T) -> Item,
) -> Vec<AssignmentChange> {
    let mut changes = Vec::new();

    for (id, value) in old {
        if !new.contains_key(id) {
            changes.push(change(Action::Remove, to_item(T::clone(value))));
        }
    }

    for (id, value) in new {
        // Unchanged entries usually share the same `Arc`. After a new session they do not, so fall
        // back to comparing values.
        let is_unchanged =
            old.get(id).is_some_and(|existing| Arc::ptr_eq(existing, value) || existing == value);
        if !is_unchanged {
            changes.push(change(Action::Update, to_item(T::clone(value))));
        }
    }

    changes
}

fn change(action: Action, item: Item) -> AssignmentChange {
    let assignment = Some(Assignment { item: Some(item) });
    AssignmentChange { action: action.into(), assignment, patch: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::id::{Id, IdBuf};
    use swarm_api::{NetworkAssignment, PeerAssignment, Task};
    use swarm_disk::PowerLossRecorder;

    fn network(name: &str) -> Arc<NetworkAssignment> {
        let (id, name) = ("n1".to_owned(), name.to_owned());
        Arc::new(NetworkAssignment { id, name, ..NetworkAssignment::default() })
    }

    #[test]
    fn restores_networks_without_storing_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("networks");
        let assignments = Assignments {
            version: 7,
            networks: [(IdBuf::new("n1"), network("shop"))].into(),
            tasks: [(IdBuf::new("t1"), Arc::new(Task::default()))].into(),
            secrets: [(IdBuf::new("s1"), Arc::new(b"open-sesame".to_vec().into()))].into(),
            ..Assignments::default()
        };
        assert!(AssignmentCache::new(&path).read().is_none());
        AssignmentCache::new(&path).write(&assignments);
        let cached = AssignmentCache::new(&path).read().unwrap();
        assert_eq!(cached.networks, assignments.networks);
        assert!(cached.tasks.is_empty() && cached.secrets.is_empty());
        let bytes = fs::read(&path).unwrap();
        assert!(!bytes.windows(4).any(|part| part == b"open"));
        fs::write(&path, b"\xff\xff").unwrap();
        assert!(AssignmentCache::new(&path).read().is_none());
    }

    #[test]
    fn stores_a_config_only_while_it_is_assigned() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("networks");
        let configs = [(IdBuf::new("c1"), Arc::new(b"listen 80".to_vec().into()))].into();
        let assignments = Assignments { configs, ..Assignments::default() };
        let mut cache = AssignmentCache::new(&path);
        cache.write(&Assignments::default());

        cache.write(&assignments);
        assert_eq!(cache.read().unwrap().configs, assignments.configs);

        cache.write(&Assignments::default());
        assert!(!fs::read(&path).unwrap().windows(6).any(|part| part == b"listen"));
    }

    fn with_network(name: &str) -> Assignments {
        let networks = [(IdBuf::new("n1"), network(name))].into();
        Assignments { networks, ..Assignments::default() }
    }

    #[test]
    fn truncated_change_preserves_earlier_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("networks");
        let (shop, depot) = (with_network("shop"), with_network("depot"));
        let cached = || AssignmentCache::new(&path).read().unwrap().networks;
        let mut cache = AssignmentCache::new(&path);
        cache.write(&shop);
        let base_len = fs::read(&path).unwrap().len();
        cache.write(&depot);
        assert_eq!(cached(), depot.networks);
        let bytes = fs::read(&path).unwrap();
        for length in base_len..bytes.len() {
            fs::write(&path, &bytes[..length]).unwrap();
            assert_eq!(cached(), shop.networks);
            // Some filesystems persist the new file length before the data.
            let zeros = vec![0; bytes.len() - length + 9];
            fs::write(&path, [&bytes[..length], &zeros].concat()).unwrap();
            assert_eq!(cached(), shop.networks, "zeros after {length}");
        }
    }

    #[test]
    fn power_loss_leaves_old_or_new_assignments() {
        let (dir, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let path = dir.path().join("networks");
        let (shop, depot) = (with_network("shop"), with_network("depot"));
        AssignmentCache::new(&path).write(&shop);
        let recorder = PowerLossRecorder::start(dir.path(), copies.path());
        // A restarted daemon rewrites the whole file.
        AssignmentCache::new(&path).write(&depot);
        let read = |copy: PathBuf| AssignmentCache::new(&copy.join("networks")).read().unwrap();
        let cached: Vec<_> = recorder.finish().unwrap().into_iter().map(read).collect();
        let is_new: Vec<bool> =
            cached.iter().map(|assignments| assignments.networks == depot.networks).collect();
        assert_eq!(is_new, [false, false, false, true]);
        assert!(cached[..3].iter().all(|assignments| assignments.networks == shop.networks));
    }

    #[test]
    fn appends_changes_until_compaction_threshold() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("networks");
        let length = || fs::metadata(&path).unwrap().len() as usize;
        let peer = |id: &str| {
            let peer = PeerAssignment { id: id.into(), ..PeerAssignment::default() };
            (IdBuf::new(id), Arc::new(peer))
        };
        let mut assignments = Assignments {
            networks: [(IdBuf::new("n1"), network("shop"))].into(),
            peers: [peer("a"), peer("b")].into(),
            ..Assignments::default()
        };
        let mut cache = AssignmentCache::new(&path);
        cache.write(&assignments);
        let base_len = length();
        cache.write(&assignments);
        assignments.peers.insert(IdBuf::new("a"), peer("a").1);
        cache.write(&assignments);
        assert_eq!(length(), base_len, "unchanged assignments should not be written");
        assignments.peers.remove(Id::new("a"));
        for round in 0..10 {
            assignments.networks.insert(
                IdBuf::new("n1"),
                network(&format!("{round}").repeat(MIN_COMPACTION_SIZE / 8)),
            );
            cache.write(&assignments);
            let cached = AssignmentCache::new(&path).read().unwrap();
            assert!(cached.networks == assignments.networks && cached.peers == assignments.peers);
        }
        assert!(length() < MIN_COMPACTION_SIZE, "file should have been compacted");
    }
}
