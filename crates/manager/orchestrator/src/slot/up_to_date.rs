//! Checks whether a task matches its service's current spec.

use swarm_api::service::constraint::Constraint;
use swarm_api::{EndpointSpec, Node, Placement, PortConfig, Service, ServiceSpec, Task, TaskSpec};
use swarm_spec::volume::policy::{self, BACKUP_SWITCH_LABEL};
use swarm_spec::volume::standby;

use super::ingress_network;
use crate::pass::Pass;

/// Returns whether recreating the task would have no effect. Replica counts, service labels and
/// the settings of updates and backups are ignored, as are constraint changes that the task's node
/// satisfies.
pub(crate) fn matches_spec(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    let Some(current) = service.spec.as_ref().and_then(task_template) else { return true };
    endpoint_matches(pass, service, task)
        && (task.spec_version == service.spec_version
            || task.spec.as_ref().is_some_and(|old| is_equivalent_spec(pass, old, current, task)))
}

/// Returns the spec whose placement applies to the task: that of its service if the task is up to
/// date, and otherwise its own. An up-to-date task can differ from the service in its constraints.
pub(crate) fn effective_spec<'p>(pass: &'p Pass<'_>, task: &'p Task) -> Option<&'p TaskSpec> {
    match pass.service(task.service_id()) {
        Some(service) if matches_spec(pass, service, task) => {
            service.task_spec().or(task.spec.as_deref())
        }
        _ => task.spec.as_deref(),
    }
}

/// Returns the part of `spec` in which a change replaces the tasks.
///
/// The patterns have no `..`, so that a new field must be classified. `field: _` means that running
/// tasks are kept. A field that needs new tasks belongs in `TaskSpec`.
fn task_template(spec: &ServiceSpec) -> Option<&TaskSpec> {
    let ServiceSpec {
        annotations: _,
        task,
        mode: _,
        update: _,
        rollback: _,
        endpoint,
        schedule: _,
        depends_on: _,
        autoscale: _,
        priority: _,
        legacy_networks: _,
        canary: _,
        auto_update: _,
        routes: _,
        network_policy: _,
    } = spec;

    // This pattern does nothing except force new endpoint fields to be classified as well.
    // `endpoint_matches` compares the ports and the need for the ingress network.
    if let Some(EndpointSpec { mode: _, ports: _, lb_policy: _, idle_timeout: _ }) = endpoint {}
    task.as_ref()
}

/// Returns whether the specs are equal, or differ only in backup settings and in constraints that
/// the task's node meets.
fn is_equivalent_spec(pass: &Pass<'_>, old: &TaskSpec, current: &TaskSpec, task: &Task) -> bool {
    if old == current {
        return true;
    }

    let old = &without_volume_policies(old);
    let current = &without_volume_policies(current);
    if old == current {
        return true;
    }

    without_constraints(old) == without_constraints(current)
        && pass.node_of(task).is_some_and(|node| meets_constraints(node, current))
}

/// Removes the labels that only the managers read.
fn without_volume_policies(spec: &TaskSpec) -> TaskSpec {
    let mut spec = spec.clone();
    for mount in spec.container.iter_mut().flat_map(|container| &mut container.mounts) {
        mount.volume_labels.retain(|key, _| {
            !policy::belongs_to(key, BACKUP_SWITCH_LABEL)
                && !policy::belongs_to(key, standby::SWITCH_LABEL)
        });
    }
    spec
}

fn without_constraints(spec: &TaskSpec) -> TaskSpec {
    let placement = spec.placement.clone().unwrap_or_default();
    let placement = Some(Placement { constraints: Vec::new(), ..placement });
    TaskSpec { placement, ..spec.clone() }
}

/// Returns whether the node satisfies all constraints in `spec`. An invalid constraint matches no
/// node.
pub fn meets_constraints(node: &Node, spec: &TaskSpec) -> bool {
    let constraints = spec.placement.as_ref().map_or(&[][..], |p| &p.constraints);
    constraints.iter().all(|text| Constraint::parse(text).is_ok_and(|c| c.matches(node)))
}

/// Compares the endpoint settings that affect the task: host-mode ports, PROXY protocol ports and
/// the ingress network attachment. Other endpoint changes do not require a new task.
fn endpoint_matches(pass: &Pass<'_>, service: &Service, task: &Task) -> bool {
    if !task.occupies_node() {
        return true;
    }

    let ports = task.endpoint.as_ref().map_or(&[][..], |e| &e.ports);
    // A port of the routing mesh needs the default route, which a `dynamic` attachment lacks.
    let missing_ingress = service.has_ingress_ports()
        && ingress_network(pass)
            .is_some_and(|n| task.networks.iter().all(|a| a.dynamic || a.network_id != n.id));
    task_level_ports(service.ports()) == task_level_ports(ports) && !missing_ingress
}

/// The protocol, target port, published port, host IP, PROXY flag and allowed clients of a port.
type PortKey<'a> = (i32, u32, u32, &'a str, bool, &'a [String]);

/// Returns the sorted keys of the ports that affect a task.
fn task_level_ports(ports: &[PortConfig]) -> Vec<PortKey<'_>> {
    let mut keys = Vec::new();
    for port in ports.iter().filter(|port| !port.is_ingress() || port.proxy) {
        // Without `..`, a new field must be classified: only those in the key replace the tasks.
        let PortConfig {
            name: _,
            protocol,
            target,
            published,
            mode: _,
            host_ip,
            local: _,
            proxy,
            allow,
        } = port;
        // The clients of a routing mesh port are checked by the node that they connect to.
        let allow = if port.is_ingress() { &[][..] } else { allow.as_slice() };
        keys.push((*protocol, *target, *published, host_ip.as_str(), *proxy, allow));
    }
    keys.sort_unstable();
    keys
}
