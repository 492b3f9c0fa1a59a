//! Adds new events to the replicated queue of each target.

use std::time::Duration;

use swarm_api::limits::MAX_PENDING_NOTIFICATIONS;
use swarm_api::time::UnixTime;
use swarm_api::{Notification, NotificationTarget, Task, TaskState, id};
use swarm_controller::changes::{Tasks, affects};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_problem::Checks;
use swarm_raft_store::{Change, Store, StoreError, View};
use tokio::time::Instant;

use crate::events::{self, Events};

/// Minimum interval between scans, which coalesces bursts of changes.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum pause after a scan.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Ratio of the pause after a scan to its duration, which bounds the CPU usage in large clusters.
const IDLE_RATIO: u32 = 50;
/// Interval between scans without a change, because certificates expire without one.
const RESCAN_INTERVAL: Duration = Duration::from_secs(3600);

/// Queues new events. Does not scan the store while no target exists.
pub(crate) struct Detector {
    pub store: Store,
    pub clock: Clock,
    pub checks: Checks<View>,
}

impl Controller for Detector {
    type Input = ();
    const NAME: &'static str = "notification-queue";
    const TASKS: Tasks = Tasks::Watched;

    fn is_relevant(change: &Change) -> bool {
        affects::<NotificationTarget>(change) || events::is_relevant(change)
    }

    fn inputs(&self, view: &View) -> Jobs<()> {
        Jobs::single_if(view.count::<NotificationTarget>() > 0)
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let started = Instant::now();
        let view = self.store.view();
        let version = view.version();
        let now = self.clock.now();
        let events = Events::find(&self.checks, &view, now).await;
        let has_pending_task =
            view.all::<Task>().any(|task| task.should_run() && task.state() == TaskState::Pending);
        drop(view);
        let pause = (started.elapsed() * IDLE_RATIO).clamp(MIN_INTERVAL, MAX_INTERVAL);

        store_events(&self.store, &events, version, self.clock.now()).await?;

        // A check that failed may hide an event, and a deployment fails once a task has waited too
        // long for a node. A quiet cluster causes no other run.
        let is_settled = events.is_complete && !has_pending_task;
        let delay = if is_settled { RESCAN_INTERVAL } else { MAX_INTERVAL };
        Ok(Next::after(delay).not_before(pause))
    }
}

/// Updates the targets with the events of store version `version`.
async fn store_events(
    store: &Store,
    events: &Events,
    version: u64,
    now: UnixTime,
) -> Result<(), StoreError> {
    let write = store.transact(now, |tx| {
        // A target that was created after the scan knows newer events, which must not be
        // overwritten.
        let changed: Vec<_> = tx
            .view()
            .all::<NotificationTarget>()
            .filter(|target| target.meta.is_some_and(|meta| meta.created_index <= version))
            .filter_map(|target| enqueue(target, events, now))
            .collect();
        changed.into_iter().try_for_each(|target| tx.update(target))
    });
    write.await
}

/// Returns the target with the new events queued, or `None` if it is up to date. A full queue drops
/// its oldest entries.
fn enqueue(
    target: &NotificationTarget,
    events: &Events,
    now: UnixTime,
) -> Option<NotificationTarget> {
    let fingerprints = events.fingerprints(&target.known_events);
    if target.known_events == fingerprints {
        return None;
    }

    let mut target = target.clone();
    for (fingerprint, notification) in &events.notifications {
        let is_selected = target.events.is_empty() || target.events.contains(&notification.event);
        if is_selected && target.known_events.binary_search(fingerprint).is_err() {
            target.pending.push(Notification {
                id: id::random_id(),
                created_at: Some(now.into()),
                ..notification.clone()
            });
        }
    }

    let excess = target.pending.len().saturating_sub(MAX_PENDING_NOTIFICATIONS);
    target.pending.drain(..excess);
    target.dropped += excess as u64;
    target.known_events = fingerprints;
    Some(target)
}
