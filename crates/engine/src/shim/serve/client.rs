//! A connection to the shim's socket: the client sends one line with a request and gets frames back. No call blocks.

use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::poll::PollFlags;
use nix::unistd::Pid;

use crate::shim::failure;
use crate::shim::pipe::send_descriptors;
use crate::state::ExitStatus;
use crate::wire::{Failure, Kind, MAX_REQUEST, Request, ShimState, frame, header, json_frame};

/// While so many bytes wait for the client, no more output of its command is read.
const MAX_PENDING: usize = 64 << 10;

/// The longest wait for a client that does not read, after the container has ended.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The request is not complete yet.
    Requesting,
    /// Gets the exit status when the container ends.
    Waiting,
    /// Gets what the container writes, and its exit status.
    Attached,
    /// Gets the exit status of the command with this process id, and its output or streams.
    Exec(Pid),
    /// The answer is complete. The connection closes when all of it is sent.
    Done,
}

pub struct Client {
    pub stream: UnixStream,
    pub role: Role,
    /// Whether the client has disconnected.
    pub disconnected: bool,
    /// Whether the client wants nothing more of its command, which may go on without it.
    pub detach_requested: bool,
    input: Vec<u8>,
    pending: Vec<u8>,
}

impl Client {
    pub fn new(stream: UnixStream) -> Option<Self> {
        stream.set_nonblocking(true).ok()?;
        let (input, pending) = (Vec::new(), Vec::new());
        let role = Role::Requesting;
        Some(Self { stream, role, disconnected: false, detach_requested: false, input, pending })
    }

    /// The events to poll for.
    pub fn interest(&self) -> PollFlags {
        if self.pending.is_empty() {
            PollFlags::POLLIN
        } else {
            PollFlags::POLLIN | PollFlags::POLLOUT
        }
    }

    /// Whether more output may be read for this client.
    pub fn has_capacity(&self) -> bool {
        self.pending.len() < MAX_PENDING
    }

    /// Whether the whole answer was sent.
    pub fn finished(&self) -> bool {
        self.role == Role::Done && self.pending.is_empty()
    }

    /// Reads from the client. Returns the request when its line is complete. Later reads only notice when the client lets go or
    /// disconnects.
    pub fn request(&mut self) -> Result<Option<Request>, Failure> {
        let mut buffer = [0; 4096];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => {
                    self.disconnected = true;
                    return Ok(None);
                }
                Ok(_) if self.role != Role::Requesting => self.detach_requested = true,
                Ok(count) => self.input.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => {
                    self.disconnected = true;
                    return Ok(None);
                }
            }
            if self.input.len() > MAX_REQUEST {
                return Err(failure("request is longer than 256 KiB"));
            }
        }
        if self.role != Role::Requesting {
            return Ok(None);
        }
        let Some(end) = self.input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
        let line = std::mem::take(&mut self.input);
        self.role = Role::Done;
        serde_json::from_slice(&line[..end])
            .map(Some)
            .map_err(|error| failure(format!("request not understood: {error}")))
    }

    /// Sends as much as the socket takes now.
    pub fn flush(&mut self) {
        while !self.pending.is_empty() {
            match self.stream.write(&self.pending) {
                Ok(count) => drop(self.pending.drain(..count)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(_) => {
                    self.disconnected = true;
                    return;
                }
            }
        }
        self.pending = Vec::new();
    }

    fn send(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
        self.flush();
    }

    /// Answers that the request failed.
    pub fn fail(&mut self, failure: &Failure) {
        self.role = Role::Done;
        self.send(&json_frame(Kind::Error, failure));
    }

    /// Answers that the request is done, or failed.
    pub fn send_result(&mut self, result: Result<(), Failure>) {
        match result {
            Ok(()) => {
                self.role = Role::Done;
                self.send(&frame(Kind::Ok, &[]));
            }
            Err(failure) => self.fail(&failure),
        }
    }

    /// Answers that the command runs, and sends copies of the descriptors of its streams.
    pub fn confirm(&mut self, descriptors: &[RawFd]) {
        let response = frame(Kind::Ok, &[]);
        // This is the first answer, so there is room for it unless the client has gone.
        if send_descriptors(self.stream.as_raw_fd(), &response, descriptors).is_err() {
            self.disconnected = true;
        }
    }

    /// Answers `State`.
    pub fn send_state(&mut self, state: &ShimState) {
        self.send(&json_frame(Kind::State, state));
    }

    /// Sends output of the command or the container.
    pub fn output(&mut self, kind: Kind, bytes: &[u8]) {
        self.pending.extend_from_slice(&header(kind, bytes));
        self.send(bytes);
    }

    /// Sends the exit status of the command or the container.
    pub fn send_exit(&mut self, status: &ExitStatus) {
        self.role = Role::Done;
        self.send(&json_frame(Kind::Exit, status));
    }

    /// Sends the container's exit status to a client that waits, before the shim ends.
    pub fn send_final_exit(&mut self, status: &ExitStatus) {
        if !matches!(self.role, Role::Waiting | Role::Attached | Role::Exec(_)) {
            return;
        }
        self.send_exit(status);
        // The last words of the container may still wait for a listener who is busy for a moment.
        if !self.pending.is_empty()
            && self.stream.set_nonblocking(false).is_ok()
            && self.stream.set_write_timeout(Some(FINAL_FLUSH_TIMEOUT)).is_ok()
        {
            let _ = self.stream.write_all(&self.pending);
        }
    }
}
