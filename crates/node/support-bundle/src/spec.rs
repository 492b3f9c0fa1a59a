//! Copies of cluster objects that contain only the fields known to hold no secrets. New fields are
//! omitted by default.

use std::collections::BTreeMap;

use swarm_api::{
    Annotations, ContainerSpec, HealthConfig, HttpRoute, LogDriver, Mount, Network,
    NetworkAttachmentConfig, NetworkSpec, Service, ServiceSpec, Task, TaskSpec, TaskState,
};
use swarm_spec::volume_credentials;
use swarm_spec::volume_credentials::REDACTED;

use super::scrub::Scrubber;

/// Labels whose values are names and IDs.
const PUBLIC_LABELS: [&str; 4] = [
    "com.docker.stack.",
    "com.docker.swarm.",
    "com.docker.compose.project",
    "com.docker.compose.service",
];
/// Log and network driver options whose values are not credentials.
const PUBLIC_OPTIONS: [&str; 7] =
    ["com.docker.network.", "encrypted", "parent", "ipvlan_", "macvlan_", "max-", "mode"];

type Map = BTreeMap<String, String>;

/// Redacts all values except those whose key starts with one of `prefixes`.
fn keep_values(map: &Map, prefixes: &[&str]) -> Map {
    let mut copy = Map::new();
    for (key, value) in map {
        let is_public = prefixes.iter().any(|prefix| key.starts_with(prefix));
        let value = if is_public { value.as_str() } else { REDACTED };
        copy.insert(key.clone(), value.to_owned());
    }
    copy
}

/// Redacts label values, which reverse proxies use for password hashes.
pub fn labels(labels: &Map) -> Map {
    keep_values(labels, &PUBLIC_LABELS)
}

/// Redacts the options of a log or network driver.
pub fn options(options: &Map) -> Map {
    keep_values(options, &PUBLIC_OPTIONS)
}

/// Redacts the values of environment variables.
pub fn env(env: &[String]) -> Vec<String> {
    let entries = env.iter().map(|entry| match entry.split_once('=') {
        Some((name, _)) => format!("{name}={REDACTED}"),
        None => REDACTED.to_owned(),
    });
    entries.collect()
}

/// Replaces a command line with one placeholder, unless it is empty.
fn arguments(arguments: &[String]) -> Vec<String> {
    if arguments.is_empty() { Vec::new() } else { vec![REDACTED.to_owned()] }
}

/// Copies a name and redacts the labels.
pub fn annotations(annotations: &Annotations) -> Annotations {
    Annotations { name: annotations.name.clone(), labels: labels(&annotations.labels) }
}

/// Redacts the options of a log driver.
pub fn log_driver(driver: &LogDriver) -> LogDriver {
    LogDriver { name: driver.name.clone(), options: options(&driver.options) }
}

/// Copies a service without its history and registry credentials.
pub fn service(service: &Service, scrubber: &Scrubber) -> Service {
    let mut update_status = service.update_status.clone();
    if let Some(status) = &mut update_status {
        status.message = scrubber.scrub(&status.message);
        status.reason = scrubber.scrub(&status.reason);
    }

    let mut job_status = service.job_status.clone();
    for run in job_status.iter_mut().flat_map(|status| &mut status.runs) {
        run.message = omit(&run.message);
    }
    let mut canary = service.canary.clone();
    if let Some(state) = &mut canary {
        state.reason = scrubber.scrub(&state.reason);
    }

    Service {
        id: service.id.clone(),
        meta: service.meta,
        spec: service.spec.as_ref().map(service_spec),
        previous_spec: service.previous_spec.as_ref().map(service_spec),
        endpoint: service.endpoint.clone(),
        scale_events: service.scale_events.clone(),
        canary,
        update_status,
        job_status,
        ..Service::default()
    }
}

/// Replaces a message that can quote a command of a container. Searching it would miss the secrets
/// that are short, deleted or encoded.
pub fn omit(message: &str) -> String {
    if message.is_empty() { String::new() } else { REDACTED.to_owned() }
}

/// Copies a task. Once its container has started, its messages can quote a command of its image,
/// so only its state and exit code remain.
pub fn task(task: &Task, scrubber: &Scrubber) -> Task {
    let mut status = task.status.clone();
    if let Some(status) = &mut status {
        let has_started =
            task.state() >= TaskState::Starting && task.state() != TaskState::Rejected;
        for text in [&mut status.message, &mut status.err] {
            *text = if has_started { omit(text) } else { scrubber.scrub(text) };
        }
    }

    Task {
        id: task.id.clone(),
        meta: task.meta,
        spec: task.spec.as_deref().map(|spec| task_spec(spec).into()),
        service_id: task.service_id.clone(),
        slot: task.slot,
        canary: task.canary,
        node_id: task.node_id.clone(),
        desired_state: task.desired_state,
        networks: task.networks.clone(),
        job_iteration: task.job_iteration,
        assigned_generic_resources: task.assigned_generic_resources.clone(),
        status,
        ..Task::default()
    }
}

