//! Node failure detection. A node that misses its heartbeats is marked down, after a grace period
//! for discovering this leader.
//!
//! A node is *ready* from its registration, and *disconnected* after it has closed its session. It
//! is marked *down* in one of two ways: its session is *overdue* because heartbeats have stopped,
//! or it has been *missing*, without any session on this leader, for the grace period.
//!
//! A failed node sends nothing. If many nodes reconnect or send late heartbeats instead, the delay
//! is caused by *congestion* of the leader or its network, and silent nodes are given more time.
//! Marking them down would replace their tasks, which adds to the load.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::{UnixTime, to_std_or};
use swarm_api::{Node, NodeState};
use swarm_raft_store::{StoreError, View};
use tokio::time::Instant;

use crate::session::eviction::{Pauses, is_mass_failure};
use crate::{DispatchError, Shared};

/// Default heartbeat period.
const DEFAULT_PERIOD: Duration = Duration::from_secs(1);
/// Minimum heartbeat period. Shorter periods would overload managers with liveness checks.
const MIN_PERIOD: Duration = Duration::from_millis(100);
/// Maximum heartbeat period. Longer periods would leave the tasks of a failed node unreplaced for
/// too long.
const MAX_PERIOD: Duration = Duration::from_secs(300);
/// Maximum heartbeats per second at the leader. The period increases for clusters above 1,000
/// nodes.
const MAX_HEARTBEATS_PER_SECOND: u32 = 1000;
/// Number of missed heartbeats after which a node is marked down.
const MAX_MISSED_HEARTBEATS: u32 = 4;
/// Additional grace period for agents to discover a new leader.
const DISCOVERY_GRACE: Duration = Duration::from_secs(5);
/// Grace period for a node that closed its session. Its containers keep running, and a restarted
/// daemon reconnects within this time even on a busy host. A failed host does not close its
/// session.
pub(crate) const RESTART_GRACE: Duration = Duration::from_secs(15);
/// Additional time for silent nodes during congestion.
const CONGESTION_GRACE: Duration = Duration::from_secs(30);
/// Additional time for silent nodes if they are the majority. A leader that accepts no connections
/// hands over within this time. Marking its nodes down would withdraw all their endpoints, and the
/// first node to reach the next leader would have no backends left.
const HANDOVER_GRACE: Duration = Duration::from_secs(4);
/// Minimum number of delayed nodes that indicates congestion. Fewer may have their own problems, or
/// may be hostile.
const MIN_DELAYED_NODES: usize = 10;
/// In a large cluster, one in this many nodes must be delayed.
const NODES_PER_DELAYED_NODE: usize = 20;
/// Number of deadline checks per heartbeat period while a node is late. At other times, there is
/// one check per period.
const CHECKS_PER_PERIOD: u32 = 4;

/// Returns the heartbeat period.
pub(crate) fn heartbeat_period(view: &View) -> Duration {
    let spec = view.cluster().and_then(|c| c.spec.as_ref());
    let configured = to_std_or(spec.and_then(|s| s.heartbeat_period.as_ref()), DEFAULT_PERIOD);
    configured.clamp(MIN_PERIOD, MAX_PERIOD).max(min_period(view.count::<Node>()))
}

/// Returns the minimum heartbeat period for a cluster of this size.
fn min_period(nodes: usize) -> Duration {
    Duration::from_secs(1) * u32::try_from(nodes).unwrap_or(u32::MAX) / MAX_HEARTBEATS_PER_SECOND
}

/// Returns how long a node is considered alive after a heartbeat.
pub(crate) fn heartbeat_timeout(view: &View) -> Duration {
    heartbeat_period(view) * MAX_MISSED_HEARTBEATS
}

/// Returns how long a node without a working session has to open one.
pub(crate) fn registration_timeout(view: &View) -> Duration {
    heartbeat_timeout(view) + DISCOVERY_GRACE
}

