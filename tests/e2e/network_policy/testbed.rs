//! Two nodes with three stacks and a standalone container, and the paths between them.
//!
//! Every task serves HTTP on ports 7301 and 7302, and the test echoes UDP on port 7301 for it. The
//! test machine plays the outside world, with the same ports.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::thread;

use ipnet::IpNet;
use serde_json::{Value, json};
use support::{Cluster, Container, Outcome, eventually};
use tempfile::TempDir;

use super::model::{CONFINED, Direction, End, Hop, METADATA_ADDRESS, Policies, Port, SERVICES};
use super::probe::{Origin, Probe, echo};

const NODES: [&str; 2] = ["m1", "w1"];
const STACKS: [&str; 3] = ["shop", "ops", "tenant"];
const SERVE: &str = "httpd -p 7301 -h /etc; exec httpd -f -p 7302 -h /etc";
const PORTS: [Port; 4] = [Port::Tcp(7301), Port::Tcp(7302), Port::Udp(7301), Port::Ping];
/// The subnets of the overlay network, which no lab uses.
const SUBNET: &str = "10.231.7.0/24";
const SUBNET6: &str = "fd00:7301::/64";
/// The source address of a container that connects to a port on the same node, or one like it.
const UPLINK_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 128, 1));

/// A container, and its addresses.
#[derive(Clone, Debug)]
pub struct Member {
    pub end: End,
    pub container: Container,
    /// Its IPv4 address on the overlay network.
    pub overlay: Option<Ipv4Addr>,
    bridge: Option<IpAddr>,
}

pub struct Testbed {
    pub cluster: Cluster,
    pub members: Vec<Member>,
    dir: TempDir,
}

impl Testbed {
    /// Deploys the stacks without policies.
    pub fn new() -> Self {
        let cluster = Cluster::with_network(1, 1, &["--site", "m1:ipv6", "--site", "w1:ipv6"]);
        let mut testbed = Self { cluster, members: Vec::new(), dir: TempDir::new().unwrap() };
        testbed.serve_outside();

        // On a slow machine, the restart of a daemon must not make its node count as down.
        testbed.ctl("cluster update --dispatcher-heartbeat 40s").ok();

        let subnets = format!("--subnet {SUBNET} --ipv6 --subnet {SUBNET6}");
        testbed.ctl(&format!("network create --attachable {subnets} net")).ok();
        testbed.ctl("stack policy set --allow network=net tenant").ok();
        testbed.deploy(&Policies::default());

        for service in SERVICES {
            testbed.cluster.wait_running("m1", service, if service == "shop_db" { 2 } else { 1 });
            testbed.add_tasks(service);
        }
        testbed.add_standalone_container();
        testbed.members.iter().for_each(|member| serve_udp(&member.container));
        testbed
    }

