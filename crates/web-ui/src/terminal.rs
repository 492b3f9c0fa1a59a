//! Browser terminal: relays a WebSocket to a shell that the node's engine runs in a container.

use axum::extract::ws::{CloseFrame, Message, WebSocket};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_client::Client;
use swarm_client::engine::{Engine, EngineError};
use swarm_docker_types::exec::CreateRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};

/// Size of the output buffer in bytes.
const BUFFER_SIZE: usize = 16 << 10;
/// Maximum number of terminal rows or columns.
const MAX_DIMENSION: u16 = 1000;
/// Runs `bash` if the container provides it, and `sh` otherwise.
const SHELL_COMMAND: &str = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";
/// Maximum length of a close frame's reason in bytes (RFC 6455, section 5.5).
const MAX_CLOSE_REASON_LEN: usize = 123;

/// Container in which a terminal is opened.
#[derive(Debug, Clone)]
pub struct ContainerRef {
    pub node_id: String,
    pub container_id: String,
}

/// Runs a shell in the container until the shell exits or the browser disconnects.
pub async fn serve(mut socket: WebSocket, client: Client, container: ContainerRef) {
    let exec_client = ExecClient { engine: Engine::new(&client, Some(&container.node_id)) };
    let reason = match exec_client.start_shell(&container.container_id).await {
        Ok((exec_id, stream)) => {
            exec_client.relay(&mut socket, &exec_id, stream).await;
            exec_client.exit_message(&exec_id).await
        }
        Err(error) => error.to_string(),
    };
    close(socket, reason).await;
}

/// Closes the WebSocket with a reason, which the web UI displays.
pub async fn close(mut socket: WebSocket, mut reason: String) {
    swarm_api::text::sanitize::truncate_middle(&mut reason, MAX_CLOSE_REASON_LEN);
    let frame = CloseFrame { code: axum::extract::ws::close_code::NORMAL, reason: reason.into() };
    // The browser may have disconnected already.
    let _ = socket.send(Message::Close(Some(frame))).await;
}

/// Client for the exec endpoints of one node's Docker Engine API.
struct ExecClient {
    engine: Engine,
}

impl ExecClient {
    /// Starts a shell in the container. Returns the exec ID and the stream attached to its TTY.
    async fn start_shell(
        &self,
        container_id: &str,
    ) -> Result<(String, TokioIo<Upgraded>), EngineError> {
        let request = CreateRequest {
            cmd: ["/bin/sh", "-c", SHELL_COMMAND].map(String::from).into(),
            env: vec!["TERM=xterm-256color".into()],
            tty: true,
            attach_stdin: true,
            attach_stdout: true,
            attach_stderr: true,
            ..CreateRequest::default()
        };
        let exec_id = self.engine.create_exec(container_id, &request).await?;
        let stream = self.engine.start_exec(&exec_id, true).await?;
        Ok((exec_id, stream))
    }

    /// Copies input and output concurrently, so that heavy shell output cannot block keystrokes.
    async fn relay(&self, socket: &mut WebSocket, exec_id: &str, stream: TokioIo<Upgraded>) {
        let (mut output, mut input) = split(stream);
        let (mut sender, mut receiver) = socket.split();

        let copy_output = async {
            let mut buffer = vec![0; BUFFER_SIZE];
            while let Ok(len @ 1..) = output.read(&mut buffer).await {
                let data = Bytes::copy_from_slice(&buffer[..len]);
                if sender.send(Message::Binary(data)).await.is_err() {
                    return;
                }
            }
        };

        let copy_input = async {
            while let Some(Ok(message)) = receiver.next().await {
                match message {
                    Message::Binary(keys) => {
                        if input.write_all(&keys).await.is_err() {
                            return;
                        }
                    }
                    Message::Text(size) => self.resize(exec_id, size.as_str()).await,
                    Message::Ping(_) | Message::Pong(_) => {}
                    // Closing the terminal causes the shell to exit.
                    Message::Close(_) => return,
                }
            }
        };

        tokio::select! {
            () = copy_output => {}
            () = copy_input => {}
        }
    }

    /// Resizes the terminal. `size` has the format `COLUMNS ROWS`. Errors are ignored because the
    /// terminal remains usable.
    async fn resize(&self, exec_id: &str, size: &str) {
        let mut numbers = size.split(' ').map(|field| field.parse::<u16>().unwrap_or(0));
        let width = numbers.next().unwrap_or(0);
        let height = numbers.next().unwrap_or(0);

        let valid = 1..=MAX_DIMENSION;
        if valid.contains(&width) && valid.contains(&height) {
            let _ = self.engine.resize("exec", exec_id, [height, width]).await;
        }
    }

    /// Returns a message that describes the shell's exit status.
    async fn exit_message(&self, exec_id: &str) -> String {
        match self.engine.inspect_exec(exec_id).await.map(|exec| exec.exit_code) {
            Ok(Some(code)) => format!("shell exited with code {code}"),
            Ok(None) => "lost connection to the container".to_owned(),
            Err(error) => error.to_string(),
        }
    }
}
