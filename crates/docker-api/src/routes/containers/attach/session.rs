//! A bidirectional attach session over a hijacked connection or a WebSocket.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::service::one_off::is_one_off;
use swarm_engine::{ContainerState, Output, Phase, SessionInput};
use swarm_standalone::host_config::ContainerSettings;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::time::timeout;

use super::{AttachOptions, Sources};
use crate::api::Api;

/// Size of the stdin buffer in bytes.
const STDIN_BUFFER_SIZE: usize = 16 << 10;
/// Maximum time to wait for a client to disconnect after it has been sent the log.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason why a client's input ended.
#[derive(PartialEq, Eq)]
enum InputEnd {
    Eof,
    DetachKeys,
}

/// A client that is attached to a container.
pub(super) struct Session {
    pub api: Api,
    pub container: ContainerState,
    pub options: AttachOptions,
}

impl Session {
    /// Sends the existing logs, then forwards live streams until the container exits, the client
    /// detaches, or `hangup` reports that the client has disconnected.
    pub async fn run(
        self,
        client: impl AsyncRead + AsyncWrite,
        sources: Sources,
        hangup: impl Future<Output = ()>,
    ) {
        let (mut reader, mut writer) = split(client);
        let mut hangup = pin!(hangup);
        let Sources { mut logs, attachment } = sources;

        while let Some(frame) = logs.next().await {
            if writer.write_all(&frame).await.is_err() {
                return;
            }
        }

        let Some(attachment) = attachment else {
            let _ = writer.shutdown().await;
            // Closing a socket that has unread input resets the connection, which can discard the
            // log.
            let _ = timeout(LINGER_TIMEOUT, copy(&mut reader, &mut sink())).await;
            return;
        };

        // A running container receives the input even if the client has already disconnected.
        let streams = tokio::select! {
            streams = attachment.wait_for_start() => streams,
            () = &mut hangup, if self.container.phase != Phase::Running => return,
        };

        if let Some((output, input)) = streams {
            let client_input = async {
                if self.forward_input(reader, input).await == InputEnd::DetachKeys {
                    return self.api.emit_container_event(&self.container, "detach", &[]);
                }
                // The input from a terminal ends only if the client is gone, and nothing else would
                // end a shell that waits for it.
                let has_terminal_input = self.options.stdin && self.container.spec().tty;
                if has_terminal_input && is_one_off(self.container.labels()) {
                    // Fails if the container has already exited.
                    let _ = self.api.engine().kill_and_wait(&self.container.id).await;
                }

                // A client that has only closed its input still receives the output.
                hangup.await;
            };
            tokio::select! {
                () = self.forward_output(output, &mut writer) => {}
                () = client_input => {}
            }
        }

        let _ = writer.shutdown().await;
    }

    async fn forward_output(&self, mut output: Output, mut writer: impl AsyncWrite + Unpin) {
        while let Some(frame) = self.options.next_frame(&mut output).await {
            if writer.write_all(&frame).await.is_err() || writer.flush().await.is_err() {
                return;
            }
        }
    }

    /// Forwards the client's input to the container. With `StdinOnce`, also closes the container's
    /// stdin at EOF.
    async fn forward_input(
        &self,
        mut reader: impl AsyncRead + Unpin,
        mut input: SessionInput,
    ) -> InputEnd {
        let AttachOptions { stdin, mut detach_keys, .. } = self.options.clone();
        let mut buffer = vec![0; STDIN_BUFFER_SIZE];

        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            if !stdin {
                continue;
            }

            let data = &buffer[..count];
            match &mut detach_keys {
                None => input.write(data).await,
                Some(keys) => match keys.filter(data) {
                    Some(filtered) => input.write(&filtered).await,
                    None => return InputEnd::DetachKeys,
                },
            }
        }

        input.close();
        let is_only_client = is_one_off(self.container.labels())
            || ContainerSettings::from_container(&self.container).stdin_once;
        if stdin && is_only_client {
            // Fails if the container has already exited.
            let _ = self.api.engine().close_stdin(&self.container.id).await;
        }
        InputEnd::Eof
    }
}
