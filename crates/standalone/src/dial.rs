//! Connections to the programs in containers, as another program of the same container would make them: no port need be
//! published, and no network is needed.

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

/// A program takes a connection at once, unless too many wait for it already.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl Containers {
    /// Connects to a port of a container's own address, whoever the container belongs to.
    pub async fn dial(&self, reference: &str, port: u16) -> Result<TcpStream> {
        let engine = &self.inner.engine;
        let container = engine.inspect(reference)?;
        let not_running = || {
            ContainersError::InvalidState(format!("container {} is not running", container.name))
        };
        let pid =
            container.pid.filter(|_| container.phase == Phase::Running).ok_or_else(not_running)?;
        let namespace = NetNs::open(Path::new(&format!("/proc/{pid}/ns/net")))?;
        // Until it was open, the id might have become that of another process.
        if engine.inspect(&container.id)?.pid != Some(pid) {
            return Err(not_running());
        }
        let mut first_error = None;
        for address in [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()] {
            match connect(&namespace, SocketAddr::new(address, port)).await? {
                Ok(connection) => return Ok(connection),
                // Programs that listen on IPv6 alone are rare, so the first word counts.
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        let reason = first_error.unwrap_or_else(|| io::ErrorKind::ConnectionRefused.into());
        Err(ContainersError::DialFailed { container: container.name, port, reason })
    }
}

/// The socket is of the namespace that it was opened in, wherever it is used.
async fn connect(namespace: &NetNs, address: SocketAddr) -> Result<io::Result<TcpStream>> {
    let open = if address.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 };
    let socket = match namespace.run(open).await? {
        Ok(socket) => socket,
        Err(error) => return Ok(Err(error)),
    };
    let result = timeout(CONNECT_TIMEOUT, socket.connect(address)).await;
    Ok(result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())))
}
