//! The members' knowledge of each other in addition to the Raft protocol.
//!
//! Every request and response carries the sender's [`PeerStatus`]. It reveals a reverted disk
//! (`reversion`), and provides the facts from which the leader's `health` check decides on a
//! handover.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use rand::RngExt;
use tokio::sync::watch;
use tokio::time::Instant;

use super::LogId;
use super::election_timer::ElectionTimer;
use super::fork::{Forked, ForkedPeer};
use super::log::Log;
use super::reversion::{Progress, Promises};
use super::wire;
use super::wire::{Envelope, LeaderComplaint, PeerStatus, StampsVersion};
use crate::member::Member;
use crate::tables::subscription::Publisher;
use crate::transport::{RaftRpc, Transport, TransportError};

/// Duration of a log write from which the disk counts as stalled, in election timeouts.
const DISK_STALL_FACTOR: u32 = 3;
/// Time for which a member reports that it was reverted.
const REVERT_NOTICE: Duration = Duration::from_secs(3600);

/// The connections to the other members, and their latest statuses.
pub(crate) struct Peers {
    raft_id: u64,
    /// Random number that distinguishes this process from a clone with the same Raft ID.
    pub(crate) instance: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) log: Log,
    pub(super) publisher: Arc<Publisher>,
    timer: ElectionTimer,
    pub(crate) startup: watch::Sender<Startup>,
    state: Mutex<State>,
}

/// Progress of the first round of probes, which reveals a revert or a clone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Startup {
    /// The member neither votes nor follows yet.
    Probing,
    /// Some peers have not responded, but the group may need this member.
    Overdue,
    Done,
}

#[derive(Default)]
pub(crate) struct State {
    /// By Raft ID.
    pub(crate) records: BTreeMap<u64, PeerRecord>,
    pub(crate) promises: Promises,
    reverted_at: Option<Instant>,
    /// The members that have applied another history, by Raft ID.
    pub(super) forked: BTreeMap<u64, ForkedPeer>,
    /// Set while this member receives heartbeats from a leader that it cannot call.
    pub(crate) complaint: Option<LeaderComplaint>,
    /// Raft IDs of the members to which this one cannot open a new connection.
    pub(crate) rejected_by: BTreeSet<u64>,
    /// A leader that has responded to a probe while this member received no heartbeats.
    pub(crate) found_leader: Option<FoundLeader>,
    /// If this process is a clone, the address of the original. Never reset, because the clone
    /// would otherwise take over as soon as the original restarts.
    pub(crate) original_addr: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FoundLeader {
    pub(crate) member: Member,
    pub(crate) term: u64,
}

/// The knowledge about one peer.
#[derive(Debug, Clone, Default)]
pub(crate) struct PeerRecord {
    /// The version of the stamps in its last message.
    stamps_version: StampsVersion,
    pub(crate) complaint: Option<LeaderComplaint>,
    /// Raft IDs of the members to which it cannot open a new connection.
    pub(crate) rejected_by: Vec<u64>,
    pub(crate) is_disk_stalled: bool,
    pub(crate) was_reverted: bool,
    /// Has another strong reference for each snapshot that is being sent to it.
    pub(crate) snapshot_transfers: Arc<()>,
    /// Time of its last request.
    pub(crate) called_at: Option<Instant>,
    /// Address of a clone of the peer, and the time of that clone's last probe.
    pub(crate) last_clone: Option<(String, Instant)>,
}

impl Peers {
    pub(crate) fn new(
        raft_id: u64,
        transport: Arc<dyn Transport>,
        log: Log,
        publisher: Arc<Publisher>,
        timer: ElectionTimer,
    ) -> Self {
        // The entry for this member's own ID is the progress that it lost in an earlier revert.
        let promises = Promises::resume(log.witnessed().get(&raft_id).copied());
        Self {
            raft_id,
            instance: rand::rng().random(),
            transport,
            log,
            publisher,
            timer,
            startup: watch::Sender::new(Startup::Probing),
            state: Mutex::new(State { promises, ..State::default() }),
        }
    }

    /// Locks the state. No other lock may be taken while it is held.
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Sends an RPC together with this member's status, and records the status in the response.
    pub(crate) async fn call(
        &self,
        target: &Member,
        rpc: RaftRpc,
        mut body: Vec<u8>,
    ) -> Result<Vec<u8>, TransportError> {
        let mut status = self.status(target.raft_id);
        status.is_from_leader = matches!(rpc, RaftRpc::Append);

        // Concatenated protobuf messages decode as one, so the status can be appended to any
        // request.
        body.extend(Envelope { status: Some(status) }.encode_to_vec());

        let response = self.transport.call(target, rpc, body).await?;

        if let Ok(Envelope { status: Some(status) }) = wire::decode(&response, "status") {
            self.check_history(&status).map_err(|error| TransportError::Failed {
                addr: target.addr.clone(),
                reason: error.to_string(),
            })?;

            // Unlike a request, a response shows that neither side has found a fork.
            self.state().forked.remove(&status.raft_id);
            self.record_status(&status, |record| {
                record.complaint.clone_from(&status.complaint);
                record.rejected_by.clone_from(&status.rejected_by);
                record.was_reverted = status.was_reverted;
            });
        }
        Ok(response)
    }

    /// Appends this member's status to an encoded response for the member `target`.
    pub(crate) fn attach_status(&self, target: u64, response: &mut Vec<u8>) {
        response.extend(Envelope { status: Some(self.status(target)) }.encode_to_vec());
    }

