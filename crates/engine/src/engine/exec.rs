//! Exec sessions: commands in running containers with pipes or a terminal attached to the caller.
//!
//! The shim passes the file descriptors to the daemon, so data flows directly from the command to
//! this process. A slow caller blocks only its own command.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use rustix::termios::{Winsize, tcsetwinsize};
use swarm_shim::output::read_output;
use tokio::io::unix::AsyncFd;
use tokio::process::Child;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio_util::task::AbortOnDropHandle;

use super::Engine;
use super::client::{CallError, Response, ShimCall, send_request, with_timeout};
use super::exec_sync::reject_nul_bytes;
use super::lifecycle::call_error;
use crate::log::LogStream;
use crate::volume::PluginMounts;
use crate::wire::{Command, Request, StreamOptions, TerminalSize, UNKNOWN_USER_CODE};
use crate::{EngineError, ExitStatus};

/// Exit code reported for a process that was killed by a signal.
const KILLED_EXIT_CODE: i32 = 137;
/// Maximum size of an output chunk in bytes.
const CHUNK_SIZE: usize = 16 << 10;
/// Maximum number of bytes read from each output after the command exits. A pipe never buffers more
/// than this, and the limit prevents leftover background processes from extending the session
/// indefinitely.
const MAX_DRAIN_SIZE: usize = 1 << 20;

/// A command running in a container. Unless the session was detached, dropping it hangs up the
/// command, as closing a terminal would.
#[derive(Debug)]
pub struct Session {
    process: Process,
    outputs: [Option<AsyncStream>; 2],
    exit_status: Option<ExitStatus>,
    /// Number of bytes that may still be read from each output after the exit.
    drain_limits: [usize; 2],
    container: String,
}

/// Event from an exec session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEvent {
    /// A chunk of output. With a terminal, all output is reported as stdout.
    Output(LogStream, Bytes),
    /// The command has exited and all of its output has been delivered.
    Exited(ExitStatus),
}

/// Standard input of a command.
#[derive(Debug)]
pub struct SessionInput {
    pub(super) pipe: Option<AsyncStream>,
    /// Set if the command has a terminal.
    pub terminal: Option<SessionTerminal>,
}

/// Terminal of a command. Clones refer to the same terminal.
#[derive(Debug, Clone)]
pub struct SessionTerminal(pub(super) AsyncStream);

type AsyncStream = Arc<AsyncFd<OwnedFd>>;

/// Source of the command's exit status.
#[derive(Debug)]
pub(super) enum Process {
    /// The command runs under the container's shim.
    Shim(ShimCall),
    /// The command is a child process of the daemon. The container cannot be started until this
    /// value is dropped.
    Helper { child: Box<Child>, _mounts: PluginMounts, _start_guard: OwnedMutexGuard<()> },
    /// A task relays the streams of a helper, and sets the exit code after the last output.
    Relay { exit_code: watch::Receiver<Option<i32>>, _task: AbortOnDropHandle<()> },
}

impl Process {
    /// Waits until the exit status is available.
    async fn ready(&mut self) -> std::io::Result<()> {
        match self {
            Self::Shim(call) => call.readable().await,
            Self::Helper { child, .. } => child.wait().await.map(drop),
            Self::Relay { exit_code, .. } => {
                exit_code.changed().await.map_err(std::io::Error::other)
            }
        }
    }

    async fn wait(&mut self) -> Result<Response, CallError> {
        match self {
            Self::Shim(call) => call.next_response().await,
            Self::Helper { child, .. } => {
                let code = child.wait().await?.code().unwrap_or(KILLED_EXIT_CODE);
                Ok(Response::Exit(ExitStatus { code, ..ExitStatus::default() }))
            }
            Self::Relay { exit_code, .. } => {
                let code = exit_code.borrow().unwrap_or(KILLED_EXIT_CODE);
                Ok(Response::Exit(ExitStatus { code, ..ExitStatus::default() }))
            }
        }
    }
}

