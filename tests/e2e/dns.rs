//! DNS remains available while the daemon is down and while one DNS server process hands over to
//! another. The server gives a container no access that it does not have itself.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::{Cluster, Container, binary, eventually};
use swarm_dns::stub::RESOLVER_ADDR;

const DNS_BINARY: &str = "swarmd-dns";
/// Time after which a query counts as lost. Queries are not retried, and this is shorter than the
/// outage, so a query that waits for the daemon fails.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Duration of the daemon outage.
const OUTAGE_DURATION: Duration = Duration::from_secs(4);
const LOOPBACK_SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a DNS server that responds to every query with no records, and returns its address.
fn start_upstream(cluster: &Cluster, node: &str) -> String {
    let address: Ipv4Addr = cluster.address(node).parse().unwrap();
    respond_on(
        cluster.lab().run_in_netns(node, || UdpSocket::bind((address, 53))).unwrap().unwrap(),
    );
    address.to_string()
}

fn respond_on(socket: UdpSocket) {
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            query[2] |= 0x80;
            let _ = socket.send_to(&query[..length], client);
        }
    });
}

/// Client that resolves names in a loop from inside a container.
struct QueryLoop<'a> {
    container: &'a Container,
    expected: BTreeSet<Ipv4Addr>,
    done: AtomicBool,
    rounds: AtomicUsize,
}

/// Stops the query thread on drop, including after a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl QueryLoop<'_> {
    /// Runs until stopped, and returns the maximum latency and the failures.
    fn run(&self) -> (Duration, Vec<String>) {
        let (mut slowest, mut failures) = (Duration::ZERO, Vec::new());
        while !self.done.load(Ordering::Relaxed) {
            for (name, expected) in [("web", &self.expected), ("example.com", &BTreeSet::new())] {
                let started = Instant::now();
                match swarm_dns::resolve(RESOLVER_ADDR, name, QUERY_TIMEOUT) {
                    Ok(actual) if actual == *expected => {}
                    other => failures.push(format!("{name}: {other:?}")),
                }
                slowest = slowest.max(started.elapsed());
            }
            self.rounds.fetch_add(1, Ordering::Relaxed);
        }
        (slowest, failures)
    }

    fn wait_for_progress(&self) {
        let before = self.rounds.load(Ordering::Relaxed);
        eventually("another 100 query rounds complete", || {
            match self.rounds.load(Ordering::Relaxed) {
                count if count > before + 100 => Ok(()),
                count => Err(format!("{before}, {count}")),
            }
        });
    }
}

/// Replaces the binary with a new copy (a new inode), as an upgrade does.
fn install_dns_binary(to: &Path) {
    let new = to.with_extension("new");
    std::fs::copy(binary(DNS_BINARY), &new).unwrap();
    std::fs::rename(&new, to).unwrap();
}

fn start_daemon(cluster: &Cluster) {
    cluster.lab().start("m1").unwrap();
    cluster.lab().wait_ready("m1", START_TIMEOUT).unwrap();
}

