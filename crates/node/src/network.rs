//! The node's data plane and its helper processes.
//!
//! Tasks share the data plane with standalone containers, which do not require a cluster. It is
//! initialized on first use and remains open afterwards.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use swarm_agent::http_proxy::{self, HttpProxyConfig, ProcessConfig};
use swarm_engine::Engine;
use swarm_overlay_net::{EarlierWorkload, KeptPort, NetConfig, NetError, NodeNet, VXLAN_PORT};
use swarm_sandbox::{DnsProcessConfig, NetOpener, Sandboxes, SandboxesConfig};
use swarm_standalone::Containers;
use swarm_standalone::host_config::ContainerSettings;
use swarm_throttle::Backoff;
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

use crate::args::{Args, LogFormat};
use crate::state::StateDir;
use crate::state::settings::Settings;

/// Name of the WireGuard binary, located next to the daemon binary.
const WIREGUARD_BINARY: &str = "swarmd-wireguard";
/// Name of the DNS server binary, located next to the daemon binary.
const DNS_BINARY: &str = "swarmd-dns";
/// Underlay address used outside a cluster. It is unreachable from other nodes.
const STANDALONE_UNDERLAY: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Delays after a failed removal of the boot rules. The first is short, because the rules drop the
/// packets of running tasks.
const BOOT_RULES_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(50), Duration::from_secs(60));

/// The data plane and the sandboxes of this node.
pub struct NodeNetwork {
    data_plane: Arc<DataPlane>,
    pub sandboxes: Sandboxes,
    pub http_proxy: HttpProxyConfig,
}

impl NodeNetwork {
    /// Loads the local networks. The data plane's background tasks will run on `runtime`.
    pub async fn open(
        args: &Args,
        state_dir: &StateDir,
        engine: &Engine,
        runtime: Handle,
    ) -> Result<Self> {
        let wireguard =
            args.helper_path(args.wireguard_path.as_ref(), WIREGUARD_BINARY, "--wireguard-path")?;
        let dns = args.helper_path(args.dns_path.as_ref(), DNS_BINARY, "--dns-path")?;
        let http_proxy = http_proxy_config(args, state_dir)?;

        let data_plane = Arc::new(DataPlane {
            net: OnceCell::new(),
            run_dir: args.run_dir.join("net"),
            tunnel_command: helper_command(args, wireguard),
            manage_firewall: args.network.iptables,
            fast_path: args.network.fast_path,
            state_dir: state_dir.clone(),
            host_state_dir: args.state_dir.clone(),
            earlier_workload: earlier_workload(args, state_dir, engine).await?,
        });

        let shared = data_plane.clone();
        let open_net: NetOpener = Box::new(move || {
            let data_plane = shared.clone();
            let opening =
                runtime.spawn(async move { data_plane.open_with_stored_settings().await });
            Box::pin(async move {
                opening
                    .await
                    .map_err(|error| error.to_string())?
                    .map_err(|error| format!("{error:#}").into())
            })
        });

        let config = SandboxesConfig {
            open_net,
            was_net_opened: data_plane.run_dir.exists(),
            network_defaults: args.network.defaults(),
            dns: DnsProcessConfig {
                command: helper_command(args, dns),
                dir: args.run_dir.join("dns"),
            },
            networks_dir: args.state_dir.join("networks"),
            resolv_conf: "/etc/resolv.conf".into(),
            dns_defaults: args.network.dns(),
        };
        Ok(Self { data_plane, sandboxes: Sandboxes::open(config).await?, http_proxy })
    }

    /// Opens the data plane for a cluster member and applies the data path address from `settings`.
    pub async fn open_for_member(&self, settings: &Settings) -> Result<NodeNet> {
        let address = settings.data_path_addr.parse().context("invalid data path address")?;
        self.data_plane.open(address, settings.data_path_port).await?;

        let net = self.sandboxes.net().await?;
        net.set_data_path(address, settings.data_path_port)
            .await
            .context("failed to set data path address")?;
        Ok(net.clone())
    }

    /// Deletes the rules of `swarmd protect-host`. A cluster member keeps them until its data plane
    /// has opened, which replaces them.
    pub async fn replace_boot_rules(&self) {
        if !self.data_plane.state_dir.has_membership() {
            return remove_boot_rules().await;
        }

        // A locked manager has not opened the data plane yet.
        if let Err(error) = self.sandboxes.net().await {
            tracing::warn!(%error, "failed to replace the boot rules");
        }
    }
}

/// The lazily opened data plane.
struct DataPlane {
    net: OnceCell<NodeNet>,
    run_dir: PathBuf,
    tunnel_command: Vec<OsString>,
    manage_firewall: bool,
    fast_path: bool,
    state_dir: StateDir,
    host_state_dir: PathBuf,
    earlier_workload: Option<EarlierWorkload>,
}

