//! Client for the shim protocol. Each request uses a separate connection.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recv, recvmsg};
use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;
use tokio::time::Instant;

use crate::ExitStatus;
use crate::plan::file;
use crate::wire::{Failure, FrameKind, MAX_FRAME_SIZE, Request, ShimState};

/// Maximum socket path length in bytes. The kernel's limit is 107 bytes, so longer paths are
/// accessed through `/proc/self/fd`.
const MAX_SOCKET_PATH_LEN: usize = 100;
/// Timeout for a shim to respond to a short request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of file descriptors in a response: stdin, stdout and stderr.
const MAX_FDS: usize = 3;

/// Delay before retrying a request that failed because the daemon ran out of resources.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Error from a shim request.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The shim exited or sent an invalid response.
    #[error("shim is not responding: {0}")]
    Disconnected(#[from] io::Error),
    /// The shim rejected the request.
    #[error("{}", .0.message)]
    Rejected(Failure),
}

/// A response frame from a shim.
#[derive(Debug)]
pub enum Response {
    Ok,
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    Exit(ExitStatus),
    State(ShimState),
}

/// An in-flight request to a shim.
#[derive(Debug)]
pub struct ShimCall {
    stream: UnixStream,
    /// File descriptors received so far.
    pub descriptors: Vec<OwnedFd>,
    /// Host PID of the request's command, once it has started.
    pub pid: Option<i32>,
}

impl ShimCall {
    /// Connects to the shim in `run_dir` and sends `request`.
    pub async fn open(run_dir: &Path, request: &Request) -> Result<Self, CallError> {
        let path = run_dir.join(file::SOCKET);
        let mut stream = if path.as_os_str().len() <= MAX_SOCKET_PATH_LEN {
            UnixStream::connect(&path).await?
        } else {
            let dir = std::fs::File::open(run_dir)?;
            let short_path = format!("/proc/self/fd/{}/{}", dir.as_raw_fd(), file::SOCKET);
            UnixStream::connect(short_path).await?
        };

        let mut line = serde_json::to_vec(request).map_err(io::Error::from)?;
        line.push(b'\n');
        stream.write_all(&line).await?;
        Ok(Self { stream, descriptors: Vec::new(), pid: None })
    }

    /// Waits until a response is available or the connection is closed.
    pub async fn readable(&self) -> io::Result<()> {
        let peek = || -> io::Result<()> {
            recv(&self.stream, &mut [0; 1][..], RecvFlags::PEEK | RecvFlags::DONTWAIT)?;
            Ok(())
        };
        self.stream.async_io(Interest::READABLE, peek).await
    }

    /// Detaches from the request's command so that it keeps running after the connection is
    /// dropped.
    pub async fn detach(&mut self) -> io::Result<()> {
        self.stream.write_all(b"\n").await
    }

    /// Returns the shim's PID, which cannot have been reused while the connection is open.
    pub fn shim_pid(&self) -> Option<Pid> {
        Pid::from_raw(self.stream.peer_cred().ok()?.pid()?)
    }

    /// Kills an unresponsive shim.
    pub fn kill_shim(&self) {
        if let Some(pid) = self.shim_pid() {
            // The shim may already have exited.
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Reads the first bytes of a frame header along with any file descriptors.
    async fn recv_header(&mut self, header: &mut [u8]) -> io::Result<usize> {
        let Self { stream, descriptors, .. } = self;
        let receive = || -> io::Result<usize> {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let iov = &mut [IoSliceMut::new(header)];
            let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
            let received = recvmsg(&*stream, iov, &mut control, flags)?;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(fds) = message {
                    descriptors.extend(fds);
                }
            }
            Ok(received.bytes)
        };

        match stream.async_io(Interest::READABLE, receive).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            count => Ok(count),
        }
    }

    /// Reads the next response.
    pub async fn next_response(&mut self) -> Result<Response, CallError> {
        let mut header = [0; 5];
        let received = self.recv_header(&mut header).await?;
        self.stream.read_exact(&mut header[received..]).await?;
        let length = u32::from_le_bytes([header[1], header[2], header[3], header[4]]) as usize;
        let kind = match FrameKind::from_byte(header[0]) {
            Some(kind) if length <= MAX_FRAME_SIZE => kind,
            _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown frame").into()),
        };

        let mut payload = vec![0; length];
        self.stream.read_exact(&mut payload).await?;

        Ok(match kind {
            FrameKind::Ok => {
                self.pid = payload.try_into().ok().map(i32::from_le_bytes);
                Response::Ok
            }
            FrameKind::Output => Response::Stdout(payload),
            FrameKind::Stderr => Response::Stderr(payload),
            FrameKind::Exit => Response::Exit(parse_payload(&payload)?),
            FrameKind::State => Response::State(parse_payload(&payload)?),
            FrameKind::Error => return Err(CallError::Rejected(parse_payload(&payload)?)),
        })
    }
}

fn parse_payload<T: DeserializeOwned>(payload: &[u8]) -> io::Result<T> {
    Ok(serde_json::from_slice(payload)?)
}

/// Retries `attempt` while the daemon is out of file descriptors or memory, so that a running
/// container is not mistaken for an exited one. If the shim's listen backlog is full, retries only
/// until the response timeout.
pub async fn retry_transient<T, F>(attempt: impl Fn() -> F) -> Result<T, CallError>
where
    F: Future<Output = Result<T, CallError>>,
{
    let start = Instant::now();
    loop {
        match attempt().await {
            Err(CallError::Disconnected(error)) if is_transient(&error, start.elapsed()) => {
                tracing::warn!(
                    error = %swarm_disk::ErrorDisplay(&error),
                    "failed to send request to shim; retrying"
                );
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

fn is_transient(error: &io::Error, elapsed: Duration) -> bool {
    let is_backlog_full = error.kind() == io::ErrorKind::WouldBlock;
    is_resource_exhausted(error) || (is_backlog_full && elapsed < RESPONSE_TIMEOUT)
}

/// Returns whether the daemon is out of file descriptors or memory.
pub fn is_resource_exhausted(error: &io::Error) -> bool {
    let codes = [libc::EMFILE, libc::ENFILE, libc::ENOMEM, libc::ENOBUFS];
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Sends a request that has a single, immediate response.
pub async fn send_request(run_dir: &Path, request: &Request) -> Result<Response, CallError> {
    with_timeout(async { ShimCall::open(run_dir, request).await?.next_response().await }).await
}

/// Applies the response timeout to an exchange with a shim.
pub async fn with_timeout<T>(
    exchange: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::from(io::ErrorKind::TimedOut).into()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn retries_when_out_of_file_descriptors() {
        let attempts = Cell::new(0);
        let attempt = || {
            attempts.set(attempts.get() + 1);
            let code = if attempts.get() < 3 { libc::EMFILE } else { libc::ECONNREFUSED };
            async move { Err::<(), _>(CallError::Disconnected(io::Error::from_raw_os_error(code))) }
        };
        let Err(CallError::Disconnected(err)) = retry_transient(attempt).await else { panic!() };
        assert_eq!((err.raw_os_error(), attempts.get()), (Some(libc::ECONNREFUSED), 3));
    }
}
