//! The node's data plane and the programs beside it. Containers of tasks share it with those of the host's own users, who need
//! no cluster: it is opened when somebody needs it first, and stays.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::{Context, Result};
use swarm_dns::supervisor::DnsProcessConfig;
use swarm_overlay_net::{NetConfig, NetError, NodeNet, VXLAN_PORT};

use crate::args::LogFormat;
use crate::host::Host;
use crate::state::settings::Settings;

/// Name of the tunnel's program, beside the daemon's own.
const WIREGUARD_BINARY: &str = "swarmd-wireguard";
/// Name of the resolver's program, beside the daemon's own.
const DNS_BINARY: &str = "swarmd-dns";
/// Where no other node reaches this one, while it is in no cluster.
const STANDALONE_UNDERLAY: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The data plane of a member of a cluster, which the other nodes reach as its settings say.
pub async fn open_for_member(host: &Host, settings: &Settings) -> Result<NodeNet> {
    let address = settings.data_path_addr.parse().context("data path address")?;
    let net = open(host, address, settings.data_path_port).await?;
    net.set_data_path(address, settings.data_path_port).await.context("data path address")?;
    Ok(net)
}

/// The data plane as it is. A manager that waits for its key is a member too, whose tasks go on.
pub async fn open_for_host(host: &Host) -> Result<NodeNet> {
    match host.state.settings().context("settings of this node")? {
        Some(settings) => {
            let address = settings.data_path_addr.parse().context("data path address")?;
            open(host, address, settings.data_path_port).await
        }
        None => open(host, STANDALONE_UNDERLAY, VXLAN_PORT).await,
    }
}

/// Has no other node reach the data plane any more.
pub async fn reset_data_path(net: &NodeNet) -> Result<(), NetError> {
    net.set_data_path(STANDALONE_UNDERLAY, VXLAN_PORT).await
}

async fn open(host: &Host, underlay: IpAddr, vxlan_port: u16) -> Result<NodeNet> {
    let init = host.net.get_or_try_init(async || {
        let tunnel = host.args.helper_path(
            host.args.wireguard_path.as_ref(),
            WIREGUARD_BINARY,
            "--wireguard-path",
        )?;
        let config = NetConfig {
            run_dir: host.args.run_dir.join("net"),
            underlay,
            vxlan_port,
            tunnel: helper_command(host, tunnel),
            host_netns: None,
        };
        NodeNet::open(config).await.context("open the node's networks")
    });
    init.await.cloned()
}

/// The process that resolves names for the containers of one kind, whose folder this is.
pub fn dns_config(host: &Host, dir: &str) -> Result<DnsProcessConfig> {
    let path = host.args.helper_path(host.args.dns_path.as_ref(), DNS_BINARY, "--dns-path")?;
    Ok(DnsProcessConfig { command: helper_command(host, path), dir: host.args.run_dir.join(dir) })
}

/// The command line of a program that logs as the daemon does.
fn helper_command(host: &Host, binary: PathBuf) -> Vec<OsString> {
    let log_format = match host.args.log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    vec![binary.into(), host.args.log_level.clone().into(), log_format.into()]
}
