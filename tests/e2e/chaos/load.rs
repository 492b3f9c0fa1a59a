//! Load generator: a client on every node requests each service by name in turn and records the
//! results.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;
use support::{Cluster, Container};
use swarm_dns::stub::RESOLVER_ADDR;

/// Request timeout, chosen to match typical clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between a client's requests, which leaves CPU time for the cluster.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// An interval during which a node was partitioned.
#[derive(Debug)]
pub struct Partition {
    pub node: &'static str,
    pub started_at: Instant,
    /// Time from which the link was definitely down. Packets may have passed shortly before.
    pub isolated_at: Instant,
    pub healed_at: Instant,
}

/// The clients and their recorded requests.
pub struct Load {
    clients: Vec<Container>,
    services: Vec<String>,
    requests: Mutex<Vec<Request>>,
}

#[derive(Debug, Clone)]
struct Request {
    node: String,
    service: String,
    started_at: Instant,
    finished_at: Instant,
    outcome: Result<(), Failure>,
}

/// Cause of a failed request.
#[derive(Debug, Clone)]
struct Failure {
    stage: Stage,
    reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// DNS resolution failed.
    Resolve,
    /// The connection was refused or timed out.
    Connect,
    /// The connection closed before the response arrived.
    Response,
    /// The response came from a different service.
    WrongService,
}

/// Summary of all requests.
pub struct Report {
    total: usize,
    /// Highest latency among successful requests that no partition affected.
    slowest: Duration,
    /// Number of failures explained by a partition.
    partition_failures: usize,
    pub failed: Vec<String>,
    /// The start and the end of the first request in `failed`.
    pub first_failure: Option<Range<Instant>>,
}

impl Load {
    /// Uses the containers of the `client` service as clients.
    pub fn new(cluster: &Cluster, services: &[String]) -> Self {
        let clients = cluster.service_containers("client");
        Self { clients, services: services.to_vec(), requests: Mutex::default() }
    }

    /// Sends requests until `stop` is set.
    pub fn run<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, stop: &'scope AtomicBool) {
        for client in &self.clients {
            scope.spawn(|| client.in_netns(|| self.run_client(&client.node, stop)));
        }
    }

    fn run_client(&self, node: &str, stop: &AtomicBool) {
        for service in self.services.iter().cycle() {
            let started_at = Instant::now();
            let outcome = send_request(service);
            let finished_at = Instant::now();
            let (node, service) = (node.to_owned(), service.clone());
            let request = Request { node, service, started_at, finished_at, outcome };
            self.requests.lock().push(request);
            if stop.load(Ordering::Relaxed) {
                return;
            }
            sleep(REQUEST_INTERVAL);
        }
    }

    /// Summarizes the requests, taking `partitions` into account.
    pub fn report(&self, partitions: &[Partition]) -> Report {
        let requests = self.requests.lock();
        let (mut partition_failures, mut failed) = (0, Vec::new());
        let mut first_failure = None;
        for request in requests.iter() {
            match &request.outcome {
                Err(_) if partitions.iter().any(|c| request.is_explained_by(c)) => {
                    partition_failures += 1
                }
                Err(failure) => {
                    first_failure.get_or_insert(request.started_at..request.finished_at);
                    let time = log_time(request.started_at);
                    let elapsed = request.finished_at - request.started_at;
                    let (node, service) = (&request.node, &request.service);
                    failed.push(format!(
                        "{time} {node} to {service}, {elapsed:.1?}: {:?}: {}",
                        failure.stage, failure.reason
                    ));
                }
                Ok(()) => {}
            }
        }
        let unaffected =
            |r: &&Request| r.outcome.is_ok() && !partitions.iter().any(|c| r.is_affected_by(c));
        let elapsed = requests.iter().filter(unaffected).map(|r| r.finished_at - r.started_at);
        Report {
            total: requests.len(),
            slowest: elapsed.max().unwrap_or_default(),
            partition_failures,
            failed,
            first_failure,
        }
    }
}

impl Request {
    /// Returns whether a partition explains the failure: the client was partitioned, or the
    /// partition started during the request. A partition never explains a response from the wrong
    /// service.
    fn is_explained_by(&self, partition: &Partition) -> bool {
        let stage = self.outcome.as_ref().err().map(|failure| failure.stage);
        let is_explained = self.client_was_isolated(partition)
            || stage == Some(Stage::Response) && self.was_in_flight(partition);
        stage != Some(Stage::WrongService) && is_explained
    }

    /// Returns whether the partition may have delayed the request through retransmissions.
    fn is_affected_by(&self, partition: &Partition) -> bool {
        self.client_was_isolated(partition) || self.was_in_flight(partition)
    }

    fn client_was_isolated(&self, partition: &Partition) -> bool {
        self.node == partition.node
            && self.started_at < partition.healed_at
            && self.finished_at > partition.started_at
    }

    /// Returns whether the request was in progress when the partition started.
    fn was_in_flight(&self, partition: &Partition) -> bool {
        self.started_at < partition.isolated_at && self.finished_at > partition.started_at
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (total, slowest, partitioned, failed) =
            (self.total, self.slowest, self.partition_failures, self.failed.len());
        write!(
            f,
            "{total} requests, {failed} failed, {partitioned} partitioned, max latency \
             {slowest:.1?}"
        )
    }
}

/// Returns a past instant in the format of the daemons' logs.
pub fn log_time(instant: Instant) -> prost_types::Timestamp {
    (SystemTime::now() - instant.elapsed()).into()
}

/// Resolves a name with two attempts, like the C library resolver.
fn lookup(name: &str) -> Result<Ipv4Addr, String> {
    let attempt = || swarm_dns::resolve(RESOLVER_ADDR, name, DNS_TIMEOUT);
    let addresses = attempt().or_else(|_| attempt()).map_err(|error| error.to_string())?;
    addresses.first().copied().ok_or_else(|| "no address returned".to_owned())
}

fn send_request(service: &str) -> Result<(), Failure> {
    let failure_at = |stage| move |reason: String| Failure { stage, reason };
    let address = lookup(service).map_err(failure_at(Stage::Resolve))?;
    let to = (address, 80).into();
    let describe_error = |error: io::Error| format!("{to}: {error}");
    let stream = TcpStream::connect_timeout(&to, REQUEST_TIMEOUT).map_err(describe_error);
    let response = exchange(stream.map_err(failure_at(Stage::Connect))?).map_err(describe_error);
    let response = response.map_err(failure_at(Stage::Response))?;
    match response.lines().last() {
        Some(line) if line == service => Ok(()),
        Some(_) => Err(failure_at(Stage::WrongService)(response)),
        None => Err(failure_at(Stage::Response)(format!("{to}: empty response"))),
    }
}

fn exchange(mut stream: TcpStream) -> io::Result<String> {
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
