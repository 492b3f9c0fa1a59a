//! Names the removed nodes that may have taken lines of a requested log with them.

use std::time::Duration;

use swarm_api::Service;
use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_raft_store::View;
use swarm_rpc::{LogOptions, LogSelector};

/// The period that a request without a start is about, which is how long nodes keep logs by default.
const DEFAULT_PERIOD: Duration = Duration::from_hours(7 * 24);

/// Returns a notice for each node that was removed during the requested period, and after a selected
/// service was created. A request for the last lines of current tasks gets none.
pub fn notices(
    view: &View,
    selector: &LogSelector,
    options: &LogOptions,
    now: UnixTime,
) -> Vec<String> {
    let is_recent_tail = options.tail >= 0 && options.since.is_none() && options.search.is_empty();
    if !options.include_deleted || is_recent_tail {
        return Vec::new();
    }

    let services = selector.service_ids.iter().filter_map(|id| view.get::<Service>(Id::new(id)));
    let creations = services.filter_map(|service| service.meta.as_ref()?.created_at);
    let Some(created_at) = creations.map(UnixTime::from).min() else { return Vec::new() };
    let start = options.since.map_or(now - DEFAULT_PERIOD, UnixTime::from).max(created_at);

    let removed = view.cluster().into_iter().flat_map(|cluster| &cluster.removed_nodes);
    removed
        .filter(|node| node.removed_at.is_some_and(|time| UnixTime::from(time) > start))
        .filter(|node| !node.hostname.is_empty())
        .map(|node| format!("node {} was removed from the cluster", node.hostname))
        .collect()
}
