//! The daemon's handle to a `swarmd-volume` process. Dropping the handle kills the process.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;

use futures::StreamExt;
use nix::sched::{CloneFlags, unshare};
use serde::Serialize;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::Child;
use tokio_util::codec::{FramedRead, LinesCodec};

use crate::job::{Command, ErrorKind, Event, Job, JobError, Snapshot};

/// File name of the program, which is installed in the directory of `swarmd`.
pub const PROGRAM: &str = "swarmd-volume";
/// Maximum length of an event, in bytes. Fits a list of 15,000 snapshots.
const MAX_EVENT_LEN: usize = 4 << 20;
/// Maximum number of characters of unexpected output that are included in an error.
const MAX_OUTPUT_CHARS: usize = 500;
/// Maximum number of warnings that are collected.
const MAX_WARNINGS: usize = 4;
/// Requested size of the socket buffers of a transfer, in bytes.
const DATA_BUFFER_SIZE: usize = 2 << 20;
/// Environment variables that the process inherits, in either case. Others may contain the daemon's
/// credentials.
const INHERITED_VARIABLES: [&str; 8] = [
    "ALL_PROXY",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "SSL_CERT_FILE",
    "TZ",
    "LD_LIBRARY_PATH",
    "RUST_BACKTRACE",
];

/// A running job.
#[derive(Debug)]
pub struct Worker {
    child: Child,
    events: FramedRead<OwnedReadHalf, LinesCodec>,
    commands: OwnedWriteHalf,
    /// Start of the output that is not an event, such as a panic message.
    output: String,
}

impl Worker {
    /// Starts a job that does not transfer data to another process.
    pub async fn start(program: &Path, job: &Job) -> Result<Self, JobError> {
        let worker = Self::spawn(program, job, Stdio::null(), Stdio::null()).await;
        worker.map_err(|error| start_error(program, &error))
    }

    /// Starts a [`Job::Send`] or [`Job::Receive`]. The caller must relay the returned socket to
    /// that of the other side.
    pub async fn start_transfer(program: &Path, job: &Job) -> Result<(Self, UnixStream), JobError> {
        let start = async {
            let (local, remote) = socket_pair()?;
            rustix::net::sockopt::set_socket_send_buffer_size(&local, DATA_BUFFER_SIZE)?;
            rustix::net::sockopt::set_socket_send_buffer_size(&remote, DATA_BUFFER_SIZE)?;
            let worker = Self::spawn(program, job, remote.try_clone()?.into(), remote.into());
            Ok((worker.await?, local))
        };
        start.await.map_err(|error| start_error(program, &error))
    }

    async fn spawn(program: &Path, job: &Job, stdin: Stdio, stdout: Stdio) -> io::Result<Self> {
        let (local, remote) = socket_pair()?;

        let mut command = tokio::process::Command::new(program);
        command.env_clear().envs(std::env::vars_os().filter(|(name, _)| is_inherited(name)));
        command.stdin(stdin).stdout(stdout).stderr(remote).kill_on_drop(true);
        let child = spawn_in_pid_namespace(command).await?;

        let (events, commands) = local.into_split();
        let events = FramedRead::new(events, LinesCodec::new_with_max_length(MAX_EVENT_LEN));
        let mut worker = Self { child, events, commands, output: String::new() };
        worker.write(job).await?;
        Ok(worker)
    }

    /// Sends a command. If the process has exited, the next event reports the cause.
    pub async fn send(&mut self, command: Command) {
        let _ = self.write(&command).await;
    }

    async fn write(&mut self, message: &impl Serialize) -> io::Result<()> {
        let mut line = serde_json::to_vec(message)?;
        line.push(b'\n');
        self.commands.write_all(&line).await
    }