/// Copies a network and redacts its labels and options.
pub fn network(network: &Network) -> Network {
    Network { spec: network.spec.as_ref().map(network_spec), ..network.clone() }
}

fn network_spec(spec: &NetworkSpec) -> NetworkSpec {
    NetworkSpec {
        annotations: spec.annotations.as_ref().map(annotations),
        driver: spec.driver.clone(),
        driver_opts: options(&spec.driver_opts),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        ipv6: spec.ipv6,
        ipam: spec.ipam.clone(),
        config_from: spec.config_from.clone(),
        ..NetworkSpec::default()
    }
}

fn service_spec(spec: &ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        annotations: spec.annotations.as_ref().map(annotations),
        task: spec.task.as_ref().map(task_spec),
        mode: spec.mode,
        update: spec.update,
        rollback: spec.rollback,
        canary: spec.canary.clone(),
        endpoint: spec.endpoint.clone(),
        schedule: spec.schedule.clone(),
        depends_on: spec.depends_on.clone(),
        autoscale: spec.autoscale,
        auto_update: spec.auto_update.clone(),
        priority: spec.priority,
        routes: spec.routes.iter().map(route).collect(),
        network_policy: spec.network_policy.clone(),
        ..ServiceSpec::default()
    }
}

/// Copies a route without its middleware and the values of its headers, which may contain
/// credentials.
fn route(route: &HttpRoute) -> HttpRoute {
    HttpRoute { headers: keep_values(&route.headers, &[]), middleware: None, ..route.clone() }
}

fn attachment(network: &NetworkAttachmentConfig) -> NetworkAttachmentConfig {
    NetworkAttachmentConfig { driver_opts: options(&network.driver_opts), ..network.clone() }
}

fn task_spec(spec: &TaskSpec) -> TaskSpec {
    TaskSpec {
        container: spec.container.as_ref().map(container_spec),
        resources: spec.resources.clone(),
        restart: spec.restart,
        placement: spec.placement.clone(),
        log_driver: spec.log_driver.as_ref().map(log_driver),
        networks: spec.networks.iter().map(attachment).collect(),
        singleton: spec.singleton,
        ..TaskSpec::default()
    }
}

fn healthcheck(check: &HealthConfig) -> HealthConfig {
    HealthConfig { test: arguments(&check.test), ..check.clone() }
}

fn container_spec(spec: &ContainerSpec) -> ContainerSpec {
    ContainerSpec {
        image: spec.image.clone(),
        labels: labels(&spec.labels),
        command: arguments(&spec.command),
        args: arguments(&spec.args),
        env: env(&spec.env),
        healthcheck: spec.healthcheck.as_ref().map(healthcheck),
        mounts: spec.mounts.iter().map(mount).collect(),
        hostname: spec.hostname.clone(),
        user: spec.user.clone(),
        groups: spec.groups.clone(),
        init: spec.init,
        read_only: spec.read_only,
        stop_signal: spec.stop_signal.clone(),
        stop_grace_period: spec.stop_grace_period,
        secrets: spec.secrets.clone(),
        configs: spec.configs.clone(),
        hosts: spec.hosts.clone(),
        dns: spec.dns.clone(),
        sysctls: spec.sysctls.clone(),
        cap_add: spec.cap_add.clone(),
        cap_drop: spec.cap_drop.clone(),
        ulimits: spec.ulimits.clone(),
        privileges: spec.privileges.clone(),
        userns: spec.userns,
        docker_socket: spec.docker_socket,
        host_access: spec.host_access.clone(),
        domainname: spec.domainname.clone(),
        annotations: labels(&spec.annotations),
        cgroup: spec.cgroup.clone(),
        pull_policy: spec.pull_policy,
        ipc_mode: spec.ipc_mode,
        runtime: spec.runtime.clone(),
        ..ContainerSpec::default()
    }
}

fn mount(mount: &Mount) -> Mount {
    let mut copy = Mount { volume_labels: labels(&mount.volume_labels), ..mount.clone() };
    volume_credentials::redact_options(&mount.volume_driver, &mut copy.volume_driver_opts);
    copy
}
