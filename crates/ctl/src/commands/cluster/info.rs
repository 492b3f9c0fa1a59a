//! `swarmctl info`.

use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures::future::join;
use swarm_api::container::{docker_socket, userns};
use swarm_api::text::size::format_binary;
use swarm_api::{Cluster, ClusterSpec, DockerSocket, HttpSettings, NodeRole, RemoteAccess, Userns};
use swarm_client::engine::{Document, Engine};
use swarm_docker_types::system::info::Info;
use swarm_rpc::{GetClusterRequest, InfoResponse, LocalState};
use tokio::time::timeout;

use crate::client::{Client, call};
use crate::output;
use crate::output::record::Record;
use crate::view::inspect::FormatFlags;

/// Prefix length of IPv6 subnets allocated from a pool.
const IPV6_PREFIX_LEN: u32 = 64;

/// Timeout for the engine's info request, which may itself wait for a leader.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct InfoFlags {
    #[command(flatten)]
    format: FormatFlags,
}

impl InfoFlags {
    /// Prints node and cluster information.
    pub async fn run(self, client: &Client) -> Result<()> {
        let format = self.format.parse()?;
        let info = client.info().await?;

        let fetch_cluster =
            async { if info.control_available { try_get_cluster(client).await } else { None } };
        let (cluster, engine) = join(fetch_cluster, engine_info(client)).await;

        match format {
            None => output::line(format_info(&info, cluster.as_ref(), engine.as_deref()))?,
            Some(format) => {
                let fields = to_json(&info, cluster.as_ref(), engine);
                output::write_bytes(format.render(&fields)?.as_bytes())?;
            }
        }
        Ok(())
    }
}

/// Fetches the cluster object. Returns `None` on error, so that the remaining information is still
/// printed.
async fn try_get_cluster(client: &Client) -> Option<Cluster> {
    call!(client, get_cluster, GetClusterRequest {}).ok()?.cluster
}

/// Fetches the Docker API's `/info`. Returns `None` on error, so that the remaining information is
/// still printed.
async fn engine_info(client: &Client) -> Option<Document<Info>> {
    timeout(ENGINE_TIMEOUT, Engine::new(client, None).info()).await.ok()?.ok()
}

/// Returns the default address pools with their subnet prefix lengths.
fn address_pools(cluster: Option<&Cluster>) -> Vec<(String, u32)> {
    let Some(cluster) = cluster else { return Vec::new() };

    let mut pools = Vec::new();
    for pool in &cluster.default_addr_pool {
        let prefix_len = if pool.contains(':') { IPV6_PREFIX_LEN } else { cluster.subnet_size };
        pools.push((pool.clone(), prefix_len));
    }
    pools
}

/// Returns the default user namespace mode of containers.
fn default_userns(cluster: &Cluster) -> &'static str {
    match cluster.spec.as_ref().map_or(Userns::Default, |spec| spec.default_userns()) {
        Userns::Default => userns::as_str(Userns::Host),
        mode => userns::as_str(mode),
    }
}

/// Returns the default Docker API access for containers that mount the socket.
fn default_docker_socket(cluster: &Cluster) -> &'static str {
    let mode = cluster.spec.as_ref().map(ClusterSpec::default_docker_socket);
    docker_socket::as_str(docker_socket::resolve(DockerSocket::Default, mode.unwrap_or_default()))
}

/// Builds the JSON output, a superset of the `docker info` fields.
fn to_json(
    info: &InfoResponse,
    cluster: Option<&Cluster>,
    engine: Option<Document<Info>>,
) -> Record {
    let pools: Vec<Record> = address_pools(cluster)
        .iter()
        .map(|(base, size)| Record::new().set("Base", base).set("Size", size))
        .collect();
    let swarm = Record::new().set("LocalNodeState", info.state_name()).set("NodeID", &info.node_id);

    Record::new()
        .set("Swarm", swarm)
        .merge(engine.map(Document::into_json).unwrap_or_default())
        .set("Name", &info.hostname)
        .set("ServerVersion", &info.version)
        .set("State", info.state_name())
        .set("Error", &info.error)
        .set("NodeID", &info.node_id)
        .set("ClusterID", &info.cluster_id)
        .set("IsManager", info.role() == NodeRole::Manager)
        .set("ControlAvailable", info.control_available)
        .set("NodeAddr", &info.addr)
        .set("Managers", &info.managers)
        .set("DefaultAddressPools", pools)
        .set("DefaultUserns", cluster.map(default_userns))
        .set("DefaultDockerSocket", cluster.map(default_docker_socket))
        .set("FloatingAddresses", cluster.map(|cluster| cluster.floating_addresses().to_vec()))
        .set("HTTPIngress", cluster.map(|cluster| http_json(&cluster.http_settings())))
        .set("RemoteAccess", cluster.map(|cluster| remote_json(&cluster.remote_access())))
}

fn remote_json(settings: &RemoteAccess) -> Record {
    Record::new()
        .set("APIPort", settings.api_port)
        .set("UIPort", settings.ui_port)
        .set("Names", &settings.names)
}

fn remote_lines(settings: &RemoteAccess) -> Vec<String> {
    let mut lines = Vec::new();
    for (label, port) in [("API", settings.api_port), ("UI", settings.ui_port)] {
        if port != 0 {
            lines.push(format!(" Remote {label} Port: {port}"));
        }
    }
    lines.extend(settings.names.iter().map(|name| format!(" Remote Name: {name}")));
    lines
}

