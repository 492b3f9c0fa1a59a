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
use crate::raft::consensus::{Consensus, NotApplied, STOPPED};
use crate::tables::apply::{Precomputed, PrecomputedCell};
use crate::tables::batch::{Batch, Finished, check_size};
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
const IDLE_TURNS: usize = 3;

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
    turn: tokio::sync::Mutex<()>,
    // The runtime that opened the store. A batch has transactions of many callers, so it must not wait on the runtime of one.
    runtime: Handle,
}

#[derive(Default)]
struct Queue {
    opened: u64,
    open: Option<Open>,
    in_flight: Option<InFlight>,
}

/// The batch that still takes transactions.
struct Open {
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
struct Closed {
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
    Again(StoreError),
    Failed(StoreError),
}

impl From<Result<(), NotApplied>> for Outcome {
    fn from(result: Result<(), NotApplied>) -> Self {
        match result {
            Ok(()) => Self::Applied,
            Err(NotApplied::Again(error)) => Self::Again(error),
            Err(NotApplied::Failed(error)) => Self::Failed(error),
        }
    }
}

/// Where to learn what becomes of a batch.
struct Pending {
    id: u64,
    result: watch::Receiver<Option<Outcome>>,
}

/// The result of a decision.
enum Step<R, E> {
    /// Nothing to write, or an error. It holds if what it was decided on does.
    Answer(Result<R, E>, Option<Pending>),
    Joined(R, Pending),
    /// The batch has no room left: decide again for the next one.
    Full(Pending),
}

/// The result of a decision in a batch.
enum Attempt<R, E> {
    Answer(Result<R, E>),
    Full,
    Kept(R),
}

impl Queue {
    /// How many transactions are in the open batch of this id.
    fn joined(&self, id: u64) -> usize {
        let open = self.open.as_ref().filter(|open| open.id == id);
        open.map_or(0, |open| open.batch.transactions())
    }

    /// The command on its way that a decision in `term` is based on.
    fn pending(&self, term: u64) -> Option<Pending> {
        if let Some(open) = self.open.as_ref().filter(|open| open.term == term) {
            return Some(open.pending());
        }
        let in_flight = self.in_flight.as_ref().filter(|in_flight| in_flight.term == term)?;
        Some(Pending { id: in_flight.id, result: in_flight.result.subscribe() })
    }

