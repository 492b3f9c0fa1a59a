//! The node's data plane and its helper processes.
//!
//! Tasks share the data plane with standalone containers, which do not require a cluster. It is initialized on first use
//! and remains open afterwards.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context, Result};
use swarm_dns::supervisor::DnsProcessConfig;
use swarm_overlay_net::{NetConfig, NetError, NodeNet, VXLAN_PORT};

use crate::args::LogFormat;
use crate::host::Host;
use crate::state::settings::Settings;

/// Name of the WireGuard binary, located next to the daemon binary.
const WIREGUARD_BINARY: &str = "swarmd-wireguard";
/// Name of the DNS server binary, located next to the daemon binary.
const DNS_BINARY: &str = "swarmd-dns";
/// Underlay address used outside a cluster. It is unreachable from other nodes.
const STANDALONE_UNDERLAY: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Opens the data plane for a cluster member and applies the data path address from `settings`.
pub async fn open_for_member(host: &Host, settings: &Settings) -> Result<NodeNet> {
    let address = settings.data_path_addr.parse().context("invalid data path address")?;
    let net = open(host, address, settings.data_path_port).await?;
    net.set_data_path(address, settings.data_path_port)
        .await
        .context("failed to set data path address")?;
    Ok(net)
}

/// Opens the data plane with the stored settings, if any. A locked manager is still a member, and its tasks keep running.
pub async fn open_for_host(host: &Host) -> Result<NodeNet> {
    match host.state_dir.settings().context("failed to read node settings")? {
        Some(settings) => {
            let address = settings.data_path_addr.parse().context("invalid data path address")?;
            open(host, address, settings.data_path_port).await
        }
        None => open(host, STANDALONE_UNDERLAY, VXLAN_PORT).await,
    }
}

/// Resets the data path so that other nodes can no longer reach the data plane.
pub async fn reset_data_path(net: &NodeNet) -> Result<(), NetError> {
    net.set_data_path(STANDALONE_UNDERLAY, VXLAN_PORT).await
}

async fn open(host: &Host, data_path_address: IpAddr, vxlan_port: u16) -> Result<NodeNet> {
    let init = host.net.get_or_try_init(async || {
        let tunnel = host.args.helper_path(
            host.args.wireguard_path.as_ref(),
            WIREGUARD_BINARY,
            "--wireguard-path",
        )?;
        let config = NetConfig {
            run_dir: host.args.run_dir.join("net"),
            data_path_address,
            vxlan_port,
            tunnel_command: helper_command(host, tunnel),
            host_netns: None,
        };
        NodeNet::open(config).await.context("failed to initialize node networking")
    });
    init.await.cloned()
}

/// Returns the process configuration of the DNS server for tasks or for standalone containers. `dir` is the server's
/// subdirectory in the run directory.
pub fn dns_config(host: &Host, dir: &str) -> Result<DnsProcessConfig> {
    let path = host.args.helper_path(host.args.dns_path.as_ref(), DNS_BINARY, "--dns-path")?;
    Ok(DnsProcessConfig { command: helper_command(host, path), dir: host.args.run_dir.join(dir) })
}

/// Builds the command line for a helper process with the daemon's log level and format.
fn helper_command(host: &Host, binary: PathBuf) -> Vec<OsString> {
    let log_format = match host.args.log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    vec![binary.into(), host.args.log_level.clone().into(), log_format.into()]
}
