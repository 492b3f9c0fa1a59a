//! Two hosts in namespaces of this machine, for measurements. They are removed when dropped.

use std::error::Error;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use swarm_overlay_net::kernel::netns::{self, NetNs};
use swarm_overlay_net::netlink::link::{Links, Veth};
use swarm_overlay_net::{
    Attachment, NetConfig, NetworkTable, NodeNet, Peer, RemoteEndpoint, VXLAN_PORT,
};

pub type BenchResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Everything that was made for the measurement.
pub struct Testbed {
    _rfs_guard: RfsGuard,
    dir: tempfile::TempDir,
    pub hosts: Vec<Host>,
}

pub struct Host {
    pub ns: NetNs,
    pub net: NodeNet,
    /// The directory of its data plane.
    pub run_dir: PathBuf,
}

impl Testbed {
    pub async fn new() -> BenchResult<Self> {
        let (_rfs_guard, dir) = (RfsGuard::enable(), tempfile::tempdir()?);
        let mut bed = Self { _rfs_guard, dir, hosts: vec![] };
        let hub = Links::open(&NetNs::create(&bed.dir.path().join("hub")).await?).await?;
        let bridge = hub.add_bridge("br0").await?;
        for number in 0..2 {
            let host = bed.host(&hub, bridge, number).await?;
            bed.hosts.push(host);
        }
        Ok(bed)
    }

    async fn host(&self, hub: &Links, bridge: u32, number: u8) -> BenchResult<Host> {
        let name = format!("host{number}");
        let path = self.dir.path().join(&name);
        let ns = NetNs::create(&path).await?;
        let veth = Veth {
            name: &name,
            mac: None,
            controller: Some(bridge),
            peer: "eth0",
            peer_mac: None,
            peer_ns: &ns,
            mtu: None,
            gso_max: None,
        };
        hub.add_veth(&veth).await?;
        let links = Links::open(&ns).await?;
        links.set_up("lo").await?;
        links.add_address("eth0", underlay(number).into(), 24).await?;
        links.set_up("eth0").await?;
        hub.wait_ready(&name).await?;
        let run_dir = self.dir.path().join(format!("run{number}"));
        let config = NetConfig {
            run_dir: run_dir.clone(),
            underlay: underlay(number).into(),
            vxlan_port: VXLAN_PORT,
            tunnel: vec![],
            host_netns: Some(path),
        };
        Ok(Host { ns, net: NodeNet::open(config).await?, run_dir })
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        unpin(self.dir.path());
    }
}

/// The machine's table of the processors on which programs run. A data plane enlarges it, but cannot from a host's namespace.
/// Put back when dropped.
struct RfsGuard(Option<String>);

impl RfsGuard {
    const SETTING: &str = "/proc/sys/net/core/rps_sock_flow_entries";

    fn enable() -> Self {
        let original = fs::read_to_string(Self::SETTING).ok().filter(|flows| flows.trim() == "0");
        // Without the table, the networks are a little slower.
        Self(original.filter(|_| fs::write(Self::SETTING, "32768").is_ok()))
    }
}

impl Drop for RfsGuard {
    fn drop(&mut self) {
        if let Some(original) = &self.0 {
            // If this fails, the table keeps its 128 KiB of memory.
            let _ = fs::write(Self::SETTING, original);
        }
    }
}

fn unpin(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            unpin(&path);
        } else if netns::is_pinned(&path) {
            // A pin that cannot be removed must not hide the result.
            let _ = netns::delete(&path);
        }
    }
}

/// A container on the network whose number is `network`.
pub async fn container(host: &Host, network: u8, octet: u8) -> BenchResult<NetNs> {
    let attachment = Attachment::new(format!("net{network}"), address(network, octet));
    let id = format!("net{network}-{octet}");
    let sandbox = host.net.create_sandbox(&id, vec![attachment], vec![]).await?;
    Ok(NetNs::open(&sandbox.netns)?)
}

/// The network on host `number`, with these containers on the other one.
pub fn table(network: u8, number: u8, remote: &[u8]) -> NetworkTable {
    let other = 1 - number;
    let remote_endpoint = |octet: &u8| RemoteEndpoint {
        address: address(network, *octet),
        node_address: address(network, 200 + other),
    };
    NetworkTable {
        id: format!("net{network}"),
        name: format!("net{network}"),
        vni: 4096 + u32::from(network),
        subnet: ipnet::Ipv4Net::new_assert(address(network, 0), 24),
        extra_subnets: vec![],
        ipv6: None,
        gateway: address(network, 1),
        node_address: address(network, 200 + number),
        mtu: None,
        internal: false,
        reachable: false,
        ingress: false,
        encrypted: false,
        peers: vec![Peer {
            id: other.to_string(),
            underlay: underlay(other).into(),
            node_address: address(network, 200 + other),
            mtu: None,
        }],
        endpoints: remote.iter().map(remote_endpoint).collect(),
        vips: vec![],
    }
}

pub fn address(network: u8, octet: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, network, octet)
}

pub fn underlay(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, number + 1)
}
