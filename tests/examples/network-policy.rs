//! Measures what 1,000 rules in each direction cost, and the time until a change of them is in
//! force on all nodes. The network is unencrypted, because encryption would hide the cost. Prints
//! one tab-separated line per metric (name, unit, values) for `cargo xtask bench network/policy`.
//! Requires root and the binaries in `SWARM_BIN_DIR`.
#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "benchmarks panic on failure"
)]

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};
use support::{Cluster, Container, DEFAULT_TIMEOUT};

const NODES: [&str; 3] = ["m1", "m2", "m3"];
const RULE_COUNT: usize = 1000;
/// Number of times that the rules move to the other network, which cancels any difference between the two.
const PHASES: usize = 4;
/// Number of pairs of samples in a phase. The speed of a virtual machine varies by more than the
/// target from one second to the next, so the samples are short and many.
const ROUNDS: usize = 50;
const CHANGES: usize = 30;
const STREAM_TIME: Duration = Duration::from_millis(80);
const CONNECTIONS: u32 = 200;

const STREAM_PORT: u16 = 5001;
const CONNECT_PORT: u16 = 5002;
/// UDP ports of which a policy allows one, so that a response shows which policy is in force.
const MARKER_PORTS: [u16; 2] = [5003, 5004];

fn main() {
    let cluster = Cluster::on_lan(3, 0);
    let networks = ["a", "b"].map(|name| Network::create(&cluster, name));

    measure_cost(&cluster, &networks);
    networks[1].set_restricted(&cluster, false);
    measure_changes(&cluster, &networks[0]);
}

/// A network with a global client service and a global server service.
struct Network {
    client_service: String,
    server_service: String,
    /// The client on the first node, and the address of the server on the second.
    client: Container,
    server_address: String,
    markers: [Marker; 3],
}

impl Network {
    fn create(cluster: &Cluster, name: &str) -> Self {
        cluster.shell("m1", &format!("swarmctl network create --opt encrypted=false {name}")).ok();
        let services = ["client", "server"].map(|role| format!("{name}-{role}"));
        for service in &services {
            cluster.create_idle(service, &format!("--network {name} --mode global"));
            cluster.wait_running("m1", service, NODES.len());
        }

        let [client_service, server_service] = services;
        let server = cluster.wait_container(&server_service, "m2");
        serve(&server);
        Self {
            client: cluster.wait_container(&client_service, "m1"),
            server_address: server.address(),
            markers: NODES.map(|node| {
                let client = cluster.wait_container(&client_service, node);
                Marker::new(client, &cluster.wait_container(&server_service, node))
            }),
            client_service,
            server_service,
        }
    }

    /// Adds or removes the rules of both services, and waits until that is in force.
    fn set_restricted(&self, cluster: &Cluster, is_restricted: bool) {
        let marker = is_restricted.then_some(MARKER_PORTS[0]);
        set_rules(cluster, &self.client_service, "--allow-egress", &self.server_service, marker);
        self.set_ingress(cluster, marker);
        self.wait_for(MARKER_PORTS[1], !is_restricted);
    }

    fn set_ingress(&self, cluster: &Cluster, marker: Option<u16>) {
        set_rules(cluster, &self.server_service, "--allow-ingress", &self.client_service, marker);
    }

    fn wait_for(&self, port: u16, is_allowed: bool) {
        self.markers.iter().for_each(|node| node.wait_for(port, is_allowed));
    }

    fn measure(&self, workload: fn(&str) -> f64) -> f64 {
        self.client.in_netns(|| workload(&self.server_address))
    }
}

/// Alternates between a network with rules and one without. Changing the rules for each sample
/// would measure the daemons' work on that change, which competes for the same CPUs.
fn measure_cost(cluster: &Cluster, networks: &[Network; 2]) {
    // The samples without rules, and those with rules.
    let mut streams = [Vec::new(), Vec::new()];
    let mut rates = [Vec::new(), Vec::new()];
    for phase in 0..PHASES {
        let pair = [&networks[phase % 2], &networks[(phase + 1) % 2]];
        pair[0].set_restricted(cluster, false);
        pair[1].set_restricted(cluster, true);

        sample_pair(pair, stream, &mut streams);
        sample_pair(pair, connection_rate, &mut rates);
    }

    print_cost("TCP stream", "Gbit/s", &streams);
    print_cost("connection rate", "1/s", &rates);
}

/// Appends [`ROUNDS`] samples for each of the two networks, which take turns in going first.
fn sample_pair(pair: [&Network; 2], workload: fn(&str) -> f64, samples: &mut [Vec<f64>; 2]) {
    for round in 0..ROUNDS {
        for side in [round % 2, (round + 1) % 2] {
            samples[side].push(pair[side].measure(workload));
        }
    }
}

/// Measures from the start of the command, which includes the client and the Raft commit.
fn measure_changes(cluster: &Cluster, network: &Network) {
    let Network { client_service, server_service, markers, .. } = network;
    set_rules(cluster, client_service, "--allow-egress", server_service, None);
    network.set_ingress(cluster, Some(MARKER_PORTS[0]));

    let mut times = Vec::new();
    for change in 0..CHANGES {
        let (old, new) = (MARKER_PORTS[change % 2], MARKER_PORTS[(change + 1) % 2]);
        network.wait_for(new, false);

        let start = Instant::now();
        thread::scope(|scope| {
            scope.spawn(|| network.set_ingress(cluster, Some(new)));
            network.wait_for(new, true);
            times.push(start.elapsed().as_secs_f64() * 1000.0);
        });
        assert!(markers.iter().all(|node| !node.responds(old, Duration::from_millis(5))));
    }

    let times = sorted(times);
    for (name, time) in [("p50", times[CHANGES / 2]), ("max", times[CHANGES - 1])] {
        println!(
            "change of {RULE_COUNT} policy rules in force on all nodes, {name}\tms\t{time:.1}"
        );
    }
}

