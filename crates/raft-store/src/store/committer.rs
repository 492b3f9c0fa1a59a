//! The replicated half of the store: transactions queue up while a command is on its way to the
//! disks, and become the next command when it has arrived.
//!
//! One command is on its way at a time. The next batch is decided on what that command will leave
//! behind, and sent only if it did: a batch whose base came to nothing is decided again by its
//! callers. So however many transactions share a sync, each sees all before it.

use std::sync::{Arc, OnceLock};

use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use super::MAX_COMMAND_BYTES;
use crate::erased_arc::ErasedArc;
use crate::error::StoreError;
use crate::raft::Command;
use crate::raft::consensus::{Consensus, ProposeError, STOPPED};
use crate::tables::apply::{Precomputed, PrecomputedCell};
use crate::tables::batch::{Batch, FinishedBatch, check_size};
use crate::tables::state::State;
use crate::tables::subscription::Publisher;
use crate::tables::transaction::Transaction;
use crate::tables::view::View;

/// How often a transaction is decided anew because what it was based on came to nothing: only
/// changes of the group or of its leader do that, so once is rare.
const MAX_ATTEMPTS: usize = 8;

/// Bytes of one command. Two transactions of the largest size fit: whoever finds no room decides again, and the passes of a
/// leader, which decide for long, would do so whenever thousands of agents report.
const MAX_BATCH_BYTES: usize = 2 * MAX_COMMAND_BYTES;

/// Turns of the runtime without a newcomer after which a batch is sent off: whoever was answered may
/// be on another thread.
const IDLE_YIELDS: usize = 3;

/// Collects transactions and has them replicated.
pub(crate) struct Committer {
    publisher: Arc<Publisher>,
    // Empty until the replica is in a group.
    consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
    precomputed: PrecomputedCell,
    // Held for one decision at a time, which takes microseconds: whoever slept for it instead would be
    // woken in turn, and waking takes longer.
    queue: Mutex<Queue>,
    // Held while a command is on its way.
    propose_lock: tokio::sync::Mutex<()>,
    // The runtime that opened the store. A batch has transactions of many callers, so it must not wait on the runtime of one.
    runtime: Handle,
}

#[derive(Default)]
struct Queue {
    last_batch_id: u64,
    open: Option<OpenBatch>,
    in_flight: Option<InFlight>,
}

/// The batch that still takes transactions.
struct OpenBatch {
    id: u64,
    term: u64,
    batch: Batch,
    result: OutcomeSender,
}

/// The command on its way.
struct InFlight {
    id: u64,
    term: u64,
    index: u64,
    state: Arc<State>,
    result: OutcomeSender,
}

/// A batch that takes no more transactions.
struct ClosedBatch {
    term: u64,
    /// None if its transactions cancel each other out.
    command: Option<Command>,
    result: OutcomeSender,
}

type OutcomeSender = watch::Sender<Option<Outcome>>;

/// How a batch ended.
#[derive(Clone)]
enum Outcome {
    Applied,
    /// It changed nothing, and what it was decided on is not so.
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

/// Where to learn what becomes of a batch.
struct PendingBatch {
    id: u64,
    result: watch::Receiver<Option<Outcome>>,
}

/// The result of a decision.
enum Step<R, E> {
    /// Nothing to write, or an error. It holds if what it was decided on does.
    Done(Result<R, E>, Option<PendingBatch>),
    Joined(R, PendingBatch),
    /// The batch has no room left: decide again for the next one.
    Full(PendingBatch),
}

/// The result of a decision in a batch.
enum Attempt<R, E> {
    Done(Result<R, E>),
    Full,
    Added(R),
}

impl Queue {
    /// How many transactions are in the open batch of this id.
    fn transaction_count(&self, id: u64) -> usize {
        let open = self.open.as_ref().filter(|open| open.id == id);
        open.map_or(0, |open| open.batch.transactions())
    }

    /// The command on its way that a decision in `term` is based on.
    fn pending(&self, term: u64) -> Option<PendingBatch> {
        if let Some(open) = self.open.as_ref().filter(|open| open.term == term) {
            return Some(open.pending());
        }
        let in_flight = self.in_flight.as_ref().filter(|in_flight| in_flight.term == term)?;
        Some(PendingBatch { id: in_flight.id, result: in_flight.result.subscribe() })
    }

    /// The open batch is no more: its callers decide again.
    fn abandon(&mut self, predicate: impl FnOnce(&OpenBatch) -> bool, outcome: Outcome) {
        if let Some(open) = self.open.take_if(|open| predicate(open)) {
            open.result.send_replace(Some(outcome));
        }
    }
}

impl OpenBatch {
    fn pending(&self) -> PendingBatch {
        PendingBatch { id: self.id, result: self.result.subscribe() }
    }
}

impl Committer {
    pub(crate) fn new(
        publisher: Arc<Publisher>,
        consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
        precomputed: PrecomputedCell,
    ) -> Arc<Self> {
        let (queue, propose_lock) = (Mutex::default(), tokio::sync::Mutex::new(()));
        Arc::new(Self {
            publisher,
            runtime: Handle::current(),
            consensus,
            precomputed,
            queue,
            propose_lock,
        })
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // A decision that panics takes the batch's tables with it: then the batch is lost, not the queue.
        self.queue.lock()
    }

