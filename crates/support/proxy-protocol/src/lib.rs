//! TCP proxy for published ports on services that need the original client address. The agent
//! redirects clients to the proxy, which connects to the container, sends a PROXY protocol v2
//! header, and then copies data in both directions. The `slots` module limits the number of
//! connections, and `ipv6` relays IPv6 clients to published ports without a header.
#![forbid(unsafe_code)]

mod ipv6;
mod slots;

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sys::socket::{Shutdown, setsockopt, shutdown, sockopt::KeepAlive};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::ipv6::{Ipv6Relay, serve_ipv6_relay};
use self::slots::{Slot, Slots};

/// Fixed header prefix: signature, version 2, TCP over IPv4, and the address block length.
const HEADER_PREFIX: [u8; 16] = *b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c";
/// Copy buffer size in bytes.
const BUFFER_SIZE: usize = 64 << 10;
/// Number of preallocated sockets.
const SOCKET_POOL_SIZE: usize = 8;
/// Delay before retrying after an error, such as file descriptor exhaustion.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Unconnected sockets in the container's network namespace, shared by all connections of a port.
type SocketPool = Mutex<mpsc::Receiver<OwnedFd>>;

/// Proxy configuration for a single container port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// Address and port of the application in the container.
    pub target: SocketAddrV4,
    /// Published address and port that clients connect to.
    pub published: SocketAddrV4,
}

/// Accepts connections until `stop` is canceled, then waits for open connections to close. Dropping
/// the future aborts all connections. `open_socket` returns a non-blocking TCP socket in the
/// container's network namespace, and may block.
pub async fn serve_relay(
    listener: std::net::TcpListener,
    open_socket: impl Fn() -> io::Result<OwnedFd> + Send + 'static,
    relay: Relay,
    stop: CancellationToken,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let socket_pool = Arc::new(Mutex::new(spawn_socket_pool(open_socket)?));
    let slots = Slots::new();
    let connections = TaskTracker::new();

    // Abort open connections if the future is dropped.
    let abort = CancellationToken::new();
    let _guard = abort.clone().drop_guard();

    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        let (client, peer) = match accepted {
            Ok((client, SocketAddr::V4(peer))) => (client, peer),
            Ok(_) => continue,
            Err(error) => {
                tracing::warn!(%error, "failed to accept connection on published port");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };

        let Some(slot) = slots.acquire((*peer.ip()).into()) else {
            tracing::debug!(
                %peer,
                "connection limit reached on published port; rejecting connection"
            );
            let _ = client.set_zero_linger();
            continue;
        };

        let connection = Connection { client, peer, slot };
        let serve = connection.serve(socket_pool.clone(), relay);
        connections.spawn(abort.clone().run_until_cancelled_owned(serve));
    }

    connections.close();
    connections.wait().await;
    Ok(())
}

/// Spawns a thread that preallocates sockets in the container's network namespace.
fn spawn_socket_pool(
    open_socket: impl Fn() -> io::Result<OwnedFd> + Send + 'static,
) -> io::Result<mpsc::Receiver<OwnedFd>> {
    let (sender, sockets) = mpsc::channel(SOCKET_POOL_SIZE);
    let fill = move || fill_pool(open_socket, &sender);
    thread::Builder::new().name("sockets".to_owned()).spawn(fill)?;
    Ok(sockets)
}

/// Keeps the pool full until the proxy shuts down.
fn fill_pool(open_socket: impl Fn() -> io::Result<OwnedFd>, sender: &mpsc::Sender<OwnedFd>) {
    while !sender.is_closed() {
        match open_socket() {
            // Sending fails after the proxy has shut down.
            Ok(socket) => drop(sender.blocking_send(socket)),
            Err(error) => {
                tracing::warn!(%error, "failed to create socket for published port");
                thread::sleep(RETRY_DELAY);
            }
        }
    }
}

/// An accepted client connection.
struct Connection {
    client: TcpStream,
    peer: SocketAddrV4,
    slot: Slot,
}

impl Connection {
    /// Proxies the connection until it is closed or evicted.
    async fn serve(self, socket_pool: Arc<SocketPool>, relay: Relay) {
        let error = match self.slot.abort.run_until_cancelled(self.proxy(&socket_pool, relay)).await
        {
            Some(Ok(())) => return,
            Some(Err(error)) => error,
            None => io::Error::other("idle connection evicted"),
        };

        tracing::debug!(peer = %self.peer, %error, "proxied connection failed");
        // Reset the client connection, as if the application had closed it.
        let _ = self.client.set_zero_linger();
    }

    /// Connects to the container, sends the header, and copies data in both directions.
    async fn proxy(&self, socket_pool: &SocketPool, relay: Relay) -> io::Result<()> {
        let Some(socket) = socket_pool.lock().await.recv().await else {
            return Err(io::Error::other("no socket available in container network namespace"));
        };
        let backend =
            TcpSocket::from_std_stream(socket.into()).connect(relay.target.into()).await?;

        // Detect dead clients and avoid delaying small writes.
        setsockopt(&self.client, KeepAlive, &true)?;
        self.client.set_nodelay(true)?;
        backend.set_nodelay(true)?;

        let header = proxy_header(self.peer, relay.published);
        let result = copy_bidirectional(&self.client, &backend, &self.slot, &header).await;
        if result.is_err() {
            // Reset the backend connection as well as the client connection.
            let _ = backend.set_zero_linger();
        }
        result
    }
}

