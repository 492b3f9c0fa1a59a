//! Shim event loop: writes container output to the log, serves socket requests and reaps processes.
//! Returns after the container has exited and all output is flushed.
//!
//! The container has three phases. After setup it is *created*: its first process waits on the
//! start pipe. A `Start` request makes it *running*. Once that process is reaped it has *exited*,
//! and the loop ends. Each iteration polls all descriptors, handles the ready ones, and only then
//! removes finished entries, because events refer to clients and commands by their index.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};

use super::exec::ExecKind;
use super::oci::Driver;
use super::pipe::{read_some, set_nonblocking};
use super::status::SIGNAL_EXIT_OFFSET;
use super::streams::Streams;
use super::terminal::resize;
use crate::error::{Context, OperationError};
use crate::exit::{ExitStatus, now_nanos};
use crate::log::writer::Writer;
use crate::log::{LineSplitter, LogStream};
use crate::plan::file;
use crate::wire::{self, Failure, FrameKind, Request, ShimState};

mod client;
mod command;
mod hook;
mod seccomp_notifier;

use client::{Client, ClientState};
use command::{OutputReader, RunningExec};
use hook::HookRun;
pub use seccomp_notifier::SeccompNotifier;

/// Index of stdout in a pair of outputs. Stderr has index 1.
const STDOUT_INDEX: usize = 0;

/// Read buffer size in bytes. Matches the default pipe capacity.
const CHUNK_SIZE: usize = 64 << 10;

/// Number of reads required to drain a terminal, which has much smaller buffers than a pipe.
const TERMINAL_DRAIN_READS: usize = 64;

/// Delay after a failed accept, to avoid spinning while descriptors or memory are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Error reported for a container that was killed because its lease expired.
const LEASE_EXPIRED: &str = "lease expired";

/// Container managed by the shim.
pub struct Container {
    /// Persistent container directory.
    pub dir: PathBuf,
    pub cgroup: String,
    pub init_pid: Pid,
    /// `None` once the container has started.
    pub start_pipes: Option<StartPipes>,
    pub started_at: Option<u64>,
    /// The external runtime, if the container has one.
    pub runtime: Option<Driver>,
}

/// The shim's ends of [`super::setup::ControlPipes`].
pub struct StartPipes {
    pub start: OwnedFd,
    pub status: OwnedFd,
}

impl StartPipes {
    fn start(self) -> Result<(), Failure> {
        nix::unistd::write(self.start, &[0]).context("failed to notify container process")?;

        let mut text = String::new();
        // The pipe closes on a successful exec or when the process exits.
        let _ = File::from(self.status).read_to_string(&mut text);
        if text.is_empty() {
            return Ok(());
        }
        let failure = serde_json::from_str(&text);
        Err(failure.unwrap_or_else(|_| super::failure(text)))
    }
}

struct Output {
    pipe: Option<OwnedFd>,
    line_splitter: LineSplitter,
}

struct Server {
    container: Container,
    outputs: [Output; 2],
    /// Stdin pipe or terminal that attached clients write to.
    input: Option<OwnedFd>,
    is_terminal: bool,
    log: Writer,
    clients: Vec<Client>,
    execs: Vec<RunningExec>,
    hooks: Vec<HookRun>,
    notifier: SeccompNotifier,
    exit_status: Option<ExitStatus>,
    /// Deadline at which the container is killed unless its lease is renewed. Ensures that the
    /// container never runs on two nodes at once, even while the local daemon is down.
    lease_deadline: Option<Instant>,
    lease_expired: bool,
    /// Time at which a pause for the copy of a volume ends, even if the daemon has died.
    thaw_deadline: Option<Instant>,
    /// Data of the last read. It is not initialized, so that it occupies only the pages that a read
    /// has filled.
    buffer: Vec<u8>,
}

/// Returns whether the shim, which blocks `SIGTERM`, has received it.
fn has_pending_sigterm() -> bool {
    let sigterm: SigSet = [Signal::SIGTERM].into_iter().collect();
    let signals = SignalFd::with_flags(&sigterm, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC);
    signals.is_ok_and(|signals| matches!(signals.read_signal(), Ok(Some(_))))
}

