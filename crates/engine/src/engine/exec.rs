//! Commands in running containers whose streams the caller has: pipes, or a terminal.
//!
//! The shim hands the descriptors over, so the bytes go straight from the command to this process. A slow caller makes its own
//! command wait, and nobody else.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::unix::AsyncFd;
use tokio::process::Child;
use tokio::sync::OwnedMutexGuard;

use super::Engine;
use super::client::{CallError, Response, ShimCall, send_request, with_timeout};
use super::exec_sync::reject_nul_bytes;
use super::lifecycle::call_error;
use crate::log::LogStream;
use crate::wire::{Command, FileAction, Request, Streams, TerminalSize};
use crate::{EngineError, ExitStatus};

/// Exit code of a process that a signal has ended.
const KILLED_EXIT_CODE: i32 = 137;
/// Most bytes of output that are passed on at once.
const CHUNK_SIZE: usize = 16 << 10;
/// Most bytes that are read of an output after the command has ended. What it has written is in the pipe by then, and no pipe
/// of a container holds more than this, but processes that it has left may write for ever.
const MAX_DRAIN_SIZE: usize = 1 << 20;

/// A command that runs in a container. Dropping it hangs the command up, as closing a terminal does, unless it was detached.
#[derive(Debug)]
pub struct Session {
    process: Process,
    outputs: [Option<Stream>; 2],
    exit_status: Option<ExitStatus>,
    /// Bytes of each output that may still be read after the end.
    drain_limits: [usize; 2],
    container: String,
}

/// What a command does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionEvent {
    /// It has written this. With a terminal, everything comes as standard output.
    Output(LogStream, Bytes),
    /// It has ended, and all its output was passed on.
    Exited(ExitStatus),
}

/// Standard input of a command.
#[derive(Debug)]
pub struct SessionInput {
    pub(super) pipe: Option<Stream>,
    /// Set if the command has a terminal.
    pub terminal: Option<SessionTerminal>,
}

/// The terminal of a command. Clones are the same one.
#[derive(Debug, Clone)]
pub struct SessionTerminal(pub(super) Stream);

type Stream = Arc<AsyncFd<OwnedFd>>;

/// Who tells of the end of a command.
#[derive(Debug)]
pub(super) enum Process {
    /// The shim of the container that it runs in.
    Shim(ShimCall),
    /// The kernel. The container cannot be started until this is dropped.
    Helper { child: Box<Child>, _stopped: OwnedMutexGuard<()> },
}

impl Process {
    /// Waits until the end can be told.
    async fn ready(&mut self) -> std::io::Result<()> {
        match self {
            Self::Shim(call) => call.ready().await,
            Self::Helper { child, .. } => child.wait().await.map(drop),
        }
    }

    async fn wait(&mut self) -> Result<Response, CallError> {
        match self {
            Self::Shim(call) => call.next().await,
            Self::Helper { child, .. } => {
                let code = child.wait().await?.code().unwrap_or(KILLED_EXIT_CODE);
                Ok(Response::Exit(ExitStatus { code, ..ExitStatus::default() }))
            }
        }
    }
}

impl Engine {
    /// Runs a command with these streams, and returns when it runs. Fails if it cannot run.
    pub async fn open_session(
        &self,
        id: &str,
        command: Command,
        streams: Streams,
    ) -> Result<(Session, SessionInput), EngineError> {
        reject_nul_bytes(id, &command)?;
        if command.privileged {
            let entry = self.running_entry(id)?;
            let state = send_request(&self.run_dir(&entry.id), &Request::State).await;
            if matches!(state, Ok(Response::State(state)) if !state.privileges) {
                return Err(EngineError::OutdatedShim { container: entry.name() });
            }
        }
        self.start_session(id, Request::Open { command, streams }, streams.terminal.is_some()).await
    }

    /// Works on a container's files. What it reads and writes are the streams of the session.
    pub async fn open_files(
        &self,
        id: &str,
        action: FileAction,
    ) -> Result<(Session, SessionInput), EngineError> {
        match self.lock_if_stopped(id).await? {
            Some(guard) => self.open_files_offline(guard, &action).await,
            None => self.start_session(id, Request::Files(action), false).await,
        }
    }

    async fn start_session(
        &self,
        id: &str,
        request: Request,
        has_terminal: bool,
    ) -> Result<(Session, SessionInput), EngineError> {
        let entry = self.running_entry(id)?;
        let run_dir = self.run_dir(&entry.id);
        let handshake = async {
            let mut call = ShimCall::open(&run_dir, &request).await?;
            call.next().await?;
            Ok(call)
        };
        let mut call = match with_timeout(handshake).await {
            Ok(call) => call,
            Err(error @ CallError::Rejected(_)) => {
                let state = send_request(&run_dir, &Request::State).await;
                let error = match state {
                    Ok(Response::State(state)) if !state.opens => {
                        EngineError::OutdatedShim { container: entry.name() }
                    }
                    _ => call_error(&entry, error),
                };
                return Err(error);
            }
            Err(error) => return Err(call_error(&entry, error)),
        };
        let fds = std::mem::take(&mut call.descriptors);
        Session::new(entry.name(), Process::Shim(call), fds, has_terminal)
    }
}

