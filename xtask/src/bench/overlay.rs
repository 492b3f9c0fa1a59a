//! Throughput of one TCP stream between tasks on different nodes. The host's `iperf3` runs in their
//! network namespaces.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use super::measure;
use super::metric::SUBJECT;
use super::report::{Metric, Report};
use super::system::System;
use crate::process;

const SERVICE: &str = "bench-stream";
const SECONDS: &str = "3";
/// Connection attempts while the server starts and the nodes learn the endpoints.
const MAX_ATTEMPTS: usize = 5;

#[derive(Deserialize)]
struct IperfOutput {
    end: IperfSummary,
}

#[derive(Deserialize)]
struct IperfSummary {
    sum_received: IperfTotal,
}

#[derive(Deserialize)]
struct IperfTotal {
    bits_per_second: f64,
}

/// Measures a plain network and, for this project, an encrypted one. Requires two or more
/// nodes, so that the two tasks are spread.
pub fn measure(system: &dyn System, report: &mut Report) -> Result<()> {
    // This project encrypts by default. Docker's encryption requires IPsec support that many test
    // machines lack.
    let cases = if system.name() == SUBJECT {
        vec![("plain", "10.211.0", Some("--opt=encrypted=false")), ("encrypted", "10.211.1", None)]
    } else {
        vec![("plain", "10.211.0", None)]
    };
    for (kind, prefix, option) in cases {
        let network = format!("bench-{kind}");
        let subnet = format!("--subnet={prefix}.0/24");
        let mut create = vec!["network", "create", "--driver=overlay", &subnet];
        create.extend(option);
        process::capture(system.cli_command(&create)?.arg(&network))?;

        let flags = ["--network", &network, "--replicas-max-per-node=1"];
        measure::time_service_create(system, SERVICE, 2, &flags)?;
        let [server, client] = measure::task_pids()[..] else { bail!("expected two tasks") };
        let rate = stream(server, client, &address(server, prefix)?)?;

        let label = format!("overlay TCP stream, {kind}");
        report.add(Metric::for_system(system.name(), &label, "Gbit/s", vec![rate / 1e9]));
        measure::remove_service(system, SERVICE)?;
    }
    Ok(())
}

fn in_network_of(pid: u32, args: &[&str]) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{pid}/ns/net")).args(args);
    command
}

/// Returns the address of a task that starts with `prefix`.
fn address(pid: u32, prefix: &str) -> Result<String> {
    let text = process::capture(&mut in_network_of(pid, &["ip", "-4", "-brief", "address"]))?;
    let address = text.split([' ', '/']).find(|word| word.starts_with(prefix));
    address.map(String::from).with_context(|| format!("no address in {prefix}.0/24: {text}"))
}

/// Returns the received bits per second.
fn stream(server: u32, client: u32, address: &str) -> Result<f64> {
    let mut server = in_network_of(server, &["iperf3", "--server"]);
    let mut server = server.stdout(Stdio::null()).spawn().context("failed to start iperf3")?;

    let mut output = run_client(client, address);
    for _ in 1..MAX_ATTEMPTS {
        if output.is_ok() {
            break;
        }
        output = run_client(client, address);
    }

    server.kill()?;
    server.wait()?;
    Ok(output?.end.sum_received.bits_per_second)
}

fn run_client(pid: u32, address: &str) -> Result<IperfOutput> {
    let args = ["iperf3", "--json", "--connect-timeout=2000", "--time", SECONDS, "-c", address];
    let text = process::capture(&mut in_network_of(pid, &args))?;
    serde_json::from_str(&text).with_context(|| format!("iperf3 failed: {text}"))
}
