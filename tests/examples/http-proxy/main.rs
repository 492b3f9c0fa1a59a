//! Compares `swarmd-proxy` with Traefik, HAProxy and nginx in a lab of three nodes, and measures
//! sign-in, route changes and the start of a service at zero. Prints one tab-separated line per metric
//! (name, unit, values) for `cargo xtask bench network/ingress`. Requires root, the binaries in
//! `SWARM_BIN_DIR`, and the nginx image archive as the first argument.
//!
//! Like `swarmd-proxy`, each peer runs in the ingress namespace of m1 with a listener from the
//! namespace of the host, and has one thread per core. All use the same certificate and the same
//! task as their backend. Its response body has two bytes, so the results show the cost per request
//! and not per byte. The load generator and the backend share the cores with the proxy.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "benchmarks panic on failure"
)]

mod control;
mod load;
mod options;
mod peer;
mod process;
mod report;
mod sign_in;
mod testbed;

use options::{Options, Protocol};
use peer::{Peer, Server};
use process::ProcessTree;
use report::print_metric;
use testbed::Testbed;

/// Number of measurements per proxy. The proxies take turns, so that other load on the machine
/// affects all of them.
const ROUNDS: usize = 3;
const WARM_UP_SECONDS: u32 = 2;
const ROUTED_SERVICES: usize = 20;
const ROUTES_PER_SERVICE: usize = 50;
const OURS: &str = "swarm";

fn main() -> std::process::ExitCode {
    let options = match Options::parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(message) => {
            eprintln!("{message}");
            return std::process::ExitCode::FAILURE;
        }
    };
    let testbed = Testbed::start(&options.archive);
    // First, while the proxy has not yet served any load.
    if options.includes("memory") {
        compare_memory(&testbed, &options.peers());
    }
    for protocol in Protocol::ALL.into_iter().filter(|protocol| options.includes(protocol.name)) {
        compare_throughput(&testbed, &options, protocol);
    }
    if options.includes("sign-in") {
        sign_in::compare(&testbed, options.seconds);
    }
    if options.includes("route-change") {
        control::measure_route_change(&testbed.cluster);
    }
    if options.includes("wake") {
        control::measure_wake(&testbed.cluster);
    }
    std::process::ExitCode::SUCCESS
}

fn compare_memory(testbed: &Testbed, peers: &[Peer]) {
    let groups: Vec<Vec<String>> = (0..ROUTED_SERVICES)
        .map(|s| (0..ROUTES_PER_SERVICE).map(|r| format!("s{s}r{r}.bench.test")).collect())
        .collect();
    let names: Vec<String> = (0..ROUTED_SERVICES).map(|index| format!("s{index}")).collect();
    for (name, hosts) in names.iter().zip(&groups) {
        let routes: Vec<String> = hosts.iter().map(|host| testbed::route_flag(host)).collect();
        testbed.cluster.create_web(name, &routes.join(" "));
    }
    groups.iter().for_each(|hosts| testbed.wait_response(&hosts[0], Protocol::HTTP1, 80));
    let report = |name: &str, processes: ProcessTree| {
        let label = format!("idle with {} routes", ROUTED_SERVICES * ROUTES_PER_SERVICE);
        print_metric(&format!("{label}, RSS, {name}"), "MB", &[processes.megabytes("Rss:")]);
        print_metric(&format!("{label}, PSS, {name}"), "MB", &[processes.megabytes("Pss:")]);
    };
    report(OURS, testbed.proxy);
    for peer in peers {
        let server = Server::start(*peer, testbed, Protocol::HTTP2_TLS, &groups);
        report(peer.name(), server.processes);
    }
    testbed.cluster.shell("m1", &format!("swarmctl service rm {}", names.join(" "))).ok();
    support::eventually("the tasks have exited", || {
        let running = names.iter().find(|n| !testbed.cluster.service_containers(n).is_empty());
        running.map_or(Ok(()), |name| Err(name.clone()))
    });
}

fn compare_throughput(testbed: &Testbed, options: &Options, protocol: Protocol) {
    let groups = [vec![testbed::HOST.to_owned()]];
    let start = |peer: Peer| (peer.name(), Server::start(peer, testbed, protocol, &groups));
    let servers: Vec<_> = options.peers().into_iter().map(start).collect();
    let mut proxies = vec![(OURS, testbed.proxy, if protocol.tls { 443 } else { 80 })];
    proxies.extend(servers.iter().map(|(name, server)| (*name, server.processes, server.port)));
    let mut results: Vec<_> = proxies.iter().map(|(name, ..)| (*name, Vec::new())).collect();
    for round in 0..ROUNDS {
        for ((_, processes, port), (_, samples)) in proxies.iter().zip(&mut results) {
            if round == 0 {
                load::run(
                    testbed,
                    protocol,
                    *port,
                    load::Target::ROOT,
                    *processes,
                    WARM_UP_SECONDS,
                );
            }
            samples.push(load::run(
                testbed,
                protocol,
                *port,
                load::Target::ROOT,
                *processes,
                options.seconds,
            ));
        }
    }
    report::print_comparison(protocol.name, &results);
}
