//! The network namespaces of a client and a server: those of two tasks on different nodes, or, for
//! the floor, two that are directly connected.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::CLIENT_TIMEOUT;
use crate::bench::case::Settings;
use crate::bench::metric::SUBJECT;
use crate::bench::netns::{Netns, Server, retry};
use crate::bench::service;
use crate::bench::system::{Node, System};
use crate::process;
use crate::setup::tools;

/// The port of every server.
pub const PORT: u16 = 7000;
const PUBLISHED_PORT: u16 = 7001;
/// Addresses of the client and the server on the bare link.
const LINK_ADDRESSES: [&str; 2] = ["10.212.0.1", "10.212.0.2"];
/// Their addresses in the tunnel of `wireguard-go`.
const TUNNEL_ADDRESSES: [&str; 2] = ["10.212.1.1", "10.212.1.2"];

/// A kind of overlay network.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Network {
    /// Created without options. This project encrypts it, and Docker does not.
    Default,
    Plain,
}

impl Network {
    pub const ALL: [Self; 2] = [Self::Default, Self::Plain];

    pub fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Plain => "plain",
        }
    }

    /// Returns the paths that are measured. A published port always uses the ingress network, which
    /// is encrypted like the default one.
    fn paths(self) -> &'static [Path] {
        match self {
            Self::Default => &[Path::Task, Path::VirtualIp, Path::PublishedPort],
            Self::Plain => &[Path::Task, Path::VirtualIp],
        }
    }
}

/// The address by which a client connects to a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Path {
    Task,
    VirtualIp,
    /// From outside the overlay, through a node that does not run the server.
    PublishedPort,
}

impl Path {
    pub fn name(self) -> &'static str {
        match self {
            Self::Task => "task address",
            Self::VirtualIp => "virtual IP",
            Self::PublishedPort => "published port",
        }
    }
}

/// A client's namespace, and the address that it connects to.
pub struct Route {
    /// The paths under which its results are reported. A floor has one route for all of them.
    pub paths: &'static [Path],
    client: Netns,
    pub address: String,
    pub port: u16,
}

impl Route {
    /// Waits until a connection succeeds, for which the nodes must have learned the endpoint.
    pub fn wait_for_server(&self) -> Result<()> {
        let connect = format!("timeout 2 bash -c ': < /dev/tcp/{}/{}'", self.address, self.port);
        retry(|| self.client.shell(&connect)).map(drop)
    }

    /// Returns a command that runs in the client's namespace, with a timeout.
    pub fn client_command(&self, program: &str) -> Command {
        let mut command = self.client.command("timeout");
        command.args([CLIENT_TIMEOUT, program]);
        command
    }
}

/// A server's namespace, and the routes to it.
pub struct Testbed {
    pub network: Network,
    pub server: Netns,
    /// The first is that to the server's own address.
    pub routes: Vec<Route>,
}

impl Testbed {
    /// Creates a network with a client on the first of three nodes and a server on the second.
    pub fn deploy(system: &dyn System, network: Network) -> Result<Self> {
        let nodes = system.nodes()?;
        let name = format!("bench-{}", network.name());
        let prefix = format!("10.211.{}.", network as u8);
        let is_published = system.can_balance() && network.paths().contains(&Path::PublishedPort);

        let mut create = system.cli_command(&["network", "create", "--driver=overlay"])?;
        create.arg(format!("--subnet={prefix}0/24"));
        if network == Network::Plain && system.name() == SUBJECT {
            create.arg("--opt=encrypted=false");
        }
        process::capture(create.arg(&name))?;

        let server_name = format!("{name}-server");
        let publish = format!("--publish={PUBLISHED_PORT}:{PORT}");
        let mut server_flags = vec!["--network", &name];
        if is_published {
            server_flags.push(&publish);
        }
        let server = start_task(system, &server_name, &nodes[1], &server_flags)?;
        let client =
            start_task(system, &format!("{name}-client"), &nodes[0], &["--network", &name])?;

        let address = find_address(&server.shell("ip -4 -brief address")?, &prefix)?;
        let mut routes = vec![Route { paths: &[Path::Task], client, address, port: PORT }];
        if !system.can_balance() {
            println!("{} needs IPVS for virtual IPs and published ports: skipped", system.name());
            return Ok(Self { network, server, routes });
        }

        let format = "--format={{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}";
        let mut inspect = system.docker_command(&["service", "inspect", format, &server_name])?;
        let address = find_address(&process::capture(&mut inspect)?, &prefix)?;
        routes.push(Route { paths: &[Path::VirtualIp], client, address, port: PORT });

        if is_published {
            let client = nodes[2].netns();
            let address = nodes[0].address.clone();
            let paths = &[Path::PublishedPort];
            routes.push(Route { paths, client, address, port: PUBLISHED_PORT });
        }
        Ok(Self { network, server, routes })
    }
}