impl Engine {
    /// Starts a command with the specified streams and returns once it is running. Fails if the
    /// command cannot be executed.
    pub async fn open_session(
        &self,
        id: &str,
        command: Command,
        streams: StreamOptions,
    ) -> Result<(Session, SessionInput), EngineError> {
        reject_nul_bytes(id, &command)?;
        self.start_session(id, Request::Open { command, streams }, streams.terminal.is_some()).await
    }

    /// Returns the reason why `user` cannot be resolved in a running container. Other failures are
    /// reported when a command starts.
    pub async fn unknown_user_error(&self, id: &str, user: &str) -> Option<String> {
        let run_dir = self.run_dir(&self.running_entry(id).ok()?.id);
        match send_request(&run_dir, &Request::CheckUser(user.to_owned())).await {
            Err(CallError::Rejected(failure)) if failure.code == UNKNOWN_USER_CODE => {
                Some(failure.message)
            }
            _ => None,
        }
    }

    pub(super) async fn start_session(
        &self,
        id: &str,
        request: Request,
        has_terminal: bool,
    ) -> Result<(Session, SessionInput), EngineError> {
        let entry = self.running_entry(id)?;
        let run_dir = self.run_dir(&entry.id);
        let handshake = async {
            let mut call = ShimCall::open(&run_dir, &request).await?;
            call.next_response().await?;
            Ok(call)
        };
        let mut call = with_timeout(handshake).await.map_err(|error| call_error(&entry, error))?;

        let fds = std::mem::take(&mut call.descriptors);
        Session::new(entry.name(), Process::Shim(call), fds, has_terminal)
    }
}

impl Session {
    /// Creates a session from the stdout, stderr and stdin descriptors, in that order. A terminal
    /// serves as both input and output.
    pub(super) fn new(
        container: String,
        process: Process,
        fds: Vec<OwnedFd>,
        has_terminal: bool,
    ) -> Result<(Self, SessionInput), EngineError> {
        let streams = fds
            .into_iter()
            .map(register_fd)
            .collect::<std::io::Result<Vec<_>>>()
            .map_err(EngineError::io(format!("open exec streams in container {container}")))?;

        let mut streams = streams.into_iter();
        let stdout = streams.next();
        let stderr = if has_terminal { None } else { streams.next() };
        let terminal = if has_terminal { stdout.clone().map(SessionTerminal) } else { None };
        let input = SessionInput { pipe: streams.next(), terminal };

        let session = Self {
            process,
            outputs: [stdout, stderr],
            exit_status: None,
            drain_limits: [MAX_DRAIN_SIZE; 2],
            container,
        };
        Ok((session, input))
    }

    /// Returns the host PID of the command, if the shim reported it.
    pub fn pid(&self) -> Option<i32> {
        match &self.process {
            Process::Shim(call) => call.pid,
            Process::Helper { .. } | Process::Relay { .. } => None,
        }
    }

    /// Returns the next event. After the command exits, every call returns the exit event.
    pub async fn next(&mut self) -> Result<SessionEvent, EngineError> {
        while self.exit_status.is_none() {
            tokio::select! {
                output = read_chunk(&self.outputs[0]) => match output {
                    Some(bytes) => return Ok(SessionEvent::Output(LogStream::Stdout, bytes)),
                    None => self.outputs[0] = None,
                },
                output = read_chunk(&self.outputs[1]) => match output {
                    Some(bytes) => return Ok(SessionEvent::Output(LogStream::Stderr, bytes)),
                    None => self.outputs[1] = None,
                },
                ready = self.process.ready() => {
                    let response = match ready {
                        Ok(()) => self.process.wait().await,
                        Err(error) => Err(error.into()),
                    };
                    self.exit_status = Some(self.parse_exit(response)?);
                }
            }
        }
        Ok(self.drain())
    }