    pub(crate) async fn transact<R, E: From<StoreError>>(
        self: &Arc<Self>,
        now_ns: i64,
        request_id: &str,
        mut body: impl FnMut(&mut Transaction) -> Result<R, E>,
    ) -> Result<R, E> {
        let consensus = self.consensus.get().ok_or(StoreError::NotLeader { leader: None })?;
        let mut attempts = MAX_ATTEMPTS;
        loop {
            let term = consensus.leader_term().boxed().await?;
            let step = {
                let mut queue = self.queue();
                if !consensus.is_leader_in(term) {
                    continue;
                }
                self.run_transaction(&mut queue, consensus, term, (now_ns, request_id), &mut body)
            };
            let (response, pending, has_writes) = match step {
                Step::Done(response, pending) => (response, pending, false),
                Step::Joined(result, pending) => (Ok(result), Some(pending), true),
                Step::Full(pending) => {
                    self.wait_for_outcome(consensus, pending).await;
                    continue;
                }
            };
            let mut outcome = match pending {
                Some(pending) => self.wait_for_outcome(consensus, pending).await,
                None => Outcome::Applied,
            };
            // Nothing of its own is replicated that would show it: another may have led since, and know
            // more.
            if !has_writes && matches!(outcome, Outcome::Applied) {
                outcome = consensus.confirm(term).boxed().await.into();
            }
            match outcome {
                Outcome::Applied => return response,
                Outcome::Failed(error) => return Err(error.into()),
                Outcome::Retry(_) if attempts > 1 => attempts -= 1,
                Outcome::Retry(error) => return Err(unstable_leadership(&error).into()),
            }
        }
    }

    fn run_transaction<R, E: From<StoreError>>(
        self: &Arc<Self>,
        queue: &mut Queue,
        consensus: &ErasedArc<Consensus>,
        term: u64,
        (now_ns, request_id): (i64, &str),
        body: &mut impl FnMut(&mut Transaction) -> Result<R, E>,
    ) -> Step<R, E> {
        queue.abandon(|open| open.term != term, retry("another term has begun"));
        queue.abandon(|open| open.batch.is_aborted(), retry("a transaction beside it died"));
        let pending = queue.pending(term);
        let Some(open) = &mut queue.open else {
            let mut batch = self.new_batch(queue, consensus, term, now_ns);
            return match run_in_batch(&mut batch, request_id, body) {
                Attempt::Done(response) => Step::Done(response, pending),
                Attempt::Added(result) => {
                    Step::Joined(result, self.open_batch(queue, consensus, term, batch))
                }
                // An empty one takes whatever is not too large for any.
                Attempt::Full => Step::Done(Err(too_large().into()), None),
            };
        };
        match run_in_batch(&mut open.batch, request_id, body) {
            Attempt::Done(response) => Step::Done(response, pending),
            Attempt::Added(result) => Step::Joined(result, open.pending()),
            Attempt::Full => Step::Full(open.pending()),
        }
    }

    /// An empty batch on what the command on its way will leave, or on what is there.
    fn new_batch(&self, queue: &Queue, consensus: &Consensus, term: u64, now_ns: i64) -> Batch {
        if let Some(in_flight) = queue.in_flight.as_ref().filter(|in_flight| in_flight.term == term)
        {
            return Batch::new(View(Arc::clone(&in_flight.state)), in_flight.index + 1, now_ns);
        }
        let base = self.publisher.view();
        let last = consensus.last_log_index().max(base.version());
        Batch::new(base, last + 1, now_ns)
    }

    /// Lets others join the batch until its turn comes.
    fn open_batch(
        self: &Arc<Self>,
        queue: &mut Queue,
        consensus: &ErasedArc<Consensus>,
        term: u64,
        batch: Batch,
    ) -> PendingBatch {
        queue.last_batch_id += 1;
        let id = queue.last_batch_id;
        // It ends with the command; when the store is gone nobody waits for it.
        self.runtime.spawn(Arc::clone(self).propose_batch(consensus.clone(), id));
        let open = OpenBatch { id, term, batch, result: watch::Sender::new(None) };
        queue.open.insert(open).pending()
    }

