//! Load generators: wrk for HTTP/1.1 and h2load for HTTP/2. Both keep 64 requests in progress.

use std::fs;

use support::Outcome;

use crate::options::Protocol;
use crate::process::ProcessTree;
use crate::testbed::{self, HOST, Testbed};

/// Prints the result of wrk without units.
const WRK_SCRIPT: &str = "done = function(s, latency) local e = s.errors
    print(string.format('result %d %d %d', s.requests - e.status,
        e.connect + e.read + e.write + e.status + e.timeout, latency:percentile(99))) end";

/// Result of one measurement.
pub struct Sample {
    /// Successful requests per second of the proxy's CPU time.
    pub per_cpu_second: f64,
    pub per_second: f64,
    pub p99_millis: f64,
    pub failed: f64,
}

/// The path of the requests, and an additional header.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub path: &'a str,
    pub header: Option<&'a str>,
}

impl Target<'_> {
    pub const ROOT: Self = Self { path: "/", header: None };
}

/// Sends requests to a port of m1 as fast as possible.
pub fn run(
    testbed: &Testbed,
    protocol: Protocol,
    port: u16,
    target: Target<'_>,
    proxy: ProcessTree,
    seconds: u32,
) -> Sample {
    // A ticket belongs to one Host header, in which browsers omit the default port.
    let origin = testbed::url(HOST, protocol, port).replace(":443/", "/");
    let url = format!("{}{}", origin.trim_end_matches('/'), target.path);
    let mut request: Vec<&str> = target.header.iter().flat_map(|header| ["-H", *header]).collect();
    request.push(&url);

    let before = proxy.cpu_seconds();
    let generator = if protocol.http2 { h2load } else { wrk };
    let [succeeded, failed, p99_micros] = generator(testbed, &request, &format!("{seconds}s"));
    assert!(succeeded > 0.0, "no request to {url} has succeeded in {seconds} s");
    Sample {
        per_cpu_second: succeeded / (proxy.cpu_seconds() - before),
        per_second: succeeded / f64::from(seconds),
        p99_millis: p99_micros / 1000.0,
        failed,
    }
}

/// Returns the numbers of successful and failed requests, and the 99th percentile of the latency in
/// microseconds.
fn wrk(testbed: &Testbed, request: &[&str], duration: &str) -> [f64; 3] {
    let script = testbed.path("report.lua");
    fs::write(&script, WRK_SCRIPT).unwrap();
    let mut command = testbed.client("usr/bin/wrk");
    command.args(["-t", "1", "-c", "64", "-d", duration, "-s", &script]).args(request);
    let numbers = numbers_after("result", &Outcome::run(&mut command).ok());
    [numbers[0], numbers[1], numbers[2]]
}

/// Returns the same as [`wrk`].
fn h2load(testbed: &Testbed, request: &[&str], duration: &str) -> [f64; 3] {
    let log = testbed.path("h2load.log");
    let mut command = testbed.client("usr/bin/h2load");
    command.args(["-c", "8", "-m", "8", "-D", duration, "--log-file", &log]).args(request);
    // The line lists the total, started, done, succeeded and failed requests.
    let numbers = numbers_after("requests:", &Outcome::run(&mut command).ok());
    let latency = |line: &str| line.split('\t').nth(2)?.parse::<u32>().ok();
    let mut times: Vec<u32> =
        fs::read_to_string(&log).unwrap().lines().filter_map(latency).collect();
    fs::remove_file(&log).unwrap();
    times.sort_unstable();
    let p99 = times.get(times.len() * 99 / 100).expect("no request has completed");
    [numbers[3], numbers[4], f64::from(*p99)]
}

fn numbers_after(prefix: &str, output: &str) -> Vec<f64> {
    let line = output.lines().find_map(|line| line.strip_prefix(prefix));
    let line = line.unwrap_or_else(|| panic!("unexpected output: {output}"));
    line.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}
