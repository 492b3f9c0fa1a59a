//! Runs the checks periodically, and adds the resulting messages to the replicated queue of each
//! target.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::limits::MAX_PENDING_NOTIFICATIONS;
use swarm_api::time::UnixTime;
use swarm_api::{Notification, NotificationFormat, NotificationTarget, Service, Stack, id};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_manager::problems::check_cluster;
use swarm_problem::{Checks, Depth, Report};
use swarm_raft_store::{Change, Store, StoreError, View};
use tokio::time::Instant;

use crate::incident::{self, Decision, Scan, Timers};

/// Interval between scans without a change.
const INTERVAL: Duration = Duration::from_secs(5);
/// Minimum pause after a scan, which coalesces bursts of changes.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Ratio of the pause after a scan to its duration, which bounds the CPU usage in large clusters.
const IDLE_RATIO: u32 = 50;

/// Returns the problems that the nodes have reported.
type NodeProblems = Box<dyn Fn(&View) -> Report + Send + Sync>;

/// Queues notifications. Does not scan the store while no target receives any.
pub(crate) struct Detector {
    store: Store,
    clock: Clock,
    checks: Checks<View>,
    node_problems: NodeProblems,
    /// By the ID of the target.
    timers: Mutex<BTreeMap<String, Timers>>,
}

impl Controller for Detector {
    type Input = ();
    const NAME: &'static str = "notification-queue";

    /// The next change of a service or a stack can replace the record of an event.
    fn is_relevant(change: &Change) -> bool {
        affects::<NotificationTarget>(change)
            || affects::<Service>(change)
            || affects::<Stack>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<()> {
        Jobs::single_if(view.all::<NotificationTarget>().any(receives_problems))
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let instant = Instant::now();
        let view = self.store.view();
        let now = self.clock.now();
        let mut report = check_cluster(&self.checks, &view, now, Depth::Checks).await;
        report.merge((self.node_problems)(&view));

        let changes = self.decide(&Scan { view: &view, problems: &report.problems, now, instant });
        let pause = (instant.elapsed() * IDLE_RATIO).clamp(MIN_PAUSE, MAX_PAUSE);
        if !changes.is_empty() {
            self.save(&changes, now).await?;
        }
        Ok(Next::after(INTERVAL).not_before(pause))
    }
}

fn receives_problems(target: &NotificationTarget) -> bool {
    target.format() != NotificationFormat::Heartbeat
}

impl Detector {
    pub fn new(
        store: Store,
        clock: Clock,
        checks: Checks<View>,
        node_problems: NodeProblems,
    ) -> Self {
        Self { store, clock, checks, node_problems, timers: Mutex::default() }
    }

    /// Returns the targets that must change, as of the scan, with their decisions.
    fn decide(&self, scan: &Scan<'_>) -> Vec<(NotificationTarget, Decision)> {
        let mut timers = self.timers.lock();
        let mut previous = std::mem::take(&mut *timers);

        let mut changes = Vec::new();
        for target in
            scan.view.all::<NotificationTarget>().filter(|target| receives_problems(target))
        {
            let own_timers = previous.remove(&target.id).unwrap_or_default();
            let mut decision = incident::decide(target, scan, &own_timers);
            timers.insert(target.id.clone(), std::mem::take(&mut decision.timers));

            // Each notification also changes one of these.
            if !decision.known.iter().eq(&target.known_events)
                || decision.incidents != target.incidents
            {
                changes.push((target.clone(), decision));
            }
        }
        changes
    }

    async fn save(
        &self,
        changes: &[(NotificationTarget, Decision)],
        now: UnixTime,
    ) -> Result<(), StoreError> {
        for (scanned, decision) in changes {
            let write = self.store.transact(now, |tx| -> Result<(), StoreError> {
                // A write whose result was unknown may have been committed since the scan.
                let stored = tx.view().get::<NotificationTarget>(scanned.id()).filter(|stored| {
                    stored.known_events == scanned.known_events
                        && stored.incidents == scanned.incidents
                });
                let Some(stored) = stored.cloned() else { return Ok(()) };
                tx.update(enqueue(stored, decision, now))
            });
            write.await?;
        }
        Ok(())
    }
}

/// Applies a decision to its target. A full queue drops its oldest entries.
fn enqueue(
    mut target: NotificationTarget,
    decision: &Decision,
    now: UnixTime,
) -> NotificationTarget {
    target.known_events = decision.known.iter().copied().collect();
    target.incidents.clone_from(&decision.incidents);
    for notification in &decision.notifications {
        target.pending.push(Notification {
            id: id::random_id(),
            created_at: Some(now.into()),
            ..notification.clone()
        });
    }

    let excess = target.pending.len().saturating_sub(MAX_PENDING_NOTIFICATIONS);
    target.pending.drain(..excess);
    target.dropped += excess as u64;
    target
}
