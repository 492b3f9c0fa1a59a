//! Browser terminal: relays a WebSocket to a shell that the node's engine runs in a container.

use axum::extract::ws::{CloseFrame, Message, WebSocket};
use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http_body_util::{BodyExt, Full};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response, StatusCode, body::Incoming};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use swarm_client::Client;
use swarm_client::engine::EngineError;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};

/// Size of the output buffer in bytes.
const BUFFER_SIZE: usize = 16 << 10;
/// Maximum number of terminal rows or columns.
const MAX_DIMENSION: u64 = 1000;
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
    let exec_client = ExecClient { client, node_id: container.node_id };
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
    swarm_api::sanitize::truncate_middle(&mut reason, MAX_CLOSE_REASON_LEN);
    let frame = CloseFrame { code: axum::extract::ws::close_code::NORMAL, reason: reason.into() };
    // The browser may have disconnected already.
    let _ = socket.send(Message::Close(Some(frame))).await;
}

#[derive(Debug, thiserror::Error)]
enum TerminalError {
    #[error("{0}")]
    Rejected(String),
    #[error("lost connection to the container")]
    ConnectionLost,
}

/// Client for the exec endpoints of one node's Docker Engine API.
struct ExecClient {
    client: Client,
    node_id: String,
}

impl ExecClient {
    /// Starts a shell in the container. Returns the exec ID and the stream attached to its TTY.
    async fn start_shell(
        &self,
        container_id: &str,
    ) -> Result<(String, TokioIo<Upgraded>), TerminalError> {
        let config = json!({
            "Cmd": ["/bin/sh", "-c", SHELL_COMMAND],
            "Env": ["TERM=xterm-256color"],
            "Tty": true,
            "AttachStdin": true,
            "AttachStdout": true,
            "AttachStderr": true,
        });
        let path = format!("/containers/{container_id}/exec");
        let created = read_json(self.send(Method::POST, &path, &config, false).await?).await?;
        let exec_id = created["Id"].as_str().unwrap_or_default().to_owned();
        let start_options = json!({ "Detach": false, "Tty": true, "StartFirst": true });
        let path = format!("/exec/{exec_id}/start");
        let mut response = self.send(Method::POST, &path, &start_options, true).await?;
        let stream =
            hyper::upgrade::on(&mut response).await.map_err(|_| TerminalError::ConnectionLost)?;
        Ok((exec_id, TokioIo::new(stream)))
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
                let is_closed = match message {
                    Message::Binary(keys) => input.write_all(&keys).await.is_err(),
                    Message::Text(size) => {
                        self.resize(exec_id, size.as_str()).await;
                        false
                    }
                    Message::Ping(_) | Message::Pong(_) => false,
                    // Closing the terminal causes the shell to exit.
                    Message::Close(_) => true,
                };
                if is_closed {
                    return;
                }
            }
        };
        tokio::select! {
            () = copy_output => {}
            () = copy_input => {}
        }
    }

    /// Resizes the terminal. `size` has the format `COLUMNS ROWS`. Errors are ignored because the terminal remains usable.
    async fn resize(&self, exec_id: &str, size: &str) {
        let mut numbers = size.split(' ').map(|field| field.parse::<u64>().unwrap_or(0));
        let (Some(width @ 1..=MAX_DIMENSION), Some(height @ 1..=MAX_DIMENSION)) =
            (numbers.next(), numbers.next())
        else {
            return;
        };
        let path = format!("/exec/{exec_id}/resize?h={height}&w={width}");
        let _ = self.send(Method::POST, &path, &Value::Null, false).await;
    }

    /// Returns a message that describes the shell's exit status.
    async fn exit_message(&self, exec_id: &str) -> String {
        let path = format!("/exec/{exec_id}/json");
        let inspect = match self.send(Method::GET, &path, &Value::Null, false).await {
            Ok(response) => read_json(response).await.unwrap_or_default(),
            Err(error) => return error.to_string(),
        };
        match inspect["ExitCode"].as_i64() {
            Some(code) => format!("shell exited with code {code}"),
            None => "lost connection to the container".to_owned(),
        }
    }

    /// Sends an Engine API request. If `upgrade` is set, requests an upgrade to a raw stream.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        upgrade: bool,
    ) -> Result<Response<Incoming>, TerminalError> {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let mut request = Request::builder().method(method).uri(path).header(HOST, "node");
        request = request.header(CONTENT_TYPE, "application/json");
        if upgrade {
            request = request.header(CONNECTION, "Upgrade").header(UPGRADE, "tcp");
        }
        let request =
            request.body(Full::<Bytes>::from(text)).map_err(|_| TerminalError::ConnectionLost)?;
        let response = match self.client.send_engine_request(Some(&self.node_id), request).await {
            Ok(response) => response,
            Err(EngineError::Connect(status)) => {
                return Err(TerminalError::Rejected(
                    self.client.classify_error(status).await.to_string(),
                ));
            }
            Err(EngineError::ConnectionLost(_)) => return Err(TerminalError::ConnectionLost),
        };
        let status = response.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let error = read_json(response).await.unwrap_or_default();
        let message = error["message"]
            .as_str()
            .unwrap_or("request rejected by the engine without an error message");
        Err(TerminalError::Rejected(message.to_owned()))
    }
}

async fn read_json(response: Response<Incoming>) -> Result<Value, TerminalError> {
    let body = response.into_body().collect().await.map_err(|_| TerminalError::ConnectionLost)?;
    Ok(serde_json::from_slice(&body.to_bytes()).unwrap_or_default())
}
