//! The state of the cluster and of this node. Objects have the JSON format of `inspect`, where one
//! exists.

use std::collections::BTreeMap;

use serde::Serialize;
use swarm_api::object::Stored;
use swarm_api::{Cluster, ClusterSpec, Config, Network, Node, Secret, Service, Task, Volume};
use swarm_docker_types as docker;
use swarm_docker_types::attachment::Networks;
use swarm_docker_types::network::NetworkInspect;
use swarm_engine::{ContainerState, Phase};
use swarm_raft_store::View;
use swarm_spec::volume_credentials::REDACTED;

use super::files::Files;
use super::scrub::Scrubber;
use super::spec;
use crate::Sources;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerSummary {
    id: String,
    name: String,
    image: String,
    state: &'static str,
    paused: bool,
    health: String,
    pid: Option<i32>,
    created_unix_nanos: u64,
    started_unix_nanos: Option<u64>,
    exit_code: Option<i32>,
    oom_killed: bool,
    error: Option<String>,
    privileged: bool,
    env: Vec<String>,
    labels: BTreeMap<String, String>,
    log_driver: String,
    mount_targets: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LocalNetworkSummary {
    id: String,
    name: String,
    subnet: String,
    internal: bool,
    /// Addresses by sandbox ID.
    addresses: BTreeMap<String, std::net::Ipv4Addr>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeSummary {
    name: String,
    node_id: String,
    generation: u64,
    size_bytes: u64,
    condition: &'static str,
    operation: Option<&'static str>,
    errors: Vec<String>,
}

/// A secret or config, without its data.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NamedObject<'a> {
    id: &'a str,
    name: &'a str,
}

/// Adds the objects of a manager's store.
pub fn add_cluster(files: &mut Files, view: &View, scrubber: &Scrubber) {
    let networks: Vec<Network> = view.all::<Network>().map(spec::network).collect();
    let index = Networks::new(&networks);

    let info = view.cluster().map(|stored| docker::cluster::info(&cluster(stored)));
    files.add_list("cluster.json", info);
    files.add_list("nodes.json", view.all::<Node>().map(docker::node::node));
    files.add_list("networks.json", networks.iter().map(NetworkInspect::from));

    let services = view.all::<Service>().map(|service| spec::service(service, scrubber));
    files.add_list(
        "services.json",
        services.map(|service| docker::service::service(&service, &index)),
    );
    let tasks = view.all::<Task>().map(|task| spec::task(task, scrubber));
    files.add_list("tasks.json", tasks.map(|task| docker::task::task(&task, &index)));
    files.add_list("volumes.json", view.all::<Volume>().map(|stored| volume(stored, scrubber)));

    let secrets = view.all::<Secret>().filter_map(|secret| {
        Some(NamedObject {
            id: &secret.id,
            name: &secret.spec.as_ref()?.annotations.as_ref()?.name,
        })
    });
    files.add_list("secrets.json", secrets);
    let configs = view.all::<Config>().filter_map(|config| {
        Some(NamedObject {
            id: &config.id,
            name: &config.spec.as_ref()?.annotations.as_ref()?.name,
        })
    });
    files.add_list("configs.json", configs);
}

/// Adds the configuration, tasks, containers and local networks of this node.
pub fn add_node(files: &mut Files, sources: &Sources, scrubber: &Scrubber) {
    files.add("configuration.txt", Ok(scrubber.scrub_patterns(&configuration(sources))));

    let containers = sources.engine.list();
    files.add_list("containers.json", containers.iter().map(|state| container(state, scrubber)));

    if let Some(state) = &sources.local_state {
        let networks: Vec<Network> = state.networks().iter().map(spec::network).collect();
        let index = Networks::new(&networks);
        let tasks = state.tasks();
        let tasks = tasks.iter().map(|task| spec::task(task, scrubber));
        files.add_list("tasks.json", tasks.map(|task| docker::task::task(&task, &index)));
    }

    let sandboxes = &sources.sandboxes;
    let networks = sandboxes.networks().into_iter().map(|network| LocalNetworkSummary {
        addresses: sandboxes.addresses(&network.id),
        subnet: network.subnet.to_string(),
        internal: network.is_internal,
        name: network.name,
        id: network.id,
    });
    files.add_list("local-networks.json", networks);
}

/// Lists the version and the settings in effect.
fn configuration(sources: &Sources) -> String {
    let mut text = format!("# swarmd {}\n", swarm_api::cluster::version::binary());
    for (key, values) in &sources.settings {
        for value in values {
            text += &format!("{key}: {}\n", redact_setting(key, value));
        }
    }
    text
}

fn redact_setting(key: &str, value: &str) -> String {
    if key == "log-opt"
        && let Some((name, value)) = value.split_once('=')
    {
        let option = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        let value: String = spec::options(&option).into_values().collect();
        return format!("{name}={value}");
    }

    // A proxy address can have credentials without having the form of a URL.
    if value.contains('@') { REDACTED.to_owned() } else { value.to_owned() }
}

/// Copies the settings of the cluster, without its keys, tokens and clients.
fn cluster(cluster: &Cluster) -> Cluster {
    Cluster {
        id: cluster.id.clone(),
        meta: cluster.meta,
        spec: cluster.spec.as_ref().map(cluster_spec),
        default_addr_pool: cluster.default_addr_pool.clone(),
        subnet_size: cluster.subnet_size,
        data_path_port: cluster.data_path_port,
        cluster_version: cluster.cluster_version.clone(),
        ..Cluster::default()
    }
}

fn cluster_spec(settings: &ClusterSpec) -> ClusterSpec {
    ClusterSpec {
        annotations: settings.annotations.as_ref().map(spec::annotations),
        task_history_limit: settings.task_history_limit,
        heartbeat_period: settings.heartbeat_period,
        node_cert_expiry: settings.node_cert_expiry,
        snapshot_interval: settings.snapshot_interval,
        autolock: settings.autolock,
        inline_encryption: settings.inline_encryption,
        http: settings.http.clone(),
        floating_addresses: settings.floating_addresses.clone(),
        remote_access: settings.remote_access.clone(),
        default_log_driver: settings.default_log_driver.as_ref().map(spec::log_driver),
        ..ClusterSpec::default()
    }
}

fn volume(volume: &Volume, scrubber: &Scrubber) -> VolumeSummary {
    let mut errors = Vec::new();
    for operation in volume.history.iter().chain(&volume.operation) {
        if operation.error.is_empty() {
            continue;
        }

        // The error of an operation that runs a command or a service can contain its output.
        let runs_container = !operation.before.is_empty()
            || !operation.restore_command.is_empty()
            || operation.check_health;
        if !runs_container {
            errors.push(scrubber.scrub(&operation.error));
        } else {
            errors.push(REDACTED.to_owned());
        }
    }

    VolumeSummary {
        name: volume.name().to_owned(),
        node_id: volume.node_id.clone(),
        generation: volume.generation,
        size_bytes: volume.size_bytes,
        condition: volume.condition().as_str_name(),
        operation: volume.operation.as_ref().map(|operation| operation.kind().noun()),
        errors,
    }
}

fn container(container: &ContainerState, scrubber: &Scrubber) -> ContainerSummary {
    let settings = container.spec();
    let exit = match &container.phase {
        Phase::Exited(status) => Some(status),
        Phase::Created | Phase::Running => None,
    };

    ContainerSummary {
        id: container.id.clone(),
        name: container.name.clone(),
        image: settings.image.clone(),
        state: container.phase.as_str(),
        paused: container.is_paused,
        health: format!("{:?}", container.health).to_lowercase(),
        pid: container.pid,
        created_unix_nanos: container.created_at,
        started_unix_nanos: container.started_at,
        exit_code: exit.map(|status| status.code),
        oom_killed: exit.is_some_and(|status| status.oom_killed),
        error: exit.and_then(|status| status.error.as_deref()).map(|error| scrubber.scrub(error)),
        privileged: settings.privileged,
        env: spec::env(&settings.env),
        labels: spec::labels(&settings.labels),
        log_driver: settings.log_config.driver.clone(),
        mount_targets: settings
            .mounts
            .iter()
            .map(|mount| mount.target.display().to_string())
            .collect(),
    }
}
