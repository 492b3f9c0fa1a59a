//! Waits for a task's connections, as the kernel shows them. A task without a health check is ready when its program listens. It
//! is stopped only when its clients have been served, and its network is removed only when all that it sent has arrived.
//!
//! Each wait has a limit, because only clients profit from it: nothing else depends on it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket, TcpState};

use crate::networks::Networks;

/// Time between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for a program to listen. Slower ones need a health check.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for a port that only the image exposes: a task's command often does not serve it.
const EXPOSED_LISTEN_TIMEOUT: Duration = Duration::from_secs(2);
/// So many checks in a row must find no change, because a connection may still be on its way when no other is open.
const QUIET_CHECKS: u32 = 6;
/// Connections that stay unchanged for so long are idle: their clients keep them open, and will open new ones.
const IDLE_AFTER: Duration = Duration::from_millis(400);
/// Longest wait for clients to be served.
const SERVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest wait for sent data to arrive: lost packets can be sent again a few times.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Ports on which clients of a task expect it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpectedPorts {
    /// Ports that the service publishes. The task must listen on all of them.
    Published(BTreeSet<u16>),
    /// Ports that the image exposes. The task must listen on at least one.
    Exposed(BTreeSet<u16>),
}

impl ExpectedPorts {
    fn is_met(&self, listening: &BTreeSet<u16>) -> bool {
        match self {
            Self::Published(ports) => ports.is_subset(listening),
            Self::Exposed(ports) => !ports.is_disjoint(listening),
        }
    }

    fn is_empty(&self) -> bool {
        let (Self::Published(ports) | Self::Exposed(ports)) = self;
        ports.is_empty()
    }

    fn timeout(&self) -> Duration {
        match self {
            Self::Published(_) => LISTEN_TIMEOUT,
            Self::Exposed(_) => EXPOSED_LISTEN_TIMEOUT,
        }
    }
}

/// The connections of one task.
pub struct Connections<'a> {
    networks: &'a Networks,
    task_id: &'a str,
}

impl<'a> Connections<'a> {
    /// For a task without a network namespace of its own, all waits end at once.
    pub fn new(networks: &'a Networks, task_id: &'a str) -> Self {
        Self { networks, task_id }
    }

    /// Waits until the task listens on the ports.
    pub async fn wait_for_ports(&self, expected: ExpectedPorts) {
        if expected.is_empty() {
            return;
        }
        let timeout = expected.timeout();
        // If the kernel does not tell, there is no wait.
        let is_met = move || listening().is_none_or(|listening| expected.is_met(&listening));
        self.poll_until(timeout, is_met).await;
    }

    /// Waits until the task has served its clients. New ones must not be led to it any more.
    pub async fn wait_until_served(&self) {
        let mut quiet = QuietPeriod::default();
        let is_served = move || {
            quiet.is_over(TcpCounters::read(), Instant::now())
                // Half-open connections are not among those that the kernel counts. Listing them is slow, so it comes last.
                && !PendingIo::read().half_open
        };
        self.poll_until(SERVE_TIMEOUT, is_served).await;
    }

    /// Waits until all data that the task has sent has arrived. The kernel drops the rest when the network is removed.
    pub async fn wait_until_sent(&self) {
        self.poll_until(SEND_TIMEOUT, || !PendingIo::read().unsent).await;
    }

    /// Waits until `condition` holds, on a thread in the task's network namespace.
    async fn poll_until(
        &self,
        timeout: Duration,
        mut condition: impl FnMut() -> bool + Send + 'static,
    ) {
        let wait = move || {
            let start = Instant::now();
            while !condition() {
                if start.elapsed() > timeout {
                    return false;
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            true
        };
        // An error means that there is no such namespace, and nothing to wait for.
        if let Ok(false) = self.networks.run_in_sandbox(self.task_id, wait).await {
            tracing::debug!(
                task = %self.task_id, ?timeout,
                "a wait for the connections of a task timed out"
            );
        }
    }
}

/// Connections to a task, as the kernel counts them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct TcpCounters {
    /// Connections that were accepted since the namespace was made.
    accepted: u64,
    /// Connections that are open now, in both directions.
    open: u64,
}

impl TcpCounters {
    /// Reads the numbers of the calling thread's namespace.
    fn read() -> Self {
        std::fs::read_to_string("/proc/thread-self/net/snmp")
            .ok()
            .and_then(|text| Self::parse(&text))
            .unwrap_or_default()
    }

    /// The file has two lines for each protocol: names, and values in the same order.
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines().filter_map(|line| line.strip_prefix("Tcp: "));
        let (names, values) = (lines.next()?.split(' '), lines.next()?.split(' '));
        let mut counters = Self::default();
        for (name, value) in names.zip(values) {
            match name {
                "PassiveOpens" => counters.accepted = value.parse().ok()?,
                "CurrEstab" => counters.open = value.parse().ok()?,
                _ => {}
            }
        }
        Some(counters)
    }
}

/// Tells when connections neither open nor close any more.
#[derive(Debug, Default)]
struct QuietPeriod {
    last: Option<(TcpCounters, Instant)>,
    /// How many checks in a row have found no change.
    checks: u32,
}

