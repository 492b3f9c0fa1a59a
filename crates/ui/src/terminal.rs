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
const CHUNK: usize = 16 << 10;
/// Most rows and columns of a terminal.
const LARGEST: u64 = 1000;
/// The best shell that the container has.
const SHELL: &str = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";
/// Longest text of a close frame (RFC 6455, section 5.5).
const CLOSE_MAX: usize = 123;

/// The container that a terminal is for.
#[derive(Debug, Clone)]
pub struct Place {
    pub node_id: String,
    pub container_id: String,
}

/// Runs a shell there until it or the browser ends.
pub async fn serve(mut socket: WebSocket, client: Client, place: Place) {
    let engine = Engine { client, node_id: place.node_id };
    let ended = match engine.start(&place.container_id).await {
        Ok((exec, stream)) => {
            engine.pass(&mut socket, &exec, stream).await;
            engine.outcome(&exec).await
        }
        Err(error) => error.to_string(),
    };
    close(socket, ended).await;
}

/// Ends the connection with a reason, which the page shows.
pub async fn close(mut socket: WebSocket, mut reason: String) {
    swarm_api::text::shorten(&mut reason, CLOSE_MAX);
    let frame = CloseFrame { code: axum::extract::ws::close_code::NORMAL, reason: reason.into() };
    // The browser may have gone first.
    let _ = socket.send(Message::Close(Some(frame))).await;
}

#[derive(Debug, thiserror::Error)]
enum TerminalError {
    #[error("{0}")]
    Refused(String),
    #[error("the connection to the container was lost")]
    Lost,
}

struct Engine {
    client: Client,
    node_id: String,
}

impl Engine {
    async fn start(&self, container: &str) -> Result<(String, TokioIo<Upgraded>), TerminalError> {
        let wanted = json!({
            "Cmd": ["/bin/sh", "-c", SHELL],
            "Env": ["TERM=xterm-256color"],
            "Tty": true,
            "AttachStdin": true,
            "AttachStdout": true,
            "AttachStderr": true,
        });
        let path = format!("/containers/{container}/exec");
        let made = read(self.ask(Method::POST, &path, &wanted, false).await?).await?;
        let exec = made["Id"].as_str().unwrap_or_default().to_owned();
        let start = json!({ "Detach": false, "Tty": true, "StartFirst": true });
        let path = format!("/exec/{exec}/start");
        let mut answer = self.ask(Method::POST, &path, &start, true).await?;
        let stream = hyper::upgrade::on(&mut answer).await.map_err(|_| TerminalError::Lost)?;
        Ok((exec, TokioIo::new(stream)))
    }

    /// Passes both ways on at the same time: a shell that writes much must not keep what is typed from it.
    async fn pass(&self, socket: &mut WebSocket, exec: &str, stream: TokioIo<Upgraded>) {
        let (mut output, mut input) = split(stream);
        let (mut shown, mut typed) = socket.split();
        let showing = async {
            let mut chunk = vec![0; CHUNK];
            while let Ok(read @ 1..) = output.read(&mut chunk).await {
                let data = Bytes::copy_from_slice(&chunk[..read]);
                if shown.send(Message::Binary(data)).await.is_err() {
                    return;
                }
            }
        };
        let typing = async {
            while let Some(Ok(message)) = typed.next().await {
                let is_over = match message {
                    Message::Binary(keys) => input.write_all(&keys).await.is_err(),
                    Message::Text(size) => {
                        self.resize(exec, size.as_str()).await;
                        false
                    }
                    Message::Ping(_) | Message::Pong(_) => false,
                    // The shell loses its terminal, and ends.
                    Message::Close(_) => true,
                };
                if is_over {
                    return;
                }
            }
        };
        tokio::select! {
            () = showing => {}
            () = typing => {}
        }
    }

    /// Takes `COLUMNS ROWS`. A terminal of the wrong size is of use all the same.
    async fn resize(&self, exec: &str, size: &str) {
        let mut numbers = size.split(' ').map(|word| word.parse::<u64>().unwrap_or(0));
        let (Some(width @ 1..=LARGEST), Some(height @ 1..=LARGEST)) =
            (numbers.next(), numbers.next())
        else {
            return;
        };
        let path = format!("/exec/{exec}/resize?h={height}&w={width}");
        let _ = self.ask(Method::POST, &path, &Value::Null, false).await;
    }

    /// How the shell has ended, in words.
    async fn outcome(&self, exec: &str) -> String {
        let path = format!("/exec/{exec}/json");
        let shown = match self.ask(Method::GET, &path, &Value::Null, false).await {
            Ok(answer) => read(answer).await.unwrap_or_default(),
            Err(error) => return error.to_string(),
        };
        match shown["ExitCode"].as_i64() {
            Some(code) => format!("the shell has ended with {code}"),
            None => "the connection to the container was lost".to_owned(),
        }
    }

    async fn ask(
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
        let request = request.body(Full::<Bytes>::from(text)).map_err(|_| TerminalError::Lost)?;
        let answer = match self.client.ask_engine(Some(&self.node_id), request).await {
            Ok(answer) => answer,
            Err(EngineError::Refused(status)) => {
                return Err(TerminalError::Refused(self.client.explain(status).await.to_string()));
            }
            Err(EngineError::Lost(_)) => return Err(TerminalError::Lost),
        };
        let status = answer.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(answer);
        }
        let told = read(answer).await.unwrap_or_default();
        let why = told["message"].as_str().unwrap_or("the engine has refused it without a reason");
        Err(TerminalError::Refused(why.to_owned()))
    }
}

async fn read(answer: Response<Incoming>) -> Result<Value, TerminalError> {
    let body = answer.into_body().collect().await.map_err(|_| TerminalError::Lost)?;
    Ok(serde_json::from_slice(&body.to_bytes()).unwrap_or_default())
}
