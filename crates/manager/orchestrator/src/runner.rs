//! The orchestrator's event loop. When idle, it runs a pass immediately after a commit; commits
//! that arrive during a pass are batched into the next one. This is the only orchestrator module
//! that reads the clock, generates IDs and writes to the store.
//!
//! A panic never ends the orchestrator. [`quarantine`] leaves out the objects that cause it. If no
//! object does, the loop is restarted with backoff.

mod quarantine;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Service, Task, Volume};
use swarm_controller::clock::{Clock, SteadyPeriod};
use swarm_controller::{Statuses, Supervisor, panic_message};
use swarm_raft_store::{
    Action, Change, Commit, Lagged, Store, StoreError, Subscription, Transaction,
};
use tokio_util::sync::CancellationToken;

use self::quarantine::Quarantine;
use super::orchestrate::clock_skew::ObservedTime;
use super::orchestrate::settled::is_normal_progress;
use super::pass::backlog::Backlog;
use super::{PassCache, Plan, Scope, compute_scoped_plan};

/// Number of consecutive writing passes before the loop is throttled. Even large updates need
/// fewer, so more indicate conflicting rules that would otherwise saturate the CPU.
const MAX_CONSECUTIVE_WRITES: u32 = 1000;
/// Delay between passes while throttled.
const THROTTLE_DELAY: Duration = Duration::from_millis(100);
/// Delay before retrying a pass after a write failed to reach a quorum.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of commits batched into one pass.
const MAX_BATCHED_COMMITS: usize = 10_000;

/// Error that terminates the orchestrator.
#[derive(Debug, thiserror::Error)]
pub enum OrchestratorError {
    /// This manager is no longer the leader.
    #[error("orchestrator stopped after losing leadership: {0}")]
    NotLeader(#[source] StoreError),
    /// The store no longer accepts writes.
    #[error("reconcile: {0}")]
    Store(#[source] StoreError),
    /// A pass panicked with this message. Only a simulation ends with this error.
    #[error("reconciliation pass panicked: {0}")]
    Panicked(String),
}

/// Why the transaction of a pass was not committed.
#[derive(Debug, thiserror::Error)]
enum PassError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("panicked: {0}")]
    Panicked(String),
}

/// Computes the plan of a pass. A parameter, so that tests can make it panic.
pub(super) type Planner = fn(&PassCache, UnixTime, &Scope) -> Plan;

pub(super) fn plan_with_random_ids(cache: &PassCache, now: UnixTime, scope: &Scope) -> Plan {
    compute_scoped_plan(cache, now, &mut swarm_api::id::common_prefix_ids(), scope)
}

/// Runs the orchestrator until canceled or until the store fails permanently.
pub async fn run(store: Store, cancel: CancellationToken) -> Result<(), OrchestratorError> {
    run_with_clock(store, Clock::system(), Statuses::default(), cancel).await
}

/// Like [`run`], but uses `clock` for the current time and reports panics in `statuses`.
pub async fn run_with_clock(
    store: Store,
    clock: Clock,
    statuses: Statuses,
    cancel: CancellationToken,
) -> Result<(), OrchestratorError> {
    run_with_planner(store, clock, statuses, cancel, plan_with_random_ids).await
}

pub(super) async fn run_with_planner(
    store: Store,
    clock: Clock,
    statuses: Statuses,
    cancel: CancellationToken,
    planner: Planner,
) -> Result<(), OrchestratorError> {
    let supervisor = Supervisor::new("orchestrator", &statuses, clock.clone());
    let start = || {
        let steady = Some(SteadyPeriod::new(clock.clone()));
        let runner = Runner { planner, steady, ..Runner::new(store.clone(), clock.clone()) };
        runner.run(store.subscribe(), &supervisor)
    };

    tokio::select! {
        () = cancel.cancelled() => Ok(()),
        result = supervisor.run(&cancel, start) => result,
    }
}

/// A plan whose writes were moved into a transaction.
struct WrittenPlan {
    plan: Plan,
    has_writes: bool,
    is_fully_applied: bool,
}

/// State carried between passes. It can be rebuilt entirely from the store.
pub(super) struct Runner {
    store: Store,
    clock: Clock,
    planner: Planner,
    /// Objects to reconcile in the next pass.
    scope: Scope,
    backlog: Backlog,
    cache: PassCache,
    quarantine: Quarantine,
    /// `None` in a simulation, whose clock jumps to let time pass.
    steady: Option<SteadyPeriod>,
    wakeup_times: BTreeMap<IdBuf<Service>, UnixTime>,
    volume_wakeup_times: BTreeMap<IdBuf<Volume>, UnixTime>,
    waiting_services: BTreeSet<IdBuf<Service>>,
    blocked_services: BTreeSet<IdBuf<Service>>,
    settled_services: BTreeSet<IdBuf<Service>>,
}

