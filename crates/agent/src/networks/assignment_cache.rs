//! The last assignments of networks, on disk: a daemon that starts while no manager answers goes on from them. Without them,
//! containers would find no names, and nothing could be repaired. Holds no secrets.
//!
//! The file is a log of assignments messages: a complete one, then changes. It is written before the kernel is changed, so it is
//! never older than the kernel. Changes are not synced: after a power cut, the kernel has nothing of them either. If the file is
//! damaged, the managers' next message makes up for it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message;
use swarm_api::assignment::Item;
use swarm_api::assignment_change::Action;
use swarm_api::assignments_message::Type;
use swarm_api::{Assignment, AssignmentChange, AssignmentsMessage};

use crate::assignment::{Assignments, ById};

/// The file is written anew when the changes in it are longer than its first message, but not before they have so many bytes.
const MIN_COMPACTION_SIZE: usize = 256 << 10;

/// The file of the cache. Reads and writes block.
#[derive(Debug)]
pub struct AssignmentCache {
    path: PathBuf,
    file: Option<CacheFile>,
}

/// The file as it was written last.
#[derive(Debug)]
struct CacheFile {
    set: Assignments,
    file: File,
    /// Length of the first message, in bytes.
    base_len: usize,
    /// Length of the changes after it, in bytes.
    appended_len: usize,
}

impl AssignmentCache {
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), file: None }
    }

    /// Reads networks, endpoints and peers; `None` if there is no file or nothing in it is readable.
    pub fn read(&self) -> Option<Assignments> {
        let bytes = match fs::read(&self.path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "could not read the cached assignments");
                return None;
            }
        };
        let (mut set, mut rest) = (Assignments::default(), bytes.as_slice());
        let mut next = || set.apply(take_message(&mut rest)?).ok();
        if next().is_none() {
            let path = self.path.display();
            tracing::warn!(
                %path,
                "ignored damaged assignments in the cache: the managers send new ones"
            );
            return None;
        }
        // A change that was not written to its end has not reached the kernel either: those before it count.
        while next().is_some() {}
        Some(set)
    }

    /// Writes what differs from the last call.
    pub fn write(&mut self, set: &Assignments) {
        let result = match self.file.take() {
            Some(file) if file.appended_len < file.base_len.max(MIN_COMPACTION_SIZE) => {
                file.append(set)
            }
            _ => self.rewrite(set),
        };
        match result {
            Ok(file) => self.file = Some(file),
            // The next call writes a whole new file.
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "could not write the assignments to the cache");
            }
        }
    }

    fn rewrite(&self, set: &Assignments) -> io::Result<CacheFile> {
        let changes = changes(&Assignments::default(), set);
        let bytes = encode(Type::Complete, changes);
        let file = swarm_disk::write_atomic(&self.path, 0o600, &bytes)?;
        Ok(CacheFile { set: set.clone(), file, base_len: bytes.len(), appended_len: 0 })
    }
}

impl CacheFile {
    fn append(mut self, set: &Assignments) -> io::Result<Self> {
        let changes = changes(&self.set, set);
        if !changes.is_empty() {
            let bytes = encode(Type::Incremental, changes);
            self.file.write_all(&bytes)?;
            self.appended_len += bytes.len();
        }
        self.set = set.clone();
        Ok(self)
    }
}

