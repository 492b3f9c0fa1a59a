//! Exec processes and the routing of their output.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::client::ClientState;
use super::{STDOUT_INDEX, Server, hook, max_drain_reads};
use crate::exit::{ExitStatus, now_nanos};
use crate::runtime::exec::{ExecKind, ExecTarget, SpawnedExec, resolve_user, spawn};
use crate::runtime::oci::exec::SandboxProcess;
use crate::runtime::pipe::{read_some, set_nonblocking};
use crate::runtime::stdio::ParentStdio;
use crate::runtime::{failure, reaper};
use crate::wire::{Command, Failure, FrameKind, HookFailure, StreamOptions};

/// Maximum size of a failure report in bytes. Matches the default pipe capacity.
const MAX_FAILURE_BYTES: u64 = 64 << 10;

/// Consumer of a command's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputReader {
    /// The shim reads the output and forwards it to the client in frames.
    Shim,
    /// The client receives the descriptors and reads them directly.
    Client,
    /// The shim discards the output so that the command does not block.
    Discard,
}

/// Exec process whose command has not ended.
pub struct RunningExec {
    pub pid: Pid,
    /// Status pipe. `None` once it has been read.
    pub status_pipe: Option<OwnedFd>,
    /// Exit pipe of the [`reaper`]. `None` without a reaper, and once it has been read.
    pub exit_pipe: Option<OwnedFd>,
    /// The code that was read from the exit pipe.
    reported_code: Option<u8>,
    pub streams: ParentStdio,
    pub reader: OutputReader,
    has_terminal: bool,
    is_reaper: bool,
    sandboxed: Option<SandboxProcess>,
}

impl RunningExec {
    fn new(running: SpawnedExec, reader: OutputReader) -> Option<Self> {
        let SpawnedExec {
            pid,
            status_pipe,
            streams,
            has_terminal,
            is_reaper,
            exit_pipe,
            sandboxed,
        } = running;
        for output in streams.outputs.iter().flatten() {
            set_nonblocking(output).ok()?;
        }
        // A container process may have obtained the write end and could keep it open indefinitely.
        for pipe in [&status_pipe].into_iter().chain(&exit_pipe) {
            set_nonblocking(pipe).ok()?;
        }
        Some(Self {
            pid,
            status_pipe: Some(status_pipe),
            exit_pipe,
            reported_code: None,
            streams,
            reader,
            has_terminal,
            is_reaper,
            sandboxed,
        })
    }

    /// Consumes the status pipe and returns whether the command started. Subsequent calls return
    /// `None`.
    fn take_start_result(&mut self) -> Option<Result<(), Failure>> {
        let mut text = String::new();
        let pipe = File::from(self.status_pipe.take()?);
        // The read fails if the pipe is still open, but retains the data read so far.
        let _ = pipe.take(MAX_FAILURE_BYTES).read_to_string(&mut text);

        // On success, exec closes the pipe without any data.
        match serde_json::from_str(&text) {
            Ok(failure) => Some(Err(failure)),
            Err(_) => Some(Ok(())),
        }
    }

    /// Consumes the exit pipe. It has no data if the reaper exits together with the command.
    pub fn read_exit_pipe(&mut self) {
        let Some(pipe) = self.exit_pipe.take() else { return };
        let mut code = [0];
        self.reported_code = File::from(pipe).read_exact(&mut code).ok().map(|()| code[0]);
    }

    /// Reads from the output at index `output`. Returns `None` at EOF.
    fn read(&mut self, output: usize, buffer: &mut Vec<u8>) -> Option<usize> {
        let count = read_some(self.streams.outputs[output].as_ref()?, buffer);
        if count.is_none() {
            self.streams.outputs[output] = None;
        }
        count
    }

    /// Terminates the command after its client has disconnected.
    fn abandon(&mut self) {
        match self.reader {
            OutputReader::Shim => self.kill(),
            OutputReader::Client => self.signal(Signal::SIGHUP, reaper::HANGUP_REQUEST),
            OutputReader::Discard => return,
        }

        // Closing the outputs causes writes to fail and hangs up a terminal. That can end the
        // command, so the reaper must already know of the reason.
        self.streams.outputs = [None, None];
    }

    /// Kills the command and its descendants.
    pub fn kill(&self) {
        self.signal(Signal::SIGKILL, reaper::KILL_REQUEST);
    }

    /// Sends `signal` to the command's process group, or the equivalent `request` to its reaper.
    fn signal(&self, signal: Signal, request: Signal) {
        if let Some(process) = &self.sandboxed {
            process.signal(signal);
        }
        let signal = if self.is_reaper { request } else { signal };

        // The process may not have created its group yet. A reaper is alone in its group.
        let process_group = Pid::from_raw(-self.pid.as_raw());
        let both = [process_group, self.pid];
        let targets: &[Pid] = if self.is_reaper { &both[1..] } else { &both };
        for &target in targets {
            let _ = kill(target, signal);
            // Resume stopped processes so that the signal is delivered.
            let _ = kill(target, Signal::SIGCONT);
        }
    }
}

