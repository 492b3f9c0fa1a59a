//! Attaches clients to the standard streams of a container's main process.
//!
//! A client receives all output from the time it attaches, or from the container's next start.
//! Unread output is spooled, so a slow client neither blocks the container nor loses data.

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
use super::{ContainerEntry, Engine};
use crate::EngineError;
use crate::log::LogStream;
use crate::wire::Request;

/// An attached client. The container may not be running yet.
pub struct Attachment {
    entry: Arc<ContainerEntry>,
    /// Receives the container's stdin once it has started.
    input: oneshot::Receiver<Option<OwnedFd>>,
    output: Output,
}

/// Output stream of a container.
pub struct Output {
    spool: Arc<Spool>,
    _reader: AbortOnDropHandle<()>,
}

impl Engine {
    /// Attaches to a container. Output is captured immediately, even if the result is read later.
    pub async fn attach(&self, id: &str) -> Result<Attachment, EngineError> {
        let entry = self.find_entry(id)?;
        let (sender, call) = oneshot::channel();

        // Without a shim, the connection is opened when the container is next set up.
        let mut sender = Some(sender);
        {
            let mut live = entry.live();
            live.attach_waiters.retain(|waiter| !waiter.is_closed());
            if live.pid.is_none() {
                live.attach_waiters.extend(sender.take());
            }
        }

        if let Some(sender) = sender {
            // Cannot fail because the receiver is still in scope.
            let _ = sender.send(self.open_attach(&entry).await?);
        }

        let spool = Arc::new(Spool::default());
        let dir = self.container_dir(&entry.id);
        let (input_tx, input) = oneshot::channel();
        let writer = spool.clone();
        // Start reading immediately, because the shim blocks on clients that do not read.
        let reader = tokio::spawn(async move {
            let Ok(mut call) = call.await else { return writer.close().await };
            // The send fails only if the client has disconnected.
            let _ = input_tx.send(call.descriptors.pop());
            spool_output(call, writer, dir).await;
        });

        let output = Output { spool, _reader: AbortOnDropHandle::new(reader) };
        entry.attached.send_replace(true);
        Ok(Attachment { entry, input, output })
    }

    /// Waits until a client has attached to the container since this engine was opened.
    pub async fn wait_attached(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        // The channel cannot close, because `entry` has its sender.
        let _ = entry.attached.subscribe().wait_for(|attached| *attached).await;
        Ok(())
    }

    /// Sends an attach request to the container's shim.
    pub(super) async fn open_attach(
        &self,
        entry: &ContainerEntry,
    ) -> Result<ShimCall, EngineError> {
        let run_dir = self.run_dir(&entry.id);
        let handshake = async {
            let mut call = ShimCall::open(&run_dir, &Request::Attach).await?;
            call.next_response().await?;
            Ok(call)
        };
        with_timeout(handshake).await.map_err(|error| call_error(entry, error))
    }

    /// Closes the container's stdin unless it is a terminal.
    pub async fn close_stdin(&self, id: &str) -> Result<(), EngineError> {
        let entry = self.find_entry(id)?;
        let result = send_request(&self.run_dir(&entry.id), &Request::CloseInput).await;
        result.map(drop).map_err(|error| call_error(&entry, error))
    }
}

impl Attachment {
    /// Waits for the container to start and returns its streams. Returns `None` if it failed to
    /// start or was removed.
    pub async fn wait_for_start(self) -> Option<(Output, SessionInput)> {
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

/// Copies output from the shim to `spool` until the container exits. `dir` holds the overflow file.
async fn spool_output(mut call: ShimCall, spool: Arc<Spool>, dir: impl AsRef<Path> + Send) {
    loop {
        let (stream, bytes) = match call.next_response().await {
            Ok(Response::Stdout(bytes)) => (LogStream::Stdout, bytes),
            Ok(Response::Stderr(bytes)) => (LogStream::Stderr, bytes),
            // The container has exited.
            _ => return spool.close().await,
        };
        if !spool.push(dir.as_ref(), stream, bytes.into()).await {
            return;
        }
    }
}

impl Output {
    /// Returns the next chunk, or `None` once the container has exited and all output has been
    /// read.
    pub async fn next(&mut self) -> Option<(LogStream, Bytes)> {
        self.spool.next().await
    }
}
