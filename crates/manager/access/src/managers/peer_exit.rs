//! Detects that another manager's process has exited.
//!
//! The kernel closes the connections of a process that exits, and refuses new ones. Both are
//! required as evidence: a firewall can reset the connections of a running manager, and the kernel
//! accepts connections for a manager that is overloaded or suspended.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Time for which a probe keeps its connection open. An exiting process may close its listener
/// after its connections, which resets the probe. Also limits the rate of probes.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Delays before the probes that follow one closed connection.
const PROBE_DELAYS: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(1),
    Duration::from_millis(20),
    Duration::from_millis(100),
];

/// Resolves when a peer has closed a connection, as reported by `disconnects`, and its `address`
/// refuses connections.
pub(super) async fn wait_for_exit(
    mut disconnects: watch::Receiver<()>,
    address: impl Fn() -> String,
) {
    while disconnects.changed().await.is_ok() {
        if is_port_closed(&address()).await {
            return;
        }
    }
    std::future::pending().await
}

async fn is_port_closed(addr: &str) -> bool {
    for delay in PROBE_DELAYS {
        sleep(delay).await;
        let probe = async { TcpStream::connect(addr).await?.read_u8().await };
        match timeout(PROBE_TIMEOUT, probe).await {
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return true,
            // The connection was reset or closed, as by a process that is still exiting.
            Ok(_) => {}
            // The port has kept the connection open, or the host does not respond at all.
            Err(_) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a listener on a loopback address that no other test uses, so that its port stays
    /// closed after a drop.
    async fn listen(host: u8) -> (TcpListener, String) {
        let listener = TcpListener::bind(format!("127.99.0.{host}:0")).await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        (listener, addr)
    }

    #[tokio::test]
    async fn suspended_peer_has_not_exited() {
        let (_listener, addr) = listen(1).await;
        assert!(!is_port_closed(&addr).await);
    }

    #[tokio::test]
    async fn peer_that_closes_connections_has_not_exited() {
        let (listener, addr) = listen(2).await;
        let mut probes = 0;
        let reject = async {
            while listener.accept().await.is_ok() {
                probes += 1;
            }
        };
        tokio::select! {
            is_closed = is_port_closed(&addr) => assert!(!is_closed),
            () = reject => panic!("failed to accept a connection"),
        }
        assert!(probes <= PROBE_DELAYS.len(), "{probes}");
    }

    #[tokio::test]
    async fn exit_requires_a_disconnect_and_a_closed_port() {
        let (listener, addr) = listen(3).await;
        drop(listener);
        let (disconnected, disconnects) = watch::channel(());
        let probes = std::cell::Cell::new(0);
        let mut exit = Box::pin(wait_for_exit(disconnects, || {
            probes.set(probes.get() + 1);
            addr.clone()
        }));
        assert!(exit.as_mut().now_or_never().is_none());
        assert_eq!(probes.get(), 0);
        disconnected.send_replace(());
        timeout(Duration::from_secs(60), exit).await.unwrap();
    }
}
