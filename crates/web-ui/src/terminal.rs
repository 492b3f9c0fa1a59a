//! A terminal in a container: the browser's connection carries what is typed and shown, the node's engine runs the shell.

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

/// Bytes that are passed on at once.
const BUFFER_SIZE: usize = 16 << 10;
/// Most rows and columns of a terminal.
const MAX_DIMENSION: u64 = 1000;
/// The best shell that the container has.
const SHELL_COMMAND: &str = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";
/// Longest text of a close frame (RFC 6455, section 5.5).
const MAX_CLOSE_REASON_LEN: usize = 123;

/// The container that a terminal is for.
#[derive(Debug, Clone)]
pub struct ContainerRef {
    pub node_id: String,
    pub container_id: String,
}

/// Runs a shell there until it or the browser ends.
pub async fn serve(mut socket: WebSocket, client: Client, container: ContainerRef) {
    let engine = ExecClient { client, node_id: container.node_id };
    let reason = match engine.start(&container.container_id).await {
        Ok((exec, stream)) => {
            engine.relay(&mut socket, &exec, stream).await;
            engine.exit_message(&exec).await
        }
        Err(error) => error.to_string(),
    };
    close(socket, reason).await;
}

/// Ends the connection with a reason, which the page shows.
pub async fn close(mut socket: WebSocket, mut reason: String) {
    swarm_api::sanitize::truncate_middle(&mut reason, MAX_CLOSE_REASON_LEN);
    let frame = CloseFrame { code: axum::extract::ws::close_code::NORMAL, reason: reason.into() };
    // The browser may have gone first.
    let _ = socket.send(Message::Close(Some(frame))).await;
}

#[derive(Debug, thiserror::Error)]
enum TerminalError {
    #[error("{0}")]
    Rejected(String),
    #[error("the connection to the container was lost")]
    ConnectionLost,
}

struct ExecClient {
    client: Client,
    node_id: String,
}

impl ExecClient {
    async fn start(&self, container: &str) -> Result<(String, TokioIo<Upgraded>), TerminalError> {
        let config = json!({
            "Cmd": ["/bin/sh", "-c", SHELL_COMMAND],
            "Env": ["TERM=xterm-256color"],
            "Tty": true,
            "AttachStdin": true,
            "AttachStdout": true,
            "AttachStderr": true,
        });
        let path = format!("/containers/{container}/exec");
        let created = read_json(self.send(Method::POST, &path, &config, false).await?).await?;
        let exec = created["Id"].as_str().unwrap_or_default().to_owned();
        let start = json!({ "Detach": false, "Tty": true, "StartFirst": true });
        let path = format!("/exec/{exec}/start");
        let mut response = self.send(Method::POST, &path, &start, true).await?;
        let stream =
            hyper::upgrade::on(&mut response).await.map_err(|_| TerminalError::ConnectionLost)?;
        Ok((exec, TokioIo::new(stream)))
    }

    /// Passes both ways on at the same time: a shell that writes much must not keep what is typed from it.
    async fn relay(&self, socket: &mut WebSocket, exec: &str, stream: TokioIo<Upgraded>) {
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
                        self.resize(exec, size.as_str()).await;
                        false
                    }
                    Message::Ping(_) | Message::Pong(_) => false,
                    // The shell loses its terminal, and ends.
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

    /// Takes `COLUMNS ROWS`. A terminal of the wrong size is of use all the same.
    async fn resize(&self, exec: &str, size: &str) {
        let mut numbers = size.split(' ').map(|field| field.parse::<u64>().unwrap_or(0));
        let (Some(width @ 1..=MAX_DIMENSION), Some(height @ 1..=MAX_DIMENSION)) =
            (numbers.next(), numbers.next())
        else {
            return;
        };
        let path = format!("/exec/{exec}/resize?h={height}&w={width}");
        let _ = self.send(Method::POST, &path, &Value::Null, false).await;
    }

    /// How the shell has ended, in words.
    async fn exit_message(&self, exec: &str) -> String {
        let path = format!("/exec/{exec}/json");
        let inspect = match self.send(Method::GET, &path, &Value::Null, false).await {
            Ok(response) => read_json(response).await.unwrap_or_default(),
            Err(error) => return error.to_string(),
        };
        match inspect["ExitCode"].as_i64() {
            Some(code) => format!("the shell has ended with {code}"),
            None => "the connection to the container was lost".to_owned(),
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        is_stream: bool,
    ) -> Result<Response<Incoming>, TerminalError> {
        let text = if body.is_null() { String::new() } else { body.to_string() };
        let mut request = Request::builder().method(method).uri(path).header(HOST, "node");
        request = request.header(CONTENT_TYPE, "application/json");
        if is_stream {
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
        let message =
            error["message"].as_str().unwrap_or("the engine has refused it without a reason");
        Err(TerminalError::Rejected(message.to_owned()))
    }
}

async fn read_json(response: Response<Incoming>) -> Result<Value, TerminalError> {
    let body = response.into_body().collect().await.map_err(|_| TerminalError::ConnectionLost)?;
    Ok(serde_json::from_slice(&body.to_bytes()).unwrap_or_default())
}
