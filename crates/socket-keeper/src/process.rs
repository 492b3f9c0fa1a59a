//! The process: it has sockets, and does nothing with them while a daemon is connected or may soon be. When a daemon stays
//! away, clients are told so instead of waiting for ever.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::sockopt::socket_peercred;
use rustix::process::geteuid;

use crate::protocol::{FileId, Request, Response};

/// A daemon that is restarted or replaced by a newer one is back by then.
const GRACE_PERIOD: Duration = Duration::from_secs(60);
/// A message of the daemon, and the request of a client that is refused, are read within this time.
const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// Most connections at a time. Only a daemon and the one that replaces it have business here.
const MAX_PEERS: usize = 16;
/// What clients are told while no daemon is there, as Docker's API tells errors.
const UNAVAILABLE_RESPONSE: &str = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n\
     Content-Length: 52\r\nConnection: close\r\n\r\n\
     {\"message\":\"swarmd is not running on this node now\"}";

/// What the process has.
struct SocketKeeper {
    control: UnixListener,
    /// Who is connected, the oldest first.
    peers: Vec<Peer>,
    /// When the last daemon went.
    disconnected_at: Instant,
    stored: BTreeMap<PathBuf, StoredSocket>,
    grace_period: Duration,
}

/// Somebody who has connected. Any program of root's may, so one is a daemon only after it has asked for something.
struct Peer {
    stream: UnixStream,
    is_daemon: bool,
}

struct StoredSocket {
    file: FileId,
    listener: UnixListener,
}

/// What is to be done next.
enum Event {
    /// Somebody connects.
    Connected,
    /// The peer with this index says something, or has gone.
    Peer(usize),
    /// A client waits, and no daemon is there.
    Client(PathBuf),
    /// The time is up that a daemon may be away.
    Timeout,
}

/// Serves the daemon at the socket `control` until that says so. Blocks.
pub fn run(control: &Path) -> io::Result<()> {
    serve(control, GRACE_PERIOD)
}

fn serve(control: &Path, grace_period: Duration) -> io::Result<()> {
    let control_socket = swarm_supervisor::listen(control)?;
    let file = FileId::from_path(control)?;
    let mut keeper = SocketKeeper {
        control: control_socket,
        peers: Vec::new(),
        disconnected_at: Instant::now(),
        stored: BTreeMap::new(),
        grace_period,
    };
    while keeper.step()? {}
    // Another process may have taken the place.
    if FileId::from_path(control).ok() == Some(file) {
        std::fs::remove_file(control)?;
    }
    Ok(())
}

impl SocketKeeper {
    /// Waits for something and does it. Returns whether to go on.
    fn step(&mut self) -> io::Result<bool> {
        match self.next_event()? {
            Event::Connected => {
                let (stream, _) = self.control.accept()?;
                stream.set_read_timeout(Some(IO_TIMEOUT))?;
                stream.set_write_timeout(Some(IO_TIMEOUT))?;
                self.add_peer(stream);
            }
            Event::Peer(index) => return Ok(self.handle_peer(index)),
            Event::Client(path) => {
                // One that has given up meanwhile is no error.
                let _ = self.stored.get(&path).map(|stored| reject_client(&stored.listener));
            }
            Event::Timeout => {}
        }
        Ok(true)
    }

    /// Adds a peer, unless it belongs to another user. If there are too many, the oldest gives way that has asked for nothing.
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

    /// Does what a peer says. Returns whether to go on.
    fn handle_peer(&mut self, index: usize) -> bool {
        let Some(peer) = self.peers.get_mut(index) else { return true };
        handle_request(peer, &mut self.stored).unwrap_or_else(|_| {
            if self.peers.remove(index).is_daemon {
                self.disconnected_at = Instant::now();
            }
            true
        })
    }

    fn next_event(&self) -> io::Result<Event> {
        let timeout = (!self.has_daemon())
            .then(|| self.grace_period.saturating_sub(self.disconnected_at.elapsed()));
        let is_expired = timeout.is_some_and(|timeout| timeout.is_zero());
        let clients: Vec<&PathBuf> = self.stored.keys().filter(|_| is_expired).collect();
        let listeners =
            clients.iter().filter_map(|path| Some(self.stored.get(*path)?.listener.as_fd()));
        let peers = self.peers.iter().map(|peer| peer.stream.as_fd());
        let fds: Vec<BorrowedFd<'_>> =
            std::iter::once(self.control.as_fd()).chain(peers).chain(listeners).collect();
        let Some(ready) = first_ready(&fds, timeout.filter(|_| !is_expired))? else {
            return Ok(Event::Timeout);
        };
        Ok(match ready.checked_sub(1) {
            None => Event::Connected,
            Some(index) if index < self.peers.len() => Event::Peer(index),
            Some(index) => clients
                .get(index - self.peers.len())
                .map_or(Event::Timeout, |path| Event::Client((*path).clone())),
        })
    }
}

/// Reads a request of `peer` and answers it. Returns whether the process goes on; fails if the peer has gone or is no daemon.
fn handle_request(
    peer: &mut Peer,
    stored: &mut BTreeMap<PathBuf, StoredSocket>,
) -> io::Result<bool> {
    let (request, mut fds) = swarm_supervisor::read::<Request>(&mut peer.stream)?;
    let mut response = Response::default();
    let mut file: Option<BorrowedFd<'_>> = None;
    match request {
        Request::Shutdown => return Ok(false),
        Request::Take { path } => {
            let stored = stored.get(&path);
            response.file = stored.map(|stored| stored.file);
            file = stored.map(|stored| stored.listener.as_fd());
        }
        Request::Store { path, file } => {
            let listener = fds.pop().ok_or(ErrorKind::InvalidData)?;
            stored.insert(path, StoredSocket { file, listener: listener.into() });
        }
    }
    peer.is_daemon = true;
    swarm_supervisor::write(&mut peer.stream, &response, file.as_slice())?;
    Ok(true)
}

/// Which of `files` can be read, or has been closed; `None` if nothing happens within `patience`.
fn first_ready(fds: &[BorrowedFd<'_>], timeout: Option<Duration>) -> io::Result<Option<usize>> {
    let mut polled: Vec<PollFd<'_>> =
        fds.iter().map(|file| PollFd::new(file, PollFlags::IN)).collect();
    let timeout = timeout.map(|timeout| Timespec {
        tv_sec: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: timeout.subsec_nanos().into(),
    });
    match poll(&mut polled, timeout.as_ref()) {
        Ok(_) => Ok(polled.iter().position(|file| !file.revents().is_empty())),
        Err(rustix::io::Errno::INTR) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Tells a client that no daemon is there.
fn reject_client(listener: &UnixListener) -> io::Result<()> {
    let (mut client, _) = listener.accept()?;
    client.set_nonblocking(false)?;
    client.set_read_timeout(Some(IO_TIMEOUT))?;
    client.set_write_timeout(Some(IO_TIMEOUT))?;
    // A client that is answered before it has asked takes that for a broken connection.
    let _ = client.read(&mut [0; 4096])?;
    client.write_all(UNAVAILABLE_RESPONSE.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::client::Client;

    fn connect(control: &Path) -> Client {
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
        assert!(first.take(&path).unwrap().is_none());
        let listener = UnixListener::bind(&path).unwrap();
        first.store(&path, &listener).unwrap();
        drop((first, listener));
        // It waits while no daemon is there.
        let mut client = UnixStream::connect(&path).unwrap();
        let mut second = connect(&control);
        let listener = second.take(&path).unwrap().expect("the socket is kept");
        let (mut accepted, _) = listener.accept().unwrap();
        accepted.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        // Somebody else has the path now.
        std::fs::remove_file(&path).unwrap();
        let _other = UnixListener::bind(&path).unwrap();
        assert!(second.take(&path).unwrap().is_none());
        second.shutdown().unwrap();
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
        connect(&control).shutdown().unwrap();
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
        // It is hung up on, or told nothing.
        let _ = other_peer.read(&mut [0]);
        let mut client = UnixStream::connect(&path).unwrap();
        // An answer shows that the process has seen all that came before.
        assert!(daemon.take(&path).unwrap().is_some());
        listener.set_nonblocking(true).unwrap();
        let (mut accepted, _) = listener.accept().expect("the client is left to the daemon");
        accepted.write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        daemon.shutdown().unwrap();
        process.join().unwrap().unwrap();
    }
}