fn http_json(settings: &HttpSettings) -> Record {
    let [http_port, https_port] = settings.ports();
    Record::new()
        .set("HTTPPort", http_port)
        .set("HTTPSPort", https_port)
        .set("Constraints", &settings.constraints)
        .set("DomainConstraints", domain_constraints(settings))
        .set("TrustedProxies", &settings.trusted_proxies)
        .set("AccessLog", settings.access_log)
        .set("TraefikLabels", settings.traefik_labels)
}

/// Formats the constraints like the values of `--http-domain-constraint`.
fn domain_constraints(settings: &HttpSettings) -> Vec<String> {
    let entries = settings.domain_constraints.iter();
    entries.map(|entry| format!("{}={}", entry.domain, entry.constraint)).collect()
}

/// Formats the settings of the HTTP ingress. Empty lists are omitted.
fn http_lines(settings: &HttpSettings) -> Vec<String> {
    let [http_port, https_port] = settings.ports();
    let fields = [
        ("Ports", format!("{http_port} (HTTP), {https_port} (HTTPS)")),
        ("Constraints", settings.constraints.join(", ")),
        ("Domain Constraints", domain_constraints(settings).join(", ")),
        ("Trusted Proxies", settings.trusted_proxies.join(", ")),
        ("Access Log", settings.access_log.to_string()),
        ("Traefik Labels", settings.traefik_labels.to_string()),
    ];

    let mut lines = vec![" HTTP Ingress:".to_owned()];
    for (label, value) in fields {
        if !value.is_empty() {
            lines.push(format!("  {label}: {value}"));
        }
    }
    lines
}

/// Formats host information and the container and image counts.
fn host_lines(engine: &Info) -> Vec<String> {
    vec![
        format!("Containers: {} ({} running)", engine.containers, engine.containers_running),
        format!("Images: {}", engine.images),
        format!("Kernel Version: {}", engine.kernel_version),
        format!("Operating System: {}", engine.operating_system),
        format!("Architecture: {}", engine.architecture),
        format!("CPUs: {}", engine.cpus),
        format!("Total Memory: {}", format_binary(engine.mem_total.unsigned_abs())),
    ]
}

fn format_info(info: &InfoResponse, cluster: Option<&Cluster>, engine: Option<&Info>) -> String {
    let mut lines = vec![
        format!("Name: {}", info.hostname),
        format!("Version: {}", info.version),
        format!("Swarm: {}", info.state_name()),
    ];
    if !info.error.is_empty() {
        lines.push(format!(" Error: {}", info.error));
    }

    if info.state() != LocalState::Inactive {
        lines.push(format!(" NodeID: {}", info.node_id));
        lines.push(format!(" Is Manager: {}", info.role() == NodeRole::Manager));
        lines.push(format!(" ClusterID: {}", info.cluster_id));
        if info.role() == NodeRole::Manager {
            lines.push(format!(" Control Available: {}", info.control_available));
        }

        let pools = address_pools(cluster);
        if !pools.is_empty() {
            lines.push(" Default Address Pools:".into());
            for (base, size) in pools {
                lines.push(format!("  {base} (subnet size /{size})"));
            }
        }

        if let Some(cluster) = cluster {
            lines.push(format!(" Default User Namespace: {}", default_userns(cluster)));
            lines.push(format!(" Default Docker Socket: {}", default_docker_socket(cluster)));
            if let Some(export) = cluster.spec.as_ref().and_then(|spec| spec.log_export.as_ref()) {
                lines.push(format!(" Log Export: {}", export.endpoint));
            }
            let is_inline = cluster.spec.as_ref().is_some_and(ClusterSpec::inline_encryption);
            lines.push(format!(" Inline Encryption: {is_inline}"));
            for address in cluster.floating_addresses() {
                lines.push(format!(" Floating Address: {address}"));
            }
            lines.extend(remote_lines(&cluster.remote_access()));
            lines.extend(http_lines(&cluster.http_settings()));
        }

        lines.push(format!(" Node Address: {}", info.addr));
        lines.push(" Manager Addresses:".into());
        lines.extend(info.managers.iter().map(|manager| format!("  {manager}")));
    }

    if let Some(engine) = engine {
        lines.extend(host_lines(engine));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn inactive_node_omits_cluster_fields() {
        let info = InfoResponse { hostname: "h".into(), version: "1".into(), ..Default::default() };
        assert_eq!(format_info(&info, None, None), "Name: h\nVersion: 1\nSwarm: inactive");
    }

    #[test]
    fn prints_node_error() {
        let info = InfoResponse {
            state: LocalState::Error.into(),
            error: "no route".into(),
            ..Default::default()
        };
        assert!(format_info(&info, None, None).contains("Error: no route"));
    }

    #[test]
    fn includes_docker_fields_without_engine_info() {
        let info = InfoResponse { node_id: "n1".into(), ..Default::default() };
        let fallback = to_json(&info, None, None);
        assert_eq!(fallback["Swarm"]["LocalNodeState"], "inactive");
        let engine = json!({"NCPU": 4, "MemTotal": 1 << 30, "Swarm": {"NodeID": "n1", "Nodes": 3}});
        let engine: Document<Info> = serde_json::from_value(engine).unwrap();
        assert_eq!(host_lines(&engine)[5..], ["CPUs: 4", "Total Memory: 1GiB"]);
        let fields = to_json(&info, None, Some(engine));
        assert_eq!((&fields["NCPU"], &fields["Swarm"]["Nodes"]), (&json!(4), &json!(3)));
        assert_eq!(fields["NodeID"], "n1");
    }
}
