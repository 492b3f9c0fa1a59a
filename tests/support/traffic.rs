//! Load generator that sends requests at a constant rate, while a test changes the cluster. It
//! uses little CPU because it shares the machine with the cluster.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{park_timeout, scope};
use std::time::{Duration, Instant};

use crate::container::Container;
use crate::http::HttpConnection;

/// Number of clients per target, and therefore the maximum number of concurrent requests to it.
const CLIENTS_PER_TARGET: u32 = 4;
/// Request timeout, chosen to match typical clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lag behind the schedule on a busy machine. Requests that are further behind are skipped.
const MAX_LAG: Duration = Duration::from_millis(500);

/// A client and the service address it sends requests to.
#[derive(Debug, Clone)]
pub struct Target<'c> {
    /// Client container, or `None` for the test machine.
    pub from: Option<&'c Container>,
    /// Service address and port.
    pub to: SocketAddr,
}

/// Results of a load run.
#[derive(Debug, Default)]
pub struct LoadReport {
    /// Total duration of the run.
    pub elapsed: Duration,
    /// Latency of each successful request.
    pub latencies: Vec<Duration>,
    /// Time, address and error of each failed request.
    pub failed: Vec<String>,
}

impl LoadReport {
    /// Returns the total number of requests.
    pub fn total(&self) -> usize {
        self.latencies.len() + self.failed.len()
    }

    /// Returns the number of requests per second.
    pub fn rate(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "the count is far below 2^52")]
        let total = self.total() as f64;
        total / self.elapsed.as_secs_f64()
    }
}

impl fmt::Display for LoadReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slowest = self.latencies.iter().max().copied().unwrap_or_default();
        let total = self.total();
        let failed = self.failed.len();
        let rate = self.rate();
        write!(f, "{total} requests, {rate:.0}/s, {failed} failed, max latency {slowest:.1?}")
    }
}

/// Runs `work` while sending `per_second` requests per second, spread across `targets`, each on a
/// new connection.
pub fn under_load<T>(
    targets: &[Target<'_>],
    per_second: u32,
    work: impl FnOnce() -> T,
) -> (LoadReport, T) {
    run_load(targets, None, per_second, work)
}

/// Like [`under_load`], for the route `http://HOST/` on port 80 of each address. Half of the
/// clients use keep-alive.
pub fn under_route_load<T>(
    addresses: &[String],
    host: &str,
    per_second: u32,
    work: impl FnOnce() -> T,
) -> (LoadReport, T) {
    let mut targets = Vec::new();
    for address in addresses {
        let to = SocketAddr::new(address.parse().expect("invalid address"), 80);
        targets.push(Target { from: None, to });
    }
    run_load(&targets, Some(host), per_second, work)
}

fn run_load<T>(
    targets: &[Target<'_>],
    host: Option<&str>,
    per_second: u32,
    work: impl FnOnce() -> T,
) -> (LoadReport, T) {
    let client_count = u32::try_from(targets.len()).expect("too many targets") * CLIENTS_PER_TARGET;
    let interval = Duration::from_secs(1) * client_count / per_second;
    let start = Instant::now();
    let stop = AtomicBool::new(false);

    scope(|scope| {
        let mut handles = Vec::new();
        for (target, number) in targets.iter().cycle().zip(0..client_count) {
            let client = Client {
                to: target.to,
                host,
                keep_alive: number < client_count / 2,
                start,
                // Stagger the clients' start times.
                first_request_at: start + interval * number / client_count,
                interval,
                stop: &stop,
            };
            handles.push(scope.spawn(move || match target.from {
                Some(container) => container.in_netns(|| client.run()),
                None => client.run(),
            }));
        }

        // The scope waits for the clients, so they must be stopped even if `work` panics.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        stop.store(true, Ordering::Relaxed);

        let mut combined = LoadReport::default();
        for client in handles {
            let report = client.join().expect("client thread panicked");
            combined.latencies.extend(report.latencies);
            combined.failed.extend(report.failed);
        }
        combined.elapsed = start.elapsed();
        (combined, result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// A client that sends one request at a time.
struct Client<'a> {
    to: SocketAddr,
    /// The host of the route, or `None` for requests to a port of the service.
    host: Option<&'a str>,
    /// Whether requests to a route reuse the connection.
    keep_alive: bool,
    /// Start of the run, to which the times of failures are relative.
    start: Instant,
    first_request_at: Instant,
    interval: Duration,
    stop: &'a AtomicBool,
}

impl Client<'_> {
    /// Sends requests until `stop` is set.
    fn run(&self) -> LoadReport {
        let to = self.to;
        let mut report = LoadReport::default();
        let mut next_request_at = self.first_request_at;
        let mut idle = None;

        while !self.stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            if next_request_at > now {
                park_timeout(next_request_at - now);
                continue;
            }
            next_request_at = (next_request_at + self.interval).max(now - MAX_LAG);

            let result = match self.host {
                Some(host) => send_routed(to, host, self.keep_alive, &mut idle),
                None => send_request(to),
            };
            match result {
                Ok(()) => report.latencies.push(now.elapsed()),
                Err(error) => {
                    let offset = now - self.start;
                    let elapsed = now.elapsed();
                    report.failed.push(format!("{offset:.2?} {to} after {elapsed:.1?}: {error}"));
                }
            }
        }
        report
    }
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

/// Like a browser, repeats the request only if the server has closed the idle connection without a
/// response.
fn send_routed(
    to: SocketAddr,
    host: &str,
    keep_alive: bool,
    idle: &mut Option<HttpConnection>,
) -> io::Result<()> {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset};
    let is_reused = idle.is_some();
    let mut connection = match idle.take() {
        Some(connection) => connection,
        None => HttpConnection::open(to)?,
    };

    let response = match connection.get(&format!("{host}/"), &[]) {
        Err(e)
            if is_reused
                && matches!(e.kind(), BrokenPipe | ConnectionAborted | ConnectionReset) =>
        {
            return send_routed(to, host, keep_alive, idle);
        }
        response => response?,
    };

    if keep_alive {
        *idle = Some(connection);
    }
    match response.status {
        200 => Ok(()),
        _ => Err(io::Error::other(format!("{response:?}"))),
    }
}
