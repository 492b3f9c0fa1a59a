//! The streams of containers' first processes, for those who attach themselves.
//!
//! Listeners get what the container writes from the moment on that they ask, or from its next start. They may be slow, or wait
//! for something: what they have not taken yet is kept for them, so that the container goes on and nothing is lost.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::client::{Response, ShimCall, send_request, with_timeout};
use super::exec::{SessionInput, SessionTerminal, register_fd};
use super::lifecycle::call_error;
use super::spool::Spool;
use super::{Engine, Entry};
use crate::EngineError;
use crate::log::LogStream;
use crate::wire::Request;

/// A listener whose container may not run yet.
pub struct Attachment {
    entry: Arc<Entry>,
    /// The container's input, once it is started.
    input: oneshot::Receiver<Option<OwnedFd>>,
    output: Output,
}

/// What a container writes.
pub struct Output {
    spool: Arc<Spool>,
    _reader: AbortOnDropHandle<()>,
}

impl Engine {
    /// Listens to a container from now on, also if the result is used later.
    pub async fn attach(&self, id: &str) -> Result<Attachment, EngineError> {
        let entry = self.entry(id)?;
        let (sender, call) = oneshot::channel();
        let mut sender = Some(sender);
        {
            let mut live = entry.live();
            live.attach_waiters.retain(|waiter| !waiter.is_closed());
            if live.pid.is_none() {
                live.attach_waiters.extend(sender.take());
            }
        }
        if let Some(sender) = sender {
            // The receiver is below.
            let _ = sender.send(self.open_attach(&entry).await?);
        }
        let (spool, dir) = (Arc::new(Spool::default()), self.dir(&entry.id));
        let (input_tx, input) = oneshot::channel();
        let writer = spool.clone();
        // It reads at once, whatever the listener does first: the shim waits for those who do not.
        let reader = tokio::spawn(async move {
            let Ok(mut call) = call.await else { return writer.close().await };
            // A listener who has gone needs no input.
            let _ = input_tx.send(call.descriptors.pop());
            spool_output(call, writer, dir).await;
        });
        let output = Output { spool, _reader: AbortOnDropHandle::new(reader) };
        Ok(Attachment { entry, input, output })
    }

    /// Asks the shim of a container for its streams.
    pub(super) async fn open_attach(&self, entry: &Entry) -> Result<ShimCall, EngineError> {
        let run_dir = self.run_dir(&entry.id);
        let handshake = async {
            let mut call = ShimCall::open(&run_dir, &Request::Attach).await?;
            call.next().await?;
            Ok(call)
        };
        with_timeout(handshake).await.map_err(|error| call_error(entry, error))
    }

    /// Ends the input of a container, unless it is a terminal.
    pub async fn close_input(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.entry(id)?;
        let result = send_request(&self.run_dir(&entry.id), &Request::CloseInput).await;
        result.map(drop).map_err(|error| call_error(&entry, error))
    }
}

impl Attachment {
    /// Waits until the container is started, and gives its streams. `None` if it could not be started or was removed.
    pub async fn started(self) -> Option<(Output, SessionInput)> {
        let input = self.input.await.ok()?.and_then(|input| register_fd(input).ok());
        let has_terminal = self.entry.record().plan.terminal.is_some();
        let input = match input {
            Some(terminal) if has_terminal => {
                SessionInput { pipe: None, terminal: Some(SessionTerminal(terminal)) }
            }
            pipe => SessionInput { pipe, terminal: None },
        };
        Some((self.output, input))
    }
}

async fn spool_output(mut call: ShimCall, spool: Arc<Spool>, dir: impl AsRef<Path> + Send) {
    loop {
        let (stream, bytes) = match call.next().await {
            Ok(Response::Stdout(bytes)) => (LogStream::Stdout, bytes),
            Ok(Response::Stderr(bytes)) => (LogStream::Stderr, bytes),
            // The container has ended.
            _ => return spool.close().await,
        };
        if !spool.push(dir.as_ref(), stream, bytes.into()).await {
            return;
        }
    }
}

impl Output {
    /// The next bytes. `None` when the container has ended and all was read.
    pub async fn next(&mut self) -> Option<(LogStream, Bytes)> {
        self.spool.next().await
    }
}
