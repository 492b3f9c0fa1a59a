//! `/info`: information about the host, the engine and the node's cluster membership.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use swarm_api::time::timestamp;
use swarm_api::{NodeDescription, NodeRole};
use swarm_client::call;
use swarm_docker_types::non_empty;
use swarm_docker_types::system::info::{
    DeviceInfo, IndexConfig, Info, Peer, Plugins, RegistryConfig, Runtime, SwarmInfo,
};
use swarm_docker_types::time::rfc3339;
use swarm_docker_types::wire::Mirror;
use swarm_engine::{Phase, RuntimeConfig, cdi, cgroup};
use swarm_rpc::{GetClusterRequest, InfoResponse, ListNodesRequest};

use super::{fetch_membership, is_manager};
use crate::api::{Api, SystemInfo};
use crate::container_spec::DEFAULT_RUNTIME;
use crate::error::hints::with_docker_commands;
use crate::error::{Error, Result};
use crate::version::{Version, server_version};

/// Timeout for fetching cluster information. On expiry, the response reports that there is no
/// leader.
const CLUSTER_INFO_TIMEOUT: Duration = Duration::from_secs(3);

/// Binary of the runtime, which also serves as the init process for containers that request one.
const RUNTIME: &str = "swarmd-shim";

pub async fn info(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
) -> Result<Json<Info>> {
    api.engine().plugins().refresh().await;

    let containers = api.engine().list();
    let active: Vec<_> =
        containers.iter().filter(|container| container.phase == Phase::Running).collect();
    let paused_count = active.iter().filter(|container| container.is_paused).count();

    let images = api.engine().images().list().await;
    let images =
        images.map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let legacy_flag = (version < Version::new(1, 50)).then_some(false);
    let cdi_dirs = api.engine().runtime_config().cdi_spec_dirs.clone();
    let registries = api.engine().images().registries();
    let insecure: Vec<String> = registries.insecure.iter().map(ToString::to_string).collect();

    Ok(Json(Info {
        registry_config: registry_config(&insecure, &registries.mirrors),
        cdi_spec_dirs: cdi_dirs.iter().map(|dir| dir.to_string_lossy().into_owned()).collect(),
        runtimes: runtimes(api.engine().runtime_config()),
        default_runtime: api.engine().runtime_config().default_runtime.clone(),
        discovered_devices: non_empty(cdi_devices(cdi_dirs).await),
        bridge_nf_iptables: legacy_flag,
        bridge_nf_ip6tables: legacy_flag,
        containers: containers.len(),
        containers_running: active.len() - paused_count,
        containers_paused: paused_count,
        containers_stopped: containers.len() - active.len(),
        images: images.len(),
        event_listeners: api.events().subscriber_count(),
        async_tasks: tokio::runtime::Handle::current().metrics().num_alive_tasks(),
        swarm: swarm_info(&api).await,
        security_options: security_options(api.engine()),
        ..host_info(api.system_info(), api.engine().cgroups())
    }))
}

fn security_options(engine: &swarm_engine::Engine) -> Vec<String> {
    let mut options = Vec::new();
    if engine.apparmor().is_active() {
        options.push("name=apparmor".to_owned());
    }
    options.push("name=seccomp,profile=builtin".to_owned());
    options
}

async fn cdi_devices(spec_dirs: Vec<PathBuf>) -> Vec<DeviceInfo> {
    let names = tokio::task::spawn_blocking(move || cdi::device_names(&spec_dirs)).await;
    names
        .unwrap_or_default()
        .into_iter()
        .map(|id| DeviceInfo { source: "cdi".into(), id })
        .collect()
}

/// Returns the built-in and the registered runtimes by name.
fn runtimes(config: &RuntimeConfig) -> BTreeMap<String, Runtime> {
    let mut runtimes = BTreeMap::from([(DEFAULT_RUNTIME.into(), Runtime { path: RUNTIME.into() })]);
    for runtime in &config.runtimes {
        runtimes.insert(runtime.name.clone(), Runtime { path: runtime.path.display().to_string() });
    }
    runtimes
}