/// Sets the rules of one direction, which allow the UDP port `marker`, or removes them.
fn set_rules(cluster: &Cluster, service: &str, flag: &str, peer: &str, marker: Option<u16>) {
    let mut rules = vec!["any".to_owned()];
    if let Some(marker) = marker {
        // No two of these can be merged, and the one that matches comes last.
        rules = (1..RULE_COUNT).map(|number| unused_rule(number, peer)).collect();
        rules.push(format!("service={peer},port={STREAM_PORT}-{CONNECT_PORT},port={marker}/udp"));
    }

    let mut args = vec!["service", "update", "-d", "-q", service];
    args.extend(rules.iter().flat_map(|rule| [flag, rule.as_str()]));
    cluster.ctl("m1", &args).ok();
}

fn unused_rule(number: usize, peer: &str) -> String {
    let port = 2 * number;
    match number % 2 {
        0 => format!("service={peer},port={port}"),
        _ => format!("cidr=198.18.{}.{},port={port}", number / 256, number % 256),
    }
}

/// A client and a server on one node, whose traffic only that node's rules filter.
struct Marker {
    client: Container,
    server_address: String,
}

impl Marker {
    fn new(client: Container, server: &Container) -> Self {
        for port in MARKER_PORTS {
            let socket = server.in_netns(|| UdpSocket::bind(("0.0.0.0", port))).unwrap();
            thread::spawn(move || {
                while let Ok((_, client)) = socket.recv_from(&mut [0]) {
                    let _ = socket.send_to(b"!", client);
                }
            });
        }
        Self { client, server_address: server.address() }
    }

    fn responds(&self, port: u16, timeout: Duration) -> bool {
        let socket = self.client.in_netns(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
        socket.set_read_timeout(Some(timeout)).unwrap();
        socket.send_to(b"?", (self.server_address.as_str(), port)).unwrap();
        socket.recv(&mut [0]).is_ok()
    }

    fn wait_for(&self, port: u16, is_allowed: bool) {
        // Silence needs time to be convincing, and a response must be noticed at once.
        let timeout = Duration::from_millis(if is_allowed { 2 } else { 100 });
        let start = Instant::now();
        while self.responds(port, timeout) != is_allowed {
            assert!(start.elapsed() < DEFAULT_TIMEOUT, "the policy has not changed");
        }
    }
}

fn serve(server: &Container) {
    let bind = |port| server.in_netns(|| TcpListener::bind(("0.0.0.0", port))).unwrap();
    let (streams, connections) = (bind(STREAM_PORT), bind(CONNECT_PORT));

    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 20];
        for mut stream in streams.incoming().flatten() {
            while stream.read(&mut buffer).is_ok_and(|length| length > 0) {}
        }
    });
    thread::spawn(move || {
        for stream in connections.incoming().flatten() {
            // A reset leaves no sockets in TIME_WAIT, which would slow the later samples.
            let linger = nix::libc::linger { l_onoff: 1, l_linger: 0 };
            setsockopt(&stream, sockopt::Linger, &linger).unwrap();
        }
    });
}

/// Returns the Gbit/s of one stream.
fn stream(address: &str) -> f64 {
    let mut stream = TcpStream::connect((address, STREAM_PORT)).unwrap();
    let buffer = vec![0; 1 << 20];

    let start = Instant::now();
    let mut bytes = 0;
    while start.elapsed() < STREAM_TIME {
        bytes += stream.write(&buffer).unwrap();
    }
    bytes as f64 * 8.0 / 1e9 / start.elapsed().as_secs_f64()
}

/// Returns the connections per second of one client, which waits for the server to close each.
fn connection_rate(address: &str) -> f64 {
    let start = Instant::now();
    for _ in 0..CONNECTIONS {
        // The reset can arrive before `connect` returns.
        let result = TcpStream::connect((address, CONNECT_PORT));
        let error = result.and_then(|mut stream| stream.read(&mut [0])).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
    f64::from(CONNECTIONS) / start.elapsed().as_secs_f64()
}

/// Prints the medians, and the median loss between neighboring samples with its confidence interval.
fn print_cost(label: &str, unit: &str, [without, with]: &[Vec<f64>; 2]) {
    let losses = without.iter().zip(with).map(|(without, with)| 100.0 * (1.0 - with / without));
    let [without, with, losses] = [without.clone(), with.clone(), losses.collect()].map(sorted);

    // The number of samples below the true median is binomial, with a standard deviation of √n / 2.
    let middle = losses.len() / 2;
    let margin = losses.len().isqrt();

    let cost = format!("{label}, cost of {RULE_COUNT} policy rules");
    println!("{label} without a policy\t{unit}\t{:.1}", without[middle]);
    println!("{label} with {RULE_COUNT} policy rules\t{unit}\t{:.1}", with[middle]);
    println!("{cost}\t%\t{:.1}", losses[middle]);
    println!("{cost}, lower 95% limit\t%\t{:.1}", losses[middle - margin]);
    println!("{cost}, upper 95% limit\t%\t{:.1}", losses[middle + margin]);
}

fn sorted(mut values: Vec<f64>) -> Vec<f64> {
    values.sort_by(f64::total_cmp);
    values
}