impl Session {
    /// Takes the descriptors of its outputs and of its input, in this order. A terminal is both.
    pub(super) fn new(
        container: String,
        process: Process,
        fds: Vec<OwnedFd>,
        has_terminal: bool,
    ) -> Result<(Self, SessionInput), EngineError> {
        let mut fds = fds
            .into_iter()
            .map(register_fd)
            .collect::<std::io::Result<Vec<_>>>()
            .map_err(EngineError::io(format!("open the streams of a command in {container}")))?
            .into_iter();
        let outputs = if has_terminal { [fds.next(), None] } else { [fds.next(), fds.next()] };
        let terminal = outputs[0].clone().filter(|_| has_terminal);
        let terminal = terminal.map(SessionTerminal);
        let input = SessionInput { pipe: fds.next(), terminal };
        Ok((
            Self {
                process,
                outputs,
                exit_status: None,
                drain_limits: [MAX_DRAIN_SIZE; 2],
                container,
            },
            input,
        ))
    }

    /// The next event. After the end, it is the end again.
    pub async fn next(&mut self) -> Result<SessionEvent, EngineError> {
        while self.exit_status.is_none() {
            tokio::select! {
                output = read(&self.outputs[0]) => match output {
                    Some(bytes) => return Ok(SessionEvent::Output(LogStream::Stdout, bytes)),
                    None => self.outputs[0] = None,
                },
                output = read(&self.outputs[1]) => match output {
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
            Ok(_) => "its shim gave an unexpected answer".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(EngineError::Shim { container: self.container.clone(), message })
    }

    /// What the command wrote before its end, and then the end.
    fn drain(&mut self) -> SessionEvent {
        let outputs = self.outputs.iter_mut().zip(&mut self.drain_limits);
        for ((output, remaining), stream) in outputs.zip([LogStream::Stdout, LogStream::Stderr]) {
            let open = output.as_ref().filter(|_| *remaining > 0);
            let bytes = open.and_then(|open| try_read(open.get_ref()).ok()).unwrap_or_default();
            if !bytes.is_empty() {
                *remaining = remaining.saturating_sub(bytes.len());
                return SessionEvent::Output(stream, bytes);
            }
            *output = None;
        }
        SessionEvent::Exited(self.exit_status.clone().unwrap_or_default())
    }

    /// Lets the command go on when this is dropped. Its output is lost from now on.
    pub async fn detach(&mut self) {
        if let Process::Shim(call) = &mut self.process {
            // This fails only if the shim has closed the connection, because the command has ended.
            let _ = call.detach().await;
        }
        self.outputs = [None, None];
    }
}

impl SessionInput {
    /// Writes all bytes, as fast as the command reads them. What it does not want to read is dropped.
    pub async fn write(&mut self, mut bytes: &[u8]) {
        let terminal = self.terminal.as_ref().map(|terminal| &terminal.0);
        let Some(stream) = self.pipe.as_ref().or(terminal) else { return };
        while !bytes.is_empty() {
            let Ok(mut ready) = stream.writable().await else { return };
            match ready.try_io(|fd| Ok(rustix::io::write(fd.get_ref(), bytes)?)) {
                Ok(Ok(count)) => bytes = &bytes[count..],
                Ok(Err(error)) if error.kind() == std::io::ErrorKind::Interrupted => {}
                // The command has closed its input, or has ended.
                Ok(Err(_)) => {
                    self.pipe = None;
                    return;
                }
                Err(_would_block) => {}
            }
        }
    }

    /// Ends the input, which the command notices when it has read all of it. The input of a terminal has no end.
    pub fn close(&mut self) {
        self.pipe = None;
    }
}

impl SessionTerminal {
    /// Gives the terminal another size, of which the command is told.
    pub fn resize(&self, size: TerminalSize) {
        let size = Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
        // A terminal that was closed has no size any more.
        let _ = tcsetwinsize(self.0.get_ref(), size);
    }
}

pub(super) fn register_fd(descriptor: OwnedFd) -> std::io::Result<Stream> {
    let flags = fcntl_getfl(&descriptor)?;
    fcntl_setfl(&descriptor, flags | OFlags::NONBLOCK)?;
    // SAFETY: the descriptor is open, and stays so for as long as its owner exists.
    Ok(Arc::new(unsafe { AsyncFd::register(descriptor) }?))
}

/// Waits for output. `None` at its end. Without a stream, this waits for ever.
async fn read(stream: &Option<Stream>) -> Option<Bytes> {
    let Some(stream) = stream else { return std::future::pending().await };
    loop {
        let mut ready = stream.readable().await.ok()?;
        match ready.try_io(|fd| Ok(try_read(fd.get_ref())?)) {
            Ok(Ok(bytes)) if !bytes.is_empty() => return Some(bytes),
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::Interrupted => {}
            // A terminal whose other side is closed gives an error.
            Ok(_) => return None,
            Err(_would_block) => {}
        }
    }
}

/// Reads what is there. Empty at the end.
fn try_read(fd: impl AsFd) -> Result<Bytes, Errno> {
    let mut buffer = [0; CHUNK_SIZE];
    let count = rustix::io::read(fd, &mut buffer[..])?;
    Ok(Bytes::copy_from_slice(&buffer[..count]))
}
