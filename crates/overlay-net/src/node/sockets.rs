//! Opens sockets inside container namespaces for the DNS server and the published-port proxy, and
//! applies the base configuration of every namespace.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::Duration;

use super::NodeNet;
use crate::SilentPorts;
use crate::error::{Context, NetError, Result};
use crate::fast_path::resolver;
use crate::kernel::sysctl;
use crate::netlink::link::Batch;
use crate::rules;
use crate::rules::sandbox::{QueryRedirect, RESOLVER};

/// Proxy port range. The kernel does not assign ephemeral ports from this range.
const PROXY_PORTS: std::ops::RangeInclusive<u16> = 61000..=65535;
/// Maximum number of retries while the resolver's address is in use, and the delay before each.
const MAX_BIND_RETRIES: u32 = 50;
const BIND_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The non-blocking DNS sockets of a sandbox.
pub(super) type ResolverSockets = (UdpSocket, TcpListener);

impl NodeNet {
    /// Opens the non-blocking DNS sockets of a sandbox. Applications reach them at 127.0.0.11:53.
    /// The first call for a new sandbox does not wait for changes that are being applied.
    pub async fn open_resolver_sockets(&self, id: &str) -> Result<(UdpSocket, TcpListener)> {
        let unclaimed = self.inner.resolver_sockets.lock().remove(id);
        if let Some(sockets) = unclaimed {
            return Ok(sockets);
        }

        let result = self.run_in_sandbox(id, || retry_while_in_use(bind_resolver_sockets)).await?;
        result.context(|| format!("bind DNS sockets in sandbox {id}"))
    }

    /// Returns a listener that receives client connections redirected from `target`, and the
    /// container's namespace, which the proxy uses to connect to the application. `target` is the
    /// container's ingress address and application port. Connections from containers on other
    /// networks still reach the application directly.
    pub async fn open_proxy_fds(&self, id: &str, target: SocketAddrV4) -> Result<[OwnedFd; 2]> {
        let result = self.run_in_sandbox(id, move || {
            let listener = bind_proxy_listener(*target.ip())?;
            let port = listener.local_addr()?.port();
            rules::sandbox::redirect_rules(target, port).commit_in_current_ns()?;

            let namespace = File::open("/proc/thread-self/ns/net")?;
            io::Result::Ok([listener.into(), namespace.into()])
        });
        result.await?.context(|| format!("redirect connections to {target} in sandbox {id}"))
    }

    /// Makes a container ignore new connections to `ports`, until the next call.
    ///
    /// A node that returns from a partition selects stopped tasks until it has applied its new
    /// assignments. Its clients then retransmit their SYN, which reaches a current task.
    pub async fn silence_ports(&self, id: &str, ports: SilentPorts) -> Result<()> {
        let has_ipv6 = self.inner.state.lock().await.has_ipv6_network(id);
        let commit =
            move || rules::sandbox::silent_port_rules(ports, has_ipv6).commit_in_current_ns();

        let result = self.run_in_sandbox(id, commit).await?;
        result.context(|| format!("silence the ports of sandbox {id}"))
    }

    /// Returns a descriptor of a container's network namespace.
    pub async fn open_sandbox_namespace(&self, id: &str) -> Result<OwnedFd> {
        let opened = self.run_in_sandbox(id, || File::open("/proc/thread-self/ns/net")).await?;
        opened.map(OwnedFd::from).context(|| format!("open the namespace of sandbox {id}"))
    }

    /// Runs `work` on a thread inside a container's network namespace.
    pub async fn run_in_sandbox<T: Send + 'static>(
        &self,
        id: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let ns =
            self.inner.state.lock().await.sandboxes.get(id).and_then(|sandbox| sandbox.ns.clone());
        let Some(ns) = ns else { return Err(NetError::UnknownSandbox(id.to_owned())) };
        ns.run(work).await
    }
}

/// Applies the base configuration that every container namespace needs, and opens its DNS sockets.
/// Must be called inside that namespace.
pub(super) fn configure_namespace(preferred: QueryRedirect) -> Result<ResolverSockets> {
    sysctl::configure_current_sandbox()?;
    Batch::default().set_up("lo").open_and_commit().context(|| "set lo up".to_owned())?;

    let has_program = preferred == QueryRedirect::Program && resolver::redirect_queries();
    let redirect = if has_program { QueryRedirect::Program } else { QueryRedirect::Nat };
    let rules = rules::sandbox::resolver_rules(redirect).commit_in_current_ns();
    rules.context(|| "set sandbox rules".to_owned())?;
    bind_resolver_sockets().context(|| "bind DNS sockets".to_owned())
}

/// Listens on the highest free port of the proxy range.
fn bind_proxy_listener(address: Ipv4Addr) -> io::Result<TcpListener> {
    for port in PROXY_PORTS.rev() {
        match TcpListener::bind((address, port)) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            result => return result,
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

fn bind_resolver_sockets() -> io::Result<ResolverSockets> {
    let address = (RESOLVER.address, RESOLVER.listen_port);
    let udp = UdpSocket::bind(address)?;
    let tcp = TcpListener::bind(address)?;
    udp.set_nonblocking(true)?;
    tcp.set_nonblocking(true)?;
    Ok((udp, tcp))
}

/// Calls `bind` until its address is free. A socket that the daemon has closed stays bound while a
/// child process that was spawned earlier has not called `exec` yet. Blocks the calling thread.
fn retry_while_in_use<T>(mut bind: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..MAX_BIND_RETRIES {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                std::thread::sleep(BIND_RETRY_DELAY);
            }
            result => return result,
        }
    }
    bind()
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{AddrInUse, PermissionDenied};

    use super::*;

    #[test]
    fn bind_is_retried_only_while_address_is_in_use() {
        let mut errors = [AddrInUse, AddrInUse, PermissionDenied].into_iter();
        let bind = || errors.next().map_or(Ok(()), |kind| Err(io::Error::from(kind)));
        assert_eq!(retry_while_in_use(bind).unwrap_err().kind(), PermissionDenied);
    }
}
