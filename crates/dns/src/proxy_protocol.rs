//! A proxy for published ports whose service wants to know the addresses of its clients. It accepts their connections, connects
//! to the container's program, sends a header of the PROXY protocol (version 2), and then copies bytes in both directions. The
//! agent redirects the clients to it. `slots` limits the number of connections.

mod slots;

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{
    AddressFamily, Shutdown, SockFlag, SockType, setsockopt, shutdown, socket, sockopt::KeepAlive,
};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::slots::{Slot, Slots};

/// The beginning of a header: version 2, TCP over IPv4, and the length of the addresses.
const SIGNATURE: [u8; 16] = *b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c";
/// Most bytes that are copied at a time.
const BUFFER_SIZE: usize = 64 << 10;
/// Number of sockets that are made in advance.
const SOCKET_POOL_SIZE: usize = 8;
/// Pause after a failure, for example for lack of file descriptors, so that it is not repeated at once.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A port of one container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The address and port of its program.
    pub target: SocketAddrV4,
    /// The address and port that clients connect to.
    pub published: SocketAddrV4,
}

/// Accepts connections until `stop`, and returns when all have ended. Dropping the future ends them at once. `network` is the
/// container's network namespace.
pub async fn relay(
    listener: std::net::TcpListener,
    network: OwnedFd,
    relay: Relay,
    stop: CancellationToken,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let sockets = Arc::new(Mutex::new(spawn_socket_pool(network)?));
    let (abort, connections) = (CancellationToken::new(), TaskTracker::new());
    // Ends the connections when the future is dropped.
    let _guard = abort.clone().drop_guard();
    let slots = Slots::new();
    while let Some(accepted) = stop.run_until_cancelled(listener.accept()).await {
        let (client, from) = match accepted {
            Ok((client, SocketAddr::V4(from))) => (client, from),
            Ok(_) => continue,
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection to a published port");
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
        };
        let Some(slot) = slots.acquire(*from.ip()) else {
            tracing::debug!(%from, "refused a connection, because the published port has too many");
            let _ = client.set_zero_linger();
            continue;
        };
        let sockets = sockets.clone();
        connections.spawn(abort.clone().run_until_cancelled_owned(async move {
            let session = async {
                let socket = sockets.lock().await.recv().await;
                proxy((&client, &slot), socket, &proxy_header(from, relay.published), relay).await
            };
            let failure = match slot.abort.run_until_cancelled(session).await {
                Some(result) => result.err(),
                None => Some(io::Error::other("it was idle, and another connection got its slot")),
            };
            if let Some(error) = failure {
                tracing::debug!(%from, %error, "a connection to a published port has failed");
                // The client gets a reset, as if the program had closed the connection.
                let _ = client.set_zero_linger();
            }
        }));
    }
    connections.close();
    connections.wait().await;
    Ok(())
}

/// Starts a thread in the container's network namespace that makes sockets in advance.
fn spawn_socket_pool(network: OwnedFd) -> io::Result<mpsc::Receiver<OwnedFd>> {
    let (sender, sockets) = mpsc::channel(SOCKET_POOL_SIZE);
    let fill_pool = move || {
        if let Err(error) = setns(&network, CloneFlags::CLONE_NEWNET) {
            return tracing::error!(%error, "could not enter the network namespace of a container");
        }
        drop(network);
        let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
        while !sender.is_closed() {
            match socket(AddressFamily::Inet, SockType::Stream, flags, None) {
                // This fails when the proxy has ended.
                Ok(socket) => drop(sender.blocking_send(socket)),
                Err(error) => {
                    tracing::warn!(%error, "could not make a socket for a published port");
                    thread::sleep(RETRY_DELAY);
                }
            }
        }
    };
    thread::Builder::new().name("sockets".to_owned()).spawn(fill_pool)?;
    Ok(sockets)
}

async fn proxy(
    (client, slot): (&TcpStream, &Slot),
    socket: Option<OwnedFd>,
    header: &[u8],
    relay: Relay,
) -> io::Result<()> {
    let socket = socket.ok_or_else(|| io::Error::other("no socket in the container's network"))?;
    let server = TcpSocket::from_std_stream(socket.into()).connect(relay.target.into()).await?;
    // A client that has vanished must be noticed, and small messages must not be delayed.
    setsockopt(client, KeepAlive, &true)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let result = copy_bidirectional((client, &server), slot, header).await;
    if result.is_err() {
        // The program gets a reset, as the client does.
        let _ = server.set_zero_linger();
    }
    result
}

async fn copy_bidirectional(
    (client, server): (&TcpStream, &TcpStream),
    slot: &Slot,
    header: &[u8],
) -> io::Result<()> {
    send(server, header).await?;
    tokio::try_join!(copy(client, server, slot), copy(server, client, slot)).map(drop)
}

/// Copies one direction until its end. The other direction may go on.
async fn copy(from: &TcpStream, to: &TcpStream, slot: &Slot) -> io::Result<()> {
    loop {
        from.readable().await?;
        // Allocated only when there is something to copy, so that idle connections need no memory.
        let mut buffer = Vec::with_capacity(BUFFER_SIZE);
        match from.try_read_buf(&mut buffer) {
            Ok(0) => return Ok(shutdown(to.as_raw_fd(), Shutdown::Write)?),
            Ok(_) => {
                slot.touch();
                send(to, &buffer).await?;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

async fn send(to: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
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

fn proxy_header(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    [SIGNATURE.as_slice(), &addresses, &ports].concat()
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};

    use super::*;

    fn local(port: u16) -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)
    }

    /// A proxy for a listener of the test, in the test's own network namespace.
    fn start() -> (TcpListener, u16, CancellationToken, thread::JoinHandle<io::Result<()>>) {
        let server = TcpListener::bind(local(0)).unwrap();
        let target = local(server.local_addr().unwrap().port());
        let listener = TcpListener::bind(local(0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let stop = CancellationToken::new();
        let (shutdown, published) = (stop.clone(), "192.0.2.1:80".parse().unwrap());
        let network = File::open("/proc/self/ns/net").unwrap().into();
        let thread = thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new()?;
            runtime.block_on(relay(listener, network, Relay { target, published }, shutdown))
        });
        (server, port, stop, thread)
    }

    #[test]
    fn sends_proxy_header_and_supports_half_close() {
        if !nix::unistd::geteuid().is_root() {
            return eprintln!("skipped: only root may enter a network");
        }
        let (server, port, stop, thread) = start();
        let mut client = TcpStream::connect(local(port)).unwrap();
        let (mut backend, _) = server.accept().unwrap();
        // Existing connections go on.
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
    fn idle_connections_do_not_block_new_clients() {
        if !nix::unistd::geteuid().is_root() {
            return eprintln!("skipped: only root may enter a network");
        }
        let (server, port, stop, thread) = start();
        let connect = || {
            let client = TcpStream::connect(local(port)).unwrap();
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
        // One of them was ended.
        let is_reset = |(client, _): &mut (TcpStream, TcpStream)| {
            client.set_nonblocking(true).unwrap();
            matches!(client.read(&mut [0]), Err(error) if error.kind() != io::ErrorKind::WouldBlock)
        };
        let start = std::time::Instant::now();
        while !idle.iter_mut().any(is_reset) {
            assert!(start.elapsed() < Duration::from_secs(20), "none has ended");
            thread::yield_now();
        }
        stop.cancel();
        drop((idle, client, backend));
        thread.join().unwrap().unwrap();
    }
}
