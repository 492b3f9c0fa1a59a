//! Current manager addresses: the Raft membership, overridden by addresses announced by managers
//! that have moved. Committing a new address requires a quorum, which may be impossible to form
//! without that address. An announced address therefore takes effect immediately and is persisted
//! across restarts. It is discarded once the membership has a new address.
//!
//! The address book performs no authentication. Callers must record only addresses that a node
//! announced for itself over mutual TLS.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_budget::block_in_place;
use swarm_controller::changes::Signal;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Member, Replica, View};

/// Maximum length of an address (hostname and port), in bytes.
const MAX_ADDRESS_LEN: usize = 260;
/// Maximum number of entries. Real clusters have fewer than ten managers.
const MAX_MANAGERS: usize = 256;

/// Addresses of all managers. Clones share the same state.
#[derive(Clone, Default)]
pub struct AddressBook(Arc<Inner>);

#[derive(Default)]
struct Inner {
    // `None` keeps the addresses in memory only.
    file: Option<PathBuf>,
    entries: Mutex<Entries>,
    /// Held while the file is written. `entries` is not, because Raft's only thread reads it.
    write_lock: Mutex<()>,
}

type Entries = BTreeMap<IdBuf<Node>, AddressEntry>;

/// A manager's address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct AddressEntry {
    addr: String,
    /// Address in the Raft membership when `addr` was announced, or empty if unknown.
    committed_addr: String,
}

impl AddressBook {
    /// Opens an address book that persists announced addresses in `file`. An unreadable file is
    /// ignored, because managers repeat their announcements.
    pub fn open(file: &Path) -> Self {
        let text = match fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => {
                tracing::warn!(file = %file.display(), %error, "failed to read manager addresses");
                String::new()
            }
        };
        let entries = Mutex::new(text.lines().filter_map(parse_line).collect());
        Self(Arc::new(Inner { file: Some(file.to_owned()), entries, write_lock: Mutex::default() }))
    }

    /// Returns the current address of `member`, which may differ from `member.addr`.
    pub fn address(&self, member: &Member) -> String {
        match self.entries().get(&member.node_id) {
            Some(entry) => entry.addr.clone(),
            None => member.addr.clone(),
        }
    }

    /// Returns all node IDs and addresses.
    pub fn addresses(&self) -> Vec<(String, String)> {
        self.entries()
            .iter()
            .map(|(node_id, entry)| (node_id.to_string(), entry.addr.clone()))
            .collect()
    }

    /// Applies the Raft membership. An unchanged membership address does not override a later
    /// announcement.
    pub fn sync_with_members(&self, members: &[Member]) {
        let mut entries = self.entries();
        let before = serialize(&entries);

        entries.retain(|node_id, _| members.iter().any(|m| m.node_id == *node_id));
        for Member { node_id, addr, .. } in members {
            // A changed address in the membership supersedes any announcement.
            let is_unchanged =
                entries.get(node_id).is_some_and(|entry| entry.committed_addr == *addr);
            if !is_unchanged {
                let entry = AddressEntry { addr: addr.clone(), committed_addr: addr.clone() };
                entries.insert(node_id.clone(), entry);
            }
        }

        self.save_if_changed(&before, entries);
    }

    /// Records an address announced by a node. Returns whether the entry changed. Invalid values,
    /// and new nodes while the address book is full, are ignored.
    pub fn record_announcement(&self, node_id: &Id<Node>, addr: &str) -> bool {
        let mut entries = self.entries();
        let is_full = entries.len() >= MAX_MANAGERS && !entries.contains_key(node_id);
        if is_full || !is_valid_field(node_id) || !is_valid_field(addr) {
            return false;
        }

        let before = serialize(&entries);
        let entry = entries.entry(node_id.to_owned()).or_default();
        if entry.addr == addr {
            return false;
        }
        addr.clone_into(&mut entry.addr);
        self.save_if_changed(&before, entries);
        true
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0.entries.lock()
    }

    /// Writes the file if `entries` no longer serialize to `before`. A failure is only logged,
    /// because managers repeat their announcements.
    fn save_if_changed(&self, before: &str, entries: MutexGuard<'_, Entries>) {
        let Some(file) = &self.0.file else { return };
        if *before == serialize(&entries) {
            return;
        }
        drop(entries);

        let result = block_in_place(|| {
            // Read the entries again, so that the last of several writers saves the latest ones.
            let _guard = self.0.write_lock.lock();
            let text = serialize(&self.entries());
            swarm_disk::write_atomic(file, 0o600, text.as_bytes())
        });
        if let Err(error) = result {
            tracing::warn!(file = %file.display(), %error, "failed to save manager addresses");
        }
    }
}

/// Keeps an address book in sync with the Raft membership. Runs on every manager.
pub struct AddressBookSync {
    pub replica: Replica,
    pub address_book: AddressBook,
}

