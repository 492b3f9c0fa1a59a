//! Offline recovery: reads the directory of a stopped replica and creates a new group from saved
//! tables.
//!
//! The tables are only modified through [`amend_view`]. All calls are blocking.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;

use crate::disk::backend;
use crate::disk::backend::Backend;
use crate::disk::database::LogBackend;
use crate::disk::keys::DataKeys;
use crate::disk::seal::Sealer;
use crate::error::StoreError;
use crate::member::Member;
use crate::raft::log::offline;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::wire::Identity;
use crate::raft::{Entry, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use crate::tables::apply::apply;
use crate::tables::decode::decode_command;
use crate::tables::state::State;
use crate::tables::transaction::Transaction;
use crate::tables::version::{check_command, unsupported};
use crate::tables::view::View;

/// State recovered from a stopped replica: its snapshot with all log entries applied. This includes
/// entries not marked as committed locally, because other members may have acknowledged them.
#[derive(Debug, Clone)]
pub struct OfflineReplica {
    /// ID of the node that ran the replica. Empty if it never joined a group.
    pub node_id: IdBuf<Node>,
    /// Highest term observed by the replica.
    pub term: u64,
    /// Term of the last log entry.
    pub last_log_term: u64,
    /// Last persisted commit index. Later entries may or may not have been committed.
    pub commit_index: u64,
    /// Group members according to the log.
    pub members: Vec<Member>,
    /// Recovered tables. Their version is the index of the last entry.
    pub view: View,
}

impl OfflineReplica {
    /// Reads the replica in `dir`. Opening the database may repair it, so pass a copy if the
    /// original must not be modified.
    pub fn read(dir: &Path, data_keys: &DataKeys) -> Result<Self, StoreError> {
        let kind = Backend::default();
        let path = dir.join(kind.file_name());
        if !path.exists() {
            return Err(StoreError::Rejected(format!("no raft log found in {}", dir.display())));
        }

        // redb panics on some kinds of corruption.
        match std::panic::catch_unwind(AssertUnwindSafe(|| Self::replay(kind, dir, data_keys))) {
            Ok(result) => result.map_err(|error| StoreError::Fatal(error.to_string())),
            Err(_) => Err(StoreError::Fatal(format!("{} is corrupted", path.display()))),
        }
    }

    fn replay(kind: Backend, dir: &Path, data_keys: &DataKeys) -> std::io::Result<Self> {
        let sealer = Arc::new(Sealer::new(data_keys)?);
        let backend = backend::open(kind, dir)?;
        let metadata = offline::read_metadata(&*backend, &sealer)?;

        let mut replay = Replay::from_snapshot(SnapshotFile::new(dir, Arc::clone(&sealer)))?;
        if metadata.purged_index > replay.state.version {
            let message = format!("{}: snapshot is older than the log", dir.display());
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
        }

        // Continue after the snapshot. Without one, the version is 0 although entry 0 has not been
        // applied, so start at that entry.
        let next_index = if replay.last_log_id.is_some() || metadata.purged_index > 0 {
            replay.state.version + 1
        } else {
            0
        };
        offline::scan(&*backend, &sealer, next_index, |entry| replay.apply_entry(entry))?;

        let identity = metadata.identity.unwrap_or_default();
        Ok(Self {
            node_id: IdBuf::new(identity.node_id),
            term: metadata.term,
            last_log_term: replay.last_log_id.map_or(0, |last| last.leader_id.term),
            commit_index: metadata.commit_index.max(replay.snapshot_index),
            members: replay.members(),
            view: View(Arc::new(replay.state)),
        })
    }
}

/// Tables that are rebuilt by replaying log entries.
struct Replay {
    state: State,
    last_log_id: Option<LogId>,
    membership: Membership,
    /// Index of the snapshot from which the replay started.
    snapshot_index: u64,
}

impl Replay {
    fn from_snapshot(file: SnapshotFile) -> std::io::Result<Self> {
        let Some((meta, state)) = file.read()? else {
            return Ok(Self {
                state: State::default(),
                last_log_id: None,
                membership: Membership::default(),
                snapshot_index: 0,
            });
        };
        Ok(Self {
            snapshot_index: meta.last_log_id.map_or(0, |last| last.index),
            last_log_id: meta.last_log_id,
            membership: meta.last_membership.membership().clone(),
            state,
        })
    }

    fn apply_entry(&mut self, entry: Entry) -> std::io::Result<()> {
        let index = entry.log_id.index;
        match entry.payload {
            EntryPayload::Blank => self.state.version = index,
            EntryPayload::Membership(membership) => {
                self.membership = membership;
                self.state.version = index;
            }
            EntryPayload::Normal(command) => {
                let command = decode_command(&self.state, &command.0).map_err(|error| {
                    let message = format!("log entry {index}: {error}");
                    std::io::Error::new(std::io::ErrorKind::InvalidData, message)
                })?;
                check_command(&command).map_err(unsupported)?;
                match apply(&self.state, command, index) {
                    Ok(applied) => self.state = State::clone(&applied.state),
                    // A rejected command is a no-op, as it was on the leader.
                    Err(_) => self.state.version = index,
                }
            }
        }

        self.last_log_id = Some(entry.log_id);
        Ok(())
    }

    fn members(&self) -> Vec<Member> {
        self.membership.nodes().map(|(id, address)| address.member(*id)).collect()
    }
}

/// Applies one additional transaction to `view` and increments the version.
pub fn amend_view<E: From<StoreError>>(
    view: &View,
    now: UnixTime,
    mutate: impl FnOnce(&mut Transaction) -> Result<(), E>,
) -> Result<View, E> {
    let index = view.version() + 1;
    // A transaction keeps the unmodified tables and a copy that it writes to.
    let base = view.clone();
    let working = view.clone();
    let mut transaction = Transaction::new(base, working, index, now);

    mutate(&mut transaction)?;

    let has_writes = transaction.encoded_size().is_some();
    if !has_writes {
        return Ok(view.clone());
    }

    let (View(mut state), _) = transaction.into_parts();
    Arc::make_mut(&mut state).version = index;
    Ok(View(state))
}

/// Creates a replica in `dir` that contains `view` and is the only member of a new group. `dir`
/// must be empty and is created if missing. `term` must be greater than any term in which the
/// tables were written. The data is durable when this function returns.
pub fn create_group(
    dir: &Path,
    data_keys: &DataKeys,
    member: &Member,
    term: u64,
    view: &View,
) -> Result<(), StoreError> {
    let kind = Backend::default();
    if dir.join(kind.file_name()).exists() {
        let message = format!("{} already contains a raft log", dir.display());
        return Err(StoreError::Rejected(message));
    }

    write_group(kind, dir, data_keys, member, term, view)
        .map_err(|error| StoreError::Fatal(format!("{}: {error}", dir.display())))
}

/// Writes the snapshot and the log of a group with one member.
fn write_group(
    kind: Backend,
    dir: &Path,
    data_keys: &DataKeys,
    member: &Member,
    term: u64,
    view: &View,
) -> std::io::Result<()> {
    std::fs::create_dir_all(dir)?;
    let sealer = Arc::new(Sealer::new(data_keys)?);

    let log_id =
        LogId::new(openraft::vote::leader_id_std::CommittedLeaderId::new(term), view.version());
    let members = BTreeMap::from([(member.raft_id, member.into())]);
    let membership = Membership::new(vec![BTreeSet::from([member.raft_id])], members)
        .map_err(std::io::Error::other)?;
    let last_membership = StoredMembership::new(Some(log_id), membership);
    let meta = SnapshotMeta { last_log_id: Some(log_id), last_membership };
    SnapshotFile::new(dir, Arc::clone(&sealer)).write(&meta, &view.0)?;

    // Create the log last, because a directory without a log is ignored.
    let backend: Arc<dyn LogBackend> = backend::open(kind, dir)?;
    let identity = Identity { raft_id: member.raft_id, node_id: member.node_id.to_string() };
    offline::initialize(&*backend, &sealer, &identity, &Vote::new(term, member.raft_id))
}
