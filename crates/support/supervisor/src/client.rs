//! The daemon's control connection to a helper process. Requests are sequential and may carry file
//! descriptors.

use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::net::Shutdown;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ipc::{receive_message, send_message};
use crate::liveness::{self, CHECK_INTERVAL, Probe};

/// Timeout for a process to start, respond or exit.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between connection attempts while a process starts or exits.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Control protocol of a helper process, implemented by its request type.
pub trait Protocol: Serialize + Sized {
    /// Response to every request.
    type Response: DeserializeOwned;
    /// Name of the binary, for error messages.
    const BINARY: &'static str;
    /// Request that makes the process exit immediately.
    const STOP: Self;
    /// Request of the liveness check. It must have no side effects.
    const PING: Self;

    /// Returns the error message if the process rejected the request.
    fn error(response: &Self::Response) -> Option<&str>;
}

/// Control connection to a helper process. Dropping it does not stop the process.
#[derive(Debug)]
pub struct Client<P> {
    stream: UnixStream,
    socket_path: PathBuf,
    /// The error that ended the connection.
    failure: Option<ErrorKind>,
    /// Set on drop, so that the resulting hangup is not reported as an exit.
    is_dropped: Arc<AtomicBool>,
    protocol: PhantomData<fn(P)>,
}

impl<P: Protocol> Client<P> {
    /// Connects to the control socket at `socket_path`.
    pub fn connect(socket_path: &Path) -> io::Result<Self> {
        Ok(Self {
            stream: open_stream(socket_path)?,
            socket_path: socket_path.to_owned(),
            failure: None,
            is_dropped: Arc::default(),
            protocol: PhantomData,
        })
    }

    /// Connects and waits until the process responds. A hung process is killed, and the error is
    /// then one of [`is_disconnected`]. Fails with `TimedOut` if the host is too busy for a minute.
    pub fn connect_checked(socket_path: &Path) -> io::Result<Self> {
        let mut client = Self::connect(socket_path)?;
        Self::probe()?.check(&mut client.stream)?;
        Ok(client)
    }

    fn probe() -> io::Result<Probe> {
        Ok(Probe { binary: P::BINARY, request: serde_json::to_value(P::PING)? })
    }

    /// Returns the path of the control socket.
    pub fn socket_path(&self) -> &Path {
        &self.socket_path
    }

    /// Returns `false` if a request received no response or the process is known to have closed the
    /// connection.
    pub fn is_open(&self) -> bool {
        self.failure.is_none()
    }

    /// Sends a request and waits for the response. Returns an error if the process rejects the
    /// request.
    pub fn call(
        &mut self,
        request: &P,
        fds: &[BorrowedFd<'_>],
    ) -> io::Result<(P::Response, Vec<OwnedFd>)> {
        // After a timeout, the next response could be the late one to the earlier request.
        if let Some(failure) = self.failure {
            return Err(failure.into());
        }

        let result = send_message(&mut self.stream, request, fds)
            .and_then(|()| receive_message::<P::Response>(&mut self.stream));
        self.failure = result.as_ref().err().map(io::Error::kind);

        let (response, fds) = result?;
        match P::error(&response) {
            Some(message) => Err(io::Error::other(message)),
            None => Ok((response, fds)),
        }
    }

    /// Stops the process and waits until it no longer accepts connections.
    pub fn stop(mut self) -> io::Result<()> {
        self.is_dropped.store(true, Ordering::Relaxed);

        // The process may exit before it responds, and another version may respond in another format.
        if let Err(error) = self.call(&P::STOP, &[])
            && !is_disconnected(&error)
            && error.kind() != ErrorKind::InvalidData
        {
            return Err(with_context(&format!("failed to stop {}", P::BINARY), &error));
        }

        let deadline = Instant::now() + TIMEOUT;
        while UnixStream::connect(&self.socket_path).is_ok() {
            if Instant::now() > deadline {
                let message = format!("timed out waiting for {} to exit", P::BINARY);
                return Err(io::Error::new(ErrorKind::TimedOut, message));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Kills the process, and waits until it has closed its sockets.
    pub fn kill(self) -> io::Result<()> {
        liveness::kill(&self.stream)
    }

    /// Blocks until the process exits or closes the connection.
    pub fn wait_closed(&mut self) {
        // A failure is treated as a hangup, after which the daemon reconnects.
        let _ = retry_on_intr(|| poll(&mut [PollFd::new(&self.stream, PollFlags::RDHUP)], None));
        self.failure = Some(ErrorKind::BrokenPipe);
    }

    /// Checks the liveness of the process on a background thread. Calls `on_close` when the process
    /// exits, is killed or closes the connection.
    pub(crate) fn watch(&self, on_close: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let stream = self.stream.try_clone()?;
        let is_dropped = self.is_dropped.clone();
        let socket_path = self.socket_path.clone();
        let probe = Self::probe()?;

        thread::Builder::new().name("helper-watch".to_owned()).spawn(move || {
            check_until_hangup(&stream, &socket_path, &probe);
            if !is_dropped.load(Ordering::Relaxed) {
                on_close();
            }
        })?;
        Ok(())
    }
}

impl<P> Drop for Client<P> {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        // Wakes the watch thread. Fails only if the connection is already closed.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

fn open_stream(socket_path: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(socket_path)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Checks the process periodically, until either side closes `control`.
fn check_until_hangup(control: &UnixStream, socket_path: &Path, probe: &Probe) {
    // The checks have their own connection. It stays open, because a process at its limit of file
    // descriptors could not accept another one and would appear to be hung.
    let mut connection = None;

    // A failure is treated as a hangup, after which the daemon reconnects.
    while let Ok(false) = liveness::wait_for(control, PollFlags::RDHUP, CHECK_INTERVAL) {
        match check_once(connection.take(), socket_path, probe) {
            Ok(stream) => connection = Some(stream),
            Err(error) if is_disconnected(&error) => {}
            Err(error) => tracing::warn!(%error, "failed to check {}", probe.binary),
        }
    }
}

/// Checks the process on `connection`, or on a new one. Returns the connection for the next check.
fn check_once(
    connection: Option<UnixStream>,
    socket_path: &Path,
    probe: &Probe,
) -> io::Result<UnixStream> {
    let mut stream = match connection {
        Some(stream) => stream,
        None => open_stream(socket_path)?,
    };
    probe.check(&mut stream)?;
    Ok(stream)
}

/// Returns whether `error` indicates that the process is not running.
pub fn is_disconnected(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    matches!(
        error.kind(),
        ConnectionRefused | NotFound | UnexpectedEof | BrokenPipe | ConnectionReset
    )
}

pub(crate) fn with_context(context: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}
