//! Waits for a task's TCP sockets to reach a given state. A task is stopped only after clients have
//! stopped connecting, and its network is removed only after all sent data has been acknowledged.
//!
//! These waits only benefit clients, so they end silently at their timeouts.

use std::time::{Duration, Instant};

use swarm_api::Task;
use swarm_api::id::Id;
use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket, TcpState};

use crate::networks::Networks;

/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of consecutive checks that must observe no change. A single check could fall into the gap
/// between two connections of a busy client.
const MIN_QUIET_CHECKS: u32 = 6;
/// Time without a change that is required while connections are open, because their clients may
/// reconnect when they close.
const IDLE_THRESHOLD: Duration = Duration::from_millis(400);
/// Timeout for clients to stop connecting.
const QUIET_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for sent data to be acknowledged. Allows a few retransmissions.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Monitors the connections of one task.
pub struct ConnectionMonitor<'a> {
    networks: &'a Networks,
    task_id: &'a Id<Task>,
}

impl<'a> ConnectionMonitor<'a> {
    /// Creates a monitor. If the task does not have its own network namespace, all waits return
    /// immediately.
    pub fn new(networks: &'a Networks, task_id: &'a Id<Task>) -> Self {
        Self { networks, task_id }
    }

    /// Waits until connections stop opening and closing. Draining does not cover clients that have
    /// cached the task's address, or nodes that have lost the managers. A quiet task may still have
    /// requests to serve.
    pub async fn wait_until_quiet(&self) {
        let mut quiet = QuietPeriod::default();
        let is_quiet = move || quiet.observe(TcpCounters::read(), Instant::now());
        self.poll_until(QUIET_TIMEOUT, is_quiet).await;
    }

    /// Waits until all data sent by the task is acknowledged. The kernel discards pending data when
    /// the network is removed.
    pub async fn wait_until_acked(&self) {
        let is_acked =
            || sock_diag::connected_tcp().is_ok_and(|all| !all.iter().any(has_unacked_data));
        self.poll_until(SEND_TIMEOUT, is_acked).await;
    }

    /// Polls `condition` on a thread in the task's network namespace until it returns `true`.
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

        // An error means that the namespace does not exist, so no wait is needed.
        let is_met = self.networks.run_in_sandbox(self.task_id, wait).await;
        if let Ok(false) = is_met {
            tracing::debug!(
                task = %self.task_id, ?timeout,
                "timed out waiting for task connections"
            );
        }
    }
}

/// Kernel TCP counters of a task's network namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct TcpCounters {
    /// Number of connections accepted since the namespace was created.
    accepted: u64,
    /// Number of established connections, inbound and outbound.
    established: u64,
}

impl TcpCounters {
    /// Reads the counters of the calling thread's namespace.
    fn read() -> Self {
        Self::parse(&std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap_or_default())
    }

    /// Parses `/proc/net/snmp`, which has a line of names and a line of values for each protocol. A
    /// missing counter is zero.
    fn parse(snmp: &str) -> Self {
        Self {
            accepted: counter(snmp, "Tcp: ", "PassiveOpens").unwrap_or_default(),
            established: counter(snmp, "Tcp: ", "CurrEstab").unwrap_or_default(),
        }
    }

    /// Returns how long the counters must remain unchanged.
    fn min_quiet_time(&self) -> Duration {
        if self.established == 0 { Duration::ZERO } else { IDLE_THRESHOLD }
    }
}

/// Returns a counter from the lines of `/proc/net/snmp` or `/proc/net/netstat` that have `prefix`.
pub(super) fn counter(table: &str, prefix: &str, name: &str) -> Option<u64> {
    let mut lines = table.lines().filter_map(|line| line.strip_prefix(prefix));
    let names = lines.next()?;
    let values = lines.next()?;

    let position = names.split(' ').position(|other| other == name)?;
    values.split(' ').nth(position)?.parse().ok()
}

/// Detects when connections have stopped opening and closing.
#[derive(Debug, Default)]
struct QuietPeriod {
    /// Most recent counters and the time at which they were first observed.
    last: Option<(TcpCounters, Instant)>,
    /// Number of consecutive checks without a change.
    unchanged_checks: u32,
}

