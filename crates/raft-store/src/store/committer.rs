//! Group commit for the replicated store. Transactions are batched while a command is in flight,
//! and the batch becomes the next command.
//!
//! Only one command is in flight at a time. The next batch is built on the expected result of that
//! command and is only proposed if the command succeeds; otherwise its transactions are retried.
//! Each transaction therefore observes all previous ones, even if they share a sync.
//!
//! The first transaction that writes makes a batch *open*, and later ones join it. A task then
//! *closes* it and proposes its command, which is *in flight* until Raft reports the [`Outcome`].
//! An open batch is *abandoned* if its base becomes invalid or one of its callers times out.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use swarm_api::time::UnixTime;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::MAX_COMMAND_BYTES;
use crate::erased_arc::ErasedArc;
use crate::error::StoreError;
use crate::raft::Command;
use crate::raft::consensus::{Consensus, ProposeError, STOPPED_MESSAGE};
use crate::tables::apply::{Precomputed, PrecomputedCell};
use crate::tables::batch::{Batch, FinishedBatch, check_size};
use crate::tables::state::State;
use crate::tables::subscription::Publisher;
use crate::tables::transaction::Transaction;
use crate::tables::view::View;

/// Maximum number of attempts for a transaction that depends on a command that failed. Only
/// membership changes, leader changes and stalled followers cause this, so retries are rare.
const MAX_ATTEMPTS: usize = 8;

/// Maximum command size in bytes, enough for two transactions of the maximum size. A transaction
/// that does not fit in the open batch must run again. With a lower limit, slow orchestrator
/// transactions would be rerun whenever status reports from thousands of agents fill the batch.
const MAX_BATCH_BYTES: usize = 2 * MAX_COMMAND_BYTES;

/// Number of runtime yields without a new transaction before a batch is proposed. More than one is
/// needed, because callers that just received a response may still be preparing their next
/// transaction on another thread.
const IDLE_YIELDS: usize = 3;

/// Time after which a batch stops waiting for more transactions. A steady stream of them would
/// otherwise keep it open until its first callers time out.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(50);

/// Batches transactions and proposes them to Raft.
pub(crate) struct Committer {
    publisher: Arc<Publisher>,
    /// Unset until the replica joins a group.
    pub(super) consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
    precomputed: PrecomputedCell,
    /// Held while one transaction runs, which takes microseconds. An async lock would be slower
    /// because of the wakeup latency.
    queue: Mutex<Queue>,
    /// Held while a command is in flight.
    propose_lock: tokio::sync::Mutex<()>,
    /// Runtime that opened the store. A batch is shared by many callers, so it must not depend on
    /// one caller's runtime.
    runtime: Handle,
}

#[derive(Default)]
struct Queue {
    last_batch_id: u64,
    open: Option<OpenBatch>,
    in_flight: Option<InFlight>,
}

/// Batch that still accepts transactions.
struct OpenBatch {
    id: u64,
    term: u64,
    batch: Batch,
    outcome_tx: OutcomeSender,
}

/// Command that is being replicated.
struct InFlight {
    id: u64,
    term: u64,
    index: u64,
    state: Arc<State>,
    outcome_tx: OutcomeSender,
}

/// Batch that no longer accepts transactions.
struct ClosedBatch {
    term: u64,
    /// `None` if the transactions cancel each other out.
    command: Option<Command>,
    outcome_tx: OutcomeSender,
}

type OutcomeSender = watch::Sender<Option<Outcome>>;

/// Final result of a batch.
#[derive(Clone)]
enum Outcome {
    Applied,
    /// The batch was not applied because its base state was invalidated.
    Retry(StoreError),
    Failed(StoreError),
}

impl From<Result<(), ProposeError>> for Outcome {
    fn from(result: Result<(), ProposeError>) -> Self {
        match result {
            Ok(()) => Self::Applied,
            Err(ProposeError::Retry(error)) => Self::Retry(error),
            Err(ProposeError::Failed(error)) => Self::Failed(error),
        }
    }
}

/// Handle for awaiting the outcome of a batch.
struct PendingBatch {
    id: u64,
    outcome_rx: watch::Receiver<Option<Outcome>>,
}

