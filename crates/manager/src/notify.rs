//! Notifications. The leader derives the current incidents from the store, queues the new ones in each target and delivers
//! them in order. Queues are replicated, so delivery is at least once across leader changes. See docs/adr/0079.

mod delivery;

use std::time::Duration;

use swarm_api::limits::MAX_PENDING_NOTIFICATIONS;
use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{Finding, Notification, NotificationTarget, id};
use swarm_controller::changes::{Tasks, affects};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, StoreError, Transaction, View};
use tokio::time::Instant;

pub(crate) use delivery::Delivery;
pub use delivery::{SendError, WebhookSender};

use crate::control::incident::{self, Incidents};

/// Minimum interval between scans, which coalesces bursts of changes.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum pause after a scan.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Ratio of the pause after a scan to its duration, which bounds the CPU usage in large clusters.
const IDLE_RATIO: u32 = 50;
/// Interval between scans without a change, because certificates expire without one.
const RESCAN_INTERVAL: Duration = Duration::from_secs(3600);

/// Queues new incidents. Does not scan the store while no target exists.
pub(crate) struct Detector {
    pub store: Store,
    pub clock: Clock,
}

impl Controller for Detector {
    type Input = ();
    const NAME: &'static str = "notification-queue";
    const TASKS: Tasks = Tasks::Watched;

    fn is_relevant(change: &Change) -> bool {
        affects::<NotificationTarget>(change) || incident::is_relevant(change)
    }

    fn inputs(&self, view: &View) -> Jobs<()> {
        Jobs::single_if(view.count::<NotificationTarget>() > 0)
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let started = Instant::now();
        let view = self.store.view();
        let version = view.version();
        let now = self.clock.now_nanos();
        let scan = tokio::task::spawn_blocking(move || incident::find(&view, now));
        let incidents = scan.await.map_err(JobError::failed)?;
        let pause = (started.elapsed() * IDLE_RATIO).clamp(MIN_INTERVAL, MAX_INTERVAL);

        store_incidents(&self.store, &incidents, version, self.clock.now_nanos()).await?;
        Ok(Next::after(RESCAN_INTERVAL).not_before(pause))
    }
}

/// Updates the targets with the incidents of store version `version`.
async fn store_incidents(
    store: &Store,
    incidents: &Incidents,
    version: u64,
    now: i64,
) -> Result<(), StoreError> {
    let write = |tx: &mut Transaction| {
        // A newer target has a newer set of known incidents.
        let is_older = |t: &&NotificationTarget| t.meta.is_some_and(|m| m.created_index <= version);
        let targets = tx.view().all::<NotificationTarget>().filter(is_older);
        let changed: Vec<_> = targets.filter_map(|t| enqueue(t, incidents, now)).collect();
        changed.into_iter().try_for_each(|target| tx.update(target))
    };
    store.transact(now, write).await
}

/// Returns the target with the new incidents queued, or `None` if it is up to date. A full queue drops its oldest entries.
fn enqueue(
    target: &NotificationTarget,
    incidents: &Incidents,
    now: i64,
) -> Option<NotificationTarget> {
    if target.known_incidents.iter().eq(incidents.keys()) {
        return None;
    }
    let mut target = target.clone();
    for (fingerprint, incident) in incidents {
        let is_selected = target.events.is_empty() || target.events.contains(&incident.event);
        if is_selected && target.known_incidents.binary_search(fingerprint).is_err() {
            let (id, created_at) = (id::random_id(), Some(from_nanos(now)));
            target.pending.push(Notification { id, created_at, ..incident.clone() });
        }
    }
    let excess = target.pending.len().saturating_sub(MAX_PENDING_NOTIFICATIONS);
    target.pending.drain(..excess);
    target.dropped += excess as u64;
    target.known_incidents = incidents.keys().copied().collect();
    Some(target)
}

/// Returns a `doctor` finding for each target whose last delivery failed.
pub(crate) fn findings(view: &View) -> Vec<Finding> {
    let failed = view.all::<NotificationTarget>().filter(|target| !target.error.is_empty());
    let finding = |target: &NotificationTarget| Finding {
        subject: format!("notification target {}", target.name()),
        problem: format!("the last delivery failed: {}", target.error),
        remedy: format!(
            "resolve the cause, then run 'swarmctl notification test {}'",
            target.name()
        ),
    };
    failed.map(finding).collect()
}