/// Returns host information that is independent of the workload.
fn host_info(system: &SystemInfo, cgroups: &cgroup::driver::Layout) -> Info {
    let description = (system.describe_node)();
    let resources = description.resources.clone().unwrap_or_default();
    let [operating_system, os_version] = system.distribution.clone();
    let is_cgroup_v2 = cgroup::is_unified();
    let proxies = swarm_http_client::ProxySettings::from_env().masked();

    Info {
        http_proxy: proxies.http,
        https_proxy: proxies.https,
        no_proxy: proxies.no_proxy,
        id: system.id.clone(),
        name: description.hostname.clone(),
        server_version: server_version(&system.version),
        system_time: rfc3339(Some(&timestamp(SystemTime::now()))),
        experimental_build: system.is_experimental,
        kernel_version: system.kernel.clone(),
        operating_system,
        os_version,
        cpus: resources.nano_cpus / 1_000_000_000,
        mem_total: resources.memory_bytes,
        generic_resources: non_empty(resources.generic).as_ref().map(Mirror::from_api),
        docker_root_dir: system.state_dir.to_string_lossy().into_owned(),
        labels: engine_labels(&description),
        open_files: std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
        driver_status: vec![["Backing Filesystem".into(), system.filesystem.clone()]],
        logging_driver: system.log_driver.clone(),
        plugins: plugins(&description),
        debug: tracing::enabled!(tracing::Level::DEBUG),
        memory_limit: cgroup::supports_memory_limit(),
        swap_limit: cgroup::supports_swap_limit(&cgroups.probe_cgroup()),
        pids_limit: cgroup::supports_pids_limit(&cgroups.probe_cgroup()),
        oom_kill_disable: cgroup::supports_oom_kill_disable(),
        cgroup_driver: cgroups.driver().name().into(),
        cgroup_version: if is_cgroup_v2 { "2" } else { "1" }.into(),
        ..static_info()
    }
}

/// Returns the fields that do not depend on the host's configuration.
fn static_info() -> Info {
    Info {
        os_type: "linux".into(),
        architecture: std::env::consts::ARCH.into(),
        driver: "overlay2".into(),
        cpu_cfs_period: true,
        cpu_cfs_quota: true,
        cpu_shares: true,
        cpu_set: true,
        ipv4_forwarding: true,
        index_server_address: "https://index.docker.io/v1/".into(),
        live_restore_enabled: true,
        init_binary: RUNTIME.into(),
        ..Info::default()
    }
}

fn engine_labels(description: &NodeDescription) -> Vec<String> {
    let labels = description.engine.iter().flat_map(|engine| &engine.labels);
    labels.map(|(key, value)| format!("{key}={value}")).collect()
}

/// Returns sorted plugin names, grouped by type.
fn plugins(description: &NodeDescription) -> Plugins {
    Plugins {
        volume: plugin_names(description, "Volume"),
        network: plugin_names(description, "Network"),
        authorization: None,
        log: plugin_names(description, "Log"),
    }
}

fn plugin_names(description: &NodeDescription, kind: &str) -> Vec<String> {
    let plugins = description.engine.iter().flat_map(|engine| &engine.plugins);
    let mut names: Vec<String> = plugins
        .filter(|plugin| plugin.kind == kind)
        // Docker's driver for the `none` network is named `null`.
        .map(|plugin| if plugin.name == "none" { "null".into() } else { plugin.name.clone() })
        .collect();
    names.sort_unstable();
    names
}

/// Builds `RegistryConfig` from the insecure registry names and CIDRs, and the mirrors.
fn registry_config(insecure: &[String], mirrors: &[swarm_image::Mirror]) -> RegistryConfig {
    let mut config = RegistryConfig {
        index_configs: [("docker.io".to_owned(), index_config("docker.io", true, mirrors))].into(),
        insecure_registry_cidrs: Vec::new(),
        mirrors: mirror_urls("docker.io", mirrors),
    };

    for registry in insecure {
        if registry.contains('/') {
            config.insecure_registry_cidrs.push(registry.clone());
        } else {
            config.index_configs.insert(registry.clone(), index_config(registry, false, mirrors));
        }
    }
    config
}

