//! Opens TCP connections from inside a container's network namespace. No published port or network
//! is required.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use swarm_engine::Phase;
use swarm_overlay_net::kernel::netns::NetNs;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};

/// Connection timeout. A loopback connection completes immediately unless the listen backlog is
/// full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl Containers {
    /// Connects to a port on the loopback address of a standalone or task container.
    pub async fn dial(&self, reference: &str, port: u16) -> Result<TcpStream> {
        let engine = &self.inner.engine;
        let container = engine.inspect(reference)?;
        let not_running = || {
            ContainersError::InvalidState(format!("container {} is not running", container.name))
        };
        let (Phase::Running, Some(pid)) = (&container.phase, container.pid) else {
            return Err(not_running());
        };
        let namespace = NetNs::open(Path::new(&format!("/proc/{pid}/ns/net")))?;

        // The PID may have been reused before the namespace was opened.
        if engine.inspect(&container.id)?.pid != Some(pid) {
            return Err(not_running());
        }

        let mut first_error = None;
        for address in [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()] {
            match connect(&namespace, SocketAddr::new(address, port)).await? {
                Ok(connection) => return Ok(connection),
                // Report the IPv4 error, because IPv6-only listeners are rare.
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        let reason = first_error.unwrap_or_else(|| io::ErrorKind::ConnectionRefused.into());
        Err(ContainersError::DialFailed { container: container.name, port, reason })
    }
}

/// Connects from `namespace`. A socket remains in the namespace in which it was created.
async fn connect(namespace: &NetNs, address: SocketAddr) -> Result<io::Result<TcpStream>> {
    let open = if address.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 };
    let socket = match namespace.run(open).await? {
        Ok(socket) => socket,
        Err(error) => return Ok(Err(error)),
    };
    let result = timeout(CONNECT_TIMEOUT, socket.connect(address)).await;
    Ok(result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())))
}