impl Runner {
    pub(super) fn new(store: Store, clock: Clock) -> Runner {
        Runner {
            store,
            steady: None,
            clock,
            planner: plan_with_random_ids,
            scope: Scope::full(),
            backlog: Backlog::default(),
            cache: PassCache::default(),
            quarantine: Quarantine::default(),
            wakeup_times: BTreeMap::new(),
            volume_wakeup_times: BTreeMap::new(),
            waiting_services: BTreeSet::new(),
            blocked_services: BTreeSet::new(),
            settled_services: BTreeSet::new(),
        }
    }

    async fn run(
        mut self,
        mut events: Subscription,
        supervisor: &Supervisor,
    ) -> Result<(), OrchestratorError> {
        let mut consecutive_writes = 0;
        loop {
            self.retry_quarantined(supervisor).await;
            if !self.collect_work(&mut events) {
                consecutive_writes = 0;
                self.wait_for_commit_or_timer(&mut events).await;
                continue;
            }

            let wrote = match self.run_pass().await {
                Err(OrchestratorError::Panicked(message)) => {
                    if self.quarantine_culprits(supervisor).await {
                        continue;
                    }
                    // The supervisor reports the panic, and starts a new runner after a delay.
                    resume_unwind(Box::new(message));
                }
                result => result?,
            };

            consecutive_writes = if wrote { consecutive_writes + 1 } else { 0 };
            if consecutive_writes > MAX_CONSECUTIVE_WRITES {
                tracing::error!(
                    passes = consecutive_writes,
                    "orchestrator is not converging; throttling passes"
                );
                tokio::time::sleep(THROTTLE_DELAY).await;
            }
        }
    }

    /// Collects new commits and expired timers. Returns whether a pass is needed.
    pub(super) fn collect_work(&mut self, events: &mut Subscription) -> bool {
        self.drain_events(events);
        self.add_due_objects();
        !self.scope.is_empty() || !self.backlog.is_empty()
    }

    /// Processes the available commits without blocking.
    fn drain_events(&mut self, events: &mut Subscription) {
        for _ in 0..MAX_BATCHED_COMMITS {
            let Some(event) = events.next().now_or_never() else { return };
            self.handle_event(event, events);
        }
    }

    fn handle_event(&mut self, event: Result<Arc<Commit>, Lagged>, events: &mut Subscription) {
        let commit = event.unwrap_or_else(|Lagged| Arc::new(events.catch_up()));
        for change in &commit.changes {
            if !self.is_ignorable(change) {
                self.scope.add_change(change);
            }
        }
    }

    /// Returns whether the change is normal task progress in a settled service while no service is
    /// waiting for a dependency.
    fn is_ignorable(&self, change: &Change) -> bool {
        let (Some(old), Some(new)) = (change.old::<Task>(), change.object::<Task>()) else {
            return false;
        };
        change.action == Action::Updated
            && self.blocked_services.is_empty()
            && self.settled_services.contains(new.service_id())
            && is_normal_progress(old, new)
    }

    fn add_due_objects(&mut self) {
        let now = self.clock.now();
        for (id, time) in &self.wakeup_times {
            if *time <= now {
                self.scope.services.insert(id.clone());
            }
        }
        for (id, time) in &self.volume_wakeup_times {
            if *time <= now {
                self.scope.add_volume(id);
            }
        }
    }

    /// Returns the earliest wake-up time of the volumes and of the included services.
    pub(super) fn next_wakeup(
        &self,
        is_included: impl Fn(&Id<Service>) -> bool,
    ) -> Option<UnixTime> {
        let services = self.wakeup_times.iter().filter(|(id, _)| is_included(id));
        services.map(|(_, time)| time).chain(self.volume_wakeup_times.values()).min().copied()
    }

