//! Automatic rebalancing. If enabled, moves a few tasks at a time while no other moves are in
//! progress.
//!
//! The parent module selects and moves the tasks. Runs on the leader.

use std::time::Duration;

use swarm_api::time::UnixTime;
use swarm_api::{Node, Task, TaskState};
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, StoreError, View};
use swarm_scheduler::RebalanceLimits;

use crate::{plan_relocations, relocate};

/// Interval between balance checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Limits for each round. Moving few tasks at a time limits dropped connections, and small
/// differences between nodes are ignored to prevent oscillation.
const LIMITS: RebalanceLimits = RebalanceLimits { max_moves: 2, min_task_difference: 4 };
/// Minimum time since a node's last state change. A node that changed more recently may be
/// flapping.
const NODE_STABILITY_PERIOD: Duration = Duration::from_secs(60);

/// Checks the balance periodically.
pub struct Balancer {
    pub store: Store,
    pub clock: Clock,
}

impl Controller for Balancer {
    type Input = ();
    const NAME: &'static str = "rebalancing";
    const MIN_RETRY_DELAY: Duration = CHECK_INTERVAL;

    // Rebalancing is driven only by its timer, not by changes to the store.
    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn first_delay(&self, _: &str) -> Duration {
        CHECK_INTERVAL
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let count = rebalance_once(&self.store, &self.clock).await?;
        if count > 0 {
            tracing::info!(count, "rebalanced tasks across nodes");
        }
        Ok(Next::after(CHECK_INTERVAL))
    }
}

async fn rebalance_once(store: &Store, clock: &Clock) -> Result<usize, StoreError> {
    let view = store.view();
    let now = clock.now();
    if !is_due(&view, now) {
        return Ok(0);
    }

    let moves = tokio::task::spawn_blocking(move || plan_relocations(&view, now, LIMITS))
        .await
        .map_err(|error| StoreError::Rejected(format!("failed to plan rebalancing: {error}")))?;
    if moves.is_empty() { Ok(0) } else { store.transact(now, |tx| relocate(tx, &moves)).await }
}

/// Returns whether rebalancing is enabled, all nodes are stable and no task is being moved.
fn is_due(view: &View, now: UnixTime) -> bool {
    let enabled = view.cluster().and_then(|c| c.spec.as_ref()).is_some_and(|s| s.auto_rebalance);
    enabled
        && view.all::<Node>().all(|node| is_stable(node, now))
        && view
            .tasks_by_desired_state(TaskState::Running)
            .all(|t: &Task| t.eviction_reason.is_empty())
}

fn is_stable(node: &Node, now: UnixTime) -> bool {
    let since = node.status.as_ref().and_then(|status| status.since.as_ref());
    since.is_none_or(|since| now.saturating_duration_since(since.into()) >= NODE_STABILITY_PERIOD)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicI64, Ordering};
    use std::time::UNIX_EPOCH;

    use swarm_api::{Cluster, NodeState};

    use super::*;
    use crate::testing::World;

    #[tokio::test]
    async fn moves_limited_batch_when_enabled_and_stable() {
        let mut world = World::new(&["a"]);
        world.create_service("web", 8, |_| {});
        world.converge();
        world.add_node("b");
        world.set_node_state("b", NodeState::NodeReady);
        let time = Arc::new(AtomicI64::new(world.now.as_nanos()));
        let clock_time = Arc::clone(&time);
        let now =
            move || UNIX_EPOCH + Duration::from_nanos(clock_time.load(Ordering::Relaxed) as u64);
        let clock = Clock::new(now);
        time.fetch_add(swarm_api::time::nanos(NODE_STABILITY_PERIOD), Ordering::Relaxed);
        assert_eq!(
            rebalance_once(&world.store, &clock).await.unwrap(),
            0,
            "rebalancing is disabled"
        );
        world.edit::<Cluster>("cluster", |c| c.spec.as_mut().unwrap().auto_rebalance = true);
        time.fetch_sub(1, Ordering::Relaxed);
        assert_eq!(
            rebalance_once(&world.store, &clock).await.unwrap(),
            0,
            "node is not stable yet"
        );
        time.fetch_add(1, Ordering::Relaxed);
        assert_eq!(rebalance_once(&world.store, &clock).await.unwrap(), LIMITS.max_moves);
        assert_eq!(
            rebalance_once(&world.store, &clock).await.unwrap(),
            0,
            "previous moves are in progress"
        );
    }
}