/// Result of submitting a transaction to the queue.
enum Submission<R, E> {
    /// The transaction was read-only or failed. The result is only valid if its base state is
    /// committed.
    NoWrites(Result<R, E>, Option<PendingBatch>),
    /// The transaction was added to the open batch.
    Joined(R, PendingBatch),
    /// The batch is full, so the transaction must run again in the next batch.
    Full(PendingBatch),
}

/// Result of running a transaction in a batch.
enum Attempt<R, E> {
    NoWrites(Result<R, E>),
    Full,
    Added(R),
}

impl Queue {
    /// Returns the number of transactions in the open batch with this ID.
    fn transaction_count(&self, id: u64) -> usize {
        let open = self.open.as_ref().filter(|open| open.id == id);
        open.map_or(0, |open| open.batch.transaction_count())
    }

    /// Returns the uncommitted batch on which a new transaction in `term` depends.
    fn pending_batch(&self, term: u64) -> Option<PendingBatch> {
        if let Some(open) = self.open.as_ref().filter(|open| open.term == term) {
            return Some(open.pending());
        }
        let in_flight = self.in_flight.as_ref().filter(|in_flight| in_flight.term == term)?;
        Some(PendingBatch { id: in_flight.id, outcome_rx: in_flight.outcome_tx.subscribe() })
    }

    /// Discards the open batch if it matches `predicate`, and sends `outcome` to its callers.
    fn abandon_open_batch(&mut self, predicate: impl FnOnce(&OpenBatch) -> bool, outcome: Outcome) {
        if let Some(open) = self.open.take_if(|open| predicate(open)) {
            open.outcome_tx.send_replace(Some(outcome));
        }
    }
}

impl OpenBatch {
    fn pending(&self) -> PendingBatch {
        PendingBatch { id: self.id, outcome_rx: self.outcome_tx.subscribe() }
    }
}

impl Committer {
    pub(crate) fn new(
        publisher: Arc<Publisher>,
        consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
        precomputed: PrecomputedCell,
    ) -> Arc<Self> {
        Arc::new(Self {
            publisher,
            runtime: Handle::current(),
            consensus,
            precomputed,
            queue: Mutex::default(),
            propose_lock: tokio::sync::Mutex::new(()),
        })
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // The mutex is not poisoned by a transaction that panics, which only aborts its batch.
        self.queue.lock()
    }

    /// Runs `body` until its result is confirmed by a majority. It runs again if the batch that it
    /// was based on fails, or if it does not fit into the open batch.
    pub(crate) async fn transact<R, E: From<StoreError>>(
        self: &Arc<Self>,
        now: UnixTime,
        request_id: Option<&str>,
        mut body: impl FnMut(&mut Transaction) -> Result<R, E>,
    ) -> Result<R, E> {
        let consensus = self.consensus.get().ok_or(StoreError::NotLeader { leader: None })?;
        let mut attempts_left = MAX_ATTEMPTS;

        loop {
            let term = consensus.leader_term().boxed().await?;
            let submission = {
                let mut queue = self.queue();
                // Leadership may have been lost during the wait for the lock.
                if !consensus.is_leader_in(term) {
                    continue;
                }
                self.run_transaction(&mut queue, consensus, term, now, request_id, &mut body)
            };

            let (response, pending, has_writes) = match submission {
                Submission::NoWrites(response, pending) => (response, pending, false),
                Submission::Joined(result, pending) => (Ok(result), Some(pending), true),
                Submission::Full(pending) => {
                    self.wait_for_outcome(consensus, pending).await;
                    continue;
                }
            };

            // Even a transaction without writes has read the batch's writes, which may still fail.
            let mut outcome = match pending {
                Some(pending) => self.wait_for_outcome(consensus, pending).await,
                None => Outcome::Applied,
            };

            // A read-only result is not replicated, so confirm that no other leader has been
            // elected since.
            if !has_writes && matches!(outcome, Outcome::Applied) {
                outcome = consensus.confirm_leadership(term).boxed().await.into();
            }

            match outcome {
                Outcome::Applied => return response,
                Outcome::Failed(error) => return Err(error.into()),
                Outcome::Retry(_) if attempts_left > 1 => attempts_left -= 1,
                Outcome::Retry(error) => return Err(unstable_leadership_error(&error).into()),
            }
        }
    }