    async fn wait_for_commit_or_timer(&mut self, events: &mut Subscription) {
        let now = self.clock.now();
        let wakeup =
            self.next_wakeup(|_| true).into_iter().chain(self.quarantine.next_retry()).min();
        let delay = wakeup.map(|time| time.saturating_duration_since(now));

        let timer = async {
            match delay {
                Some(delay) => tokio::time::sleep(delay).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = events.next() => self.handle_event(event, events),
            () = timer => {}
        }
    }

    /// Runs one pass in one transaction. Returns whether the pass wrote any changes. If it fails,
    /// its scope is kept for the next pass.
    pub(super) async fn run_pass(&mut self) -> Result<bool, OrchestratorError> {
        let mut scope = std::mem::take(&mut self.scope);
        let view = self.store.view();

        // Update the cache outside the transaction, so that a large update does not block other
        // writers.
        self.cache.update(&view);
        self.backlog.defer_full_scope(&mut scope, &view);
        self.backlog.take_batch(&mut scope);

        // A task that waits for preempted tasks to stop keeps its reservation only if it is
        // scheduled again in every pass.
        let spec = view.cluster().and_then(|c| c.spec.clone());
        if scope.retry_waiting || spec.is_some_and(|s| s.preemption) {
            scope.services.extend(self.waiting_services.iter().cloned());
        }
        // The dependencies of blocked services may have changed.
        scope.services.extend(self.blocked_services.iter().cloned());
        self.quarantine.exclude_from(&mut scope, &view);

        let now = self.clock.now();
        let store = self.store.clone();
        let result = store.transact(now, |tx| self.write_plan(tx, now, &scope)).await;

        match result {
            Ok(WrittenPlan { plan, has_writes, is_fully_applied }) => {
                self.record_plan(&plan);
                if is_fully_applied {
                    self.scope.services.extend(plan.postponed_services.iter().cloned());
                } else {
                    // The commit was full. The next pass computes the remaining writes again.
                    self.scope = scope;
                }
                Ok(has_writes)
            }
            Err(PassError::Store(error)) => {
                self.scope = scope;
                handle_error(error).await?;
                Ok(false)
            }
            Err(PassError::Panicked(message)) => {
                self.scope = scope;
                Err(OrchestratorError::Panicked(message))
            }
        }
    }

    /// Computes a plan and moves its writes into `tx`. Converts a panic to an error, because it
    /// would otherwise abort the other transactions that share the log entry.
    fn write_plan(
        &mut self,
        tx: &mut Transaction,
        now: UnixTime,
        scope: &Scope,
    ) -> Result<WrittenPlan, PassError> {
        let now = self.observe_time(now);
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.cache.update(tx.view());
            let mut plan = (self.planner)(&self.cache, now, scope);
            let has_writes = !plan.is_empty();
            let is_fully_applied = plan.apply(tx)?;
            Ok(WrittenPlan { plan, has_writes, is_fully_applied })
        }));

        outcome.unwrap_or_else(|panic| {
            self.discard_cache();
            Err(PassError::Panicked(panic_message(&*panic).to_owned()))
        })
    }

    /// Records what is known about the clock, and returns the time of a pass that was queued at
    /// `queued_at`. The clock may have stepped back since.
    fn observe_time(&mut self, queued_at: UnixTime) -> UnixTime {
        let Some(steady) = self.steady.as_ref().map(SteadyPeriod::current) else {
            return queued_at;
        };

        let now = queued_at.min(steady.end);
        let accepted = self.clock.accepted_time();
        self.cache.observed_time =
            Some(ObservedTime { steady, accepted, clock: self.clock.clone() });
        now
    }

    /// Makes the next update rebuild the cache. A pass modifies the cache in place, and has not
    /// restored it if it panicked.
    fn discard_cache(&mut self) {
        self.cache = PassCache::default();
    }

    fn record_plan(&mut self, plan: &Plan) {
        for (service_id, wakeup) in &plan.wakeup_times {
            self.waiting_services.remove(service_id);
            self.blocked_services.remove(service_id);
            self.settled_services.remove(service_id);
            match wakeup {
                Some(time) => self.wakeup_times.insert(service_id.clone(), *time),
                None => self.wakeup_times.remove(service_id),
            };
        }

        for (volume_id, wakeup) in &plan.volume_wakeup_times {
            match wakeup {
                Some(time) => self.volume_wakeup_times.insert(volume_id.clone(), *time),
                None => self.volume_wakeup_times.remove(volume_id),
            };
        }

        self.waiting_services.extend(plan.waiting_services.iter().cloned());
        self.blocked_services.extend(plan.blocked_services.iter().cloned());
        self.settled_services.extend(plan.settled_services.iter().cloned());
    }
}

/// Sleeps before the retry if the error is transient. Otherwise returns the error.
async fn handle_error(error: StoreError) -> Result<(), OrchestratorError> {
    match error {
        StoreError::NotLeader { .. } => Err(OrchestratorError::NotLeader(error)),
        StoreError::Fatal(_) => Err(OrchestratorError::Store(error)),
        other => {
            tracing::warn!(error = %other, "failed to commit reconciliation pass; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
            Ok(())
        }
    }
}
