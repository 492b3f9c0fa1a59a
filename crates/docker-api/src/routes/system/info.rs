//! `/info`: information about the host, the engine and the node's cluster membership.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Json;
use serde_json::{Map, Value, json};
use swarm_api::time::timestamp;
use swarm_api::{
    GetClusterRequest, InfoResponse, ListNodesRequest, NodeDescription, NodeRole, Resources,
};
use swarm_client::call;
use swarm_docker_types::time::rfc3339;
use swarm_docker_types::{ObjectBuilder, spec};
use swarm_engine::{Phase, cgroup};

use super::{fetch_membership, is_manager, local_state_name};
use crate::api::{Api, SystemInfo};
use crate::error::{Error, Result};
use crate::version::server_version;

/// Timeout for fetching cluster information. On expiry, the response reports that there is no leader.
const CLUSTER_INFO_TIMEOUT: Duration = Duration::from_secs(3);

/// Name of the runtime, which also serves as the init process for containers that request one.
const RUNTIME: &str = "swarmd-shim";
/// Placeholder path below the containers' parent cgroup, used to detect the available controllers.
const PROBE_CGROUP: &str = "swarmd/any";

pub async fn info(State(api): State<Api>) -> Result<Json<Value>> {
    let mut info = host_info(api.system_info());
    info.append(&mut engine_info(&api).await?);
    info.insert("Swarm".into(), swarm_info(&api).await);
    Ok(Json(Value::Object(info)))
}

/// Returns the container and image counts.
async fn engine_info(api: &Api) -> Result<Map<String, Value>> {
    let containers = api.engine().list();
    let is_running = |phase: &Phase| matches!(phase, Phase::Running);
    let running = containers.iter().filter(|c| is_running(&c.phase)).count();
    let images = api.engine().images().list().await;
    let images =
        images.map_err(|e| Error::new(StatusCode::INTERNAL_SERVER_ERROR, e.to_string()))?;
    Ok(into_map(json!({
        "Containers": containers.len(),
        "ContainersRunning": running,
        "ContainersPaused": 0,
        "ContainersStopped": containers.len() - running,
        "Images": images.len(),
        "NEventsListener": api.events().subscriber_count(),
        "NGoroutines": tokio::runtime::Handle::current().metrics().num_alive_tasks(),
    })))
}

/// Returns host information that is independent of the workload.
fn host_info(system: &SystemInfo) -> Map<String, Value> {
    let description = (system.describe_node)();
    let resources = description.resources.clone().unwrap_or_default();
    let open_fds = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    let host = ObjectBuilder::default()
        .set("ID", system.id.as_str())
        .set("Name", description.hostname.as_str())
        .set("ServerVersion", server_version(&system.version))
        .set("SystemTime", rfc3339(Some(&timestamp(SystemTime::now()))))
        .set("KernelVersion", system.kernel.as_str())
        .set("OperatingSystem", system.distribution[0].as_str())
        .set("OSVersion", system.distribution[1].as_str())
        .set("OSType", "linux")
        .set("Architecture", std::env::consts::ARCH)
        .set("NCPU", resources.nano_cpus / 1_000_000_000)
        .set("MemTotal", resources.memory_bytes)
        .set("GenericResources", generic_resources(&resources))
        .set("DockerRootDir", system.state_dir.to_string_lossy())
        .set("Labels", engine_labels(&description))
        .set("NFd", open_fds)
        .set("Driver", "overlay2")
        .set("DriverStatus", json!([["Backing Filesystem", system.filesystem]]))
        .set("Plugins", plugins(&description))
        .set("RegistryConfig", registry_config(&system.insecure_registries));
    let mut info = into_map(host.build());
    info.append(&mut supported_limits());
    info.append(&mut static_info());
    info
}

/// Reports the resource limits that this host supports.
fn supported_limits() -> Map<String, Value> {
    let is_cgroup_v2 = cgroup::is_unified();
    into_map(json!({
        "MemoryLimit": true,
        "SwapLimit": cgroup::supports_swap_limit(PROBE_CGROUP),
        "CpuCfsPeriod": true,
        "CpuCfsQuota": true,
        "CPUShares": true,
        "CPUSet": true,
        "PidsLimit": cgroup::supports_pids_limit(PROBE_CGROUP),
        "OomKillDisable": !is_cgroup_v2,
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": if is_cgroup_v2 { "2" } else { "1" },
    }))
}

/// Returns the fields that are identical on all nodes.
fn static_info() -> Map<String, Value> {
    let empty_commit = json!({ "ID": "" });
    let info = ObjectBuilder::default()
        .set("IPv4Forwarding", true)
        .set("Debug", false)
        .set("LoggingDriver", "json-file")
        .set("IndexServerAddress", "https://index.docker.io/v1/")
        .set("HttpProxy", "")
        .set("HttpsProxy", "")
        .set("NoProxy", "")
        .set("ExperimentalBuild", false)
        .set("Runtimes", json!({ RUNTIME: { "path": RUNTIME } }))
        .set("DefaultRuntime", RUNTIME)
        .set("LiveRestoreEnabled", true)
        .set("Isolation", "")
        .set("InitBinary", RUNTIME)
        .set("ContainerdCommit", empty_commit.clone())
        .set("RuncCommit", empty_commit.clone())
        .set("InitCommit", empty_commit)
        .set("SecurityOptions", json!(["name=seccomp,profile=builtin"]))
        .set("CDISpecDirs", json!(swarm_engine::cdi::SPEC_DIRS))
        .set("Warnings", Value::Null);
    into_map(info.build())
}

