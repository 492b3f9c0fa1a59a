//! Sends requests at a constant rate, each by a new connection, while something is done to the cluster. It needs little
//! processor time, as it shares the machine with the cluster.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{park_timeout, scope};
use std::time::{Duration, Instant};

use crate::container::Container;

/// Clients of each path, which is also the number of requests that may be in progress on it.
const CLIENTS: u32 = 4;
/// How long a request may take, as in usual programs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How late a request may be sent if the machine is busy. Later ones are left out.
const MAX_LAG: Duration = Duration::from_millis(500);

/// A path to a service: the client and the address.
#[derive(Debug, Clone)]
pub struct Target<'c> {
    /// The client's container. None means the machine itself.
    pub from: Option<&'c Container>,
    /// An address and port of the service.
    pub to: SocketAddr,
}

/// The results of the requests.
#[derive(Debug, Default)]
pub struct LoadReport {
    /// Time from the first to the last request.
    pub elapsed: Duration,
    /// How long each answered request took.
    pub latencies: Vec<Duration>,
    /// When, where and why the other requests have failed.
    pub failed: Vec<String>,
}

impl LoadReport {
    /// Number of all requests.
    pub fn total(&self) -> usize {
        self.latencies.len() + self.failed.len()
    }

    /// Number of requests a second.
    pub fn rate(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "a count far below 2^52")]
        let total = self.total() as f64;
        total / self.elapsed.as_secs_f64()
    }
}

impl fmt::Display for LoadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slowest = self.latencies.iter().max().copied().unwrap_or_default();
        let (total, failed, rate) = (self.total(), self.failed.len(), self.rate());
        write!(f, "{total} requests, {rate:.0}/s, {failed} failed, slowest answer {slowest:.1?}")
    }
}

/// Does `work` while this many requests a second are sent, distributed over all `ways`.
pub fn under_load<T>(
    targets: &[Target<'_>],
    per_second: u32,
    work: impl FnOnce() -> T,
) -> (LoadReport, T) {
    let clients = u32::try_from(targets.len()).expect("few ways") * CLIENTS;
    let interval = Duration::from_secs(1) * clients / per_second;
    let (start, stop) = (Instant::now(), AtomicBool::new(false));
    let client = |target: &Target<'_>, number: u32| {
        // The clients do not start at the same moment.
        let first = start + interval * number / clients;
        let run = || run_client(target.to, (start, first), interval, &stop);
        target.from.map_or_else(run, |container| container.in_network(run))
    };
    scope(|scope| {
        let assignments = targets.iter().cycle().zip(0..clients);
        let client = &client;
        let handles: Vec<_> = assignments
            .map(|(target, number)| scope.spawn(move || client(target, number)))
            .collect();
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        stop.store(true, Ordering::Relaxed);
        let mut all = LoadReport::default();
        for client in handles {
            let report = client.join().expect("a client notes its errors");
            all.latencies.extend(report.latencies);
            all.failed.extend(report.failed);
        }
        all.elapsed = start.elapsed();
        (all, result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

fn run_client(
    to: SocketAddr,
    (start, first): (Instant, Instant),
    interval: Duration,
    stop: &AtomicBool,
) -> LoadReport {
    let (mut report, mut next) = (LoadReport::default(), first);
    while !stop.load(Ordering::Relaxed) {
        let now = Instant::now();
        if next > now {
            park_timeout(next - now);
            continue;
        }
        next = (next + interval).max(now - MAX_LAG);
        match send_request(to) {
            Ok(()) => report.latencies.push(now.elapsed()),
            Err(error) => {
                let (offset, elapsed) = (now - start, now.elapsed());
                report.failed.push(format!("{offset:.2?} {to} after {elapsed:.1?}: {error}"));
            }
        }
    }
    report
}

fn send_request(to: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&to, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = Vec::with_capacity(512);
    stream.read_to_end(&mut response)?;
    match response.split(|byte| *byte == b' ').nth(1) {
        Some(b"200") => Ok(()),
        _ => Err(io::Error::other(String::from_utf8_lossy(&response).into_owned())),
    }
}
