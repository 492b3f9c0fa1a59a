//! Requests between services on different nodes, on each kind of network and by each path.

mod databases;
mod testbed;

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

use self::databases::{Postgres, Redis};
use self::testbed::{Links, Network, PORT, Path, Route, Testbed};
use super::case::Settings;
use super::metric::{FLOOR, SUBJECT};
use super::netns::{Netns, Server, retry};
use super::report::{Metric, Report};
use super::system::System;
use crate::process;

/// Time after which a client is stopped, because one that has lost its server may wait forever.
const CLIENT_TIMEOUT: &str = "60";
/// Time from the first packet until the fast path is in use, with a margin.
const FAST_PATH_DELAY: Duration = Duration::from_millis(500);

/// A server and its load generator.
trait Database {
    const NAME: &'static str;
    const WORKLOADS: &'static [Workload];

    /// Starts a server with data, which listens on [`PORT`].
    fn start(netns: Netns, settings: &Settings) -> Result<Server>;
    /// Sends the requests of a workload. Fails if one of them fails.
    fn load(route: &Route, workload: Workload, settings: &Settings) -> Result<Sample>;
}

/// The behavior of the clients.
#[derive(Clone, Copy)]
struct Workload {
    clients: usize,
    /// Whether each request has its own connection.
    reconnects: bool,
    /// Number of requests of all clients.
    requests: usize,
    /// The value in the responses, if its size is not negligible.
    value: Option<LargeValue>,
}

#[derive(Clone, Copy)]
struct LargeValue {
    bytes: u32,
    /// On average, one of this many responses has the value.
    one_in: u32,
}

impl Workload {
    const fn new(clients: usize, requests: usize) -> Self {
        Self { clients, reconnects: false, requests, value: None }
    }

    const fn with_value(self, bytes: u32, one_in: u32) -> Self {
        Self { value: Some(LargeValue { bytes, one_in }), ..self }
    }

    fn name(self) -> String {
        if let Some(LargeValue { bytes, one_in }) = self.value {
            let size = f64::from(bytes) / 1000.0;
            return match one_in {
                1 => format!("{size} kB values"),
                _ => format!("{size} kB in one of {one_in} replies"),
            };
        }
        match self.clients {
            _ if self.reconnects => "a connection per request".to_owned(),
            1 => "1 client".to_owned(),
            clients => format!("{clients} clients"),
        }
    }
}

/// The result of one workload.
#[derive(Debug, PartialEq)]
struct Sample {
    requests_per_second: f64,
    p50_micros: f64,
    p99_micros: f64,
}

impl Sample {
    fn report(&self, system: &str, label: &str, report: &mut Report) {
        report.add(Metric::for_system(system, label, "requests/s", vec![self.requests_per_second]));
        for (name, micros) in [("p50", self.p50_micros), ("p99", self.p99_micros)] {
            report.add(Metric::for_system(system, &format!("{label}: {name}"), "µs", vec![micros]));
        }
    }
}

fn label<D: Database>(workload: Workload, network: Network, path: Path) -> String {
    format!("{}, {}, {} network, {}", D::NAME, workload.name(), network.name(), path.name())
}

/// Measures both databases and a TCP stream on each network. They share a cluster, because creating
/// one of Docker takes longer than its measurements.
pub fn measure(system: &mut dyn System, settings: &Settings, report: &mut Report) -> Result<()> {
    system.up(3)?;
    for network in Network::ALL {
        let testbed = Testbed::deploy(system, network)?;
        measure_testbed(system.name(), &testbed, settings, report)?;
    }
    Ok(())
}

/// Measures `wireguard-go` as the floor of encrypted networks, and a bare link for the plain one.
pub fn floor(settings: &Settings, report: &mut Report) -> Result<()> {
    let links = Links::create(settings)?;
    for network in Network::ALL {
        measure_testbed(FLOOR, &links.testbed(network), settings, report)?;
    }
    Ok(())
}

fn measure_testbed(
    system: &str,
    testbed: &Testbed,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    measure_database::<Redis>(system, testbed, settings, report)?;
    measure_database::<Postgres>(system, testbed, settings, report)?;

    // Docker's default network is plain. Its encryption requires IPsec support that many test
    // machines lack.
    if testbed.network == Network::Plain || [SUBJECT, FLOOR].contains(&system) {
        report.add(measure_stream(system, testbed, settings)?);
    }
    Ok(())
}

/// Measures each workload of a database on each route.
fn measure_database<D: Database>(
    system: &str,
    testbed: &Testbed,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let _server = D::start(testbed.server, settings)?;
    for route in &testbed.routes {
        for (workload, sample) in run_workloads::<D>(route, settings)? {
            for &path in route.paths {
                sample.report(system, &label::<D>(workload, testbed.network, path), report);
            }
        }
    }
    Ok(())
}

fn run_workloads<D: Database>(
    route: &Route,
    settings: &Settings,
) -> Result<Vec<(Workload, Sample)>> {
    // `redis-benchmark` can hang if its first connection is refused.
    route.wait_for_server()?;
    D::load(route, Workload::new(1, 200), settings)?;
    // The first packets request the probe that turns on the fast path.
    std::thread::sleep(FAST_PATH_DELAY);

    let mut samples = Vec::new();
    for &workload in D::WORKLOADS {
        let requests = workload.requests / settings.size(20, 1);
        samples.push((workload, D::load(route, Workload { requests, ..workload }, settings)?));
    }
    Ok(samples)
}

/// Measures one TCP stream to the server's own address.
fn measure_stream(system: &str, testbed: &Testbed, settings: &Settings) -> Result<Metric> {
    let Testbed { network, server, .. } = *testbed;
    let route = &testbed.routes[0];
    let port = PORT.to_string();
    let _server = Server::spawn(server.command("iperf3").args(["--server", "--port", &port]))?;

    let mut client = route.client_command("iperf3");
    client.args(["--json", "--connect-timeout=2000", "--time", settings.size("1", "3")]);
    client.args(["--client", &route.address, "--port", &port]);
    let bits_per_second = retry(|| {
        let text = process::capture(&mut client)?;
        let output: Value = serde_json::from_str(&text)?;
        let rate = output["end"]["sum_received"]["bits_per_second"].as_f64();
        rate.with_context(|| format!("iperf3 failed: {text}"))
    })?;

    let kind = match network {
        Network::Default => "encrypted",
        Network::Plain => "plain",
    };
    let label = format!("overlay TCP stream, {kind}");
    Ok(Metric::for_system(system, &label, "Gbit/s", vec![bits_per_second / 1e9]))
}