impl DataPlane {
    /// Opens the data plane with the stored settings, if any. A locked manager is still a member,
    /// and its tasks keep running.
    async fn open_with_stored_settings(&self) -> Result<NodeNet> {
        match self.state_dir.settings().context("failed to read node settings")? {
            Some(settings) => {
                let address =
                    settings.data_path_addr.parse().context("invalid data path address")?;
                self.open(address, settings.data_path_port).await
            }
            None => self.open(STANDALONE_UNDERLAY, VXLAN_PORT).await,
        }
    }

    async fn open(&self, data_path_address: IpAddr, vxlan_port: u16) -> Result<NodeNet> {
        let config = NetConfig {
            run_dir: self.run_dir.clone(),
            state_dir: self.state_dir.root().to_owned(),
            host_state_dir: self.host_state_dir.clone(),
            data_path_address,
            vxlan_port,
            tunnel_command: self.tunnel_command.clone(),
            host_netns: None,
            manage_firewall: self.manage_firewall,
            fast_path: self.fast_path,
            is_cluster_member: self.state_dir.has_membership(),
            earlier_workload: self.earlier_workload.clone(),
        };

        let net = self.net.get_or_try_init(|| open_data_plane(config)).await;
        net.cloned().context("failed to initialize node networking")
    }
}

/// Returns the containers and tasks that a daemon finds at the first start after an upgrade from 0.1.
async fn earlier_workload(
    args: &Args,
    state_dir: &StateDir,
    engine: &Engine,
) -> Result<Option<EarlierWorkload>> {
    if EarlierWorkload::is_recorded(&args.state_dir) {
        return Ok(None);
    }

    let agent_dir = state_dir.agent_dir();
    let read = tokio::task::spawn_blocking(move || swarm_agent::stored_host_ports(&agent_dir));
    let task_ports = read.await?.context("failed to read the stored tasks")?;
    let containers = engine.list();
    if task_ports.is_none() && containers.is_empty() {
        return Ok(None);
    }

    let mut ports = task_ports.unwrap_or_default();
    for container in &containers {
        let settings = ContainerSettings::from_container(container);
        if settings.publish_all || !settings.ports.is_empty() {
            ports.push(KeptPort::Container { sandbox_id: Containers::sandbox_id(&container.id) });
        }
    }
    Ok(Some(EarlierWorkload { ports }))
}

async fn open_data_plane(config: NetConfig) -> Result<NodeNet, NetError> {
    let net = NodeNet::open(config).await?;
    remove_boot_rules().await;
    Ok(net)
}

/// A failure does not delay the daemon, because the remaining rules affect nothing but the tasks of
/// operators.
async fn remove_boot_rules() {
    remove_with_retries(|| async {
        tokio::task::spawn_blocking(swarm_overlay_net::boot::remove_rules).await?
    })
    .await;
}

/// Returns after the first attempt. If that fails, retries in the background until one succeeds or
/// the daemon exits.
async fn remove_with_retries<F>(remove: impl Fn() -> F + Send + 'static)
where
    F: Future<Output = Result<(), NetError>> + Send,
{
    let Err(mut error) = remove().await else { return };

    tokio::spawn(async move {
        for delay in BOOT_RULES_BACKOFF.delays() {
            tracing::warn!(%error, ?delay, "failed to remove the boot rules; retrying");
            tokio::time::sleep(delay).await;

            match remove().await {
                Ok(()) => break,
                Err(next) => error = next,
            }
        }
        tracing::info!("removed the boot rules");
    });
}

/// Resets the data path so that other nodes can no longer reach the data plane.
pub async fn reset_data_path(net: &NodeNet) -> Result<(), NetError> {
    net.set_data_path(STANDALONE_UNDERLAY, VXLAN_PORT).await
}

fn http_proxy_config(args: &Args, state_dir: &StateDir) -> Result<HttpProxyConfig> {
    let binary = args.helper_path(args.proxy_path.as_ref(), http_proxy::PROGRAM, "--proxy-path")?;
    let process = ProcessConfig {
        command: helper_command(args, binary),
        socket_dir: args.run_dir.join("proxy"),
    };
    let log_dir = state_dir.agent_dir().join("http-logs");
    Ok(HttpProxyConfig { process, log_dir })
}

/// Builds the command line for a helper process with the daemon's log level and format.
fn helper_command(args: &Args, binary: PathBuf) -> Vec<OsString> {
    let log_format = match args.log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    vec![binary.into(), crate::logging::directives(&args.log_level).into(), log_format.into()]
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn removal_of_boot_rules_is_retried_until_it_succeeds() {
        const FAILURES: u32 = 20;
        let attempts = Arc::new(AtomicU32::new(0));
        let counter = attempts.clone();
        let remove = move || {
            let has_failed = counter.fetch_add(1, Ordering::SeqCst) < FAILURES;
            std::future::ready(if has_failed {
                Err(NetError::Invalid("busy".into()))
            } else {
                Ok(())
            })
        };

        remove_with_retries(remove).await;
        assert_eq!(attempts.load(Ordering::SeqCst), 1);

        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert_eq!(attempts.load(Ordering::SeqCst), FAILURES + 1);
    }
}