    fn parse_exit(&self, response: Result<Response, CallError>) -> Result<ExitStatus, EngineError> {
        let message = match response {
            Ok(Response::Exit(status)) => return Ok(status),
            Ok(_) => "unexpected response from shim".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(EngineError::Shim { container: self.container.clone(), message })
    }

    /// Returns the output that remains after the exit, followed by the exit event.
    fn drain(&mut self) -> SessionEvent {
        for (index, stream) in [LogStream::Stdout, LogStream::Stderr].into_iter().enumerate() {
            if self.drain_limits[index] > 0
                && let Some(output) = &self.outputs[index]
                && let Ok(bytes) = try_read(output.get_ref())
                && !bytes.is_empty()
            {
                self.drain_limits[index] = self.drain_limits[index].saturating_sub(bytes.len());
                return SessionEvent::Output(stream, bytes);
            }
            self.outputs[index] = None;
        }
        SessionEvent::Exited(self.exit_status.clone().unwrap_or_default())
    }

    /// Detaches from the command so that it keeps running after the session is dropped. Further
    /// output is discarded.
    pub async fn detach(&mut self) {
        if let Process::Shim(call) = &mut self.process {
            // This fails only if the command has exited and the shim closed the connection.
            let _ = call.detach().await;
        }
        self.outputs = [None, None];
    }
}

impl SessionInput {
    /// Writes all bytes, waiting for the command to read them. The rest is discarded if the command
    /// closes its input.
    pub async fn write(&mut self, mut bytes: &[u8]) {
        let terminal = self.terminal.as_ref().map(|terminal| &terminal.0);
        let Some(stream) = self.pipe.as_ref().or(terminal) else { return };

        while !bytes.is_empty() {
            let Ok(mut ready) = stream.writable().await else { return };
            match ready.try_io(|fd| Ok(rustix::io::write(fd.get_ref(), bytes)?)) {
                Ok(Ok(count)) => bytes = &bytes[count..],
                Ok(Err(error)) if error.kind() == std::io::ErrorKind::Interrupted => {}
                // The command closed its input or exited.
                Ok(Err(_)) => {
                    self.pipe = None;
                    return;
                }
                Err(_would_block) => {}
            }
        }
    }

    /// Closes the input so that the command reads EOF after the buffered data. Has no effect on a
    /// terminal.
    pub fn close(&mut self) {
        self.pipe = None;
    }
}

impl SessionTerminal {
    /// Resizes the terminal, which notifies the command.
    pub fn resize(&self, size: TerminalSize) {
        let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
        // Resizing fails if the terminal is already closed.
        let _ = tcsetwinsize(self.0.get_ref(), size);
    }
}

/// Makes the descriptor non-blocking and registers it with the Tokio runtime.
pub(super) fn register_fd(descriptor: OwnedFd) -> std::io::Result<AsyncStream> {
    let flags = fcntl_getfl(&descriptor)?;
    fcntl_setfl(&descriptor, flags | OFlags::NONBLOCK)?;
    // SAFETY: the descriptor is open and remains open for the lifetime of its `OwnedFd`.
    Ok(Arc::new(unsafe { AsyncFd::register(descriptor) }?))
}

/// Waits for output. Returns `None` at EOF. Never completes if `stream` is `None`.
async fn read_chunk(stream: &Option<AsyncStream>) -> Option<Bytes> {
    let Some(stream) = stream else { return std::future::pending().await };
    loop {
        let mut ready = stream.readable().await.ok()?;
        match ready.try_io(|fd| Ok(try_read(fd.get_ref())?)) {
            Ok(Ok(bytes)) if !bytes.is_empty() => return Some(bytes),
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::Interrupted => {}
            // A terminal returns an error once its other side is closed.
            Ok(_) => return None,
            Err(_would_block) => {}
        }
    }
}

/// Reads the available bytes without blocking. Returns an empty buffer at EOF.
fn try_read(fd: impl AsFd) -> Result<Bytes, Errno> {
    let mut buffer = [0; CHUNK_SIZE];
    let count = read_output(|| rustix::io::read(&fd, &mut buffer[..]))?;
    Ok(Bytes::copy_from_slice(&buffer[..count]))
}
