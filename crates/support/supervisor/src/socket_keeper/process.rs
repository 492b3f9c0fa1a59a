//! Main loop of the keeper process. The stored sockets are idle while a daemon is connected or
//! restarting. If no daemon reconnects in time, clients receive an error instead of blocking
//! indefinitely.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::socket_peercred;
use rustix::process::geteuid;

use super::protocol::{FileId, Request, Response};

/// Time allowed for a daemon restart or upgrade before clients are rejected.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// I/O timeout for control connections and rejected clients.
const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of control connections. Only the current daemon and its replacement are expected
/// to connect.
const MAX_PEERS: usize = 16;
/// HTTP response sent while no daemon is running, in the Docker Engine API error format.
const UNAVAILABLE_RESPONSE: &str = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: \
 application/json\r\n\
     Content-Length: 52\r\nConnection: close\r\n\r\n\
     {\"message\":\"swarmd is not running on this node now\"}";

/// State of the keeper process.
struct SocketKeeper {
    control_listener: UnixListener,
    /// Control connections, oldest first.
    peers: Vec<Peer>,
    /// Time at which the last daemon disconnected.
    disconnected_at: Instant,
    stored: BTreeMap<PathBuf, StoredSocket>,
    grace_period: Duration,
}

/// Control connection. Any root process can connect, so a peer is only treated as a daemon after
/// its first valid request.
struct Peer {
    stream: UnixStream,
    is_daemon: bool,
}

struct StoredSocket {
    file_id: FileId,
    listener: UnixListener,
}

/// Event returned by polling the sockets.
enum Event {
    /// A new control connection is pending.
    ControlConnection,
    /// The peer at this index sent data or disconnected.
    PeerReadable(usize),
    /// A client is waiting on this socket and no daemon is connected.
    ClientWaiting(PathBuf),
    /// The grace period expired.
    Timeout,
}

/// Serves requests on the `control` socket. Blocks until a daemon requests shutdown.
pub fn run(control: &Path) -> io::Result<()> {
    serve(control, GRACE_PERIOD)
}

fn serve(control: &Path, grace_period: Duration) -> io::Result<()> {
    let control_listener = crate::ipc::listen(control)?;
    let file = FileId::from_path(control)?;

    let mut keeper = SocketKeeper {
        control_listener,
        peers: Vec::new(),
        disconnected_at: Instant::now(),
        stored: BTreeMap::new(),
        grace_period,
    };
    while keeper.handle_next_event()? {}

    // Another process may have replaced the control socket.
    if FileId::from_path(control).ok() == Some(file) {
        std::fs::remove_file(control)?;
    }
    Ok(())
}

impl SocketKeeper {
    /// Waits for one event and handles it. Returns `false` on shutdown.
    fn handle_next_event(&mut self) -> io::Result<bool> {
        match self.next_event()? {
            Event::ControlConnection => {
                let (stream, _) = self.control_listener.accept()?;
                stream.set_read_timeout(Some(IO_TIMEOUT))?;
                stream.set_write_timeout(Some(IO_TIMEOUT))?;
                self.add_peer(stream);
            }
            Event::PeerReadable(index) => return Ok(self.handle_peer(index)),
            Event::ClientWaiting(path) => {
                if let Some(stored) = self.stored.get(&path) {
                    // Ignore errors, because the client may have disconnected.
                    let _ = reject_client(&stored.listener);
                }
            }
            Event::Timeout => {}
        }
        Ok(true)
    }

    /// Adds a peer unless it runs as a different user. At the connection limit, evicts the oldest
    /// peer that has not sent a request.
    fn add_peer(&mut self, stream: UnixStream) {
        let user = socket_peercred(&stream).map(|peer| peer.uid);
        if user != Ok(geteuid()) {
            return;
        }

        if self.peers.len() >= MAX_PEERS {
            let Some(idle) = self.peers.iter().position(|peer| !peer.is_daemon) else { return };
            self.peers.remove(idle);
        }
        self.peers.push(Peer { stream, is_daemon: false });
    }

    fn has_daemon(&self) -> bool {
        self.peers.iter().any(|peer| peer.is_daemon)
    }

    /// Handles a request from the peer at `index`. Returns `false` on shutdown.
    fn handle_peer(&mut self, index: usize) -> bool {
        let Some(peer) = self.peers.get_mut(index) else { return true };
        if let Ok(keep_running) = handle_request(peer, &mut self.stored) {
            return keep_running;
        }

        // The peer has disconnected or sent an invalid request.
        let peer = self.peers.remove(index);
        if peer.is_daemon {
            self.disconnected_at = Instant::now();
        }
        true
    }

    fn next_event(&self) -> io::Result<Event> {
        // `events[i]` occurs when `fds[i]` is ready.
        let mut fds = vec![self.control_listener.as_fd()];
        let mut events = vec![Event::ControlConnection];
        for (index, peer) in self.peers.iter().enumerate() {
            fds.push(peer.stream.as_fd());
            events.push(Event::PeerReadable(index));
        }

        // During the grace period, clients stay in the backlog for the next daemon to accept. Only
        // afterwards does the keeper watch the stored sockets, in order to reject them.
        let mut timeout = None;
        if !self.has_daemon() {
            let remaining = self.grace_period.saturating_sub(self.disconnected_at.elapsed());
            if remaining.is_zero() {
                for (path, stored) in &self.stored {
                    fds.push(stored.listener.as_fd());
                    events.push(Event::ClientWaiting(path.clone()));
                }
            } else {
                timeout = Some(remaining);
            }
        }

        match first_ready(&fds, timeout)? {
            Some(index) => Ok(events.swap_remove(index)),
            None => Ok(Event::Timeout),
        }
    }
}

/// Reads one request from `peer` and sends the response. Returns `false` on shutdown. Fails if the
/// peer disconnected or sent an invalid request.
fn handle_request(
    peer: &mut Peer,
    stored: &mut BTreeMap<PathBuf, StoredSocket>,
) -> io::Result<bool> {
    let (request, mut fds) = crate::ipc::receive_message::<Request>(&mut peer.stream)?;

    let mut response = Response::default();
    let mut fd: Option<BorrowedFd<'_>> = None;
    match request {
        Request::Shutdown => return Ok(false),
        Request::Take { path } => {
            if let Some(socket) = stored.get(&path) {
                response.file = Some(socket.file_id);
                fd = Some(socket.listener.as_fd());
            }
        }
        Request::Store { path, file: file_id } => {
            let listener = fds.pop().ok_or(ErrorKind::InvalidData)?;
            stored.insert(path, StoredSocket { file_id, listener: listener.into() });
        }
    }

    peer.is_daemon = true;
    crate::ipc::send_message(&mut peer.stream, &response, fd.as_slice())?;
    Ok(true)
}

/// Returns the index of the first readable or closed descriptor, or `None` on timeout.
fn first_ready(fds: &[BorrowedFd<'_>], timeout: Option<Duration>) -> io::Result<Option<usize>> {
    let mut polled: Vec<PollFd<'_>> = fds.iter().map(|fd| PollFd::new(fd, PollFlags::IN)).collect();
    let timeout = timeout.map(|timeout| Timespec {
        tv_sec: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: timeout.subsec_nanos().into(),
    });

    match poll(&mut polled, timeout.as_ref()) {
        Ok(_) => Ok(polled.iter().position(|fd| !fd.revents().is_empty())),
        Err(rustix::io::Errno::INTR) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Accepts one client and responds that the daemon is unavailable.
fn reject_client(listener: &UnixListener) -> io::Result<()> {
    let (mut client, _) = listener.accept()?;
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(IO_TIMEOUT))?;
    client.set_write_timeout(Some(IO_TIMEOUT))?;

    // Read the request first, because clients treat an early response as a broken connection.
    let _ = client.read(&mut [0; 4096])?;
    client.write_all(UNAVAILABLE_RESPONSE.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::client::Client;

    fn connect(control: &Path) -> Client<Request> {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            match Client::connect(control) {
                Ok(client) => return client,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            thread::yield_now();
        }
    }

    #[test]
    fn unavailable_response_has_correct_content_length() {
        let (head, body) = UNAVAILABLE_RESPONSE.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}\r\n", body.len())), "{}", body.len());
    }

    #[test]
    fn new_daemon_inherits_stored_sockets() {
        let dir = tempfile::tempdir().unwrap();
        let (control, path) = (dir.path().join("control"), dir.path().join("docker.sock"));
        let control_path = control.clone();
        let process = thread::spawn(move || serve(&control_path, GRACE_PERIOD));
        let mut first = connect(&control);
        assert!(first.fetch(&path).unwrap().is_none());
        let listener = UnixListener::bind(&path).unwrap();
        first.store(&path, &listener).unwrap();
        drop((first, listener));
        // The connection is queued while no daemon is running.
        let mut client = UnixStream::connect(&path).unwrap();
        let mut second = connect(&control);
        let listener = second.fetch(&path).unwrap().expect("socket should be stored");
        let (mut accepted, _) = listener.accept().unwrap();
        accepted.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        // Bind a different socket to the same path.
        std::fs::remove_file(&path).unwrap();
        let _other = UnixListener::bind(&path).unwrap();
        assert!(second.fetch(&path).unwrap().is_none());
        second.stop().unwrap();
        process.join().unwrap().unwrap();
        assert!(!control.exists());
    }

    #[test]
    fn rejects_clients_after_grace_period() {
        let dir = tempfile::tempdir().unwrap();
        let (control, path) = (dir.path().join("control"), dir.path().join("docker.sock"));
        let control_path = control.clone();
        let process = thread::spawn(move || serve(&control_path, Duration::ZERO));
        let mut daemon = connect(&control);
        let listener = UnixListener::bind(&path).unwrap();
        listener.set_nonblocking(true).unwrap();
        daemon.store(&path, &listener).unwrap();
        drop((daemon, listener));
        let mut client = UnixStream::connect(&path).unwrap();
        client.write_all(b"GET /_ping HTTP/1.1\r\n\r\n").unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).unwrap();
        assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
        connect(&control).stop().unwrap();
        process.join().unwrap().unwrap();
    }

    #[test]
    fn unrelated_peer_does_not_affect_connected_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let (control, path) = (dir.path().join("control"), dir.path().join("docker.sock"));
        let control_path = control.clone();
        let process = thread::spawn(move || serve(&control_path, Duration::ZERO));
        let mut daemon = connect(&control);
        let listener = UnixListener::bind(&path).unwrap();
        daemon.store(&path, &listener).unwrap();
        drop(UnixStream::connect(&control).unwrap());
        let mut other_peer = UnixStream::connect(&control).unwrap();
        other_peer.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        // The keeper closes the connection or does not respond.
        let _ = other_peer.read(&mut [0]);
        let mut client = UnixStream::connect(&path).unwrap();
        // A response proves that the keeper has processed all earlier events.
        assert!(daemon.fetch(&path).unwrap().is_some());
        listener.set_nonblocking(true).unwrap();
        let (mut accepted, _) =
            listener.accept().expect("client should still be queued for the daemon");
        accepted.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        daemon.stop().unwrap();
        process.join().unwrap().unwrap();
    }
}