impl Controller for AddressBookSync {
    type Input = ();
    const NAME: &'static str = "address-book";

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn signal(&self) -> Signal {
        Signal::new(self.replica.watch_members())
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let members = self.replica.watch_members().borrow().clone();
        // The list is empty until this manager has joined.
        if !members.is_empty() {
            self.address_book.sync_with_members(&members);
        }
        Ok(Next::on_change())
    }
}

/// Serializes the addresses that differ from the Raft membership.
fn serialize(entries: &Entries) -> String {
    let mut text = String::new();
    for (node_id, AddressEntry { addr, committed_addr }) in entries {
        if addr != committed_addr {
            let committed = if committed_addr.is_empty() { "-" } else { committed_addr };
            text.push_str(&format!("{node_id} {addr} {committed}\n"));
        }
    }
    text
}

/// Parses a line written by [`serialize`]: `NODE_ID ADDR COMMITTED_ADDR`.
fn parse_line(line: &str) -> Option<(IdBuf<Node>, AddressEntry)> {
    let fields: Vec<&str> = line.split(' ').collect();
    let [node_id, addr, committed_addr] = fields[..] else { return None };
    if !is_valid_field(node_id) || !is_valid_field(addr) {
        return None;
    }

    let committed_addr = if committed_addr == "-" { "" } else { committed_addr };
    Some((
        IdBuf::new(node_id.to_owned()),
        AddressEntry { addr: addr.to_owned(), committed_addr: committed_addr.to_owned() },
    ))
}

/// Returns whether `text` can be stored as a field. Spaces and newlines are the file's separators.
fn is_valid_field(text: &str) -> bool {
    !text.is_empty() && text.len() <= MAX_ADDRESS_LEN && text.bytes().all(|b| b.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use swarm_api::id::IdBuf;

    use super::*;

    fn member(node_id: &str, addr: &str) -> Member {
        Member { raft_id: 1, node_id: IdBuf::new(node_id), addr: addr.into() }
    }

    #[test]
    fn announced_address_overrides_until_membership_changes() {
        let address_book = AddressBook::default();
        let old = member("m1", "a:1");
        assert_eq!(address_book.address(&old), "a:1");
        address_book.sync_with_members(std::slice::from_ref(&old));
        assert!(
            address_book.record_announcement(Id::new("m1"), "b:1")
                && !address_book.record_announcement(Id::new("m1"), "b:1")
        );
        // The membership is unchanged.
        address_book.sync_with_members(std::slice::from_ref(&old));
        assert_eq!(address_book.address(&old), "b:1");
        // The membership catches up, then changes again without an announcement.
        address_book.sync_with_members(&[member("m1", "b:1")]);
        address_book.sync_with_members(&[member("m1", "c:1")]);
        assert_eq!(
            address_book.address(&old),
            "c:1",
            "the caller's stale address should be ignored"
        );
        address_book.sync_with_members(&[]);
        assert_eq!(
            (address_book.addresses().len(), address_book.address(&old).as_str()),
            (0, "a:1")
        );
    }

    #[test]
    fn persists_only_announced_addresses() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses");
        let address_book = AddressBook::open(&file);
        address_book.sync_with_members(&[member("m1", "a:1"), member("m2", "a:2")]);
        assert!(!file.exists());
        address_book.record_announcement(Id::new("m2"), "b:2");
        address_book.record_announcement(Id::new("m3"), "b:3");
        let reopened = AddressBook::open(&file);
        assert_eq!(reopened.address(&member("m2", "a:2")), "b:2");
        assert_eq!(reopened.address(&member("m3", "x:3")), "b:3");
        reopened.sync_with_members(&[member("m1", "a:1"), member("m2", "b:2")]);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "");
    }

    #[test]
    fn slow_write_does_not_stall_lookups() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses");
        let address_book = AddressBook::open(&file);

        // A write waits for the lock on its temporary file.
        let stall = fs::File::create(dir.path().join("addresses.part")).unwrap();
        stall.lock().unwrap();

        let (sender, receiver) = mpsc::sync_channel(1);
        let writer = runtime.spawn(async move {
            let reader = address_book.clone();
            tokio::spawn(async move { sender.send(reader.address(&member("m1", "a:1"))) });
            address_book.record_announcement(Id::new("m1"), "b:1");
        });
        let address = receiver.recv_timeout(Duration::from_secs(20));
        drop(stall);

        runtime.block_on(writer).unwrap();
        assert_eq!(address.as_deref(), Ok("b:1"));
        assert_eq!(AddressBook::open(&file).address(&member("m1", "a:1")), "b:1");
    }

    #[test]
    fn rejects_invalid_addresses_and_limits_entries() {
        let address_book = AddressBook::default();
        for bad in ["", "a b", "a:1\nm9 evil:1 -", &"x".repeat(MAX_ADDRESS_LEN + 1)] {
            assert!(!address_book.record_announcement(Id::new("m1"), bad), "{bad}");
        }
        for n in 0..2 * MAX_MANAGERS {
            address_book.record_announcement(Id::new(&format!("m{n}")), "a:1");
        }
        assert_eq!(address_book.addresses().len(), MAX_MANAGERS);
    }
}
