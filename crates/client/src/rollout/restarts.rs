//! Finds the services that look converged but are about to be restarted for a dependency. Performs
//! no I/O.

use std::collections::BTreeSet;

use swarm_api::Service;
use swarm_api::rollout_status::State;

use super::Rollout;
use crate::cache::Cache;

/// Returns the IDs of the services that depend with `restart`, directly or indirectly, on an
/// unfinished rollout.
pub(super) fn awaiting_restart(cache: &Cache, rollouts: &[Rollout]) -> BTreeSet<String> {
    let mut queue: Vec<&str> = rollouts
        .iter()
        .filter(|rollout| is_changing(cache, rollout))
        .map(|rollout| rollout.target.name.as_str())
        .collect();

    let mut awaiting = BTreeSet::new();
    while let Some(name) = queue.pop() {
        for service in cache.services.values().filter(|service| restarts_with(service, name)) {
            if awaiting.insert(service.id.clone()) {
                queue.push(service.spec_name());
            }
        }
    }
    awaiting
}

fn is_changing(cache: &Cache, rollout: &Rollout) -> bool {
    let status = cache.statuses.get(&rollout.target.service_id);
    let Some(reported) = status.and_then(|status| status.rollout.as_ref()) else { return false };

    !rollout.is_finished() && matches!(reported.state(), State::Progressing | State::RollingBack)
}

fn restarts_with(service: &Service, name: &str) -> bool {
    let mut dependencies = service.spec.iter().flat_map(|spec| &spec.depends_on);
    dependencies.any(|dependency| dependency.restart && dependency.service == name)
}
