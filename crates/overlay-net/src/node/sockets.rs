//! Sockets inside containers' network namespaces, for the processes that serve there: the resolver and the proxy of published
//! ports. And what each namespace has besides its links.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::OwnedFd;

use super::NodeNet;
use crate::error::{Context, NetError, Result};
use crate::kernel::sysctl;
use crate::netlink::link::Batch;
use crate::rules::{self, sandbox::Resolver};

/// Ports of proxies. The kernel gives none of them to a program that asks for any port.
const PROXY_PORTS: std::ops::RangeInclusive<u16> = 61000..=65535;
/// Every container's resolver. Its port is one that programs hardly ask for by its number.
const RESOLVER: Resolver =
    Resolver { address: Ipv4Addr::new(127, 0, 0, 11), query_port: 53, port: 61053 };

impl NodeNet {
    /// Opens the sockets of a sandbox's resolver, which programs reach at 127.0.0.11:53, in non-blocking mode.
    pub async fn resolver_sockets(&self, id: &str) -> Result<(UdpSocket, TcpListener)> {
        let result = self.run_in_sandbox(id, || {
            let addr = (RESOLVER.address, RESOLVER.port);
            let (udp, tcp) = (UdpSocket::bind(addr)?, TcpListener::bind(addr)?);
            udp.set_nonblocking(true)?;
            tcp.set_nonblocking(true)?;
            std::io::Result::Ok((udp, tcp))
        });
        result.await?.context(|| format!("listen for names in sandbox {id}"))
    }

    /// Opens a socket that connections of clients to `target` are redirected to, and the container's namespace, from which a
    /// proxy can connect to the program. `target` is the container's address in the ingress network with a port of its program.
    /// Connections of other containers, which use other networks, still reach the program itself.
    pub async fn proxy_fds(&self, id: &str, target: SocketAddrV4) -> Result<[OwnedFd; 2]> {
        let result = self.run_in_sandbox(id, move || {
            let sockets = PROXY_PORTS.rev().map(|port| TcpListener::bind((*target.ip(), port)));
            let is_in_use = |e: &io::Error| e.kind() == io::ErrorKind::AddrInUse;
            let listener =
                sockets.into_iter().find(|socket| !socket.as_ref().is_err_and(is_in_use));
            let listener = listener.unwrap_or_else(|| Err(io::ErrorKind::AddrInUse.into()))?;
            rules::sandbox::redirect(target, listener.local_addr()?.port())
                .commit_in_current_ns()?;
            let namespace = File::open("/proc/thread-self/ns/net")?;
            io::Result::Ok([listener.into(), namespace.into()])
        });
        result.await?.context(|| format!("take connections to {target} in sandbox {id}"))
    }

    /// Runs `work` on a thread in a container's namespace.
    pub async fn run_in_sandbox<T: Send + 'static>(
        &self,
        id: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let ns = self.inner.state.lock().await.sandboxes.get(id).and_then(|s| s.ns.clone());
        ns.ok_or_else(|| NetError::UnknownSandbox(id.to_owned()))?.run(work).await
    }
}

/// Sets up what every container's namespace has, whatever its networks. It is the namespace of the calling thread.
pub(super) fn configure_here() -> Result<()> {
    sysctl::configure_current_sandbox()?;
    Batch::default().up("lo").commit_here().context(|| "set lo up".to_owned())?;
    let rules = rules::sandbox::table(RESOLVER).commit_in_current_ns();
    rules.context(|| "set the rules of a sandbox".to_owned())
}
