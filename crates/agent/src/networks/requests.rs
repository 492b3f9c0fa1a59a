//! Waits for a stopping task to respond to the requests that have reached it.
//!
//! The application protocol is unknown, so the evidence comes from the kernel: the state and queues
//! of each connection, the side that sent data last, and whether the task has work left to run. A
//! connection counts as served as soon as one check finds it without a request. Connections that
//! are opened after the first check are ignored.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use swarm_api::Task;
use swarm_api::id::Id;
use swarm_engine::Engine;
use swarm_overlay_net::NetError;
use swarm_overlay_net::netlink::sock_diag::{self, TcpSocket, TcpState};
use swarm_throttle::Backoff;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::networks::drain::DrainError;
use crate::networks::{Networks, NetworksError};

/// Bounds of the interval between checks. It grows, because hundreds of tasks may stop together.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(320));
/// Time allowed for a response. Slower applications must finish theirs after the stop signal.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which a task without runnable threads is expected to respond on a connection on which
/// it has responded before. It is short, because the client's last message may need no response,
/// like a WebSocket pong or an HTTP/2 window update.
const REUSED_RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until the task has served the connections that are open now, for at most `grace_period` or
/// `RESPONSE_TIMEOUT`, whichever is shorter.
pub async fn wait_until_served(
    networks: &Networks,
    engine: &Engine,
    task_id: &Id<Task>,
    container_id: &str,
    grace_period: Duration,
) -> Result<(), DrainError> {
    let limit = grace_period.min(RESPONSE_TIMEOUT);
    let deadline = Instant::now() + limit;
    let mut pending = PendingConnections::default();
    let mut intervals = POLL_BACKOFF.delays();

    loop {
        match networks.run_in_sandbox(task_id, inbound_connections).await {
            Ok(Ok(sockets)) => {
                // Check the threads after listing the sockets. If they are all asleep now, the task
                // has finished whatever it was sending at the time of the listing.
                let is_runnable = !sockets.is_empty() && is_runnable(engine, container_id).await;
                if pending.observe(&sockets, is_runnable) {
                    return Ok(());
                }
            }
            // The task uses the network namespace of the host or of another container.
            Err(NetworksError::Net(NetError::UnknownSandbox(_))) => return Ok(()),
            Ok(Err(error)) | Err(error) => {
                tracing::debug!(task = %task_id, %error, "failed to list connections of task");
            }
        }

        if Instant::now() >= deadline {
            return Err(DrainError::RequestsInProgress { waited: limit });
        }
        sleep(intervals.next_delay()).await;
    }
}

/// Local and remote addresses of the connections that had a request at every check, or `None`
/// before the first check.
#[derive(Default)]
struct PendingConnections(Option<BTreeSet<(SocketAddr, SocketAddr)>>);

impl PendingConnections {
    /// Records a check and returns whether all connections have been served.
    fn observe(&mut self, sockets: &[TcpSocket], is_runnable: bool) -> bool {
        let busy = sockets.iter().filter(|socket| has_request(socket, is_runnable));
        let mut current: BTreeSet<_> = busy.map(|socket| (socket.local, socket.remote)).collect();
        if let Some(previous) = &self.0 {
            current.retain(|connection| previous.contains(connection));
        }
        let is_served = current.is_empty();
        self.0 = Some(current);
        is_served
    }
}

/// Returns whether the client of an inbound connection may be waiting for the task.
fn has_request(socket: &TcpSocket, is_runnable: bool) -> bool {
    let unread_bytes = match socket.state {
        TcpState::SynReceived => return true,
        TcpState::Established => socket.unread_bytes,
        // The client's FIN counts as one byte.
        TcpState::CloseWait => socket.unread_bytes.saturating_sub(1),
        TcpState::SynSent | TcpState::Listen | TcpState::Other => return false,
    };
    // With unacknowledged data, the task may be blocked on a full send buffer.
    if unread_bytes > 0 || socket.unacked_bytes > 0 {
        return true;
    }

    let Some(activity) = socket.activity else { return true };
    if !activity.has_sent {
        // The task has never sent on this connection, so the first request is on its way or being
        // served. The time limit covers protocols in which the server never responds.
        return activity.since_sent < RESPONSE_TIMEOUT;
    }
    if is_runnable {
        // The task may have been preempted between two parts of a response.
        return activity.since_sent.min(activity.since_received) < RESPONSE_TIMEOUT;
    }
    // The client sent data last, and recently.
    activity.since_received < activity.since_sent.min(REUSED_RESPONSE_TIMEOUT)
}