impl QuietPeriod {
    /// Records a sample and returns whether the connections have been quiet for long enough.
    fn observe(&mut self, counters: TcpCounters, now: Instant) -> bool {
        match self.last {
            Some((last, since)) if last == counters => {
                self.unchanged_checks += 1;
                let is_idle = now.duration_since(since) >= counters.min_quiet_time();
                is_idle && self.unchanged_checks >= MIN_QUIET_CHECKS
            }
            _ => {
                *self = Self { last: Some((counters, now)), unchanged_checks: 0 };
                // A task that has never accepted a connection is not a server.
                counters.accepted == 0
            }
        }
    }
}

fn is_non_loopback(socket: &TcpSocket) -> bool {
    !socket.local.ip().to_canonical().is_loopback()
}

/// Returns whether any data or FIN of a non-loopback connection has not been acknowledged by the
/// peer.
fn has_unacked_data(socket: &TcpSocket) -> bool {
    let is_unacked = socket.unacked_bytes > 0 && socket.state != TcpState::SynSent;
    // In `CloseWait`, unread bytes may be data from the task that a proxy in this namespace has not
    // forwarded yet.
    let is_unforwarded = socket.unread_bytes > 0 && socket.state == TcpState::CloseWait;
    is_non_loopback(socket) && (is_unacked || is_unforwarded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_unacknowledged_data() {
        use TcpState::{CloseWait, Other, SynSent};
        for (state, unacked_bytes, unread_bytes, expected) in [
            (Other, 1, 0, true),
            // Connection that was never established.
            (SynSent, 1, 0, false),
            (Other, 0, 31, false),
            (CloseWait, 0, 31, true),
        ] {
            let socket = TcpSocket {
                retransmits: 0,
                inode: 0,
                is_ipv6_only: false,
                local: "10.0.0.2:80".parse().unwrap(),
                remote: "10.0.0.9:40000".parse().unwrap(),
                state,
                unread_bytes,
                unacked_bytes,
                activity: None,
            };
            assert_eq!(has_unacked_data(&socket), expected, "{socket:?}");
        }
    }

    #[test]
    fn parses_tcp_counters() {
        let snmp = "Ip: Forwarding\nIp: 1\n\
                    Tcp: RtoAlgorithm ActiveOpens PassiveOpens AttemptFails CurrEstab\n\
                    Tcp: 1 4 700 0 3\nUdp: InDatagrams\nUdp: 7\n";
        let expected = TcpCounters { accepted: 700, established: 3 };
        assert_eq!(TcpCounters::parse(snmp), expected);
        assert_eq!(TcpCounters::parse("Ip: Forwarding\nIp: 1\n"), TcpCounters::default());
    }

    #[test]
    fn quiet_period_requires_stable_counters() {
        let start = Instant::now();
        let quiet_after = |samples: &[(u64, u64, u64)]| {
            let mut quiet = QuietPeriod::default();
            samples.iter().position(|(millis, accepted, open)| {
                let counters = TcpCounters { accepted: *accepted, established: *open };
                quiet.observe(counters, start + Duration::from_millis(*millis))
            })
        };
        assert_eq!(quiet_after(&[(0, 0, 2)]), Some(0), "task without clients should not wait");
        let samples =
            |first: u64, interval: u64, count: u64, accepted, open| -> Vec<(u64, u64, u64)> {
                (0..count).map(|index| (first + index * interval, accepted, open)).collect()
            };
        assert_eq!(quiet_after(&samples(0, 20, 9, 700, 0)), Some(6));
        let another = [samples(0, 20, 4, 700, 0), samples(80, 20, 9, 701, 0)].concat();
        assert_eq!(quiet_after(&another), Some(10), "new connection should reset the period");
        assert_eq!(
            quiet_after(&samples(0, 100, 9, 700, 3)),
            Some(6),
            "idle connections should not block"
        );
        assert_eq!(
            quiet_after(&samples(0, 20, 9, 700, 3)),
            None,
            "recently active connections should block"
        );
    }
}