impl QuietPeriod {
    fn is_over(&mut self, counters: TcpCounters, now: Instant) -> bool {
        match self.last {
            Some((last, since)) if last == counters => {
                self.checks += 1;
                let is_idle = counters.open == 0 || now.duration_since(since) >= IDLE_AFTER;
                is_idle && self.checks >= QUIET_CHECKS
            }
            _ => {
                *self = Self { last: Some((counters, now)), checks: 0 };
                // A task without any client so far is no server.
                counters.accepted == 0
            }
        }
    }
}

/// Ports in the calling thread's namespace on which others can reach a program; `None` if the kernel does not tell.
fn listening() -> Option<BTreeSet<u16>> {
    let sockets = sock_diag::listening().ok()?;
    Some(
        sockets
            .iter()
            .filter(|socket| is_reachable(socket))
            .map(|socket| socket.local.port())
            .collect(),
    )
}

fn is_reachable(socket: &TcpSocket) -> bool {
    !socket.local.ip().is_loopback()
}

/// What is still under way on connections of a network namespace, except on its loopback.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingIo {
    /// A client has begun to connect.
    half_open: bool,
    /// The other side has not acknowledged all data, or the end of a connection.
    unsent: bool,
}

impl PendingIo {
    /// Reads the numbers of the calling thread's namespace.
    fn read() -> Self {
        // If the kernel does not tell, there is nothing to wait for.
        let sockets = sock_diag::connected().unwrap_or_default();
        sockets.iter().filter(|socket| is_reachable(socket)).fold(Self::default(), Self::with)
    }

    fn with(self, socket: &TcpSocket) -> Self {
        let unsent = socket.unsent > 0 && socket.state != TcpState::SynSent;
        // Data of the task that a proxy in this namespace has not passed on yet.
        let unread = socket.unread > 0 && socket.state == TcpState::CloseWait;
        Self {
            half_open: self.half_open || socket.state == TcpState::SynReceived,
            unsent: self.unsent || unsent || unread,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expects_all_published_ports_or_any_exposed_port() {
        let listening = [80, 443].into();
        assert!(ExpectedPorts::Published([80, 443].into()).is_met(&listening));
        assert!(!ExpectedPorts::Published([80, 81].into()).is_met(&listening));
        assert!(ExpectedPorts::Exposed([80, 81].into()).is_met(&listening));
        assert!(!ExpectedPorts::Exposed([81].into()).is_met(&listening));
        assert!(ExpectedPorts::Exposed(BTreeSet::new()).is_empty());
    }

    #[test]
    fn detects_unacknowledged_data() {
        use TcpState::{CloseWait, Other, SynReceived, SynSent};
        for (state, unsent, unread, expected) in [
            (Other, 1, 0, true),
            // Connections that were never made.
            (SynSent, 1, 0, false),
            (Other, 0, 31, false),
            (CloseWait, 0, 31, true),
        ] {
            let socket = TcpSocket { local: "10.0.0.2:80".parse().unwrap(), state, unread, unsent };
            assert_eq!(PendingIo::default().with(&socket).unsent, expected, "{socket:?}");
            let half_open = TcpSocket { state: SynReceived, ..socket };
            assert!(PendingIo::default().with(&half_open).half_open);
        }
    }

    #[test]
    fn parses_tcp_counters() {
        let text = "Ip: Forwarding\nIp: 1\n\
                    Tcp: RtoAlgorithm ActiveOpens PassiveOpens AttemptFails CurrEstab\n\
                    Tcp: 1 4 700 0 3\nUdp: InDatagrams\nUdp: 7\n";
        assert_eq!(TcpCounters::parse(text), Some(TcpCounters { accepted: 700, open: 3 }));
        assert_eq!(TcpCounters::parse("Ip: Forwarding\nIp: 1\n"), None);
    }

    #[test]
    fn quiet_period_requires_stable_counters() {
        let start = Instant::now();
        let quiet_after = |samples: &[(u64, u64, u64)]| {
            let mut quiet = QuietPeriod::default();
            samples.iter().position(|(millis, accepted, open)| {
                let counters = TcpCounters { accepted: *accepted, open: *open };
                quiet.is_over(counters, start + Duration::from_millis(*millis))
            })
        };
        assert_eq!(quiet_after(&[(0, 0, 2)]), Some(0), "it is no server");
        let samples =
            |first: u64, interval: u64, count: u64, accepted, open| -> Vec<(u64, u64, u64)> {
                (0..count).map(|index| (first + index * interval, accepted, open)).collect()
            };
        assert_eq!(quiet_after(&samples(0, 20, 9, 700, 0)), Some(6));
        let another = [samples(0, 20, 4, 700, 0), samples(80, 20, 9, 701, 0)].concat();
        assert_eq!(quiet_after(&another), Some(10), "one more came");
        assert_eq!(quiet_after(&samples(0, 100, 9, 700, 3)), Some(6), "they keep theirs open");
        assert_eq!(
            quiet_after(&samples(0, 20, 9, 700, 3)),
            None,
            "they may be waiting for answers"
        );
    }
}