/// Lists the open connections of clients in the calling thread's namespace, including those in an
/// accept queue. Loopback connections, such as health checks, are omitted.
fn inbound_connections() -> Result<Vec<TcpSocket>, NetworksError> {
    let mut listeners = sock_diag::listening_tcp()?;
    listeners.retain(|socket| !socket.local.ip().is_loopback());
    let ports: BTreeSet<u16> = listeners.iter().map(|socket| socket.local.port()).collect();
    if ports.is_empty() {
        return Ok(Vec::new());
    }

    let mut sockets = sock_diag::connected_tcp()?;
    sockets.retain(|socket| {
        socket.state != TcpState::Other
            && !socket.local.ip().is_loopback()
            && ports.contains(&socket.local.port())
    });
    Ok(sockets)
}

/// Returns whether a thread of the container is running or waits for a CPU or the disk. Returns
/// `true` if that is unknown.
async fn is_runnable(engine: &Engine, container_id: &str) -> bool {
    let Ok(pids) = engine.processes(container_id).await else { return true };
    spawn_blocking(move || pids.into_iter().any(has_runnable_thread)).await.unwrap_or(true)
}

fn has_runnable_thread(pid: i32) -> bool {
    // Processes and threads can exit at any time.
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    for thread in threads.flatten() {
        let Ok(stat) = fs::read(thread.path().join("stat")) else { continue };
        // The line starts with `PID (NAME) STATE`, and the name may itself contain parentheses
        // (proc_pid_stat(5)). `R` means running or runnable, and `D` waiting for the disk.
        let after_name = stat.rsplit(|byte| *byte == b')').next();
        if matches!(after_name, Some([b' ', b'R' | b'D', ..])) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use swarm_overlay_net::netlink::sock_diag::TcpActivity;

    use super::*;

    /// Returns a connection that last received and sent data the given times ago.
    fn connection(received_ms: u64, sent_ms: u64, has_sent: bool) -> TcpSocket {
        TcpSocket {
            inode: 0,
            is_ipv6_only: false,
            local: "10.0.0.2:80".parse().unwrap(),
            remote: "10.0.0.9:1".parse().unwrap(),
            state: TcpState::Established,
            unread_bytes: 0,
            unacked_bytes: 0,
            retransmits: 0,
            activity: Some(TcpActivity {
                since_received: Duration::from_millis(received_ms),
                since_sent: Duration::from_millis(sent_ms),
                has_sent,
                has_received: true,
            }),
        }
    }

    #[test]
    fn distinguishes_requests_from_idle_connections() {
        let idle = connection(60_000, 60_000, true);
        for (name, socket, if_sleeping, if_runnable) in [
            ("handshake", TcpSocket { state: TcpState::SynReceived, ..idle }, true, true),
            ("slow client", connection(3000, 3000, false), true, true),
            ("unread request", TcpSocket { unread_bytes: 18, ..idle }, true, true),
            ("first request", connection(3000, 3100, false), true, true),
            ("later request", connection(1000, 60_000, true), true, true),
            ("blocked response", TcpSocket { unacked_bytes: 9, ..idle }, true, true),
            ("recent response", connection(1100, 1000, true), false, true),
            ("pong", connection(3000, 3001, true), false, true),
            ("idle", idle, false, false),
            ("one-way stream", connection(1, 60_000, false), false, false),
            (
                "FIN",
                TcpSocket { state: TcpState::CloseWait, unread_bytes: 1, ..idle },
                false,
                false,
            ),
        ] {
            assert_eq!(has_request(&socket, false), if_sleeping, "{name}");
            assert_eq!(has_request(&socket, true), if_runnable, "{name}");
        }
    }

    #[test]
    fn later_requests_do_not_hold_the_task() {
        let first = connection(1, 2, true);
        let second = TcpSocket { remote: "10.0.0.9:2".parse().unwrap(), ..first };
        let mut pending = PendingConnections::default();
        assert!(!pending.observe(&[first, second], false));
        assert!(!pending.observe(&[connection(2, 1, true), second], false));
        assert!(pending.observe(&[first], false));
    }

    #[test]
    fn calling_process_is_runnable() {
        assert!(has_runnable_thread(i32::try_from(std::process::id()).unwrap()));
        assert!(!has_runnable_thread(i32::MAX));
    }
}
