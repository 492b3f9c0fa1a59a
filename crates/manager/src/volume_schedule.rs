//! Starts the scheduled backups and verifications of volumes. Runs on the leader; the due times are replicated with the volumes,
//! so a new leader continues the schedules.

mod plan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use swarm_api::{Node, Service, Volume, id};
use swarm_raft_store::{Change, Store, StoreError, Transaction};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use swarm_controller::changes::wait_for_change;
use swarm_controller::clock::Clock;

/// Minimum interval between checks, which coalesces bursts of changes.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between checks while a schedule exists, because the wall clock may be adjusted.
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until canceled or until a store error indicates loss of leadership.
pub async fn run(store: Store, clock: Clock, cancel: CancellationToken) -> Result<(), StoreError> {
    cancel.run_until_cancelled(check_repeatedly(&store, &clock)).await.unwrap_or(Ok(()))
}

async fn check_repeatedly(store: &Store, clock: &Clock) -> Result<(), StoreError> {
    let mut commits = store.subscribe();
    loop {
        // The check below covers all earlier commits.
        commits.resync();
        let delay = match check(store, clock).await {
            Ok(delay) => delay,
            Err(error) if error.is_leadership_lost() => return Err(error),
            // A volume changed after the plan was computed.
            Err(StoreError::OutOfSequence { .. }) => Some(MIN_INTERVAL),
            Err(error) => {
                tracing::warn!(%error, "failed to start scheduled backups");
                Some(MAX_INTERVAL)
            }
        };
        let changed = async {
            wait_for_change(&mut commits, is_relevant).await;
            sleep(MIN_INTERVAL).await;
        };
        match delay {
            // Both a change and the timeout lead to the next check.
            Some(delay) => drop(tokio::time::timeout(delay.min(MAX_INTERVAL), changed).await),
            None => changed.await,
        }
    }
}

/// Commits the changes that are due. Returns the time until the next check, or `None` if only a change requires one.
async fn check(store: &Store, clock: &Clock) -> Result<Option<Duration>, StoreError> {
    let now = clock.now_nanos();
    let plan = plan::compute(&store.view(), now, &mut id::random_id);
    if !plan.volumes.is_empty() {
        let write =
            |tx: &mut Transaction| plan.volumes.iter().try_for_each(|v| tx.update(v.clone()));
        store.transact(now, write).await?;
    }
    let delay = |time: i64| Duration::from_nanos(time.saturating_sub(now).try_into().unwrap_or(0));
    Ok(plan.next_check.map(|time| delay(time).max(MIN_INTERVAL)))
}

/// Returns whether a change can affect a schedule or allow a waiting operation to start. Progress reports cannot.
fn is_relevant(change: &Change) -> bool {
    if let Some(volume) = change.object::<Volume>() {
        let state = |v: &Volume| (v.operation.is_some(), v.condition, v.generation);
        change.old().map(state) != Some(state(volume))
    } else if let Some(node) = change.object::<Node>() {
        change.old().map(Node::is_ready) != Some(node.is_ready())
    } else {
        change.object::<Service>().is_some()
    }
}