#[test]
#[ignore = "needs root"]
fn dns_survives_daemon_kill_restart_and_upgrade() {
    let dir = tempfile::Builder::new().prefix("swarm-e2e-").tempdir_in("/var/tmp").unwrap();
    let dns_path = dir.path().join(DNS_BINARY);
    install_dns_binary(&dns_path);
    let cluster = Cluster::with_flags(1, 0, &format!("--dns-path {}", dns_path.display()));
    let upstream = start_upstream(&cluster, "m1");
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("web", "--network net");
    cluster.create_idle("client", &format!("--network net --dns {upstream}"));
    cluster.wait_running("m1", "web", 1);
    cluster.wait_running("m1", "client", 1);
    let client = cluster.wait_container("client", "m1");
    let expected = eventually("web resolves", || client.resolve("web"));
    let expected = expected.iter().map(|address| address.parse().unwrap()).collect();
    let (done, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    let queries = QueryLoop { container: &client, expected, done, rounds };
    let original_pid = cluster.find_pid("m1", DNS_BINARY).unwrap();
    let (slowest, failures) = std::thread::scope(|scope| {
        let guard = StopOnDrop(&queries.done);
        let thread = scope.spawn(|| queries.container.in_netns(|| queries.run()));
        queries.wait_for_progress();
        cluster.lab().kill("m1").unwrap();
        let killed_at = Instant::now();
        eventually("the outage has lasted long enough", || match killed_at.elapsed() {
            elapsed if elapsed > OUTAGE_DURATION => Ok(()),
            elapsed => Err(format!("{elapsed:?}")),
        });
        queries.wait_for_progress();
        start_daemon(&cluster);
        cluster.create_idle("later", "--network net");
        eventually("the new service resolves", || client.resolve("later"));
        assert_eq!(
            cluster.find_pid("m1", DNS_BINARY),
            Ok(original_pid),
            "the daemon should adopt the running DNS server"
        );
        cluster.lab().kill("m1").unwrap();
        install_dns_binary(&dns_path);
        start_daemon(&cluster);
        eventually("a new DNS server has replaced the old one", || {
            match (
                Path::new(&format!("/proc/{original_pid}")).exists(),
                cluster.find_pid("m1", DNS_BINARY),
            ) {
                (false, Ok(pid)) => Ok(pid),
                other => Err(format!("{other:?}")),
            }
        });
        queries.wait_for_progress();
        drop(guard);
        thread.join().unwrap()
    });
    let rounds = queries.rounds.load(Ordering::Relaxed);
    println!("{rounds} rounds of two queries, max latency {slowest:.1?}");
    assert!(
        failures.is_empty(),
        "{} of {rounds}: {:?}",
        failures.len(),
        &failures[..failures.len().min(5)]
    );
}

/// The same loopback address has a server on the host, and later one in the container.
fn own_dns_server_is_queried_from_the_container(cluster: &Cluster, container: &Container) {
    let bind = || UdpSocket::bind((LOOPBACK_SERVER, 53)).unwrap();
    let lookup = || {
        container.in_netns(|| swarm_dns::resolve(RESOLVER_ADDR, "example.com", 5 * QUERY_TIMEOUT))
    };

    respond_on(cluster.lab().run_in_netns("m1", bind).unwrap());
    let error = lookup().expect_err("the host's server must not be reachable");
    assert_eq!(error.to_string(), "Server Failure");

    respond_on(container.in_netns(bind));
    assert_eq!(lookup().unwrap(), BTreeSet::new());
}

/// A query would carry data to the outside. Needs the server in the container, which always responds.
fn egress_policy_denies_external_lookups(cluster: &Cluster, container: &Container) {
    let lookup =
        || container.in_netns(|| swarm_dns::resolve(RESOLVER_ADDR, "example.com", QUERY_TIMEOUT));

    cluster.shell("m1", "swarmctl service update -d --allow-egress service=web web").ok();
    eventually("external names no longer resolve", || match lookup() {
        Err(error) if error.to_string() == "Server Failure" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    eventually("services still resolve", || container.resolve("web"));

    cluster.shell("m1", "swarmctl service update -d --allow-egress any web").ok();
    eventually("external names resolve again", || lookup().map_err(|error| error.to_string()));
}

#[test]
#[ignore = "needs root"]
fn dns_server_restarts_and_exits_on_leave() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("web", &format!("--network net --dns {LOOPBACK_SERVER}"));
    cluster.wait_running("m1", "web", 1);
    let web = cluster.wait_container("web", "m1");
    let expected = eventually("web resolves", || web.resolve("web"));
    let original_pid = cluster.find_pid("m1", DNS_BINARY).unwrap();
    kill(Pid::from_raw(original_pid), Signal::SIGKILL).unwrap();
    // This query is sent immediately and is queued until the next process starts.
    let actual =
        web.in_netns(|| swarm_dns::resolve(RESOLVER_ADDR, "web", 5 * QUERY_TIMEOUT)).unwrap();
    assert_eq!(actual.iter().map(ToString::to_string).collect::<BTreeSet<_>>(), expected);
    let restarted_pid = cluster.find_pid("m1", DNS_BINARY).unwrap();
    assert_ne!(restarted_pid, original_pid);
    support::assert_confined(restarted_pid, 65527);
    own_dns_server_is_queried_from_the_container(&cluster, &web);
    egress_policy_denies_external_lookups(&cluster, &web);
    // A starting daemon replaces a hung server.
    cluster.lab().kill("m1").unwrap();
    kill(Pid::from_raw(restarted_pid), Signal::SIGSTOP).unwrap();
    start_daemon(&cluster);
    assert_eq!(eventually("web resolves again", || web.resolve("web")), expected);
    cluster.shell("m1", "swarmctl cluster leave --force").ok();
    for process in [DNS_BINARY, "dns-broker"] {
        eventually("the DNS server has exited", || match cluster.find_pid("m1", process) {
            Ok(pid) => Err(format!("{process} ({pid}) is still running")),
            Err(_) => Ok(()),
        });
    }
}