fn index_config(name: &str, secure: bool, mirrors: &[swarm_image::Mirror]) -> IndexConfig {
    IndexConfig {
        name: name.to_owned(),
        mirrors: mirror_urls(name, mirrors),
        secure,
        official: name == "docker.io",
    }
}

fn mirror_urls(registry: &str, mirrors: &[swarm_image::Mirror]) -> Vec<String> {
    mirrors
        .iter()
        .filter(|mirror| mirror.registry == registry)
        .map(swarm_image::Mirror::url)
        .collect()
}

/// Returns the node's membership and, on managers, cluster information.
async fn swarm_info(api: &Api) -> SwarmInfo {
    let membership = fetch_membership(api).await;
    let managers = membership
        .remote_managers
        .iter()
        .map(|manager| Peer { node_id: manager.node_id.clone(), addr: manager.addr.clone() });
    let mut info = SwarmInfo {
        node_id: membership.node_id.clone(),
        node_addr: strip_port(&membership.addr).to_owned(),
        local_node_state: membership.state_name().to_owned(),
        control_available: is_manager(&membership),
        remote_managers: non_empty::<Vec<_>>(managers.collect()),
        ..SwarmInfo::default()
    };

    if !is_manager(&membership) {
        return SwarmInfo { error: with_docker_commands(&membership.error), ..info };
    }
    match tokio::time::timeout(CLUSTER_INFO_TIMEOUT, add_cluster_info(api, &mut info)).await {
        Ok(Ok(())) => info,
        Ok(Err(error)) => SwarmInfo { error: error.message, ..info },
        Err(_) => SwarmInfo { error: no_leader_message(&membership), ..info },
    }
}

fn no_leader_message(membership: &InfoResponse) -> String {
    match membership.error.as_str() {
        "" => "the swarm does not have a reachable leader".into(),
        error => with_docker_commands(error),
    }
}

async fn add_cluster_info(api: &Api, info: &mut SwarmInfo) -> Result<()> {
    let nodes = call!(api, list_nodes, ListNodesRequest::default())?.nodes;
    let managers = nodes.iter().filter(|node| node.role() == NodeRole::Manager).count();
    let cluster = call!(api, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();

    info.nodes = Some(nodes.len());
    info.managers = Some(managers);
    info.cluster = Some(swarm_docker_types::cluster::info(&cluster));
    Ok(())
}

/// Returns the host part of `HOST:PORT`, without IPv6 brackets.
fn strip_port(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use swarm_api::{EngineDescription, Plugin};

    use super::*;

    #[test]
    fn strips_port_and_ipv6_brackets() {
        assert_eq!(strip_port("10.0.0.1:2377"), "10.0.0.1");
        assert_eq!(strip_port("[fd00::1]:2377"), "fd00::1");
        assert_eq!(strip_port(""), "");
    }

    #[test]
    fn plugins_are_grouped_and_sorted() {
        let plugin = |kind: &str, name: &str| Plugin { kind: kind.into(), name: name.into() };
        let installed = vec![
            plugin("Network", "overlay"),
            plugin("Network", "none"),
            plugin("Network", "host"),
            plugin("Volume", "local"),
        ];
        let engine = EngineDescription { plugins: installed, ..EngineDescription::default() };
        let description = NodeDescription { engine: Some(engine), ..NodeDescription::default() };
        let actual = json!(plugins(&description));
        assert_eq!(actual["Network"], json!(["host", "null", "overlay"]));
        assert_eq!(actual["Log"], json!([]));
    }

    #[test]
    fn insecure_registries_are_listed_by_cidr_or_name() {
        let mirrors = ["http://mirror:5000", "ghcr.io=https://other"].map(|m| m.parse().unwrap());
        let actual = json!(registry_config(&["127.0.0.0/8".into(), "hub:5000".into()], &mirrors));
        assert_eq!(actual["Mirrors"], json!(["http://mirror:5000/"]));
        assert_eq!(actual["InsecureRegistryCIDRs"], json!(["127.0.0.0/8"]));
        assert_eq!(actual["IndexConfigs"]["hub:5000"]["Secure"], json!(false));
        assert_eq!(actual["IndexConfigs"]["docker.io"]["Official"], json!(true));
    }
}