    /// Returns the next event, which is [`Event::Failed`] if the process exits without a result.
    /// Cancel safe.
    pub async fn next_event(&mut self) -> Event {
        while let Some(Ok(line)) = self.events.next().await {
            if let Ok(event) = serde_json::from_str(&line) {
                return event;
            }

            let remaining = MAX_OUTPUT_CHARS.saturating_sub(self.output.chars().count());
            self.output.extend([' '].into_iter().chain(line.chars()).take(remaining));
        }

        // The process may still be running if it sent an invalid line.
        let _ = self.child.start_kill();
        let status = match self.child.wait().await {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let message = format!("{PROGRAM} exited unexpectedly ({status}){}", self.output);
        Event::Failed(JobError::new(ErrorKind::Interrupted, message))
    }

    /// Waits for `expected`, and skips other events. Fails if the job does.
    pub async fn wait_for_event(&mut self, expected: Event) -> Result<(), JobError> {
        loop {
            match self.next_event().await {
                Event::Failed(error) => return Err(error),
                event if event == expected => return Ok(()),
                _ => {}
            }
        }
    }

    /// Waits until a job with [`Moment::Any`](crate::job::Moment::Any) is ready for the pause of the
    /// source's writers. Returns `false` if the job has finished without one.
    pub async fn needs_pause(&mut self) -> Result<bool, JobError> {
        loop {
            match self.next_event().await {
                Event::Converged => return Ok(true),
                Event::Finished(_) => return Ok(false),
                Event::Failed(error) => return Err(error),
                Event::Progress { .. } | Event::Captured | Event::Warning(_) => {}
            }
        }
    }

    /// Waits for the result, and passes the completed and total number of bytes to `on_progress`.
    pub async fn wait(self, on_progress: impl FnMut(u64, u64)) -> Result<Vec<Snapshot>, JobError> {
        self.wait_with_warnings(on_progress, &mut Vec::new()).await
    }

    /// Like [`Worker::wait`], and adds the job's warnings to `warnings` unless they are already there.
    pub async fn wait_with_warnings(
        mut self,
        mut on_progress: impl FnMut(u64, u64),
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Snapshot>, JobError> {
        loop {
            match self.next_event().await {
                Event::Progress { done_bytes, total_bytes } => on_progress(done_bytes, total_bytes),
                Event::Warning(warning) => {
                    if warnings.len() < MAX_WARNINGS && !warnings.contains(&warning) {
                        warnings.push(warning);
                    }
                }
                Event::Converged | Event::Captured => {}
                Event::Finished(snapshots) => return Ok(snapshots),
                Event::Failed(error) => return Err(error),
            }
        }
    }

    /// Kills the process and waits until it can no longer modify files.
    pub async fn kill(mut self) {
        // Fails only if the process has already exited.
        let _ = self.child.kill().await;
    }
}

/// Starts the first process of a new PID namespace. When that process ends, the kernel kills its
/// children, such as restic.
async fn spawn_in_pid_namespace(mut command: tokio::process::Command) -> io::Result<Child> {
    let runtime = tokio::runtime::Handle::current();
    let (sender, receiver) = tokio::sync::oneshot::channel();

    // The namespace applies to all later children of a thread, so the thread must not be reused.
    std::thread::Builder::new().spawn(move || {
        let _context = runtime.enter();
        let unshared = unshare(CloneFlags::CLONE_NEWPID).map_err(io::Error::from);
        // If the caller is gone, the child is dropped and thereby killed.
        let _ = sender.send(unshared.and_then(|()| command.spawn()));
    })?;
    receiver.await.map_err(io::Error::other)?
}

fn is_inherited(variable: &OsStr) -> bool {
    INHERITED_VARIABLES.iter().any(|allowed| variable.eq_ignore_ascii_case(allowed))
}

/// Returns an asynchronous socket for the daemon and a blocking one for the process.
fn socket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (local, remote) = std::os::unix::net::UnixStream::pair()?;
    local.set_nonblocking(true)?;
    Ok((UnixStream::from_std(local)?, remote.into()))
}

fn start_error(program: &Path, error: &io::Error) -> JobError {
    JobError::new(ErrorKind::Other, format!("failed to start {}: {error}", program.display()))
}