/// Sends `header` to the backend, then copies data until both directions reach EOF.
async fn copy_bidirectional(
    client: &TcpStream,
    backend: &TcpStream,
    slot: &Slot,
    header: &[u8],
) -> io::Result<()> {
    write_all(backend, header).await?;
    tokio::try_join!(copy(client, backend, slot), copy(backend, client, slot)).map(drop)
}

/// Copies data in one direction until EOF. The opposite direction remains open.
async fn copy(from: &TcpStream, to: &TcpStream, slot: &Slot) -> io::Result<()> {
    loop {
        from.readable().await?;

        // Allocate only when data is available, so that idle connections hold no buffer.
        let mut buffer = Vec::with_capacity(BUFFER_SIZE);
        match from.try_read_buf(&mut buffer) {
            Ok(0) => return Ok(shutdown(to.as_raw_fd(), Shutdown::Write)?),
            Ok(_) => {
                slot.touch();
                write_all(to, &buffer).await?;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

async fn write_all(to: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        to.writable().await?;
        match to.try_write(bytes) {
            Ok(sent) => bytes = &bytes[sent..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Encodes the PROXY protocol v2 header for a connection from `from` to `to`.
fn proxy_header(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    [HEADER_PREFIX.as_slice(), &addresses, &ports].concat()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};

    use nix::sys::socket::{AddressFamily, SockFlag, SockType, socket};

    use super::*;

    fn open_socket() -> io::Result<OwnedFd> {
        Ok(socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_NONBLOCK, None)?)
    }

    fn localhost(port: u16) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)
    }

    /// Starts a proxy and a backend listener in the current network namespace.
    fn start_proxy() -> (TcpListener, u16, CancellationToken, thread::JoinHandle<io::Result<()>>) {
        let server = TcpListener::bind(localhost(0)).unwrap();
        let target = localhost(server.local_addr().unwrap().port());
        let listener = TcpListener::bind(localhost(0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let stop = CancellationToken::new();
        let (shutdown, published) = (stop.clone(), "192.0.2.1:80".parse().unwrap());
        let thread = thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new()?;
            runtime.block_on(serve_relay(
                listener,
                open_socket,
                Relay { target, published },
                shutdown,
            ))
        });
        (server, port, stop, thread)
    }

    #[test]
    #[ignore = "needs root"]
    fn sends_proxy_header_and_supports_half_close() {
        assert!(nix::unistd::geteuid().is_root(), "this test requires root");
        let (server, port, stop, thread) = start_proxy();
        let mut client = TcpStream::connect(localhost(port)).unwrap();
        let (mut backend, _) = server.accept().unwrap();
        // Existing connections remain open after cancellation.
        stop.cancel();
        let sent: Vec<u8> = (0..1_000_000_u32).flat_map(u32::to_be_bytes).collect();
        let mut received = Vec::new();
        thread::scope(|scope| {
            scope.spawn(|| {
                client.write_all(&sent).unwrap();
                client.shutdown(Shutdown::Write).unwrap();
            });
            backend.read_to_end(&mut received).unwrap();
        });
        let from = client.local_addr().unwrap().port().to_be_bytes();
        let addresses = [127, 0, 0, 1, 192, 0, 2, 1, from[0], from[1], 0, 80];
        let expected_header =
            [b"\r\n\r\n\0\r\nQUIT\n".as_slice(), &[0x21, 0x11, 0, 12], &addresses];
        assert_eq!(received[..28], expected_header.concat());
        assert!(received[28..] == sent, "{} bytes of {}", received.len(), sent.len());
        backend.write_all(b"late").unwrap();
        drop(backend);
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        assert_eq!(response, "late");
        thread.join().unwrap().unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn idle_connections_do_not_block_new_clients() {
        assert!(nix::unistd::geteuid().is_root(), "this test requires root");
        let (server, port, stop, thread) = start_proxy();
        let connect = || {
            let client = TcpStream::connect(localhost(port)).unwrap();
            let (backend, _) = server.accept().unwrap();
            (client, backend)
        };
        let mut idle: Vec<_> = (0..slots::MAX_CONNECTIONS).map(|_| connect()).collect();
        let (mut client, mut backend) = connect();
        client.write_all(b"here").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let mut received = Vec::new();
        backend.read_to_end(&mut received).unwrap();
        assert!(received.ends_with(b"here"), "{received:?}");
        // One idle connection should have been evicted.
        let is_reset = |(client, _): &mut (TcpStream, TcpStream)| {
            client.set_nonblocking(true).unwrap();
            matches!(client.read(&mut [0]), Err(error) if error.kind() != io::ErrorKind::WouldBlock)
        };
        let start = std::time::Instant::now();
        while !idle.iter_mut().any(is_reset) {
            assert!(start.elapsed() < Duration::from_secs(20), "timed out waiting for eviction");
            thread::yield_now();
        }
        stop.cancel();
        drop((idle, client, backend));
        thread.join().unwrap().unwrap();
    }
}