    /// Runs `body` in the open batch. If there is none, opens one as soon as `body` writes.
    fn run_transaction<R, E: From<StoreError>>(
        self: &Arc<Self>,
        queue: &mut Queue,
        consensus: &ErasedArc<Consensus>,
        term: u64,
        now: UnixTime,
        request_id: Option<&str>,
        body: &mut impl FnMut(&mut Transaction) -> Result<R, E>,
    ) -> Submission<R, E> {
        queue.abandon_open_batch(|open| open.term != term, retry_outcome("raft term changed"));
        queue.abandon_open_batch(
            |open| open.batch.is_aborted(),
            retry_outcome("another transaction in the batch panicked"),
        );

        let pending = queue.pending_batch(term);
        let Some(open) = &mut queue.open else {
            let mut batch = self.new_batch(queue, consensus, term, now);
            return match run_in_batch(&mut batch, request_id, body) {
                Attempt::NoWrites(response) => Submission::NoWrites(response, pending),
                Attempt::Added(result) => {
                    Submission::Joined(result, self.open_batch(queue, consensus, term, batch))
                }
                // An empty batch has space for any transaction within the size limit, so this one
                // must be too large.
                Attempt::Full => Submission::NoWrites(Err(too_large_error().into()), None),
            };
        };

        match run_in_batch(&mut open.batch, request_id, body) {
            Attempt::NoWrites(response) => Submission::NoWrites(response, pending),
            Attempt::Added(result) => Submission::Joined(result, open.pending()),
            Attempt::Full => Submission::Full(open.pending()),
        }
    }

    /// Creates an empty batch based on the in-flight command's result, or on the current state.
    fn new_batch(&self, queue: &Queue, consensus: &Consensus, term: u64, now: UnixTime) -> Batch {
        if let Some(in_flight) = queue.in_flight.as_ref().filter(|in_flight| in_flight.term == term)
        {
            return Batch::new(View(Arc::clone(&in_flight.state)), in_flight.index + 1, now);
        }

        let base = self.publisher.view();
        let last_index = consensus.last_log_index().max(base.version());
        Batch::new(base, last_index + 1, now)
    }

    /// Opens the batch to other transactions and schedules its proposal.
    fn open_batch(
        self: &Arc<Self>,
        queue: &mut Queue,
        consensus: &ErasedArc<Consensus>,
        term: u64,
        batch: Batch,
    ) -> PendingBatch {
        queue.last_batch_id += 1;
        let id = queue.last_batch_id;

        // The task exits when the command completes, so it does not need to be joined.
        self.runtime.spawn(Arc::clone(self).propose_batch(consensus.clone(), id));
        let open = OpenBatch { id, term, batch, outcome_tx: watch::Sender::new(None) };
        queue.open.insert(open).pending()
    }

    /// Waits for the previous command, proposes the batch and publishes the outcome.
    async fn propose_batch(self: Arc<Self>, consensus: ErasedArc<Consensus>, id: u64) {
        let _guard = self.propose_lock.lock().await;
        self.wait_for_more_transactions(id).await;
        let Some(ClosedBatch { term, command, outcome_tx }) = self.close_batch(id) else { return };

        let outcome = match command {
            Some(command) => consensus.propose(term, command).await,
            None => consensus.confirm_leadership(term).await,
        };
        let outcome = Outcome::from(outcome);

        {
            let mut queue = self.queue();
            queue.in_flight = None;
            if let Outcome::Retry(error) | Outcome::Failed(error) = &outcome {
                // The open batch was based on the result of this failed command.
                queue.abandon_open_batch(|open| open.term == term, Outcome::Retry(error.clone()));
            }
        }
        outcome_tx.send_replace(Some(outcome));
    }

    /// Yields so that the callers of the previous command, which often submit again immediately,
    /// can join this batch. Otherwise the callers would split into two groups whose commands
    /// alternate, which needs more syncs.
    async fn wait_for_more_transactions(&self, id: u64) {
        let mut last_count = 0;
        let mut idle_yields = 0;
        let deadline = Instant::now() + MAX_BATCH_DELAY;
        while idle_yields < IDLE_YIELDS && Instant::now() < deadline {
            tokio::task::yield_now().await;
            let count = self.queue().transaction_count(id);
            if count > last_count {
                idle_yields = 0;
            } else {
                idle_yields += 1;
            }
            last_count = count;
        }
    }