fn into_map(object: Value) -> Map<String, Value> {
    match object {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn generic_resources(resources: &Resources) -> Value {
    match resources.generic.as_slice() {
        [] => Value::Null,
        generic => spec::generic_resources(generic),
    }
}

fn engine_labels(description: &NodeDescription) -> Vec<String> {
    let labels = description.engine.iter().flat_map(|engine| &engine.labels);
    labels.map(|(key, value)| format!("{key}={value}")).collect()
}

/// Returns sorted plugin names, grouped by type.
fn plugins(description: &NodeDescription) -> Value {
    let mut names_by_kind: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for plugin in description.engine.iter().flat_map(|engine| &engine.plugins) {
        // Docker's driver for the `none` network is named `null`.
        let name = if plugin.name == "none" { "null" } else { &plugin.name };
        names_by_kind.entry(&plugin.kind).or_default().push(name);
    }
    names_by_kind.values_mut().for_each(|names| names.sort_unstable());
    let names_for = |kind: &str| names_by_kind.get(kind).cloned().unwrap_or_default();
    json!({
        "Volume": names_for("Volume"),
        "Network": names_for("Network"),
        "Authorization": null,
        "Log": names_for("Log"),
    })
}

/// Builds `RegistryConfig` from the insecure registry names and CIDRs.
fn registry_config(insecure: &[String]) -> Value {
    let (cidrs, names): (Vec<&String>, Vec<&String>) =
        insecure.iter().partition(|registry| registry.contains('/'));
    let entry = |name: &str, secure: bool| {
        let official = name == "docker.io";
        json!({ "Name": name, "Mirrors": [], "Secure": secure, "Official": official })
    };
    let mut index = Map::from_iter([("docker.io".to_owned(), entry("docker.io", true))]);
    index.extend(names.into_iter().map(|name| (name.clone(), entry(name, false))));
    json!({ "IndexConfigs": index, "InsecureRegistryCIDRs": cidrs, "Mirrors": [] })
}

/// Returns the node's membership and, on managers, cluster information.
async fn swarm_info(api: &Api) -> Value {
    let membership = fetch_membership(api).await;
    let managers = membership.remote_managers.iter();
    let managers: Vec<Value> =
        managers.map(|m| json!({ "NodeID": m.node_id, "Addr": m.addr })).collect();
    let info = ObjectBuilder::default()
        .set("NodeID", membership.node_id.as_str())
        .set("NodeAddr", strip_port(&membership.addr))
        .set("LocalNodeState", local_state_name(&membership))
        .set("ControlAvailable", is_manager(&membership))
        .set("RemoteManagers", if managers.is_empty() { Value::Null } else { managers.into() });
    if !is_manager(&membership) {
        return info.set("Error", membership.error).build();
    }
    match tokio::time::timeout(CLUSTER_INFO_TIMEOUT, cluster_info(api)).await {
        Ok(Ok(mut cluster)) => {
            let mut info = into_map(info.set("Error", "").build());
            info.append(&mut cluster);
            info.into()
        }
        Ok(Err(error)) => info.set("Error", error.message).build(),
        Err(_) => info.set("Error", no_leader_message(&membership)).build(),
    }
}

fn no_leader_message(membership: &InfoResponse) -> String {
    match membership.error.as_str() {
        "" => "the swarm does not have a reachable leader".into(),
        error => error.to_owned(),
    }
}

async fn cluster_info(api: &Api) -> Result<Map<String, Value>> {
    let nodes = call!(api, list_nodes, ListNodesRequest::default())?.nodes;
    let managers = nodes.iter().filter(|node| node.role() == NodeRole::Manager).count();
    let cluster = call!(api, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();
    let info = ObjectBuilder::default().set("Nodes", nodes.len()).set("Managers", managers);
    Ok(into_map(info.set("Cluster", swarm_docker_types::cluster::info(&cluster)).build()))
}

/// Returns the host part of `HOST:PORT`, without IPv6 brackets.
fn strip_port(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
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
        let actual = plugins(&description);
        assert_eq!(actual["Network"], json!(["host", "null", "overlay"]));
        assert_eq!(actual["Log"], json!([]));
    }

    #[test]
    fn insecure_registries_are_listed_by_cidr_or_name() {
        let actual = registry_config(&["127.0.0.0/8".into(), "hub:5000".into()]);
        assert_eq!(actual["InsecureRegistryCIDRs"], json!(["127.0.0.0/8"]));
        assert_eq!(actual["IndexConfigs"]["hub:5000"]["Secure"], json!(false));
        assert_eq!(actual["IndexConfigs"]["docker.io"]["Official"], json!(true));
    }
}