    /// Runs `swarmctl` on the manager.
    pub fn ctl(&self, line: &str) -> Outcome {
        self.cluster.shell("m1", &format!("swarmctl {line}"))
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn member(&self, service: &'static str) -> &Member {
        self.members.iter().find(|member| member.end == End::Task(service)).unwrap()
    }

    /// Returns the IPv4 and the IPv6 address of the test machine.
    pub fn machine_addresses(&self) -> [IpAddr; 2] {
        let lab = self.cluster.lab();
        [lab.machine_address().into(), lab.machine_ipv6_address().into()]
    }

    /// Returns the IPv4 and the IPv6 address of a node.
    pub fn node_addresses(&self, node: &str) -> [IpAddr; 2] {
        let lab = self.cluster.lab();
        [lab.address(node).unwrap(), lab.ipv6_address(node).unwrap().unwrap().into()]
    }

    /// Returns subnets for generated rules. Some contain the tasks, which they must not match.
    pub fn subnets(&self) -> Vec<IpNet> {
        let fixed = ["0.0.0.0/0", "::/0", SUBNET, SUBNET6, "172.16.0.0/12", "169.254.169.0/24"];
        let mut subnets: Vec<IpNet> = fixed.map(|text| text.parse().unwrap()).into();
        subnets.push(self.cluster.lab().subnet().into());

        let hosts =
            [self.machine_addresses(), self.node_addresses("m1"), self.node_addresses("w1")];
        subnets.extend(hosts.concat().into_iter().map(IpNet::from));
        subnets
    }

    /// Deploys the stacks with `policies`, without waiting for the nodes.
    pub fn deploy(&self, policies: &Policies) {
        for stack in STACKS {
            let mut services = serde_json::Map::new();
            for service in SERVICES {
                if let Some(name) = service.strip_prefix(&format!("{stack}_")) {
                    services.insert(name.to_owned(), definition(service, policies));
                }
            }

            let file = json!({"services": services, "networks": {
                "net": {"external": true},
                "bridge": {"external": true},
            }});
            let path = self.file(&format!("{stack}.yaml"));
            fs::write(&path, file.to_string()).unwrap();
            self.ctl(&format!("stack deploy -d -c {} {stack}", path.display())).ok();
        }
    }

    /// Replaces the members of a service with its current tasks.
    pub fn add_tasks(&mut self, service: &'static str) {
        self.members.retain(|member| member.end != End::Task(service));
        for container in self.cluster.service_containers(service) {
            self.add_member(End::Task(service), container);
        }
    }

    fn add_standalone_container(&mut self) {
        self.cluster.load_busybox("w1");
        let run = format!("run -d --name box --stop-signal KILL busybox sh -c '{SERVE}'");
        self.cluster.shell("w1", &format!("swarmctl {run}")).ok();
        self.cluster.shell("w1", "swarmctl network connect net box").ok();

        let pid = self.cluster.shell("w1", "swarmctl inspect -f '{{.State.Pid}}' box").ok();
        let container =
            Container { node: "w1".into(), task: "box".into(), pid: pid.parse().unwrap() };
        self.add_member(End::Container, container);
    }

    fn add_member(&mut self, end: End, container: Container) {
        let subnet: IpNet = SUBNET.parse().unwrap();
        let addresses =
            container.addresses().into_iter().map(|text| text.parse::<Ipv4Addr>().unwrap());
        let (overlay, others): (Vec<Ipv4Addr>, Vec<Ipv4Addr>) =
            addresses.partition(|address| subnet.contains(&IpAddr::V4(*address)));

        // The other address of a task in stack `shop` is that of the ingress network.
        let is_on_bridge = matches!(end, End::Container | End::Task("ops_agent" | "ops_plain"));
        let bridge = is_on_bridge.then(|| others[0].into());
        self.members.push(Member { end, container, overlay: overlay.first().copied(), bridge });
    }

    /// Opens the ports of the test machine, of the nodes' own services, and of a metadata server.
    fn serve_outside(&self) {
        let serve = |address: IpAddr| {
            for port in [7301, 7302] {
                let listener = TcpListener::bind((address, port)).unwrap();
                thread::spawn(move || listener.incoming().for_each(drop));
            }
            echo(UdpSocket::bind((address, 7301)).unwrap());
        };
        self.machine_addresses().into_iter().for_each(serve);

        let m1 = self.cluster.address("m1");
        self.cluster.run_on_host("m1", &format!("ip address add {METADATA_ADDRESS} dev lo")).ok();
        self.cluster.run_on_host("w1", &format!("ip route add {METADATA_ADDRESS} via {m1}")).ok();
        for node in NODES {
            Origin::Node(node).enter(&self.cluster, || serve(Ipv6Addr::UNSPECIFIED.into()));
        }
    }

    /// Returns the virtual IP of a service on the overlay network.
    pub fn virtual_ip(&self, service: &str) -> Ipv4Addr {
        let client = &self.member("ops_agent").container;
        let found = eventually(&format!("{service} resolves"), || client.resolve(service));
        found.first().unwrap().parse().unwrap()
    }

    /// Returns a probe for every client, server, path and port.
    pub fn probes(&self) -> Vec<Probe> {
        let services = SERVICES.into_iter().filter(|service| *service != "ops_plain");
        let vips: Vec<_> = services.map(|name| (End::Task(name), self.virtual_ip(name))).collect();

        let mut probes = Vec::new();
        for client in &self.members {
            let origin = Origin::Container(client.container.clone());
            for (path, server, address) in self.direct_targets(client, &vips) {
                probes.extend(direct_probes(&origin, client.end, path, server, address));
            }

            // The ports of a node must be no detour around the rules.
            for node in NODES {
                let own = self.node_addresses(&client.container.node)[0];
                let source = if node == client.container.node { UPLINK_ADDRESS } else { own };
                for mut probe in self.entry_probes(&origin, source, node) {
                    let port = match probe.hops[0].port {
                        Port::Udp(_) => Port::Udp(probe.target.port()),
                        _ => Port::Tcp(probe.target.port()),
                    };
                    // A confined task may use the ports in host mode only on its own node.
                    let server = match probe.path {
                        "host port" if source == own => End::NodeService(probe.target.ip()),
                        _ => End::Outside(probe.target.ip()),
                    };
                    probe.hops.insert(0, hop(client.end, server, port));
                    probes.push(probe);
                }
            }
        }

        for (node, other) in [("m1", "w1"), ("w1", "m1")] {
            for source in self.machine_addresses() {
                probes.extend(self.entry_probes(&Origin::Machine, source, node));
            }
            for source in self.node_addresses(other) {
                probes.extend(self.entry_probes(&Origin::Node(other), source, node));
            }
        }
        probes
    }

    /// Returns the path, the server and the address of everything that `client` connects to directly.
    fn direct_targets(
        &self,
        client: &Member,
        vips: &[(End, Ipv4Addr)],
    ) -> Vec<(&'static str, End, IpAddr)> {
        let others =
            self.members.iter().filter(|other| other.container.pid != client.container.pid);

        let mut targets = Vec::new();
        if client.overlay.is_some() {
            for &(server, vip) in vips {
                targets.push(("virtual IP", server, vip.into()));
                targets.push(("IPv6 virtual IP", server, to_ipv6(vip)));
            }
            for other in others.clone() {
                let Some(address) = other.overlay else { continue };
                targets.push(("task address", other.end, address.into()));
                targets.push(("IPv6 task address", other.end, to_ipv6(address)));
            }

            let address = self.machine_addresses()[1];
            targets.push(("IPv6 egress", End::Outside(address), address));
            for node in NODES {
                let address = self.node_addresses(node)[1];
                targets.push(("node", End::NodeService(address), address));
            }
        }
        for other in others.filter(|_| client.bridge.is_some()) {
            targets.extend(other.bridge.map(|address| ("bridge", other.end, address)));
        }

        for address in [self.machine_addresses()[0], METADATA_ADDRESS.parse().unwrap()] {
            targets.push(("egress", End::Outside(address), address));
        }
        for node in NODES {
            let address = self.node_addresses(node)[0];
            targets.push(("node", End::NodeService(address), address));
        }
        targets
    }

    /// Returns probes of the ports and routes of `node`, which sees the client as `source`.
    fn entry_probes(&self, origin: &Origin, source: IpAddr, node: &str) -> Vec<Probe> {
        let address = self.node_addresses(node)[usize::from(source.is_ipv6())];
        let mesh = if source.is_ipv6() { "IPv6 published port" } else { "published port" };

        let mut entries = vec![
            (mesh, 8001, "any", "shop_web", Port::Tcp(7301)),
            ("route", 80, "web.test", "shop_web", Port::Tcp(7302)),
        ];
        if source.is_ipv4() {
            entries.push((mesh, 8002, "any", "shop_web", Port::Udp(7301)));
            entries.push(("host port", 8003, "any", "shop_db", Port::Tcp(7302)));
        }
        if source.is_ipv4() && node == "w1" {
            entries.push(("host port", 8004, "any", "ops_plain", Port::Tcp(7301)));
        }

        let mut probes = Vec::new();
        for (path, published, host, service, port) in entries {
            let client = if path == "route" { End::Proxy } else { End::Outside(source) };
            let last =
                Hop { has_allow_list: path == mesh, ..hop(client, End::Task(service), port) };
            let target = SocketAddr::new(address, published);
            let hops = vec![last];
            probes.push(Probe { origin: origin.clone(), path, target, host: Some(host), hops });
        }
        probes
    }
}

/// Opens the UDP port of a container, for which BusyBox has no server.
pub fn serve_udp(container: &Container) {
    echo(container.in_netns(|| UdpSocket::bind("[::]:7301")).unwrap());
}

fn hop(client: End, server: End, port: Port) -> Hop {
    Hop { client, server, port, has_allow_list: false }
}

fn direct_probes(
    origin: &Origin,
    client: End,
    path: &'static str,
    server: End,
    address: IpAddr,
) -> Vec<Probe> {
    let mut probes = Vec::new();
    for port in PORTS {
        let number = match port {
            Port::Ping if address.is_ipv6() => continue,
            // A socket on all addresses would reply from another one than the client has used.
            Port::Udp(_) if path == "node" || address.to_string() == METADATA_ADDRESS => continue,
            Port::Tcp(number) | Port::Udp(number) => number,
            Port::Ping => 0,
        };
        let target = SocketAddr::new(address, number);
        let hops = vec![hop(client, server, port)];
        probes.push(Probe { origin: origin.clone(), path, target, host: None, hops });
    }
    probes
}

/// Returns the IPv6 address that the overlay network derives from `address`.
fn to_ipv6(address: Ipv4Addr) -> IpAddr {
    let prefix: Ipv6Addr = SUBNET6.trim_end_matches("/64").parse().unwrap();
    Ipv6Addr::from_bits(prefix.to_bits() | u128::from(address.to_bits())).into()
}

/// Returns the Compose definition of a service.
fn definition(service: &'static str, policies: &Policies) -> Value {
    let on = |node: &str| json!({"placement": {"constraints": [format!("node.hostname=={node}")]}});
    let mesh_port = |mut port: Value| {
        if !policies.port_allow.is_empty() {
            port["x-allow"] = policies.port_allow.iter().map(ToString::to_string).collect();
        }
        port
    };

    let mut definition = match service {
        "shop_web" => json!({
            "networks": ["net"],
            "deploy": on("m1"),
            "x-http": "http://web.test:7302",
            "ports": [
                mesh_port(json!({"published": 8001, "target": 7301})),
                mesh_port(json!({"published": 8001, "target": 7301, "host_ip": "::"})),
                mesh_port(json!({"published": 8002, "target": 7301, "protocol": "udp"})),
            ],
        }),
        "shop_db" => json!({
            "networks": ["net"],
            "deploy": {"mode": "global"},
            "ports": [{"published": 8003, "target": 7302, "mode": "host"}],
        }),
        "ops_agent" => json!({"networks": ["net", "bridge"], "deploy": on("w1")}),
        "ops_plain" => json!({
            "networks": ["bridge"],
            "deploy": on("w1"),
            "ports": [{"published": 8004, "target": 7301, "mode": "host"}],
        }),
        CONFINED => json!({"networks": ["net"], "deploy": on("w1")}),
        _ => panic!("unknown service {service}"),
    };

    definition["image"] = "busybox".into();
    definition["command"] = json!(["sh", "-c", SERVE]);
    definition["stop_signal"] = "KILL".into();
    for (key, direction) in [("ingress", Direction::Ingress), ("egress", Direction::Egress)] {
        if let Some(rules) = policies.rules.get(&(service, direction)) {
            definition["x-allow"][key] = rules.iter().map(ToString::to_string).collect();
        }
    }
    definition
}
