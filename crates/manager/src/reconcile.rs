//! What the cluster is to do next. One pass decides it over one snapshot of the store, and writes it in one transaction.
//!
//! A pass is a pure function of the view and the time, and has the same stages each time:
//!
//! 1. `orchestrate` decides which tasks each service is to have: it makes tasks, restarts what ended, moves updates on, and
//!    removes what is history.
//! 2. `allocate` gives networks their subnets, services their virtual addresses and ports, tasks and nodes their addresses.
//! 3. `place` puts tasks on nodes.
//!
//! They work on a `Pass`, the view with what was decided so far on top, and look at the tasks of a service by `slot`. The
//! passes never call agents: `dispatch` tells them what was written. [`run`] repeats passes on the leader as the store changes.

mod allocate;
pub(crate) mod autoscale;
mod connect;
pub(crate) mod cron;
mod explain;
pub(crate) mod job;
mod orchestrate;
mod pass;
pub(crate) mod rebalance;
pub(crate) mod revision;
mod runner;
mod schedule;
mod simulate;
mod slot;
#[cfg(test)]
pub(crate) mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_api::Service;
use swarm_raft_store::View;

pub(crate) use allocate::{host_routes, usage};
pub(crate) use connect::Connector;
pub(crate) use explain::explain;
pub(crate) use orchestrate::global::should_have_task;
pub use pass::plan::Plan;
pub(crate) use rebalance::{Relocation, plan_relocations, relocate};
pub use runner::{ReconcileError, run, run_with_clock};
pub(crate) use simulate::simulate;

use orchestrate::depends_on;
use orchestrate::settled::is_settled;
use pass::Pass;
use pass::cache::PassCache;
use pass::scope::Scope;

/// Decides over the whole view. `now_ns` is the time of the transaction that the plan goes into, nanoseconds since the
/// epoch; `ids` names new tasks.
pub fn decide(view: &View, now_ns: i64, ids: &mut impl FnMut() -> String) -> Plan {
    decide_in_scope(&PassCache::new(view), now_ns, ids, &Scope::full())
}

/// Decides over what is in scope, on the view that `cache` follows.
fn decide_in_scope(
    cache: &PassCache,
    now: i64,
    ids: &mut dyn FnMut() -> String,
    scope: &Scope,
) -> Plan {
    let view = cache.view();
    let mut owned = Pass::new(cache, now, ids);
    let pass = &mut owned;
    if scope.full || scope.networks {
        allocate::allocate_networks(pass);
    }
    let mut services = scope.services(view);
    let mut nodes = scope.nodes(view);
    for node_id in scope.nodes_to_enforce(view) {
        orchestrate::enforce::enforce(pass, &node_id, &mut services);
    }
    let (wakes, postponed) = orchestrate_all(pass, services);
    let mut pools = None;
    let waiting = schedule::schedule_pending(pass, &mut pools, wakes.keys().cloned());
    let unattached =
        pass.tasks.values().flatten().filter(|task| allocate::needs_node_attachment(pass, task));
    nodes.extend(unattached.map(|task| task.node_id.clone()));
    nodes.iter().for_each(|node_id| allocate::attach_node(pass, &mut pools, node_id));
    if scope.full || scope.networks || !nodes.is_empty() {
        allocate::release_networks(pass);
    }
    let visited = || wakes.keys().filter_map(|id| pass.service(id));
    let blocked = visited().filter(|s| depends_on::is_blocked(s)).map(|s| s.id.clone()).collect();
    let settled = visited().filter(|s| is_settled(pass, s)).map(|s| s.id.clone()).collect();
    Plan { wakes, waiting, blocked, settled, postponed, ..Plan::from_pass(owned) }
}

/// Orchestrates services, the important ones first. Returns when to look again at each, and those for which there was no room
/// in the plan.
fn orchestrate_all(
    pass: &mut Pass<'_>,
    services: BTreeSet<String>,
) -> (BTreeMap<String, Option<i64>>, BTreeSet<String>) {
    let mut services: Vec<String> = services.into_iter().collect();
    // The sort is stable: services of one priority stay in the order of their ids.
    services.sort_by_key(|id| Reverse(pass.service(id).map(Service::priority)));
    let mut wakes = BTreeMap::new();
    let mut services = services.into_iter();
    while pass.remaining_capacity() > 0
        && let Some(id) = services.next()
    {
        let wake = orchestrate::orchestrate(pass, &id).earliest();
        wakes.insert(id, wake);
    }
    (wakes, services.collect())
}