/// A message with its length before it, and the checksum of both after it.
fn encode(kind: Type, changes: Vec<AssignmentChange>) -> Vec<u8> {
    let message =
        AssignmentsMessage { r#type: kind.into(), changes, ..AssignmentsMessage::default() };
    let mut bytes = message.encode_length_delimited_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Takes the first message off `rest`. `None` if there is no whole one: a power cut may leave a part of it, or zeros, which would
/// read as a message that removes everything.
fn take_message(rest: &mut &[u8]) -> Option<AssignmentsMessage> {
    let mut body = *rest;
    let length = prost::decode_length_delimiter(&mut body).ok()?;
    let end = length.checked_add(rest.len() - body.len())?;
    let (frame, after) = rest.split_at_checked(end)?;
    let (checksum, after) = after.split_first_chunk()?;
    if crc32fast::hash(frame) != u32::from_le_bytes(*checksum) {
        return None;
    }
    *rest = after;
    AssignmentsMessage::decode_length_delimited(frame).ok()
}

/// The changes from `old` to `new`.
fn changes(old: &Assignments, new: &Assignments) -> Vec<AssignmentChange> {
    let networks = diff(&old.networks, &new.networks, Item::Network);
    let endpoints = diff(&old.endpoints, &new.endpoints, Item::Endpoint);
    let peers = diff(&old.peers, &new.peers, Item::Peer);
    networks.chain(endpoints).chain(peers).collect()
}

fn diff<'a, T: Clone + PartialEq>(
    old: &'a ById<T>,
    new: &'a ById<T>,
    item: fn(T) -> Item,
) -> impl Iterator<Item = AssignmentChange> + 'a {
    // Most are the same allocation. After a new session none is, though most are equal.
    let same = |a: &Arc<T>, b: &Arc<T>| Arc::ptr_eq(a, b) || a == b;
    let removed = old.iter().filter(|(id, _)| !new.contains_key(*id));
    let updated = new
        .iter()
        .filter(move |(id, value)| !old.get(*id).is_some_and(|existing| same(existing, value)));
    let change = move |action: Action, value: &Arc<T>| AssignmentChange {
        action: action.into(),
        assignment: Some(Assignment { item: Some(item(T::clone(value))) }),
    };
    let removed = removed.map(move |(_, value)| change(Action::Remove, value));
    removed.chain(updated.map(move |(_, value)| change(Action::Update, value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::{NetworkAssignment, PeerAssignment, Task};
    use swarm_disk::PowerCutRecorder;

    fn network(name: &str) -> Arc<NetworkAssignment> {
        let (id, name) = ("n1".to_owned(), name.to_owned());
        Arc::new(NetworkAssignment { id, name, ..NetworkAssignment::default() })
    }

    #[test]
    fn restores_networks_without_storing_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("networks");
        let set = Assignments {
            version: 7,
            networks: [("n1".into(), network("shop"))].into(),
            tasks: [("t1".into(), Arc::new(Task::default()))].into(),
            secrets: [("s1".into(), Arc::new(b"open-sesame".to_vec().into()))].into(),
            ..Assignments::default()
        };
        assert!(AssignmentCache::new(&path).read().is_none());
        AssignmentCache::new(&path).write(&set);
        let cached = AssignmentCache::new(&path).read().unwrap();
        assert_eq!(cached.networks, set.networks);
        assert!(cached.tasks.is_empty() && cached.secrets.is_empty());
        let bytes = fs::read(&path).unwrap();
        assert!(!bytes.windows(4).any(|part| part == b"open"));
        fs::write(&path, b"\xff\xff").unwrap();
        assert!(AssignmentCache::new(&path).read().is_none());
    }

    fn with_network(name: &str) -> Assignments {
        let networks = [("n1".into(), network(name))].into();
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
        let first = fs::read(&path).unwrap().len();
        cache.write(&depot);
        assert_eq!(cached(), depot.networks);
        let bytes = fs::read(&path).unwrap();
        for length in first..bytes.len() {
            fs::write(&path, &bytes[..length]).unwrap();
            assert_eq!(cached(), shop.networks);
            // Some file systems give a file its new length before its content.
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
        let cuts = PowerCutRecorder::record(dir.path(), copies.path());
        // A restarted daemon writes the whole file anew.
        AssignmentCache::new(&path).write(&depot);
        let read = |copy: PathBuf| AssignmentCache::new(&copy.join("networks")).read().unwrap();
        let cached: Vec<_> = cuts.finish().unwrap().into_iter().map(read).collect();
        let is_new: Vec<bool> = cached.iter().map(|set| set.networks == depot.networks).collect();
        assert_eq!(is_new, [false, false, false, true]);
        assert!(cached[..3].iter().all(|set| set.networks == shop.networks));
    }

    #[test]
    fn appends_changes_until_compaction_threshold() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("networks");
        let length = || fs::metadata(&path).unwrap().len() as usize;
        let peer = |id: &str| {
            let peer = PeerAssignment { id: id.into(), ..PeerAssignment::default() };
            (id.to_owned(), Arc::new(peer))
        };
        let mut set = Assignments {
            networks: [("n1".into(), network("shop"))].into(),
            peers: [peer("a"), peer("b")].into(),
            ..Assignments::default()
        };
        let mut cache = AssignmentCache::new(&path);
        cache.write(&set);
        let first = length();
        cache.write(&set);
        set.peers.insert("a".into(), peer("a").1);
        cache.write(&set);
        assert_eq!(length(), first, "nothing has changed");
        set.peers.remove("a");
        for round in 0..10 {
            set.networks
                .insert("n1".into(), network(&format!("{round}").repeat(MIN_COMPACTION_SIZE / 8)));
            cache.write(&set);
            let cached = AssignmentCache::new(&path).read().unwrap();
            assert!(cached.networks == set.networks && cached.peers == set.peers);
        }
        assert!(length() < MIN_COMPACTION_SIZE, "it was written anew");
    }
}