/// Returns the time by which nodes may currently exceed their deadlines.
fn tolerance(shared: &Shared, view: &View) -> Duration {
    let delayed = shared.sessions.count_recovered(registration_timeout(view));
    let threshold = MIN_DELAYED_NODES.max(view.count::<Node>() / NODES_PER_DELAYED_NODE);
    if delayed >= threshold { CONGESTION_GRACE } else { Duration::ZERO }
}

/// Marks unresponsive nodes down. Runs until the store fails permanently.
pub(crate) async fn detect_down_nodes(shared: &Shared) -> Result<(), DispatchError> {
    let mut missing_since: HashMap<IdBuf<Node>, Instant> = HashMap::new();
    // No node has a session when a term starts.
    let mut has_missing_nodes = true;
    let mut pauses = Pauses::default();
    loop {
        let period = heartbeat_period(&shared.store.view());
        let now = Instant::now();
        // A node without a session has no deadline. Treat it as due now, so that checks are
        // frequent.
        let next_deadline =
            if has_missing_nodes { Some(now) } else { shared.sessions.next_deadline() };
        let due = now + check_delay(period, next_deadline.map(|deadline| deadline - now));
        tokio::time::sleep_until(due).await;

        // If this manager was too busy to wake up on time, it has not processed heartbeats either.
        // Without an extension, it would mark healthy nodes down.
        let delay = due.elapsed();
        if delay > period / CHECKS_PER_PERIOD {
            tracing::warn!(
                delay = ?delay,
                "node liveness check was delayed; manager may be overloaded"
            );
            shared.sessions.extend_for_stall(delay, heartbeat_timeout(&shared.store.view()));
            for since in missing_since.values_mut() {
                *since += delay;
            }
        }

        let view = shared.store.view();
        shared.machines.retain_members(&view);
        shared.sent_versions.retain_members(&view);

        // Nodes that fail together reach their deadlines up to a period apart. During congestion,
        // they are further apart, and live nodes miss their deadlines too.
        let tolerance = tolerance(shared, &view);
        let horizon = Instant::now() + period * 2 - tolerance / 2;
        let mut silent = HashSet::from_iter(shared.sessions.silent_at(horizon));
        silent.extend(missing_since.keys().filter(|id| !shared.sessions.contains(id)).cloned());

        let pauses_eviction =
            !silent.is_empty() && is_mass_failure(&view, &silent, shared.clock.now());
        let grace = if pauses_eviction { tolerance.max(HANDOVER_GRACE) } else { tolerance };

        let mut down: Vec<IdBuf<Node>> = Vec::new();
        for session in shared.sessions.overdue(grace) {
            if shared.sessions.close(&session) {
                down.push(session.node_id.clone());
            }
        }
        down.extend(missing_nodes(shared, &view, grace, &mut missing_since));
        down.retain(|id| !is_restarting(&view, id, shared.clock.now()));
        has_missing_nodes = !missing_since.is_empty();

        if !down.is_empty() {
            let change = StateChange {
                to: NodeState::NodeDown,
                message: "heartbeat failure",
                pauses_eviction,
            };
            update_states(shared, &down, change, |id| !shared.sessions.contains(id)).await?;
        }
        pauses.end_expired(shared).await?;
    }
}

/// Returns whether an upgrade is restarting the node's daemon, and still has time for that.
fn is_restarting(view: &View, id: &Id<Node>, now: UnixTime) -> bool {
    let (Some(cluster), Some(node)) = (view.cluster(), view.get::<Node>(id)) else { return false };
    cluster.awaits_restart_of(node, now)
}

/// Returns the delay before the next check, given the time until the earliest deadline of a node.
fn check_delay(period: Duration, remaining: Option<Duration>) -> Duration {
    // A punctual node always has at least three periods left, so a node with less than two has
    // missed a heartbeat.
    let is_late = remaining.is_some_and(|remaining| remaining < period * 2);
    if is_late { period / CHECKS_PER_PERIOD } else { period }
}

