//! Benchmark fixture with two hosts in local network namespaces, which are removed on drop.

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

/// Resources created for a benchmark.
pub struct Testbed {
    dir: tempfile::TempDir,
    pub hosts: Vec<Host>,
}

pub struct Host {
    pub ns: NetNs,
    pub net: NodeNet,
    /// Runtime directory of the host's data plane.
    pub run_dir: PathBuf,
}

impl Testbed {
    pub async fn new() -> BenchResult<Self> {
        let dir = tempfile::tempdir()?;
        let mut testbed = Self { dir, hosts: vec![] };
        let hub = Links::open(&NetNs::create(&testbed.dir.path().join("hub")).await?).await?;
        let bridge = hub.add_bridge("br0").await?;
        for number in 0..2 {
            let host = testbed.create_host(&hub, bridge, number).await?;
            testbed.hosts.push(host);
        }
        Ok(testbed)
    }

    async fn create_host(&self, hub: &Links, bridge: u32, number: u8) -> BenchResult<Host> {
        let name = format!("host{number}");
        let path = self.dir.path().join(&name);
        let ns = NetNs::create(&path).await?;
        let veth = Veth {
            name: &name,
            mac: None,
            bridge: Some(bridge),
            peer: "eth0",
            peer_mac: None,
            peer_ns: &ns,
            mtu: None,
            gso_max_size: None,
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
            state_dir: run_dir.clone(),
            host_state_dir: run_dir.clone(),
            data_path_address: underlay(number).into(),
            vxlan_port: VXLAN_PORT,
            tunnel_command: vec![],
            host_netns: Some(path),
            manage_firewall: true,
            fast_path: true,
            is_cluster_member: false,
            earlier_workload: None,
        };
        Ok(Host { ns, net: NodeNet::open(config).await?, run_dir })
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        unpin_namespaces(self.dir.path());
    }
}

fn unpin_namespaces(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            unpin_namespaces(&path);
        } else if netns::is_pinned(&path) {
            // Ignore cleanup errors so that they do not mask the result.
            let _ = netns::delete(&path);
        }
    }
}

/// Creates a container on network number `network`.
pub async fn create_container(host: &Host, network: u8, octet: u8) -> BenchResult<NetNs> {
    let attachment = Attachment::new(format!("net{network}"), address(network, octet));
    let id = format!("net{network}-{octet}");
    let sandbox = host.net.create_sandbox(&id, vec![attachment], vec![]).await?;
    Ok(NetNs::open(&sandbox.netns)?)
}

/// Builds the network table for the host `host_index`. `remote` has the last address octet of each
/// container on the other host.
pub fn table(network: u8, host_index: u8, remote: &[u8]) -> NetworkTable {
    let other = 1 - host_index;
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
        node_address: address(network, 200 + host_index),
        mtu: None,
        internal: false,
        host_reachable: false,
        isolated_range: None,
        uplink: Default::default(),
        ingress: false,
        encrypted: false,
        peers: vec![Peer {
            id: other.to_string(),
            underlay: underlay(other).into(),
            node_address: address(network, 200 + other),
            mtu: None,
        }],
        static_ipv6: Default::default(),
        unreachable: Default::default(),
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