    /// Returns the encoded response for the member `target`, which has another history.
    pub(crate) fn reject_history(&self, target: u64) -> Vec<u8> {
        let status = PeerStatus { has_rejected_history: true, ..self.status(target) };
        Envelope { status: Some(status) }.encode_to_vec()
    }

    /// Returns the status to send to the member `target`.
    fn status(&self, target: u64) -> PeerStatus {
        // Peers treat any regression as a revert, so report only progress that neither a crash nor
        // a new leader can undo.
        let progress = self.log.durable_progress().irrevocable();
        let is_disk_stalled = self.is_disk_stalled();
        let witnessed = self.log.witnessed();

        // The stamps of all nodes are large, so they are sent only if the peer's are outdated.
        let known = self.state().records.get(&target).map(|record| record.stamps_version);
        let stamps = self.log.stamps_after(known.unwrap_or_default());
        let stamps_version = Some(self.log.stamps_version());
        let terms = Some(self.publisher.view().recent_terms());
        let has_leader = self.timer.has_live_leader();

        let state = self.state();
        PeerStatus {
            raft_id: self.raft_id,
            target,
            progress: Some(progress.into()),
            seen: witnessed.get(&target).copied().map(Into::into),
            complaint: state.complaint.clone(),
            rejected_by: state.rejected_by.iter().copied().collect(),
            is_disk_stalled,
            was_reverted: state.reverted_at.is_some_and(|at| at.elapsed() < REVERT_NOTICE),
            group: witnessed.iter().map(|(id, progress)| (*id, (*progress).into())).collect(),
            is_from_leader: false,
            stamps_version,
            stamps,
            terms,
            has_rejected_history: false,
            has_leader,
        }
    }

    /// Records the status in a request. After an error, the request must be ignored.
    pub(crate) fn record_request(&self, status: &PeerStatus) -> Result<(), Forked> {
        self.check_history(status)?;
        self.record_status(status, |record| record.called_at = Some(Instant::now()));
        Ok(())
    }

    /// Records a peer's status, and checks whether it reveals a revert of this member's disk.
    /// `update` sets the fields that differ between requests and responses.
    fn record_status(&self, status: &PeerStatus, update: impl FnOnce(&mut PeerRecord)) {
        // A member's own ID is the sender only if it probes its former address for an original.
        if status.raft_id == self.raft_id {
            return;
        }

        let current = self.log.progress();
        self.log.witness(status.raft_id, status.progress.unwrap_or_default().into());
        self.record_hearsay(status);

        let mut state = self.state();
        let record = state.records.entry(status.raft_id).or_default();
        record.is_disk_stalled = status.is_disk_stalled;
        record.stamps_version = status.stamps_version.unwrap_or_default();
        update(record);

        let seen = Progress::from(status.seen.unwrap_or_default());
        if state.promises.compare(current, seen) {
            state.reverted_at = Some(Instant::now());
            tracing::warn!(
                term = current.term,
                index = current.last.map(|last| last.index),
                former_term = seen.term,
                former_index = seen.last.map(|last| last.index),
                "this manager's disk has returned to an earlier state; resynchronizing"
            );
        }

        // A restart before the log is restored must not forget the revert.
        let lost = state.promises.lost();
        drop(state);
        if let Some(lost) = lost {
            self.log.witness(self.raft_id, lost);
        }
    }

    /// Records the progress that the sender has seen of third members. Followers rarely call each
    /// other, but must recognize each other's revert after the leader has failed.
    fn record_hearsay(&self, status: &PeerStatus) {
        if let Some(stamps) = &status.stamps {
            self.log.adopt_stamps(stamps);
        }

        let known = self.log.witnessed();
        for (id, progress) in &status.group {
            // Only the leader introduces members, or a removed one would be passed around forever.
            if *id != self.raft_id && (status.is_from_leader || known.contains_key(id)) {
                self.log.witness(*id, (*progress).into());
            }
        }
    }

    /// Marks a snapshot transfer to the member `target`, until the result is dropped.
    pub(crate) fn begin_snapshot(&self, target: u64) -> Arc<()> {
        Arc::clone(&self.state().records.entry(target).or_default().snapshot_transfers)
    }

    pub(crate) fn is_sending_snapshot(&self, target: u64) -> bool {
        let state = self.state();
        state
            .records
            .get(&target)
            .is_some_and(|record| Arc::strong_count(&record.snapshot_transfers) > 1)
    }

    /// Returns whether a write to this member's log has been in progress for seconds.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.log.write_duration() >= self.timer.election_timeout() * DISK_STALL_FACTOR
    }

    /// Waits until the peers have had the chance to reveal that this member is reverted or a clone.
    pub(crate) async fn wait_until_admitted(&self) {
        // The sender is a field of `self`, so the wait cannot fail.
        let _ = self.startup.subscribe().wait_for(|startup| *startup != Startup::Probing).await;
    }

    /// Returns whether this member may vote, or ask for votes, in `term` for a log that ends at
    /// `last`. A pre-vote binds no member to a term, so only the log matters for it.
    pub(crate) async fn allows_vote(
        &self,
        term: u64,
        last: Option<LogId>,
        is_pre_vote: bool,
    ) -> bool {
        self.wait_until_admitted().await;
        let current = self.log.progress();
        if self.log.is_abandoned() {
            return false;
        }

        let state = self.state();

        // A clone shares the original's Raft ID, so that member could vote twice in a term.
        if state.original_addr.is_some() {
            return false;
        }
        if is_pre_vote {
            state.promises.accepts_log(current, last)
        } else {
            state.promises.allows_vote(current, term, last)
        }
    }
}
