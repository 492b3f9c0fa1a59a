//! Non-blocking connection to the shim socket. The client sends a single-line request and receives
//! a sequence of frames.

use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::poll::PollFlags;
use nix::unistd::Pid;

use crate::exit::ExitStatus;
use crate::runtime::failure;
use crate::runtime::pipe::send_descriptors;
use crate::wire::{
    Failure, FrameKind, MAX_REQUEST_SIZE, Request, ShimState, encode_frame, encode_header,
    encode_json_frame,
};

/// Number of buffered bytes at which the shim stops reading output for the client.
const MAX_PENDING_BYTES: usize = 64 << 10;

/// Write timeout for flushing to a slow client after the container exits.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// Connection state. A connection starts in `Requesting` and becomes `Done` when its request has
/// been read. If the response takes longer, the server then selects one of the waiting states, and
/// the last frame makes the connection `Done` again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientState {
    /// Reading the request.
    Requesting,
    /// Waiting for the container's exit status.
    Waiting,
    /// Receiving the container's output and exit status.
    Attached,
    /// Receiving the output or streams, and the exit status, of the command with this PID.
    Exec(Pid),
    /// Waiting for the outcome of the hook with this index.
    Hook(usize),
    /// The response is complete. The connection closes once it is flushed.
    Done,
}

/// Client connection and its buffered input and output.
pub struct Client {
    pub stream: UnixStream,
    pub state: ClientState,
    /// Whether the client has disconnected.
    pub disconnected: bool,
    /// Whether the client has detached from its command, which keeps running.
    pub detach_requested: bool,
    request_buffer: Vec<u8>,
    write_buffer: Vec<u8>,
}

impl Client {
    pub fn new(stream: UnixStream) -> Option<Self> {
        stream.set_nonblocking(true).ok()?;
        Some(Self {
            stream,
            state: ClientState::Requesting,
            disconnected: false,
            detach_requested: false,
            request_buffer: Vec::new(),
            write_buffer: Vec::new(),
        })
    }

    /// Returns the events to poll for.
    pub fn interest(&self) -> PollFlags {
        if self.write_buffer.is_empty() {
            PollFlags::POLLIN
        } else {
            PollFlags::POLLIN | PollFlags::POLLOUT
        }
    }

    /// Returns whether more output can be buffered for this client.
    pub fn has_capacity(&self) -> bool {
        self.write_buffer.len() < MAX_PENDING_BYTES
    }

    /// Returns whether the entire response has been sent.
    pub fn is_finished(&self) -> bool {
        self.state == ClientState::Done && self.write_buffer.is_empty()
    }

    /// Reads from the client and returns the request once a full line is available. Subsequent
    /// reads only detect a detach or disconnect.
    pub fn read_request(&mut self) -> Result<Option<Request>, Failure> {
        let mut buffer = [0; 4096];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => {
                    self.disconnected = true;
                    return Ok(None);
                }
                // Any byte after the request asks to detach.
                Ok(_) if self.state != ClientState::Requesting => self.detach_requested = true,
                Ok(count) => self.request_buffer.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => {
                    self.disconnected = true;
                    return Ok(None);
                }
            }
            if self.request_buffer.len() > MAX_REQUEST_SIZE {
                return Err(failure("request exceeds 256 KiB"));
            }
        }

        if self.state != ClientState::Requesting {
            return Ok(None);
        }
        let Some(end) = self.request_buffer.iter().position(|byte| *byte == b'\n') else {
            return Ok(None);
        };

        // The server replaces this state if the response cannot be sent at once.
        let line = std::mem::take(&mut self.request_buffer);
        self.state = ClientState::Done;
        serde_json::from_slice(&line[..end])
            .map(Some)
            .map_err(|error| failure(format!("invalid request: {error}")))
    }

    /// Writes pending data until the socket would block.
    pub fn flush(&mut self) {
        while !self.write_buffer.is_empty() {
            match self.stream.write(&self.write_buffer) {
                Ok(count) => drop(self.write_buffer.drain(..count)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(_) => {
                    self.disconnected = true;
                    return;
                }
            }
        }
        // Release the buffer's memory, which `clear` would keep.
        self.write_buffer = Vec::new();
    }

    fn send(&mut self, bytes: &[u8]) {
        self.write_buffer.extend_from_slice(bytes);
        self.flush();
    }

    /// Sends an error response.
    pub fn send_error(&mut self, failure: &Failure) {
        self.state = ClientState::Done;
        self.send(&encode_json_frame(FrameKind::Error, failure));
    }

    /// Sends a success or error response.
    pub fn send_result(&mut self, result: Result<(), Failure>) {
        match result {
            Ok(()) => {
                self.state = ClientState::Done;
                self.send(&encode_frame(FrameKind::Ok, &[]));
            }
            Err(failure) => self.send_error(&failure),
        }
    }

    /// Sends a success response with `payload` and `descriptors`. The connection stays open for
    /// further frames.
    pub fn send_ok(&mut self, payload: &[u8], descriptors: &[RawFd]) {
        let response = encode_frame(FrameKind::Ok, payload);
        // This is the first frame, so the send can only fail if the client has disconnected.
        if send_descriptors(self.stream.as_raw_fd(), &response, descriptors).is_err() {
            self.disconnected = true;
        }
    }

    /// Responds to a `State` request.
    pub fn send_state(&mut self, state: &ShimState) {
        self.send(&encode_json_frame(FrameKind::State, state));
    }

    /// Sends an output frame.
    pub fn send_output(&mut self, kind: FrameKind, bytes: &[u8]) {
        self.write_buffer.extend_from_slice(&encode_header(kind, bytes));
        self.send(bytes);
    }

    /// Sends an output frame that completes the response.
    pub fn send_last_output(&mut self, bytes: &[u8]) {
        self.state = ClientState::Done;
        self.send_output(FrameKind::Output, bytes);
    }

    /// Sends the exit status of the command or the container.
    pub fn send_exit(&mut self, status: &ExitStatus) {
        self.state = ClientState::Done;
        self.send(&encode_json_frame(FrameKind::Exit, status));
    }

    /// Sends the container's exit status to a waiting client before the shim exits.
    pub fn send_final_exit(&mut self, status: &ExitStatus) {
        if !matches!(
            self.state,
            ClientState::Waiting | ClientState::Attached | ClientState::Exec(_)
        ) {
            return;
        }

        self.send_exit(status);
        // Block briefly so that a slow client still receives the container's final output.
        if !self.write_buffer.is_empty()
            && self.stream.set_nonblocking(false).is_ok()
            && self.stream.set_write_timeout(Some(FINAL_FLUSH_TIMEOUT)).is_ok()
        {
            let _ = self.stream.write_all(&self.write_buffer);
        }
    }
}