impl Server {
    /// Spawns a command for a client, with dedicated streams if `streams` is set.
    pub(super) fn exec(
        &mut self,
        client_index: usize,
        kind: ExecKind<'_>,
        streams: Option<StreamOptions>,
    ) {
        let client = &mut self.clients[client_index];
        if self.container.started_at.is_none() {
            client.send_error(&failure("the container is not running"));
            return;
        }

        let target = ExecTarget {
            dir: &self.container.dir,
            init_pid: self.container.init_pid,
            notifier_socket: &self.notifier.registration_sender,
            runtime: self.container.runtime.as_ref(),
        };
        let reader = match streams {
            None => OutputReader::Shim,
            Some(StreamOptions { detached: true, .. }) => OutputReader::Discard,
            Some(_) => OutputReader::Client,
        };

        match spawn(&target, kind, streams) {
            Ok(running) => {
                client.state = ClientState::Exec(running.pid);
                self.execs.extend(RunningExec::new(running, reader));
            }
            Err(failure) => client.send_error(&failure),
        }
    }

    /// Spawns a command that no client can terminate.
    pub(super) fn spawn_unattended(&mut self, command: &Command) -> Result<Pid, Failure> {
        if self.container.started_at.is_none() {
            return Err(failure("the container is not running"));
        }

        let dedicated_streams = None;
        let spawned = spawn(&self.exec_target(), ExecKind::Command(command), dedicated_streams)?;
        let pid = spawned.pid;
        let running = RunningExec::new(spawned, OutputReader::Discard);
        self.execs.push(running.ok_or_else(|| failure("failed to configure the output pipe"))?);
        Ok(pid)
    }

    fn exec_target(&self) -> ExecTarget<'_> {
        ExecTarget {
            dir: &self.container.dir,
            init_pid: self.container.init_pid,
            notifier_socket: &self.notifier.registration_sender,
            runtime: self.container.runtime.as_ref(),
        }
    }

    /// Resolves a user in the container and sends the result to a client.
    pub(super) fn check_user(&mut self, client_index: usize, user: &str) {
        let result = resolve_user(&self.exec_target(), user);
        self.clients[client_index].send_result(result);
    }

    /// Reports the command's start result to its client, including the streams if requested.
    pub(super) fn report_exec_status(&mut self, index: usize) {
        let command = &mut self.execs[index];
        let Some(result) = command.take_start_result() else { return };

        if let Err(failure) = &result
            && let Some(run) = hook::find_by_pid(&mut self.hooks, command.pid)
        {
            run.fail(HookFailure::NotRun(failure.message.clone()));
        }

        for client in self.clients.iter_mut().filter(|c| c.state == ClientState::Exec(command.pid))
        {
            // The client of a detached command needs only the terminal, to resize it.
            let passes_streams = command.reader == OutputReader::Client || command.has_terminal;
            let fds = if passes_streams { command.streams.descriptors() } else { Vec::new() };
            match &result {
                Err(failure) => client.send_error(failure),
                Ok(()) => client.send_ok(&command.pid.as_raw().to_le_bytes(), &fds),
            }
        }

        // Close the shim's copy of stdin so that the command can receive EOF.
        command.streams.input = None;
    }

    pub(super) fn read_exec_output(&mut self, index: usize, output: usize) {
        let command = &mut self.execs[index];
        let Some(count) = command.read(output, &mut self.buffer) else { return };
        if count == 0 {
            return;
        }

        if let Some(run) = hook::find_by_pid(&mut self.hooks, command.pid) {
            run.add_output(&self.buffer[..count]);
        }
        if command.reader == OutputReader::Shim {
            let pid = command.pid;
            for client in self.clients.iter_mut().filter(|c| c.state == ClientState::Exec(pid)) {
                client.send_output(FrameKind::Output, &self.buffer[..count]);
            }
        }
    }

    /// Detaches a client from its command and discards further output.
    pub(super) fn detach_exec(&mut self, client_index: usize) {
        let state = self.clients[client_index].state;
        for command in self.execs.iter_mut().filter(|c| state == ClientState::Exec(c.pid)) {
            command.reader = OutputReader::Discard;
        }
    }

    /// Ends the commands whose reapers stay for the processes that remain in the background.
    pub(super) fn handle_reported_exits(&mut self) {
        for index in (0..self.execs.len()).rev() {
            let Some(code) = self.execs[index].reported_code else { continue };
            let status =
                ExitStatus { code: code.into(), finished_at: now_nanos(), ..ExitStatus::default() };
            self.handle_exec_exit(index, &status);
        }
    }

    pub(super) fn handle_exec_exit(&mut self, index: usize, status: &ExitStatus) {
        // A short command may exit before its status pipe was polled. Its start is reported first.
        self.report_exec_status(index);

        // Clients that read directly drain the pipe themselves.
        if self.execs[index].reader != OutputReader::Client {
            for _ in 0..max_drain_reads(&self.execs[index].streams.outputs[STDOUT_INDEX]) {
                self.read_exec_output(index, STDOUT_INDEX);
            }
        }

        let pid = self.execs[index].pid;
        for client in self.clients.iter_mut().filter(|c| c.state == ClientState::Exec(pid)) {
            client.send_exit(status);
        }
        self.finish_hook(pid, status.code);

        self.execs.remove(index);
    }

    /// Terminates the commands of disconnected clients.
    pub(super) fn kill_abandoned_execs(&mut self) {
        for client in self.clients.iter().filter(|client| client.disconnected) {
            for command in
                self.execs.iter_mut().filter(|c| client.state == ClientState::Exec(c.pid))
            {
                command.abandon();
            }
        }
    }
}
