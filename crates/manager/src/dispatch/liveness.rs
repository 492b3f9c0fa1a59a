//! Which nodes are alive. A node that misses its heartbeats is declared down, but not before it had the time to find this leader.

use std::collections::HashMap;
use std::time::Duration;

use swarm_api::time::{from_nanos, or_default};
use swarm_api::{Node, NodeState};
use swarm_raft_store::{StoreError, View};
use tokio::time::Instant;

use super::{DispatchError, Shared};

/// Time between heartbeats where the cluster says nothing.
const DEFAULT_PERIOD: Duration = Duration::from_secs(1);
/// Shortest period: below it, managers would do nothing but look for nodes that are down.
const MIN_PERIOD: Duration = Duration::from_millis(100);
/// Heartbeats per second that a leader takes: above a thousand nodes, each sends its own less often.
const MAX_PER_SECOND: u32 = 1000;
/// Heartbeats missed until a node is declared down.
const MAX_MISSED: u32 = 4;
/// Additional time after a change of leader: agents first have to find the new one.
const DISCOVERY_GRACE: Duration = Duration::from_secs(5);
/// What a node is granted that has closed its session: its daemon has ended, and its containers go on. It is back within this
/// time if it was only started anew, on a busy host as well. A host that is lost closes nothing.
pub(super) const RESTART_GRACE: Duration = Duration::from_secs(15);
/// How often per period the deadlines are looked at.
const CHECKS_PER_PERIOD: u32 = 4;

/// Time between heartbeats.
pub(super) fn period(view: &View) -> Duration {
    let spec = view.cluster().and_then(|c| c.spec.as_ref());
    let configured = or_default(spec.and_then(|s| s.heartbeat_period.as_ref()), DEFAULT_PERIOD);
    configured.max(MIN_PERIOD).max(min_period(view.count::<Node>()))
}

/// The shortest period for so many nodes.
fn min_period(nodes: usize) -> Duration {
    Duration::from_secs(1) * u32::try_from(nodes).unwrap_or(u32::MAX) / MAX_PER_SECOND
}

/// How long a node counts as alive after it was heard of.
pub(super) fn grace(view: &View) -> Duration {
    period(view) * MAX_MISSED
}

/// Declares silent nodes down until the store refuses for good.
pub(super) async fn watch(shared: &Shared) -> Result<(), DispatchError> {
    let mut missing_since: HashMap<String, Instant> = HashMap::new();
    loop {
        let interval = period(&shared.store.view()) / CHECKS_PER_PERIOD;
        let due = Instant::now() + interval;
        tokio::time::sleep_until(due).await;
        // If this manager was too busy to take heartbeats, the nodes get that time back.
        let late = due.elapsed();
        if late > interval {
            tracing::warn!(?late, "this manager was too busy to check its nodes in time");
            shared.sessions.extend_for_stall(late, grace(&shared.store.view()));
            missing_since.values_mut().for_each(|since| *since += late);
        }
        let view = shared.store.view();
        let mut down: Vec<String> = Vec::new();
        for session in shared.sessions.overdue() {
            if shared.sessions.close(&session) {
                down.push(session.node_id.clone());
            }
        }
        down.extend(missing_nodes(shared, &view, &mut missing_since));
        if !down.is_empty() {
            let has_no_session = |id: &str| !shared.sessions.contains(id);
            update_states(shared, &down, NodeState::NodeDown, "heartbeat failure", has_no_session)
                .await?;
        }
    }
}

/// Nodes that should be there, and have had no session for too long.
fn missing_nodes(
    shared: &Shared,
    view: &View,
    missing_since: &mut HashMap<String, Instant>,
) -> Vec<String> {
    let default_limit = grace(view) + DISCOVERY_GRACE;
    let limit = |n: &Node| match n.state() {
        NodeState::NodeDisconnected => default_limit.max(RESTART_GRACE),
        _ => default_limit,
    };
    let expected = |n: &&Node| !n.is_down() && !shared.sessions.contains(&n.id);
    let missing: Vec<&Node> = view.all::<Node>().filter(expected).collect();
    missing_since.retain(|id, _| missing.iter().any(|n| n.id == *id));
    let now = Instant::now();
    // This leader's first look at a node is when its grace begins.
    let mut since = |n: &Node| *missing_since.entry(n.id.clone()).or_insert(now);
    let overdue = missing.into_iter().filter(|n| now.duration_since(since(n)) >= limit(n));
    overdue.map(|n| n.id.clone()).collect()
}

/// Notes a state of the node, and since when it has it.
pub(super) fn set_state(node: &mut Node, to: NodeState, message: &str, now: i64) {
    let changes = node.state() != to;
    let status = node.status.get_or_insert_default();
    if changes {
        status.set_state(to);
        status.since = Some(from_nanos(now));
    }
    message.clone_into(&mut status.message);
}

/// Writes the new state of those nodes for which `still` says that it holds. After an error that passes, the next round tries
/// again.
pub(super) async fn update_states(
    shared: &Shared,
    nodes: &[String],
    to: NodeState,
    message: &str,
    still_applies: impl Fn(&str) -> bool,
) -> Result<(), DispatchError> {
    let now = shared.clock.now_nanos();
    let result = shared
        .store
        .transact(now, |tx| {
            for id in nodes.iter().filter(|id| still_applies(id)) {
                let Some(mut node) = tx.view().get::<Node>(id).cloned() else { continue };
                if node.state() == to {
                    continue;
                }
                set_state(&mut node, to, message, now);
                tx.update(node)?;
            }
            Ok::<(), StoreError>(())
        })
        .await;
    match result {
        Ok(()) => {
            tracing::info!(?nodes, state = to.as_str_name(), message, "the state of nodes changed");
            Ok(())
        }
        Err(error) if error.is_leadership_lost() => Err(DispatchError::Store(error)),
        Err(error) => {
            tracing::warn!(?nodes, %error, "could not write the state of nodes");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_limits_heartbeat_rate() {
        assert_eq!(min_period(3), Duration::from_millis(3));
        assert_eq!(min_period(1_000), DEFAULT_PERIOD);
        assert_eq!(min_period(6_100), Duration::from_millis(6_100));
    }
}
