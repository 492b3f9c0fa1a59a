//! Selects the ports on which a new task must listen before it may replace the old one.
//!
//! A port is required only if the old task is known to serve it. As in Docker, a service can
//! therefore publish a port that it does not use.

use std::collections::BTreeSet;

use swarm_api::id::Id;
use swarm_api::time::{to_proto, to_std};
use swarm_api::{Service, Task, TaskState, defaults};

use crate::pass::Pass;

/// Makes the new task `id` wait for the ports that `old_tasks` serve.
pub fn require_served_ports(
    pass: &mut Pass<'_>,
    service: &Service,
    id: &Id<Task>,
    old_tasks: &[Task],
) {
    let running = old_tasks.iter().filter(|task| task.state() == TaskState::Running);
    let ports: BTreeSet<u32> = running.flat_map(|task| required_ports(service, task)).collect();
    if ports.is_empty() {
        return;
    }

    let configured = service.update_config().and_then(|config| config.ready_timeout.as_ref());
    let timeout = configured.map(to_std).filter(|timeout| !timeout.is_zero());
    pass.edit_task(id, |task| {
        task.required_ports = ports.into_iter().collect();
        task.ready_timeout = Some(to_proto(timeout.unwrap_or(defaults::READY_TIMEOUT)));
    });
}

/// Returns the container ports of the current spec that take over the connections of `old`.
fn required_ports(service: &Service, old: &Task) -> BTreeSet<u32> {
    let Some(sockets) = old.listening() else { return BTreeSet::new() };
    let mut required = service.served_ports();
    required.retain(|port| sockets.accepts(*port));

    // The update may point a published port at another container port.
    let old_ports = old.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
    for port in service.published_tcp_ports().filter(|port| port.published != 0) {
        let was_served = old_ports.iter().any(|old_port| {
            old_port.published == port.published
                && old_port.protocol == port.protocol
                && sockets.accepts(old_port.target)
        });
        if was_served {
            required.insert(port.target);
        }
    }

    // Or it may move all routes to other container ports.
    let routed = service.routed_ports();
    let served_routes = old.route_ports.iter().any(|port| sockets.accepts(*port));
    if served_routes && old.route_ports.iter().all(|port| !routed.contains(port)) {
        required.extend(routed);
    }
    required
}