    /// Waits for its turn, proposes the batch, and tells what became of it.
    async fn propose_batch(self: Arc<Self>, consensus: ErasedArc<Consensus>, id: u64) {
        let _guard = self.propose_lock.lock().await;
        self.wait_for_joiners(id).await;
        let Some(ClosedBatch { term, command, result }) = self.close(id) else { return };
        let outcome = match command {
            Some(command) => consensus.propose(term, command).await,
            None => consensus.confirm(term).await,
        };
        let outcome = Outcome::from(outcome);
        {
            let mut queue = self.queue();
            queue.in_flight = None;
            if let Outcome::Retry(error) | Outcome::Failed(error) = &outcome {
                // What has gathered since was decided on what this one would have left.
                queue.abandon(|open| open.term == term, Outcome::Retry(error.clone()));
            }
        }
        result.send_replace(Some(outcome));
    }

    /// Lets those join whom the command before has just answered: they tend to ask again at once, and
    /// one command for all costs the disks less than two that take turns.
    async fn wait_for_joiners(&self, id: u64) {
        let (mut joined, mut idle) = (0, 0);
        while idle < IDLE_YIELDS {
            tokio::task::yield_now().await;
            let count = self.queue().transaction_count(id);
            idle = if count > joined { 0 } else { idle + 1 };
            joined = count;
        }
    }

    /// Makes the open batch the command on its way.
    fn close(&self, id: u64) -> Option<ClosedBatch> {
        let mut queue = self.queue();
        let OpenBatch { term, batch, result, .. } = queue.open.take_if(|open| open.id == id)?;
        if batch.is_aborted() {
            result.send_replace(Some(retry("a transaction beside it died")));
            return None;
        }
        let Some(finished) = batch.finish() else {
            return Some(ClosedBatch { term, command: None, result });
        };
        let (index, command) = (finished.index(), finished.command());
        let FinishedBatch { base, applied, .. } = finished;
        let state = Arc::clone(&applied.state);
        let position = (term, index);
        self.precomputed.put(Precomputed { position, command: command.clone(), base, applied });
        queue.in_flight = Some(InFlight { id, term, index, state, result: result.clone() });
        Some(ClosedBatch { term, command: Some(Command(command)), result })
    }

    /// Waits for what becomes of a batch; one that was never sent off is given up in the end.
    async fn wait_for_outcome(
        &self,
        consensus: &ErasedArc<Consensus>,
        mut pending: PendingBatch,
    ) -> Outcome {
        let waited = consensus.commit_timeout;
        let result = match timeout(waited, pending.result.wait_for(Option::is_some)).await {
            Ok(result) => Some(result.ok().and_then(|outcome| outcome.clone())),
            Err(_) => None,
        };
        if let Some(result) = result {
            return result.unwrap_or_else(stopped);
        }
        let unsent = Outcome::Failed(consensus.no_quorum());
        let mut queue = self.queue();
        queue.abandon(|open| open.id == pending.id, unsent);
        let result = pending.result.borrow().clone();
        result.unwrap_or(Outcome::Failed(StoreError::Timeout { waited }))
    }
}

/// Runs one transaction in the batch; unless it is kept it leaves no trace.
fn run_in_batch<R, E: From<StoreError>>(
    batch: &mut Batch,
    request_id: &str,
    body: &mut impl FnMut(&mut Transaction) -> Result<R, E>,
) -> Attempt<R, E> {
    if let Some(version) = batch.request_applied(request_id) {
        let request_id = request_id.to_owned();
        return Attempt::Done(Err(StoreError::Duplicate { request_id, version }.into()));
    }
    // The caller has seen to it that the batch is not lost.
    let Some(mut transaction) = batch.begin() else { return Attempt::Full };
    let response = body(&mut transaction);
    let (result, bytes) = match (response, transaction.encoded_size()) {
        (Ok(result), Some(bytes)) => (result, bytes + request_id.len()),
        (response, _) => {
            batch.rollback(transaction);
            return Attempt::Done(response);
        }
    };
    if let Err(error) = check_size(bytes, MAX_COMMAND_BYTES) {
        batch.rollback(transaction);
        return Attempt::Done(Err(error.into()));
    }
    if batch.is_full(bytes, MAX_BATCH_BYTES) {
        batch.rollback(transaction);
        return Attempt::Full;
    }
    batch.commit(transaction, bytes, request_id);
    Attempt::Added(result)
}

fn too_large() -> StoreError {
    StoreError::TooLarge { size: MAX_COMMAND_BYTES, limit: MAX_COMMAND_BYTES }
}

fn stopped() -> Outcome {
    Outcome::Failed(StoreError::Fatal(STOPPED.to_owned()))
}

fn retry(reason: &str) -> Outcome {
    Outcome::Retry(StoreError::Rejected(reason.to_owned()))
}

fn unstable_leadership(error: &StoreError) -> StoreError {
    // Passing, unlike a refusal: whoever asks may ask again.
    StoreError::NoQuorum { reason: format!("leadership keeps changing ({error})") }
}
