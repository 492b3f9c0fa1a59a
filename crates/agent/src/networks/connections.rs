//! Keeps the network of a stopped task until its clients have acknowledged all data. The kernel
//! discards pending data when the network is removed.

use std::time::{Duration, Instant};

use swarm_api::Task;
use swarm_api::id::Id;
use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket, TcpState};

use crate::networks::Networks;

/// Interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for sent data to be acknowledged. Allows a few retransmissions.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits until all data that the task has sent is acknowledged, for at most `SEND_TIMEOUT`. Returns at
/// once if the task does not have its own network namespace.
pub async fn wait_until_acked(networks: &Networks, task_id: &Id<Task>) {
    let wait = || {
        let start = Instant::now();
        while !sock_diag::connected_tcp().is_ok_and(|all| !all.iter().any(has_unacked_data)) {
            if start.elapsed() > SEND_TIMEOUT {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        true
    };

    if let Ok(false) = networks.run_in_sandbox(task_id, wait).await {
        tracing::debug!(task = %task_id, "timed out waiting for sent data to be acknowledged");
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
}
