//! The sender's end of the stream, with the bandwidth limit and the cancellation of live rounds.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use crate::control::Control;
use crate::copy::error::{Error, Result};
use crate::copy::protocol::{
    Data, Extent, FILE_WINDOW, MAX_RESPONSE_LEN, Request, RequestFrame, Response, ResponseFrame,
    Round, Status,
};
use crate::copy::{block, stream};

/// Maximum number of hash requests without a response.
pub const HASH_WINDOW: usize = 64;
/// Fits all outstanding responses, so the receiver never blocks on a write while the sender does.
const RESPONSE_QUEUE_LEN: usize = FILE_WINDOW + HASH_WINDOW + 8;
/// Interval at which a waiting sender checks whether to finalize.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Maximum time for which unused bandwidth accumulates.
const MAX_BURST: Duration = Duration::from_millis(50);
/// Maximum time to wait for the receiver to close the stream after a failure was reported.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

const UNEXPECTED: Error = Error::Protocol("unexpected response");

/// Connection to the receiver. While it is live, operations fail with [`Error::Canceled`] once the
/// daemon finalizes.
pub struct Connection {
    output: BufWriter<File>,
    responses: Receiver<Result<Response>>,
    /// Statuses of later files that arrived before the hashes of the current one.
    statuses: VecDeque<Status>,
    control: Control,
    is_live: bool,
    /// Bytes per second while live. 0 means unlimited.
    bandwidth_limit: u64,
    /// Time at which the bytes sent so far are within the limit.
    next_send: Instant,
}

impl Connection {
    /// Connects through standard input and output.
    pub fn open(bandwidth_limit: u64, control: Control) -> Result<Self> {
        let (input, output) = stream::open()?;
        let (queue, responses) = mpsc::sync_channel(RESPONSE_QUEUE_LEN);
        std::thread::spawn(move || read_responses(input, &queue));
        Ok(Self {
            output: BufWriter::with_capacity(stream::BUFFER_SIZE, output),
            responses,
            statuses: VecDeque::new(),
            control,
            is_live: false,
            bandwidth_limit,
            next_send: Instant::now(),
        })
    }

    /// Enables or disables cancellation and the bandwidth limit.
    pub fn set_live(&mut self, is_live: bool) {
        self.is_live = is_live;
    }

    /// Starts a round, and discards the responses that belong to a canceled one.
    pub fn begin(&mut self, round: Round) -> Result<()> {
        self.send(Request::Begin(round))?;
        self.statuses.clear();

        for _ in 0..RESPONSE_QUEUE_LEN {
            if self.receive()? == Response::Started(round.number) {
                return Ok(());
            }
        }
        Err(UNEXPECTED)
    }

    /// Completes a round and waits until the receiver has applied it.
    pub fn end(&mut self, round: Round, converged: bool) -> Result<()> {
        self.send(Request::End(converged))?;
        if self.receive()? == Response::Ended(round.number) { Ok(()) } else { Err(UNEXPECTED) }
    }

    /// Buffers a request.
    pub fn send(&mut self, request: Request) -> Result<()> {
        self.write(request, &[])
    }

    /// Sends contents of the current file.
    pub fn send_data(&mut self, start: u64, data: &[u8]) -> Result<()> {
        let extent = Extent { start, end: start + data.len() as u64 };
        self.write(Request::Data(Data { extent, hash: block::hash(data).into() }), data)
    }

    /// Sends the buffered requests.
    pub fn flush(&mut self) -> Result<()> {
        self.output.flush().map_err(Error::Disconnected)
    }

    /// Returns the status of the next regular file.
    pub fn next_status(&mut self) -> Result<Status> {
        if let Some(status) = self.statuses.pop_front() {
            return Ok(status);
        }
        match self.receive()? {
            Response::Status(status) => Ok(status),
            _ => Err(UNEXPECTED),
        }
    }

    /// Returns the response to the oldest hash request.
    pub fn next_hashes(&mut self) -> Result<Vec<u8>> {
        loop {
            match self.receive()? {
                Response::Hashes(hashes) => return Ok(hashes),
                Response::Status(status) if self.statuses.len() < FILE_WINDOW => {
                    self.statuses.push_back(status);
                }
                _ => return Err(UNEXPECTED),
            }
        }
    }

    /// Waits between rounds until `is_done` or the timeout. Fails if the stream is lost.
    pub fn idle(&mut self, timeout: Duration, is_done: impl Fn() -> bool) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < timeout && !is_done() {
            if self.poll()?.is_some() {
                return Err(UNEXPECTED);
            }
        }
        Ok(())
    }

    /// Sends a local error to the receiver, if possible.
    pub fn report(&mut self, error: &Error) {
        self.is_live = false;

        // There is no point in reporting a lost connection, or the receiver's own error.
        if matches!(error, Error::Disconnected(_) | Error::Protocol(_)) {
            return;
        }
        if self.send(Request::Failure(error.to_string())).is_err() {
            return;
        }

        // If the process exited now, the relay could fail to write a response and drop the message.
        let start = Instant::now();
        while start.elapsed() < LINGER_TIMEOUT && self.poll().is_ok() {}
    }

    fn write(&mut self, request: Request, payload: &[u8]) -> Result<()> {
        self.check_canceled()?;
        let len = stream::write(&mut self.output, &RequestFrame { request: Some(request) })?;
        self.output.write_all(payload).map_err(Error::Disconnected)?;
        self.throttle(len + payload.len())
    }

    /// Accounts for `len` sent bytes, and sleeps until they are within the bandwidth limit.
    fn throttle(&mut self, len: usize) -> Result<()> {
        if !self.is_live || self.bandwidth_limit == 0 {
            return Ok(());
        }

        let now = Instant::now();
        let duration = Duration::from_secs_f64(len as f64 / self.bandwidth_limit as f64);
        let earliest = now.checked_sub(MAX_BURST).unwrap_or(now);
        self.next_send = self.next_send.max(earliest) + duration;

        while self.next_send > Instant::now() + POLL_INTERVAL {
            self.flush()?;
            self.check_canceled()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<Response> {
        self.check_canceled()?;
        if let Ok(response) = self.responses.try_recv() {
            return response;
        }
        loop {
            if let Some(response) = self.poll()? {
                return Ok(response);
            }
        }
    }

    /// Flushes the requests and waits briefly for a response.
    fn poll(&mut self) -> Result<Option<Response>> {
        self.check_canceled()?;
        self.flush()?;
        match self.responses.recv_timeout(POLL_INTERVAL) {
            Ok(response) => response.map(Some),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => {
                Err(Error::Disconnected(io::ErrorKind::UnexpectedEof.into()))
            }
        }
    }

    fn check_canceled(&self) -> Result<()> {
        if self.is_live && self.control.should_finalize() { Err(Error::Canceled) } else { Ok(()) }
    }
}

/// Queues responses up to and including the first error.
fn read_responses(input: File, queue: &SyncSender<Result<Response>>) {
    let mut input = BufReader::with_capacity(stream::BUFFER_SIZE, input);
    loop {
        let frame = stream::read::<ResponseFrame>(&mut input, MAX_RESPONSE_LEN);
        let response = frame.and_then(|frame| frame.response.ok_or(UNEXPECTED));
        let failed = response.is_err();
        if queue.send(response).is_err() || failed {
            return;
        }
    }
}
