//! Commands that run beside the first process, and who reads what they write.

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

/// Most bytes of a failure that are read: the default capacity of a pipe.
const MAX_FAILURE_BYTES: u64 = 64 << 10;

/// Who reads the output of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// The shim, which sends it to the client in frames.
    Shim,
    /// The client, which gets the descriptors when the command runs.
    Client,
    /// Nobody: the shim drops it, so that the command does not have to wait.
    Discard,
}

/// A command that has not been reaped yet.
pub struct Command {
    pub pid: Pid,
    /// The pipe for a failure. `None` after it was read.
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
        // A process of the container may have got the other end, and never close it.
        set_nonblocking(&status).ok()?;
        Some(Self { pid, status: Some(status), streams, reader })
    }

    /// Whether the command runs, once that is known. Later calls return `None`.
    fn take_status(&mut self) -> Option<Result<(), Failure>> {
        let mut text = String::new();
        // The read ends with an error if the pipe is still open, and keeps what it has read before.
        let _ = File::from(self.status.take()?).take(MAX_FAILURE_BYTES).read_to_string(&mut text);
        Some(serde_json::from_str(&text).map_or(Ok(()), Err))
    }

    /// Reads from the output with this index. Returns `None` at its end.
    fn read(&mut self, output: usize, buffer: &mut [u8]) -> Option<usize> {
        let count = read_some(self.streams.outputs[output].as_ref()?, buffer);
        if count.is_none() {
            self.streams.outputs[output] = None;
        }
        count
    }

    /// Ends the command because its client has gone.
    fn abandon(&mut self) {
        let signal = match self.reader {
            Reader::Shim => Signal::SIGKILL,
            Reader::Client => Signal::SIGHUP,
            Reader::Discard => return,
        };
        // Without these, writing fails, and a terminal is closed.
        self.streams.outputs = [None, None];
        // The command is the leader of a process group, with all processes that it has started.
        for target in [Pid::from_raw(-self.pid.as_raw()), self.pid] {
            let _ = kill(target, signal);
            // A process that is stopped gets the signal when it goes on.
            let _ = kill(target, Signal::SIGCONT);
        }
    }
}

impl Server {
    /// Runs a command for a client, with streams of its own if these are given.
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

    /// Tells the client whether its command runs. One that asked for streams gets them.
    pub(super) fn command_status(&mut self, index: usize) {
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
        // The command finds the end of its input only if nobody else can write to it.
        command.streams.input = None;
    }

    pub(super) fn command_output(&mut self, index: usize, output: usize) {
        let command = &mut self.commands[index];
        let Some(count @ 1..) = command.read(output, &mut self.buffer[..]) else { return };
        if command.reader == Reader::Shim {
            let pid = command.pid;
            for client in self.clients.iter_mut().filter(|c| c.role == Role::Exec(pid)) {
                client.output(Kind::Output, &self.buffer[..count]);
            }
        }
    }

    /// Drops the output of a client's command from now on.
    pub(super) fn detach_command(&mut self, client: usize) {
        let role = self.clients[client].role;
        for command in self.commands.iter_mut().filter(|c| role == Role::Exec(c.pid)) {
            command.reader = Reader::Discard;
        }
    }

    pub(super) fn handle_command_exit(&mut self, index: usize, status: &ExitStatus) {
        self.command_status(index);
        // Whoever else reads finds the rest in the pipe.
        if self.commands[index].reader == Reader::Shim {
            for _ in 0..max_drain_reads(&self.commands[index].streams.outputs[0]) {
                self.command_output(index, 0);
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

    /// Ends the commands of clients that have disconnected.
    pub(super) fn kill_abandoned_commands(&mut self) {
        for client in self.clients.iter().filter(|client| client.disconnected) {
            for command in self.commands.iter_mut().filter(|c| client.role == Role::Exec(c.pid)) {
                command.abandon();
            }
        }
    }
}
