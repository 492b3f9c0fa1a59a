//! Finds the TCP connections of a task that make no progress: requests that it leaves unanswered,
//! and its own attempts to connect that fail.
//!
//! The application protocol is unknown, so only the kernel's view counts. Idle connections, long
//! polls and protocols without responses must not look like a hang.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket, TcpState};

/// Time for which a client must have waited.
const STALL_TIME: Duration = Duration::from_secs(15);
/// Number of waiting clients that make a hang, unless one has not even been accepted.
const MIN_WAITING_CLIENTS: usize = 2;
/// Number of repeated SYNs after which a peer counts as silent.
const MIN_SYN_RETRANSMITS: u8 = 2;

/// The state of a network namespace at one time.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectionSample {
    /// A listening port whose clients get no response.
    pub stalled_port: Option<u16>,
    /// An address that does not respond to a connection attempt.
    pub silent_peer: Option<SocketAddr>,
    /// Number of handshakes that have failed since the namespace was created.
    pub failed_handshakes: u64,
    /// Upper bound of the number of those that were no connection to another host.
    pub local_failures: u64,
}

impl ConnectionSample {
    /// Reads the calling thread's namespace, or returns `None` if that fails.
    pub fn in_namespace() -> Option<Self> {
        let snmp = fs::read_to_string("/proc/thread-self/net/snmp").ok()?;
        let tcp = |name: &str| counter(&snmp, "Tcp: ", name);
        let mut sample = Self { failed_handshakes: tcp("AttemptFails")?, ..Self::default() };

        // The namespace itself resets an attempt on localhost, as when a health check tries `::1`
        // first. A load balancer may reset the handshake with which it checks a port.
        sample.local_failures = tcp("OutRsts")?;
        if sample.failed_handshakes > 0 {
            let netstat = fs::read_to_string("/proc/thread-self/net/netstat").ok()?;
            sample.local_failures += counter(&netstat, "TcpExt: ", "EmbryonicRsts")?;
        }

        // Listing connections walks those of the whole machine.
        if tcp("PassiveOpens")? > 0 || tcp("RetransSegs")? > 0 {
            let listeners = sock_diag::listening_tcp().ok()?;
            // A health check has made connections, but between two checks there are none to list.
            if count_tcp_sockets() == Some(listeners.len()) {
                return Some(sample);
            }

            let ports: BTreeSet<u16> = listeners.iter().map(|socket| socket.local.port()).collect();
            let sockets = sock_diag::connected_tcp().ok()?;
            sample.stalled_port = stalled_port(&ports, &sockets);
            sample.silent_peer = sockets.iter().find(|s| is_unanswered_syn(s)).map(|s| s.remote);
        }
        Some(sample)
    }

    /// Like [`Self::in_namespace`], for a task that shares the namespace and listens on `ports`. The
    /// counters of failed connections include those of others, so only its clients are examined.
    pub fn of_ports(ports: &BTreeSet<u16>) -> Option<Self> {
        let sockets = sock_diag::connected_tcp().ok()?;
        Some(Self { stalled_port: stalled_port(ports, &sockets), ..Self::default() })
    }

    /// Returns whether a connection to another host has failed since the `previous` sample.
    pub fn has_failed_since(&self, previous: &Self) -> bool {
        let failed = self.failed_handshakes.saturating_sub(previous.failed_handshakes);
        let local = self.local_failures.saturating_sub(previous.local_failures);
        failed > local || self.silent_peer.is_some()
    }
}

/// Returns the number of TCP sockets in the calling thread's namespace, including listeners and the
/// connections in accept queues, but not those in `TIME_WAIT`.
fn count_tcp_sockets() -> Option<usize> {
    let ipv4 = fs::read_to_string("/proc/thread-self/net/sockstat").ok()?;
    // The file is missing on a kernel without IPv6.
    let ipv6 = fs::read_to_string("/proc/thread-self/net/sockstat6").unwrap_or_default();
    Some(sockets_in_use(&ipv4, "TCP")? + sockets_in_use(&ipv6, "TCP6").unwrap_or(0))
}

/// Parses a line of `sockstat`, such as `TCP: inuse 3 orphan 0 tw 7`.
fn sockets_in_use(sockstat: &str, protocol: &str) -> Option<usize> {
    let prefix = format!("{protocol}: inuse ");
    let counts = sockstat.lines().find_map(|line| line.strip_prefix(&prefix))?;
    counts.split(' ').next()?.parse().ok()
}

/// Returns a server that owes the calling thread's namespace a response, as a database does while a
/// statement waits for a lock. Of several, it returns the same one each time.
pub fn awaited_peer() -> Option<SocketAddr> {
    let listeners = sock_diag::listening_tcp().ok()?;
    let mut sockets = sock_diag::connected_tcp().ok()?;
    sockets.retain(|socket| listeners.iter().all(|own| own.local.port() != socket.local.port()));
    sockets.iter().filter(|socket| awaits_response(socket)).map(|socket| socket.remote).min()
}

