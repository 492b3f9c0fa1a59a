//! The reconciler's event loop. When idle, it runs a pass immediately after a commit; commits that arrive during a pass
//! are batched into the next one. This is the only reconciler module that reads the clock, generates IDs and writes to
//! the store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use swarm_api::Task;
use swarm_raft_store::{Action, Change, Commit, Lagged, Store, StoreError, Subscription};
use tokio_util::sync::CancellationToken;

use super::orchestrate::settled::is_progress;
use super::pass::backlog::Backlog;
use super::{PassCache, Plan, Scope, decide_in_scope};
use crate::clock::Clock;

/// Number of consecutive writing passes before the loop is throttled. Even large updates need fewer, so more indicate
/// conflicting rules that would otherwise saturate the CPU.
const MAX_BURST: u32 = 1000;
/// Delay between passes while throttled.
const BURST_DELAY: Duration = Duration::from_millis(100);
/// Delay before retrying a pass after a write failed to reach a quorum.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of commits batched into one pass.
const MAX_BATCHED_COMMITS: usize = 10_000;

/// Error that terminates the reconciler.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// This manager is no longer the leader.
    #[error("reconciler stopped after losing leadership: {0}")]
    NotLeader(#[source] StoreError),
    /// The store no longer accepts writes.
    #[error("reconcile: {0}")]
    Store(#[source] StoreError),
}

/// Runs the reconciler until canceled or until the store fails permanently.
pub async fn run(store: Store, cancel: CancellationToken) -> Result<(), ReconcileError> {
    run_with_clock(store, Clock::system(), cancel).await
}

/// Like [`run`], but uses `clock` for the current time.
pub async fn run_with_clock(
    store: Store,
    clock: Clock,
    cancel: CancellationToken,
) -> Result<(), ReconcileError> {
    let events = store.subscribe();
    let mut runner = Runner::new(store, clock);
    tokio::select! {
        () = cancel.cancelled() => Ok(()),
        result = runner.run(events) => result,
    }
}

/// State carried between passes. It can be rebuilt entirely from the store.
pub(super) struct Runner {
    store: Store,
    clock: Clock,
    scope: Scope,
    backlog: Backlog,
    cache: PassCache,
    wakes: BTreeMap<String, i64>,
    waiting: BTreeSet<String>,
    blocked: BTreeSet<String>,
    settled: BTreeSet<String>,
}

impl Runner {
    pub(super) fn new(store: Store, clock: Clock) -> Runner {
        let scope = Scope::full();
        let (wakes, waiting, blocked) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        let settled = BTreeSet::new();
        let (backlog, cache) = (Backlog::default(), PassCache::default());
        Runner { store, clock, scope, backlog, cache, wakes, waiting, blocked, settled }
    }

    async fn run(&mut self, mut events: Subscription) -> Result<(), ReconcileError> {
        let mut burst = 0;
        loop {
            if !self.collect_work(&mut events) {
                burst = 0;
                self.wait(&mut events).await;
                continue;
            }
            let wrote = self.step().await?;
            burst = if wrote { burst + 1 } else { 0 };
            if burst > MAX_BURST {
                tracing::error!(passes = burst, "reconciler is not converging; throttling passes");
                tokio::time::sleep(BURST_DELAY).await;
            }
        }
    }

    /// Collects new commits and expired timers. Returns whether a pass is needed.
    pub(super) fn collect_work(&mut self, events: &mut Subscription) -> bool {
        self.drain_events(events);
        self.wake_due();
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

    /// Returns whether the change is normal task progress in a settled service while no service is waiting for a dependency.
    fn is_ignorable(&self, change: &Change) -> bool {
        let (Some(old), Some(new)) = (change.old::<Task>(), change.object::<Task>()) else {
            return false;
        };
        change.action == Action::Updated
            && self.blocked.is_empty()
            && self.settled.contains(&new.service_id)
            && is_progress(old, new)
    }

    fn wake_due(&mut self) {
        let now = self.clock.now_nanos();
        let due = self.wakes.iter().filter(|(_, time)| **time <= now).map(|(id, _)| id.clone());
        self.scope.services.extend(due);
    }

    /// Returns the pending wake-up times by service ID.
    pub(super) fn wakes(&self) -> impl Iterator<Item = (&str, i64)> {
        self.wakes.iter().map(|(service_id, time)| (service_id.as_str(), *time))
    }

    async fn wait(&mut self, events: &mut Subscription) {
        let now = self.clock.now_nanos();
        let next = self.wakes().map(|(_, time)| time).min();
        let delay = next.map(|time| time.saturating_sub(now).max(0).unsigned_abs());
        let timer = async {
            match delay {
                Some(nanos) => tokio::time::sleep(Duration::from_nanos(nanos)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            event = events.next() => self.handle_event(event, events),
            () = timer => {}
        }
    }

    /// Runs one pass in one transaction. Returns whether the pass wrote any changes.
    pub(super) async fn step(&mut self) -> Result<bool, ReconcileError> {
        let mut scope = std::mem::take(&mut self.scope);
        let view = self.store.view();
        // Update the cache outside the transaction, so that a large update does not block other writers.
        self.cache.update(&view);
        self.backlog.defer(&mut scope, &view);
        self.backlog.take_batch(&mut scope);
        // With preemption, pending tasks keep their reservations only if they are included in every pass.
        let spec = view.cluster().and_then(|c| c.spec.clone());
        if scope.retry_waiting || spec.is_some_and(|s| s.preemption) {
            scope.services.extend(self.waiting.iter().cloned());
        }
        // The dependencies of blocked services may have changed.
        scope.services.extend(self.blocked.iter().cloned());
        let now = self.clock.now_nanos();
        let result = self
            .store
            .transact(now, |tx| {
                self.cache.update(tx.view());
                let mut plan = decide_in_scope(
                    &self.cache,
                    now,
                    &mut swarm_api::id::common_prefix_ids(),
                    &scope,
                );
                let writes = !plan.is_empty();
                let complete = plan.apply(tx)?;
                Ok::<_, StoreError>((plan, writes, complete))
            })
            .await;
        match result {
            Ok((plan, writes, complete)) => {
                self.record_plan(&plan);
                if complete {
                    self.scope.services.extend(plan.postponed.iter().cloned());
                } else {
                    self.scope = scope;
                }
                Ok(writes)
            }
            Err(error) => {
                self.scope = scope;
                handle_error(error).await.map(|()| false)
            }
        }
    }

    fn record_plan(&mut self, plan: &Plan) {
        for (service_id, wake) in &plan.wakes {
            self.waiting.remove(service_id);
            self.blocked.remove(service_id);
            self.settled.remove(service_id);
            match wake {
                Some(time) => self.wakes.insert(service_id.clone(), *time),
                None => self.wakes.remove(service_id),
            };
        }
        self.waiting.extend(plan.waiting.iter().cloned());
        self.blocked.extend(plan.blocked.iter().cloned());
        self.settled.extend(plan.settled.iter().cloned());
    }
}

/// Sleeps after a transient error and returns a permanent one.
async fn handle_error(error: StoreError) -> Result<(), ReconcileError> {
    match error {
        StoreError::NotLeader { .. } => Err(ReconcileError::NotLeader(error)),
        StoreError::Fatal(_) => Err(ReconcileError::Store(error)),
        other => {
            tracing::warn!(error = %other, "failed to commit reconciliation pass; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
            Ok(())
        }
    }
}