    /// The open batch is no more: its callers decide again.
    fn abandon(&mut self, id: impl FnOnce(&Open) -> bool, outcome: Outcome) {
        if let Some(open) = self.open.take_if(|open| id(open)) {
            open.result.send_replace(Some(outcome));
        }
    }
}

impl Open {
    fn pending(&self) -> Pending {
        Pending { id: self.id, result: self.result.subscribe() }
    }
}

impl Committer {
    pub(crate) fn new(
        publisher: Arc<Publisher>,
        consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
        precomputed: PrecomputedCell,
    ) -> Arc<Self> {
        let (queue, turn) = (Mutex::default(), tokio::sync::Mutex::new(()));
        Arc::new(Self {
            publisher,
            runtime: Handle::current(),
            consensus,
            precomputed,
            queue,
            turn,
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
        mut decide: impl FnMut(&mut Transaction) -> Result<R, E>,
    ) -> Result<R, E> {
        let consensus = self.consensus.get().ok_or(StoreError::NotLeader { leader: None })?;
        let mut attempts = MAX_ATTEMPTS;
        loop {
            let term = consensus.leading().boxed().await?;
            let step = {
                let mut queue = self.queue();
                if !consensus.leads_in(term) {
                    continue;
                }
                self.decide(&mut queue, consensus, term, (now_ns, request_id), &mut decide)
            };
            let (answer, pending, writes) = match step {
                Step::Answer(answer, pending) => (answer, pending, false),
                Step::Joined(result, pending) => (Ok(result), Some(pending), true),
                Step::Full(pending) => {
                    self.outcome(consensus, pending).await;
                    continue;
                }
            };
            let mut outcome = match pending {
                Some(pending) => self.outcome(consensus, pending).await,
                None => Outcome::Applied,
            };
            // Nothing of its own is replicated that would show it: another may have led since, and know
            // more.
            if !writes && matches!(outcome, Outcome::Applied) {
                outcome = consensus.confirm(term).boxed().await.into();
            }
            match outcome {
                Outcome::Applied => return answer,
                Outcome::Failed(error) => return Err(error.into()),
                Outcome::Again(_) if attempts > 1 => attempts -= 1,
                Outcome::Again(error) => return Err(busy(&error).into()),
            }
        }
    }

    fn decide<R, E: From<StoreError>>(
        self: &Arc<Self>,
        queue: &mut Queue,
        consensus: &ErasedArc<Consensus>,
        term: u64,
        (now_ns, request_id): (i64, &str),
        decide: &mut impl FnMut(&mut Transaction) -> Result<R, E>,
    ) -> Step<R, E> {
        queue.abandon(|open| open.term != term, again("another term has begun"));
        queue.abandon(|open| open.batch.is_lost(), again("a transaction beside it died"));
        let pending = queue.pending(term);
        let Some(open) = &mut queue.open else {
            let mut batch = self.batch(queue, consensus, term, now_ns);
            return match try_in(&mut batch, request_id, decide) {
                Attempt::Answer(answer) => Step::Answer(answer, pending),
                Attempt::Kept(result) => {
                    Step::Joined(result, self.open(queue, consensus, term, batch))
                }
                // An empty one takes whatever is not too large for any.
                Attempt::Full => Step::Answer(Err(too_large().into()), None),
            };
        };
        match try_in(&mut open.batch, request_id, decide) {
            Attempt::Answer(answer) => Step::Answer(answer, pending),
            Attempt::Kept(result) => Step::Joined(result, open.pending()),
            Attempt::Full => Step::Full(open.pending()),
        }
    }

    /// An empty batch on what the command on its way will leave, or on what is there.
    fn batch(&self, queue: &Queue, consensus: &Consensus, term: u64, now_ns: i64) -> Batch {
        if let Some(in_flight) = queue.in_flight.as_ref().filter(|in_flight| in_flight.term == term)
        {
            return Batch::new(View(Arc::clone(&in_flight.state)), in_flight.index + 1, now_ns);
        }
        let base = self.publisher.view();
        let last = consensus.last_log_index().max(base.version());
        Batch::new(base, last + 1, now_ns)
    }

    /// Lets others join the batch until its turn comes.
    fn open(
        self: &Arc<Self>,
        queue: &mut Queue,
        consensus: &ErasedArc<Consensus>,
        term: u64,
        batch: Batch,
    ) -> Pending {
        queue.opened += 1;
        let id = queue.opened;
        // It ends with the command; when the store is gone nobody waits for it.
        self.runtime.spawn(Arc::clone(self).propose_batch(consensus.clone(), id));
        let open = Open { id, term, batch, result: watch::Sender::new(None) };
        queue.open.insert(open).pending()
    }

    /// Waits for its turn, proposes the batch, and tells what became of it.
    async fn propose_batch(self: Arc<Self>, consensus: ErasedArc<Consensus>, id: u64) {
        let _turn = self.turn.lock().await;
        self.gather(id).await;
        let Some(Closed { term, command, result }) = self.close(id) else { return };
        let outcome = match command {
            Some(command) => consensus.propose(term, command).await,
            None => consensus.confirm(term).await,
        };
        let outcome = Outcome::from(outcome);
        {
            let mut queue = self.queue();
            queue.in_flight = None;
            if let Outcome::Again(error) | Outcome::Failed(error) = &outcome {
                // What has gathered since was decided on what this one would have left.
                queue.abandon(|open| open.term == term, Outcome::Again(error.clone()));
            }
        }
        result.send_replace(Some(outcome));
    }

    /// Lets those join whom the command before has just answered: they tend to ask again at once, and
    /// one command for all costs the disks less than two that take turns.
    async fn gather(&self, id: u64) {
        let (mut joined, mut idle) = (0, 0);
        while idle < IDLE_TURNS {
            tokio::task::yield_now().await;
            let now = self.queue().joined(id);
            idle = if now > joined { 0 } else { idle + 1 };
            joined = now;
        }
    }

    /// Makes the open batch the command on its way.
    fn close(&self, id: u64) -> Option<Closed> {
        let mut queue = self.queue();
        let Open { term, batch, result, .. } = queue.open.take_if(|open| open.id == id)?;
        if batch.is_lost() {
            result.send_replace(Some(again("a transaction beside it died")));
            return None;
        }
        let Some(finished) = batch.finish() else {
            return Some(Closed { term, command: None, result });
        };
        let (index, command) = (finished.index(), finished.command());
        let Finished { base, applied, .. } = finished;
        let state = Arc::clone(&applied.state);
        let at = (term, index);
        self.precomputed.put(Precomputed { at, command: command.clone(), base, applied });
        queue.in_flight = Some(InFlight { id, term, index, state, result: result.clone() });
        Some(Closed { term, command: Some(Command(command)), result })
    }

    /// Waits for what becomes of a batch; one that was never sent off is given up in the end.
    async fn outcome(&self, consensus: &ErasedArc<Consensus>, mut pending: Pending) -> Outcome {
        let waited = consensus.commit_timeout;
        let result = match timeout(waited, pending.result.wait_for(Option::is_some)).await {
            Ok(result) => Some(result.ok().and_then(|outcome| outcome.clone())),
            Err(_) => None,
        };
        if let Some(result) = result {
            return result.unwrap_or_else(died);
        }
        let unsent = Outcome::Failed(consensus.no_quorum());
        let mut queue = self.queue();
        queue.abandon(|open| open.id == pending.id, unsent);
        let result = pending.result.borrow().clone();
        result.unwrap_or(Outcome::Failed(StoreError::Timeout { waited }))
    }
}

/// Runs one transaction in the batch; unless it is kept it leaves no trace.
fn try_in<R, E: From<StoreError>>(
    batch: &mut Batch,
    request_id: &str,
    decide: &mut impl FnMut(&mut Transaction) -> Result<R, E>,
) -> Attempt<R, E> {
    if let Some(version) = batch.request_applied(request_id) {
        let request_id = request_id.to_owned();
        return Attempt::Answer(Err(StoreError::Duplicate { request_id, version }.into()));
    }
    // The caller has seen to it that the batch is not lost.
    let Some(mut transaction) = batch.begin() else { return Attempt::Full };
    let answer = decide(&mut transaction);
    let (result, bytes) = match (answer, transaction.cost()) {
        (Ok(result), Some(bytes)) => (result, bytes + request_id.len()),
        (answer, _) => {
            batch.put_back(transaction);
            return Attempt::Answer(answer);
        }
    };
    if let Err(error) = check_size(bytes, MAX_COMMAND_BYTES) {
        batch.put_back(transaction);
        return Attempt::Answer(Err(error.into()));
    }
    if batch.is_full(bytes, MAX_BATCH_BYTES) {
        batch.put_back(transaction);
        return Attempt::Full;
    }
    batch.keep(transaction, bytes, request_id);
    Attempt::Kept(result)
}

fn too_large() -> StoreError {
    StoreError::TooLarge { size: MAX_COMMAND_BYTES, limit: MAX_COMMAND_BYTES }
}

fn died() -> Outcome {
    Outcome::Failed(StoreError::Fatal(STOPPED.to_owned()))
}

fn again(reason: &str) -> Outcome {
    Outcome::Again(StoreError::Refused(reason.to_owned()))
}

fn busy(error: &StoreError) -> StoreError {
    // Passing, unlike a refusal: whoever asks may ask again.
    StoreError::NoQuorum { reason: format!("leadership keeps changing ({error})") }
}