/// Returns whether an outgoing connection has been silent since it sent a request. The times are
/// equal if the request has followed the previous response within one timer tick.
fn awaits_response(socket: &TcpSocket) -> bool {
    let Some(activity) = socket.activity else { return false };
    socket.state == TcpState::Established
        && !socket.remote.ip().is_loopback()
        && activity.has_sent
        && (STALL_TIME..=activity.since_received).contains(&activity.since_sent)
}

fn is_unanswered_syn(socket: &TcpSocket) -> bool {
    socket.state == TcpState::SynSent
        && socket.retransmits >= MIN_SYN_RETRANSMITS
        && !socket.remote.ip().is_loopback()
}

/// Returns one of the listening `ports` on which clients wait while none gets a response.
fn stalled_port(ports: &BTreeSet<u16>, sockets: &[TcpSocket]) -> Option<u16> {
    let mut by_port: BTreeMap<u16, Vec<&TcpSocket>> = BTreeMap::new();
    for socket in sockets.iter().filter(|socket| ports.contains(&socket.local.port())) {
        by_port.entry(socket.local.port()).or_default().push(socket);
    }

    for (port, clients) in by_port {
        // A health check on localhost can succeed while the requests of clients hang.
        let mut remote = clients.iter().filter(|socket| !socket.local.ip().is_loopback());
        if remote.any(|socket| has_responded_recently(socket)) {
            continue;
        }

        let waiting: Vec<&TcpSocket> = clients.into_iter().filter(|s| is_waiting(s)).collect();
        if waiting.len() >= MIN_WAITING_CLIENTS || waiting.iter().any(|s| is_in_accept_queue(s)) {
            return Some(port);
        }
    }
    None
}

fn has_responded_recently(socket: &TcpSocket) -> bool {
    socket.activity.is_some_and(|activity| activity.has_sent && activity.since_sent < STALL_TIME)
}

fn is_in_accept_queue(socket: &TcpSocket) -> bool {
    socket.inode == 0
}

/// Returns whether the client has waited too long for the first response on its connection.
fn is_waiting(socket: &TcpSocket) -> bool {
    let Some(activity) = socket.activity else { return false };
    if activity.has_sent || activity.since_received < STALL_TIME {
        return false;
    }

    match socket.state {
        // A request that was read may be a long poll, or may need no response.
        TcpState::Established => is_in_accept_queue(socket) || socket.unread_bytes > 0,
        // The client has given up, and the task has neither responded nor closed the connection.
        TcpState::CloseWait => is_in_accept_queue(socket) || activity.has_received,
        _ => false,
    }
}

/// Returns a counter from the lines of `/proc/net/snmp` or `/proc/net/netstat` that have `prefix`.
fn counter(table: &str, prefix: &str, name: &str) -> Option<u64> {
    let mut lines = table.lines().filter_map(|line| line.strip_prefix(prefix));
    let names = lines.next()?;
    let values = lines.next()?;

    let position = names.split(' ').position(|other| other == name)?;
    values.split(' ').nth(position)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use sock_diag::TcpActivity;

    use super::*;

    fn client(age_secs: u64, has_sent: bool) -> TcpSocket {
        let age = Duration::from_secs(age_secs);
        let activity =
            TcpActivity { since_sent: age, since_received: age, has_sent, has_received: true };
        TcpSocket {
            local: "10.0.0.2:80".parse().unwrap(),
            remote: "10.0.0.9:1".parse().unwrap(),
            state: TcpState::Established,
            unread_bytes: 0,
            unacked_bytes: 0,
            retransmits: 0,
            activity: Some(activity),
            inode: 1,
            is_ipv6_only: false,
        }
    }

    #[test]
    fn parses_the_number_of_sockets_in_use() {
        let sockstat =
            "sockets: used 9\nTCP: inuse 3 orphan 0 tw 7 alloc 80 mem 1\nTCP6: inuse 2\n";
        let counts = ["TCP", "TCP6", "UDP"].map(|protocol| sockets_in_use(sockstat, protocol));
        assert_eq!(counts, [Some(3), Some(2), None]);
    }

    #[test]
    fn response_is_awaited_if_the_request_came_last_and_long_ago() {
        let mut answered = client(60, true);
        answered.activity.as_mut().unwrap().since_received = Duration::from_secs(59);

        assert!(awaits_response(&client(60, true)));
        for socket in [answered, client(1, true), client(60, false)] {
            assert!(!awaits_response(&socket), "{socket:?}");
        }
    }

    #[test]
    fn only_clients_that_wait_in_vain_are_a_hang() {
        let read = client(60, false);
        let unread = TcpSocket { unread_bytes: 9, ..read };
        let abandoned = TcpSocket { state: TcpState::CloseWait, ..read };

        for (name, sockets, expected) in [
            ("long polls", vec![read, read], false),
            ("idle connections", vec![client(60, true); 2], false),
            ("one slow request", vec![abandoned], false),
            ("burst", vec![TcpSocket { inode: 0, ..client(1, false) }], false),
            ("others are served", vec![unread, unread, client(1, true)], false),
            ("not accepted", vec![TcpSocket { inode: 0, ..read }], true),
            ("deadlock", vec![unread, abandoned], true),
        ] {
            assert_eq!(stalled_port(&[80].into(), &sockets).is_some(), expected, "{name}");
        }
    }
}