/// Creates a service with one idle task on `node`, and returns the task's namespace.
fn start_task(system: &dyn System, name: &str, node: &Node, flags: &[&str]) -> Result<Netns> {
    let constraint = format!("--constraint=node.id=={}", node.id()?);
    let existing = service::task_pids();
    service::time_service_create(system, name, 1, &[flags, &[constraint.as_str()]].concat())?;

    let pid = service::task_pids().into_iter().find(|pid| !existing.contains(pid));
    pid.map(Netns).with_context(|| format!("service {name} has no process"))
}

/// Returns the first address in `text` that starts with `prefix`, without its prefix length.
fn find_address(text: &str, prefix: &str) -> Result<String> {
    let address = text.split([' ', '/']).find(|word| word.starts_with(prefix));
    address.map(String::from).with_context(|| format!("no address in {prefix}0/24: {text}"))
}

/// Two new namespaces, connected by a veth pair and by `wireguard-go` over that pair.
pub struct Links {
    _tunnels: Vec<Server>,
    /// The processes that keep the namespaces of the client and the server.
    holders: [Server; 2],
}

impl Links {
    pub fn create(settings: &Settings) -> Result<Self> {
        tools::install(&["wireguard-go"])?;
        let holders = [spawn_holder()?, spawn_holder()?];
        let sides = [Netns(holders[0].pid()), Netns(holders[1].pid())];
        sides[0]
            .shell(&format!("ip link add eth0 type veth peer name eth0 netns {}", sides[1].0))?;

        let keys = [0, 1].map(|side| settings.work_dir.join(format!("wireguard-{side}.key")));
        for key in &keys {
            fs::write(key, process::capture(Command::new("wg").arg("genkey"))?)?;
        }

        let mut tunnels = Vec::new();
        for (side, other) in [(0, 1), (1, 0)] {
            // The name is also that of a socket, which all namespaces share.
            let link = format!("wg{}", sides[side].0);
            let mut tunnel = sides[side].command(tools::path("wireguard-go"));
            tunnels.push(Server::spawn(tunnel.args(["-f", &link]))?);
            retry(|| sides[side].shell(&format!("wg show {link}")))?;

            sides[side].shell(&format!(
                "ip address add {}/24 dev eth0; ip link set eth0 up; ip link set lo up
                 wg set {link} listen-port 51820 private-key {} peer $(wg pubkey < {}) \
                     endpoint {}:51820 allowed-ips {}/32
                 ip address add {}/24 dev {link}; ip link set {link} up",
                LINK_ADDRESSES[side],
                keys[side].display(),
                keys[other].display(),
                LINK_ADDRESSES[other],
                TUNNEL_ADDRESSES[other],
                TUNNEL_ADDRESSES[side],
            ))?;
        }
        Ok(Self { _tunnels: tunnels, holders })
    }

    /// Returns the testbed that is the floor for this project's network of that kind.
    pub fn testbed(&self, network: Network) -> Testbed {
        let [client, server] = self.holders.each_ref().map(|holder| Netns(holder.pid()));
        let addresses = if network == Network::Plain { LINK_ADDRESSES } else { TUNNEL_ADDRESSES };

        let address = addresses[1].to_owned();
        let route = Route { paths: network.paths(), client, address, port: PORT };
        Testbed { network, server, routes: vec![route] }
    }
}

/// Starts a process in a new network namespace.
fn spawn_holder() -> Result<Server> {
    let holder = Server::spawn(Command::new("unshare").args(["--net", "sleep", "3600"]))?;

    // Until `unshare` has done its work, a command for the holder would configure the machine.
    let own = fs::read_link("/proc/self/ns/net")?;
    retry(|| {
        let current = fs::read_link(format!("/proc/{}/ns/net", holder.pid()))?;
        ensure!(current != own, "failed to create a network namespace");
        Ok(())
    })?;
    Ok(holder)
}