    /// Closes the open batch and marks it as in flight.
    fn close_batch(&self, id: u64) -> Option<ClosedBatch> {
        let mut queue = self.queue();
        let OpenBatch { term, batch, outcome_tx, .. } = queue.open.take_if(|open| open.id == id)?;
        if batch.is_aborted() {
            outcome_tx
                .send_replace(Some(retry_outcome("another transaction in the batch panicked")));
            return None;
        }

        let Some(finished) = batch.finish() else {
            return Some(ClosedBatch { term, command: None, outcome_tx });
        };

        let index = finished.index();
        let command = finished.encode_command();
        let FinishedBatch { base, mut applied, .. } = finished;

        // The next batch is based on this state, so the state machine must find nothing to change.
        applied.state.identify_term(&command);
        let state = Arc::clone(&applied.state);
        let position = (term, index);
        self.precomputed.put(Precomputed { position, command: command.clone(), base, applied });
        queue.in_flight = Some(InFlight { id, term, index, state, outcome_tx: outcome_tx.clone() });
        Some(ClosedBatch { term, command: Some(Command(command)), outcome_tx })
    }

    /// Waits for the outcome of a batch. On timeout, a batch that was not proposed yet is
    /// abandoned.
    async fn wait_for_outcome(
        &self,
        consensus: &ErasedArc<Consensus>,
        mut pending: PendingBatch,
    ) -> Outcome {
        let waited = consensus.commit_timeout;
        if let Ok(result) = timeout(waited, pending.outcome_rx.wait_for(Option::is_some)).await {
            return result.ok().and_then(|outcome| outcome.clone()).unwrap_or_else(stopped_outcome);
        }

        // The wait has timed out. If the batch is still open, abandon it, so that its callers can
        // be sure that nothing was written. If it is in flight, it has no outcome yet and may still
        // be applied, which `Timeout` expresses.
        let not_proposed = Outcome::Failed(consensus.no_quorum_error());
        let mut queue = self.queue();
        queue.abandon_open_batch(|open| open.id == pending.id, not_proposed);
        let outcome = pending.outcome_rx.borrow().clone();
        outcome.unwrap_or(Outcome::Failed(StoreError::Timeout { waited }))
    }
}

/// Runs one transaction in the batch. It is rolled back unless [`Attempt::Added`] is returned.
fn run_in_batch<R, E: From<StoreError>>(
    batch: &mut Batch,
    request_id: Option<&str>,
    body: &mut impl FnMut(&mut Transaction) -> Result<R, E>,
) -> Attempt<R, E> {
    if let Some(request_id) = request_id
        && let Some(version) = batch.request_version(request_id)
    {
        let request_id = request_id.to_owned();
        return Attempt::NoWrites(Err(StoreError::DuplicateRequest { request_id, version }.into()));
    }

    // `begin` fails only for an aborted batch, which `run_transaction` has already abandoned.
    let Some(mut transaction) = batch.begin() else { return Attempt::Full };
    let response = body(&mut transaction);
    let (result, bytes) = match (response, transaction.encoded_size()) {
        (Ok(result), Some(bytes)) => (result, bytes + request_id.map_or(0, str::len)),
        (response, _) => {
            batch.rollback(transaction);
            return Attempt::NoWrites(response);
        }
    };

    if let Err(error) = check_size(bytes, MAX_COMMAND_BYTES) {
        batch.rollback(transaction);
        return Attempt::NoWrites(Err(error.into()));
    }
    if batch.would_exceed(bytes, MAX_BATCH_BYTES) {
        batch.rollback(transaction);
        return Attempt::Full;
    }

    batch.commit(transaction, bytes, request_id);
    Attempt::Added(result)
}

fn too_large_error() -> StoreError {
    StoreError::TooLarge { size: MAX_COMMAND_BYTES, limit: MAX_COMMAND_BYTES }
}

fn stopped_outcome() -> Outcome {
    Outcome::Failed(StoreError::Fatal(STOPPED_MESSAGE.to_owned()))
}

fn retry_outcome(reason: &str) -> Outcome {
    Outcome::Retry(StoreError::Rejected(reason.to_owned()))
}

fn unstable_leadership_error(error: &StoreError) -> StoreError {
    // Report a transient error, so that the caller can retry.
    StoreError::NoQuorum { reason: format!("leadership is unstable ({error})") }
}
