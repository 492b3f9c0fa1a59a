//! A client on every node that requests all services by their names, one after the other, and records the results.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use support::{Cluster, Container};
use swarm_dns::stub::SERVER;

/// How long a request may take, as in usual programs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two requests of a client, as the cluster needs the processors too.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

/// A period during which a node was cut off.
#[derive(Debug)]
pub struct Partition {
    pub node: &'static str,
    pub started: Instant,
    /// The link was certainly down from then on. Just before that, some packets may have passed.
    pub isolated: Instant,
    pub healed: Instant,
}

/// All clients.
pub struct Load {
    clients: Vec<Container>,
    services: Vec<String>,
    requests: Mutex<Vec<Request>>,
}

#[derive(Debug, Clone)]
struct Request {
    node: String,
    service: String,
    started: Instant,
    finished: Instant,
    outcome: Result<(), Failure>,
}

/// The reason why a request has failed.
#[derive(Debug, Clone)]
struct Failure {
    stage: Stage,
    reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The name has no address.
    Resolve,
    /// The connection was refused or timed out.
    Connect,
    /// The connection ended before the answer.
    Response,
    /// Another service has answered.
    WrongService,
}

/// The results of all requests.
pub struct Report {
    total: usize,
    /// Failures that no cut explains.
    slowest: Duration,
    /// Failures between nodes of which one was cut off.
    partitioned: usize,
    pub failed: Vec<String>,
}

impl Load {
    /// Makes clients of the containers of the service `client`.
    pub fn new(cluster: &Cluster, services: &[String]) -> Self {
        let clients = cluster.service_containers("client");
        Self { clients, services: services.to_vec(), requests: Mutex::default() }
    }

    /// Sends requests until `over`.
    pub fn run<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, stop: &'scope AtomicBool) {
        for client in &self.clients {
            scope.spawn(|| client.in_network(|| self.run_client(&client.node, stop)));
        }
    }

    fn run_client(&self, node: &str, stop: &AtomicBool) {
        for service in self.services.iter().cycle() {
            let started = Instant::now();
            let outcome = send_request(service);
            let finished = Instant::now();
            let (node, service) = (node.to_owned(), service.clone());
            let request = Request { node, service, started, finished, outcome };
            self.requests.lock().push(request);
            if stop.load(Ordering::Relaxed) {
                return;
            }
            sleep(REQUEST_INTERVAL);
        }
    }

    /// The results of the requests, given the periods during which nodes were cut off.
    pub fn report(&self, partitions: &[Partition]) -> Report {
        let requests = self.requests.lock();
        let (mut partitioned, mut failed) = (0, Vec::new());
        let first = requests.iter().map(|r| r.started).min();
        for request in requests.iter() {
            match &request.outcome {
                Err(_) if partitions.iter().any(|c| request.is_excused(c)) => partitioned += 1,
                Err(failure) => {
                    let offset = first.map(|first| request.started - first).unwrap_or_default();
                    let elapsed = request.finished - request.started;
                    let (node, service) = (&request.node, &request.service);
                    failed.push(format!(
                        "{offset:.1?} {node} to {service}, {elapsed:.1?}: {:?}: {}",
                        failure.stage, failure.reason
                    ));
                }
                Ok(()) => {}
            }
        }
        let unaffected =
            |r: &&Request| r.outcome.is_ok() && !partitions.iter().any(|c| r.is_affected(c));
        let elapsed = requests.iter().filter(unaffected).map(|r| r.finished - r.started);
        Report {
            total: requests.len(),
            slowest: elapsed.max().unwrap_or_default(),
            partitioned,
            failed,
        }
    }
}

impl Request {
    /// Whether a cut explains the failure: the client was cut off, or the cut began during the request. A wrong answer is never
    /// explained.
    fn is_excused(&self, partition: &Partition) -> bool {
        let stage = self.outcome.as_ref().err().map(|failure| failure.stage);
        let excused = self.client_was_isolated(partition)
            || stage == Some(Stage::Response) && self.was_in_flight(partition);
        stage != Some(Stage::WrongService) && excused
    }

    /// The time during which lost packets may still be repeated.
    fn is_affected(&self, partition: &Partition) -> bool {
        self.client_was_isolated(partition) || self.was_in_flight(partition)
    }

    fn client_was_isolated(&self, partition: &Partition) -> bool {
        self.node == partition.node
            && self.started < partition.healed
            && self.finished > partition.started
    }

    fn was_in_flight(&self, partition: &Partition) -> bool {
        self.started < partition.isolated && self.finished > partition.started
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (total, slowest, partitioned, failed) =
            (self.total, self.slowest, self.partitioned, self.failed.len());
        write!(
            f,
            "{total} requests, {failed} failed, {partitioned} cut off, slowest answer {slowest:.1?}"
        )
    }
}

/// Resolves a name, with two attempts as the C library has them.
fn lookup(name: &str) -> Result<Ipv4Addr, String> {
    let attempt = || swarm_dns::resolve(SERVER, name, DNS_TIMEOUT);
    let addresses = attempt().or_else(|_| attempt()).map_err(|error| error.to_string())?;
    addresses.first().copied().ok_or_else(|| "it has no address".to_owned())
}

fn send_request(service: &str) -> Result<(), Failure> {
    let failed = |stage| move |reason: String| Failure { stage, reason };
    let address = lookup(service).map_err(failed(Stage::Resolve))?;
    let to = (address, 80).into();
    let text = |error: io::Error| format!("{to}: {error}");
    let stream = TcpStream::connect_timeout(&to, REQUEST_TIMEOUT).map_err(text);
    let response = exchange(stream.map_err(failed(Stage::Connect))?).map_err(text);
    let response = response.map_err(failed(Stage::Response))?;
    match response.lines().last() {
        Some(line) if line == service => Ok(()),
        Some(_) => Err(failed(Stage::WrongService)(response)),
        None => Err(failed(Stage::Response)(format!("{to}: nothing was said"))),
    }
}

fn exchange(mut stream: TcpStream) -> io::Result<String> {
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
