//! Replicated state machine that applies committed entries to the tables.
//!
//! The state is held in memory and restored from the snapshot and the subsequent log entries.

use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::Mutex;
use swarm_budget::block_in_place;
use tokio_stream::{Stream, StreamExt};

use super::snapshot::SnapshotFile;
use super::{Command, LogId, Reply, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::tables::apply::{PrecomputedCell, apply};
use crate::tables::change::Commit;
use crate::tables::decode::decode_command;
use crate::tables::state::State;
use crate::tables::subscription::Publisher;
use crate::tables::version::{check_command, unsupported};

/// Commands of at least this size in bytes take long enough to apply that they delay heartbeats.
const LARGE_COMMAND_BYTES: usize = 32 << 10;

/// Tables at a snapshot version. Shares memory with the current tables.
#[derive(Clone)]
pub(crate) struct StateSnapshot(pub(crate) Arc<State>);

impl std::fmt::Debug for StateSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "tables at version {}", self.0.version)
    }
}

type LatestSnapshot = Arc<Mutex<Option<(SnapshotMeta, StateSnapshot)>>>;

/// In-memory Raft state machine.
pub(crate) struct StateMachine {
    state: Arc<State>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
    latest_snapshot: LatestSnapshot,
    file: SnapshotFile,
    publisher: Arc<Publisher>,
    precomputed: PrecomputedCell,
}

impl StateMachine {
    /// Restores the state from the latest snapshot. Blocking.
    pub(crate) fn open(
        file: SnapshotFile,
        publisher: Arc<Publisher>,
        precomputed: PrecomputedCell,
    ) -> io::Result<Self> {
        let mut machine = Self {
            state: Arc::default(),
            last_applied: None,
            membership: StoredMembership::default(),
            latest_snapshot: LatestSnapshot::default(),
            file,
            publisher,
            precomputed,
        };
        if let Some((meta, state)) = machine.file.read()? {
            machine.restore(meta, StateSnapshot(Arc::new(state)));
        }
        Ok(machine)
    }

    /// Returns the index of the last applied entry.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.last_applied.map(|log_id| log_id.index)
    }

    fn restore(&mut self, meta: SnapshotMeta, snapshot: StateSnapshot) {
        self.state = Arc::clone(&snapshot.0);
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        *self.latest_snapshot.lock() = Some((meta, snapshot));
        self.publisher.replace_state(Arc::clone(&self.state));
    }

    fn apply_command(&mut self, log_id: LogId, command: &Command) -> io::Result<Reply> {
        let index = log_id.index;
        let position = (log_id.leader_id.term, index);
        let applied = match self.precomputed.take(position, &command.0, &self.state) {
            Some(applied) => Ok(applied),
            None => {
                // The command was valid on the leader, so a decode error means that this replica
                // runs an older version and must not continue.
                let command = decode_command(&self.state, &command.0).map_err(|error| {
                    let message = format!("log entry {index}: {error}");
                    io::Error::new(io::ErrorKind::InvalidData, message)
                })?;
                check_command(&command).map_err(unsupported)?;
                apply(&self.state, command, index)
            }
        };

        match applied {
            Ok(applied) => {
                self.state = applied.state;
                self.state.identify_term(&command.0);
                let commit = Commit { version: index, changes: applied.changes };
                self.publisher.commit(Arc::clone(&self.state), commit);
                Ok(Reply(Ok(())))
            }
            Err(error) => {
                self.state.identify_term(&command.0);
                self.advance_version(index);
                Ok(Reply(Err(error)))
            }
        }
    }

    /// Advances the version for an entry that does not modify the tables.
    fn advance_version(&mut self, index: u64) {
        Arc::make_mut(&mut self.state).version = index;
        self.publisher.advance_version(Arc::clone(&self.state));
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = StateSnapshot;
    type SnapshotBuilder = SnapshotWriter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let index = entry.log_id.index;
            if self.last_applied.is_some_and(|last| last.leader_id != entry.log_id.leader_id) {
                Arc::make_mut(&mut self.state).terms.begin(index);
            }

            let reply = match &entry.payload {
                EntryPayload::Normal(command) if command.0.len() >= LARGE_COMMAND_BYTES => {
                    block_in_place(|| self.apply_command(entry.log_id, command))?
                }
                EntryPayload::Normal(command) => self.apply_command(entry.log_id, command)?,
                EntryPayload::Blank => {
                    self.advance_version(index);
                    Reply(Ok(()))
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                    self.advance_version(index);
                    Reply(Ok(()))
                }
            };

            self.last_applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(reply);
            }

            // A replica that catches up applies thousands of entries in one call, so yield to the
            // other tasks of the runtime occasionally.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotWriter {
        let last_membership = self.membership.clone();
        SnapshotWriter {
            meta: SnapshotMeta { last_log_id: self.last_applied, last_membership },
            snapshot: StateSnapshot(Arc::clone(&self.state)),
            latest: Arc::clone(&self.latest_snapshot),
            file: self.file.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: StateSnapshot,
    ) -> io::Result<()> {
        // At startup, openraft reinstalls the snapshot that is already on disk.
        let is_on_disk =
            self.latest_snapshot.lock().as_ref().is_some_and(|(latest, _)| latest == meta);
        if !is_on_disk {
            write_snapshot(&self.file, meta, &snapshot).await?;
        }

        // Restoring frees the previous tables, which takes long if they are large.
        block_in_place(|| self.restore(meta.clone(), snapshot));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let latest = self.latest_snapshot.lock().clone();
        Ok(latest.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot of the tables as of the builder's creation.
pub(crate) struct SnapshotWriter {
    meta: SnapshotMeta,
    snapshot: StateSnapshot,
    latest: LatestSnapshot,
    file: SnapshotFile,
}

impl RaftSnapshotBuilder<Types> for SnapshotWriter {
    type SnapshotData = StateSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        write_snapshot(&self.file, &self.meta, &self.snapshot).await?;

        let meta = self.meta.clone();
        let snapshot = self.snapshot.clone();

        // Replacing the previous snapshot frees the objects that the current tables no longer
        // share with it, which can take long.
        block_in_place(|| {
            let mut latest = self.latest.lock();
            // A newer snapshot may have arrived from the leader during the write.
            if latest.as_ref().is_none_or(|(latest, _)| latest.last_log_id <= meta.last_log_id) {
                *latest = Some((meta.clone(), snapshot.clone()));
            }
        });
        Ok(Snapshot { meta, snapshot })
    }
}

async fn write_snapshot(
    file: &SnapshotFile,
    meta: &SnapshotMeta,
    snapshot: &StateSnapshot,
) -> io::Result<()> {
    let meta = meta.clone();
    let state = Arc::clone(&snapshot.0);
    file.write_with_retry(move |file| file.write(&meta, &state)).await
}