/// Returns nodes that are not marked down but have had no session for too long.
fn missing_nodes(
    shared: &Shared,
    view: &View,
    tolerance: Duration,
    missing_since: &mut HashMap<IdBuf<Node>, Instant>,
) -> Vec<IdBuf<Node>> {
    let missing: Vec<&Node> = view
        .all::<Node>()
        .filter(|node| !node.is_down() && !shared.sessions.contains(node.id()))
        .collect();
    let missing_ids: HashSet<&Id<Node>> = missing.iter().map(|node| node.id()).collect();
    missing_since.retain(|id, _| missing_ids.contains(&**id));

    let default_limit = registration_timeout(view);
    let now = Instant::now();
    let mut overdue = Vec::new();
    for node in missing {
        let limit = match node.state() {
            NodeState::NodeDisconnected => default_limit.max(RESTART_GRACE),
            _ => default_limit,
        };

        // The grace period starts when this leader first finds the node without a session.
        let since = *missing_since.entry(node.id().to_owned()).or_insert(now);
        if now.duration_since(since) >= limit + tolerance {
            overdue.push(node.id().to_owned());
        }
    }
    overdue
}

/// Sets the node's state and message, and records the transition time.
pub(crate) fn set_state(node: &mut Node, to: NodeState, message: &str, now: UnixTime) {
    let is_transition = node.state() != to;
    let status = node.status.get_or_insert_default();
    if is_transition {
        status.set_state(to);
        status.since = Some(now.into());
        status.eviction_paused = false;
    }
    message.clone_into(&mut status.message);
}

/// A new state for nodes.
#[derive(Clone, Copy)]
pub(crate) struct StateChange {
    pub(crate) to: NodeState,
    pub(crate) message: &'static str,
    pub(crate) pauses_eviction: bool,
}

/// Writes the new state for each node that still satisfies `still_applies`. Transient errors are
/// retried in the next round.
pub(crate) async fn update_states(
    shared: &Shared,
    nodes: &[IdBuf<Node>],
    change: StateChange,
    still_applies: impl Fn(&Id<Node>) -> bool + Sync,
) -> Result<(), DispatchError> {
    let StateChange { to, message, pauses_eviction } = change;
    let now = shared.clock.now();
    let result = shared
        .store
        .transact(now, |tx| {
            for id in nodes.iter().filter(|id| still_applies(id)) {
                let Some(mut node) = tx.view().get::<Node>(id).cloned() else { continue };
                if node.state() == to {
                    continue;
                }
                set_state(&mut node, to, message, now);
                node.status.get_or_insert_default().eviction_paused = pauses_eviction;
                shared.machines.checkpoint(&mut node);
                tx.update(node)?;
            }
            Ok::<(), StoreError>(())
        })
        .await;

    match result {
        Ok(()) => {
            tracing::info!(?nodes, state = to.as_str_name(), message, "node state changed");
            if pauses_eviction {
                tracing::warn!(?nodes, "most nodes failed together; pausing eviction");
            }
            Ok(())
        }
        Err(error) if error.is_leadership_lost() => Err(DispatchError::Store(error)),
        Err(error) => {
            tracing::warn!(?nodes, %error, "failed to update node state");
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_once_per_period_unless_a_node_is_late() {
        let delay = |seconds: Option<u64>| {
            check_delay(DEFAULT_PERIOD, seconds.map(Duration::from_secs)).as_millis()
        };
        assert_eq!([None, Some(3), Some(1), Some(0)].map(delay), [1000, 1000, 250, 250]);
    }

    #[test]
    fn period_limits_heartbeat_rate() {
        assert_eq!(min_period(3), Duration::from_millis(3));
        assert_eq!(min_period(1_000), DEFAULT_PERIOD);
        assert_eq!(min_period(6_100), Duration::from_millis(6_100));
    }
}