/// Runs the event loop until the container exits.
pub fn run(
    container: Container,
    listener: UnixListener,
    streams: Streams,
    log: Writer,
    notifier: SeccompNotifier,
) -> Result<(), OperationError> {
    let mut sigchld = SigSet::empty();
    sigchld.add(Signal::SIGCHLD);
    let signals = SignalFd::with_flags(&sigchld, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
        .context("signalfd")?;

    let Streams { input, outputs: [out, err] } = streams;
    for output in out.iter().chain(&err) {
        set_nonblocking(output).context("failed to configure output pipe")?;
    }

    // A terminal has a single output.
    let is_terminal = err.is_none();
    let mut server = Server {
        container,
        outputs: [
            Output { pipe: out, line_splitter: LineSplitter::new(LogStream::Stdout) },
            Output { pipe: err, line_splitter: LineSplitter::new(LogStream::Stderr) },
        ],
        is_terminal,
        input,
        log,
        clients: Vec::new(),
        execs: Vec::new(),
        hooks: Vec::new(),
        notifier,
        exit_status: None,
        lease_deadline: None,
        lease_expired: false,
        thaw_deadline: None,
        buffer: Vec::with_capacity(CHUNK_SIZE),
    };

    // The container may have exited before the signalfd was created.
    server.reap();
    while server.exit_status.is_none() {
        server.handle_events(&listener, &signals)?;
    }
    server.finish();
    Ok(())
}

/// Owner of a poll entry.
#[derive(Clone, Copy)]
enum PollSource {
    Signals,
    Listener,
    Output(usize),
    Client(usize),
    ExecStatus(usize),
    ExecExit(usize),
    /// Index of the exec process and index of its output.
    ExecOutput(usize, usize),
    Notifier(usize),
}

impl Server {
    fn handle_events(
        &mut self,
        listener: &UnixListener,
        signals: &SignalFd,
    ) -> Result<(), OperationError> {
        let ready = self.poll_events(listener, signals)?;
        for (source, events) in ready {
            match source {
                // A `SIGCHLD` only has to wake the loop, so discard it. The call of `reap` below
                // finds the processes that have exited.
                PollSource::Signals => while matches!(signals.read_signal(), Ok(Some(_))) {},
                PollSource::Listener => self.accept(listener),
                PollSource::Output(index) => self.read_output(index),
                PollSource::Client(index) => self.serve_client(index, events),
                PollSource::ExecStatus(index) => self.report_exec_status(index),
                PollSource::ExecExit(index) => self.execs[index].read_exit_pipe(),
                PollSource::ExecOutput(index, output) => self.read_exec_output(index, output),
                PollSource::Notifier(index) => {
                    self.notifier.handle_event(index, events, &self.container);
                }
            }
        }

        self.kill_if_lease_expired();
        self.thaw_if_overdue();
        self.handle_reported_exits();
        self.reap();
        self.kill_expired_hooks();
        self.cleanup();
        Ok(())
    }

    fn kill_if_lease_expired(&mut self) {
        if self.lease_deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            self.lease_deadline = None;
            self.lease_expired = true;
            let _ = kill(self.container.init_pid, Signal::SIGKILL);
        }
    }

    fn thaw_if_overdue(&mut self) {
        if self.thaw_deadline.is_none_or(|deadline| deadline > Instant::now()) {
            return;
        }

        // Without the marker, the pause has ended, and a user may have started another one. After a
        // failure, the next start of the daemon finds the marker and tries again.
        self.thaw_deadline = None;
        if Path::new(file::PAUSE_MARKER).exists() {
            let _ = crate::cgroup::freezer::set_frozen(&self.container.cgroup, false);
        }
    }

    fn poll_events(
        &self,
        listener: &UnixListener,
        signals: &SignalFd,
    ) -> Result<Vec<(PollSource, PollFlags)>, OperationError> {
        let (sources, mut fds): (Vec<_>, Vec<_>) =
            self.poll_entries(listener, signals).into_iter().unzip();
        match poll(&mut fds, self.poll_timeout()) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(error) => return Err(OperationError::new("poll", error)),
        }

        let events = fds.iter().map(|fd| fd.revents().unwrap_or(PollFlags::empty()));
        Ok(sources.into_iter().zip(events).filter(|(_, events)| !events.is_empty()).collect())
    }

    /// Returns the descriptors to wait for, each with its owner.
    fn poll_entries<'a>(
        &'a self,
        listener: &'a UnixListener,
        signals: &'a SignalFd,
    ) -> Vec<(PollSource, PollFd<'a>)> {
        let mut entries = vec![
            (PollSource::Signals, poll_readable(signals.as_fd())),
            (PollSource::Listener, poll_readable(listener.as_fd())),
        ];

        // Apply backpressure: stop reading output while an attached client's buffer is full.
        let mut attached =
            self.clients.iter().filter(|client| client.state == ClientState::Attached);
        if attached.all(Client::has_capacity) {
            for (index, output) in self.outputs.iter().enumerate() {
                if let Some(pipe) = &output.pipe {
                    entries.push((PollSource::Output(index), poll_readable(pipe.as_fd())));
                }
            }
        }

        for (index, client) in self.clients.iter().enumerate() {
            let fd = PollFd::new(client.stream.as_fd(), client.interest());
            entries.push((PollSource::Client(index), fd));
        }

        for (index, exec) in self.execs.iter().enumerate() {
            if let Some(status) = &exec.status_pipe {
                entries.push((PollSource::ExecStatus(index), poll_readable(status.as_fd())));
            }
            if let Some(pipe) = &exec.exit_pipe {
                entries.push((PollSource::ExecExit(index), poll_readable(pipe.as_fd())));
            }
            if !self.should_read_output(exec) {
                continue;
            }
            for (number, output) in exec.streams.outputs.iter().enumerate() {
                if let Some(output) = output {
                    entries.push((
                        PollSource::ExecOutput(index, number),
                        poll_readable(output.as_fd()),
                    ));
                }
            }
        }

        for (index, fd) in self.notifier.sources().enumerate() {
            entries.push((PollSource::Notifier(index), poll_readable(fd)));
        }
        entries
    }

    fn should_read_output(&self, exec: &RunningExec) -> bool {
        match exec.reader {
            OutputReader::Shim => self
                .clients
                .iter()
                .any(|client| client.state == ClientState::Exec(exec.pid) && client.has_capacity()),
            OutputReader::Client => false,
            OutputReader::Discard => true,
        }
    }

    /// Returns the time until the earliest deadline.
    fn poll_timeout(&self) -> PollTimeout {
        let hook_deadlines = self.hooks.iter().filter_map(HookRun::deadline);
        let timers = [self.lease_deadline, self.thaw_deadline];
        let deadlines = hook_deadlines.chain(timers.into_iter().flatten());
        let Some(earliest) = deadlines.min() else { return PollTimeout::NONE };

        // Round up, because a sub-millisecond timeout would cause a busy loop.
        let timeout = earliest.saturating_duration_since(Instant::now()) + Duration::from_millis(1);
        timeout.try_into().unwrap_or(PollTimeout::MAX)
    }

    fn accept(&mut self, listener: &UnixListener) {
        loop {
            match listener.accept() {
                Ok((stream, _)) => self.clients.extend(Client::new(stream)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => {
                    // Back off; the pending connection is accepted on a later iteration.
                    std::thread::sleep(ACCEPT_RETRY_DELAY);
                    return;
                }
            }
        }
    }

    /// Reads available output and forwards it to the log and attached clients.
    fn read_output(&mut self, index: usize) {
        let output = &mut self.outputs[index];
        let Some(pipe) = &output.pipe else { return };

        let time = now_nanos();
        match read_some(pipe, &mut self.buffer) {
            // No data is available.
            Some(0) => return,
            Some(_) => {
                output.line_splitter.feed(&self.buffer, time, &mut self.log);
                let kind =
                    if index == STDOUT_INDEX { FrameKind::Output } else { FrameKind::Stderr };
                for client in self.clients.iter_mut().filter(|c| c.state == ClientState::Attached) {
                    client.send_output(kind, &self.buffer);
                }
            }
            // The output has ended. For a terminal, the read fails once all processes have closed
            // it.
            None => {
                output.line_splitter.finish(time, &mut self.log);
                output.pipe = None;
            }
        }
        self.log.flush();
    }

    fn serve_client(&mut self, index: usize, events: PollFlags) {
        let client = &mut self.clients[index];
        if events.contains(PollFlags::POLLOUT) {
            client.flush();
        }

        if events.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
            match client.read_request() {
                Ok(Some(request)) => self.handle_request(index, request),
                Ok(None) if client.detach_requested => self.detach_exec(index),
                Ok(None) => {}
                Err(failure) => client.send_error(&failure),
            }
        }
    }

    fn handle_request(&mut self, index: usize, request: Request) {
        match request {
            Request::Start => {
                let result = self.start();
                self.clients[index].send_result(result);
            }
            Request::Kill { signal } => {
                let result = self.signal(signal);
                self.clients[index].send_result(result);
            }
            Request::Lease { within } => {
                self.lease_deadline = Some(Instant::now() + Duration::from_millis(within));
                self.clients[index].send_result(Ok(()));
            }
            Request::Thaw { after } => {
                self.thaw_deadline = Some(Instant::now() + Duration::from_millis(after));
                self.clients[index].send_result(Ok(()));
            }
            Request::State => {
                let state = ShimState {
                    pid: self.container.init_pid.as_raw(),
                    started_at: self.container.started_at,
                    dropped: self.log.dropped_bytes(),
                };
                self.clients[index].send_state(&state);
            }
            Request::Wait => self.clients[index].state = ClientState::Waiting,
            Request::Attach => {
                let input: Vec<_> = self.input.iter().map(AsRawFd::as_raw_fd).collect();
                self.clients[index].state = ClientState::Attached;
                let no_payload = [];
                self.clients[index].send_ok(&no_payload, &input);
            }
            Request::CloseInput => {
                // A terminal's input cannot be closed without affecting other clients.
                if !self.is_terminal {
                    self.input = None;
                }
                self.clients[index].send_result(Ok(()));
            }
            Request::Resize(size) => {
                if self.is_terminal
                    && let Some(terminal) = &self.input
                {
                    resize(terminal, size);
                }
                self.clients[index].send_result(Ok(()));
            }
            Request::CheckUser(user) => self.check_user(index, &user),
            Request::Exec(command) => {
                let dedicated_streams = None;
                self.exec(index, ExecKind::Command(&command), dedicated_streams);
            }
            Request::Open { command, streams } => {
                self.exec(index, ExecKind::Command(&command), Some(streams));
            }
            Request::Hook { name, hook } => self.request_hook(index, name, &hook),
            Request::Files(action) => {
                let streams = wire::StreamOptions { stdin: true, ..wire::StreamOptions::default() };
                self.exec(index, ExecKind::Files(&action), Some(streams));
            }
        }
    }

    /// Sends a signal to the main process. `SIGKILL` bypasses an external runtime, which may hang.
    fn signal(&self, signal: i32) -> Result<(), Failure> {
        if let Some(runtime) = &self.container.runtime
            && signal != libc::SIGKILL
        {
            return runtime.kill(signal, None);
        }

        // SAFETY: `kill` takes no pointers. The nix wrapper does not support real-time signals.
        let result = unsafe { libc::kill(self.container.init_pid.as_raw(), signal) };
        nix::errno::Errno::result(result).map(drop).map_err(super::failure)
    }

    /// Unblocks the main process and waits for its `execve` to succeed or fail.
    fn start(&mut self) -> Result<(), Failure> {
        let Some(pipes) = self.container.start_pipes.take() else {
            return Err(super::failure("container has already been started"));
        };

        match &self.container.runtime {
            None => pipes.start()?,
            Some(runtime) => runtime.start(&self.container.dir).inspect_err(|_| {
                // The built-in runtime's process exits after a failed start. This one may not.
                let _ = kill(self.container.init_pid, Signal::SIGKILL);
            })?,
        }

        let time = now_nanos();
        self.container.started_at = Some(time);
        // Persist the start time for a daemon that restarts after the container has exited.
        let path = Path::new(file::STARTED);
        let _ = swarm_disk::with_reserved_space(path, || fs::write(path, time.to_string()));
        Ok(())
    }

    /// Reaps exited child processes.
    fn reap(&mut self) {
        // The nix wrapper loses the status of a process that a real-time signal killed.
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let pid = Pid::from_raw(pid.as_raw_nonzero().get());
            let signal = status.terminating_signal();
            let code = match signal {
                Some(signal) => SIGNAL_EXIT_OFFSET + signal,
                None => status.exit_status().unwrap_or(0),
            };
            let status =
                ExitStatus { code, signal, finished_at: now_nanos(), ..ExitStatus::default() };

            if pid == self.container.init_pid {
                let shim_received_sigterm = has_pending_sigterm();
                self.exit_status = Some(ExitStatus { shim_received_sigterm, ..status });
            } else if let Some(index) = self.execs.iter().position(|c| c.pid == pid) {
                self.handle_exec_exit(index, &status);
            } else {
                self.notifier.handle_child_exit(pid, &status);
            }
        }
    }

    /// Removes finished and disconnected clients, and terminates abandoned commands.
    fn cleanup(&mut self) {
        self.kill_abandoned_execs();
        self.clients.retain(|client| !client.disconnected && !client.is_finished());
        self.notifier.cleanup();
    }

    /// Flushes the remaining output, writes the exit status and notifies all waiting clients.
    fn finish(&mut self) {
        for index in 0..self.outputs.len() {
            for _ in 0..max_drain_reads(&self.outputs[index].pipe) {
                self.read_output(index);
            }
            self.outputs[index].line_splitter.finish(now_nanos(), &mut self.log);
        }
        self.log.flush();

        let mut status = self.exit_status.take().unwrap_or_default();
        status.lease_expired = self.lease_expired;
        status.error = self.lease_expired.then(|| LEASE_EXPIRED.to_owned());
        status.oom_kills = crate::cgroup::oom_kills(&self.container.cgroup);
        status.oom_killed = status.oom_kills > 0;

        if let Some(runtime) = &self.container.runtime {
            runtime.delete();
        }

        // If the cgroup is still busy, it is removed later with the container.
        let _ = crate::cgroup::remove(&self.container.cgroup);
        let _ = write_exit(&self.container.dir, &status);

        for client in &mut self.clients {
            client.send_final_exit(&status);
        }
    }
}

/// Atomically writes the exit status file. The file is not synced, because a busy disk would delay
/// the exit notification. After a power loss, the container is treated as terminated by the reboot.
pub fn write_exit(dir: &Path, status: &ExitStatus) -> io::Result<()> {
    let text = serde_json::to_vec(status)?;
    let partial = dir.join("exit.partial");
    swarm_disk::with_reserved_space(dir, || fs::write(&partial, &text))?;
    fs::rename(partial, dir.join(file::EXIT))
}

fn poll_readable(fd: BorrowedFd<'_>) -> PollFd<'_> {
    PollFd::new(fd, PollFlags::POLLIN)
}

/// Returns the number of reads required to drain a pipe or terminal after its process exits. The
/// limit is necessary because another process may have inherited the write end and write
/// indefinitely.
fn max_drain_reads(pipe: &Option<OwnedFd>) -> usize {
    let Some(pipe) = pipe else { return 0 };
    match fcntl(pipe, FcntlArg::F_GETPIPE_SZ).map(usize::try_from) {
        Ok(Ok(size)) => size.div_ceil(CHUNK_SIZE),
        // Terminal reads return less than a page at a time.
        _ => TERMINAL_DRAIN_READS,
    }
}
