//! Exec processes and the routing of their output.

use std::fs::File;
use std::io::Read;
use std::os::fd::OwnedFd;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::client::Role;
use super::{Server, max_drain_reads};
use crate::shim::exec::{ExecKind, ExecProcess, ExecTarget, spawn};
use crate::shim::failure;
use crate::shim::pipe::{read_some, set_nonblocking};
use crate::shim::release_code_pages;
use crate::shim::stdio::ParentStdio;
use crate::state::ExitStatus;
use crate::wire::{Failure, Kind, Streams};

/// Maximum size of a failure report in bytes. Matches the default pipe capacity.
const MAX_FAILURE_BYTES: u64 = 64 << 10;

/// Consumer of a command's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// The shim reads the output and forwards it to the client in frames.
    Shim,
    /// The client receives the descriptors and reads them directly.
    Client,
    /// The shim discards the output so that the command does not block.
    Discard,
}

/// Exec process that has not been reaped.
pub struct Command {
    pub pid: Pid,
    /// Status pipe. `None` once it has been read.
    pub status: Option<OwnedFd>,
    pub streams: ParentStdio,
    pub reader: Reader,
}

impl Command {
    fn new(running: ExecProcess, reader: Reader) -> Option<Self> {
        let ExecProcess { pid, status, streams } = running;
        for output in streams.outputs.iter().flatten() {
            set_nonblocking(output).ok()?;
        }
        // A container process may have obtained the write end and could keep it open indefinitely.
        set_nonblocking(&status).ok()?;
        Some(Self { pid, status: Some(status), streams, reader })
    }

    /// Consumes the status pipe and returns whether the command started. Subsequent calls return `None`.
    fn take_status(&mut self) -> Option<Result<(), Failure>> {
        let mut text = String::new();
        // The read fails if the pipe is still open, but retains the data read so far.
        let _ = File::from(self.status.take()?).take(MAX_FAILURE_BYTES).read_to_string(&mut text);
        Some(serde_json::from_str(&text).map_or(Ok(()), Err))
    }

    /// Reads from the output at index `output`. Returns `None` at EOF.
    fn read(&mut self, output: usize, buffer: &mut [u8]) -> Option<usize> {
        let count = read_some(self.streams.outputs[output].as_ref()?, buffer);
        if count.is_none() {
            self.streams.outputs[output] = None;
        }
        count
    }

    /// Terminates the command after its client has disconnected.
    fn abandon(&mut self) {
        let signal = match self.reader {
            Reader::Shim => Signal::SIGKILL,
            Reader::Client => Signal::SIGHUP,
            Reader::Discard => return,
        };
        // Closing the outputs causes writes to fail and hangs up a terminal.
        self.streams.outputs = [None, None];
        // Signal the command's process group, which includes its descendants.
        for target in [Pid::from_raw(-self.pid.as_raw()), self.pid] {
            let _ = kill(target, signal);
            // Resume stopped processes so that the signal is delivered.
            let _ = kill(target, Signal::SIGCONT);
        }
    }
}

impl Server {
    /// Spawns a command for a client, with dedicated streams if `streams` is set.
    pub(super) fn exec(&mut self, index: usize, kind: ExecKind<'_>, streams: Option<Streams>) {
        let client = &mut self.clients[index];
        if self.container.started_at.is_none() {
            client.fail(&failure("the container is not running"));
            return;
        }
        let target = ExecTarget {
            dir: &self.container.dir,
            init: self.container.init,
            notifier: &self.notifier.registration,
        };
        let reader = match streams {
            None => Reader::Shim,
            Some(Streams { detached: true, .. }) => Reader::Discard,
            Some(_) => Reader::Client,
        };
        match spawn(&target, kind, streams) {
            Ok(running) => {
                client.role = Role::Exec(running.pid);
                self.commands.extend(Command::new(running, reader));
            }
            Err(failure) => client.fail(&failure),
        }
    }

    /// Reports the command's start result to its client, including the streams if requested.
    pub(super) fn report_command_status(&mut self, index: usize) {
        let command = &mut self.commands[index];
        let Some(result) = command.take_status() else { return };
        for client in self.clients.iter_mut().filter(|c| c.role == Role::Exec(command.pid)) {
            match (&result, command.reader) {
                (Err(failure), _) => client.fail(failure),
                (Ok(()), Reader::Shim) => {}
                (Ok(()), Reader::Discard) => client.confirm(&[]),
                (Ok(()), Reader::Client) => client.confirm(&command.streams.descriptors()),
            }
        }
        // Close the shim's copy of stdin so that the command can receive EOF.
        command.streams.input = None;
    }

    pub(super) fn read_command_output(&mut self, index: usize, output: usize) {
        let command = &mut self.commands[index];
        let Some(count @ 1..) = command.read(output, &mut self.buffer[..]) else { return };
        if command.reader == Reader::Shim {
            let pid = command.pid;
            for client in self.clients.iter_mut().filter(|c| c.role == Role::Exec(pid)) {
                client.send_output(Kind::Output, &self.buffer[..count]);
            }
        }
    }

    /// Detaches a client from its command and discards further output.
    pub(super) fn detach_command(&mut self, client: usize) {
        let role = self.clients[client].role;
        for command in self.commands.iter_mut().filter(|c| role == Role::Exec(c.pid)) {
            command.reader = Reader::Discard;
        }
    }

    pub(super) fn handle_command_exit(&mut self, index: usize, status: &ExitStatus) {
        self.report_command_status(index);
        // Clients that read directly drain the pipe themselves.
        if self.commands[index].reader == Reader::Shim {
            for _ in 0..max_drain_reads(&self.commands[index].streams.outputs[0]) {
                self.read_command_output(index, 0);
            }
        }
        let pid = self.commands[index].pid;
        for client in self.clients.iter_mut().filter(|c| c.role == Role::Exec(pid)) {
            client.send_exit(status);
        }
        self.commands.remove(index);
        if self.commands.is_empty() {
            release_code_pages();
        }
    }

    /// Terminates the commands of disconnected clients.
    pub(super) fn kill_abandoned_commands(&mut self) {
        for client in self.clients.iter().filter(|client| client.disconnected) {
            for command in self.commands.iter_mut().filter(|c| client.role == Role::Exec(c.pid)) {
                command.abandon();
            }
        }
    }
}
