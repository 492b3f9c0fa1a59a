//! Starts a command, and passes its streams on.

use std::sync::Arc;

use axum::body::Bytes;
use axum::response::Response;
use futures::stream;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_api::detach_keys::DetachKeys;
use swarm_engine::{
    EngineError, LogStream, Session, SessionEvent, SessionInput, Streams, TerminalSize,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, split};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::error::Result;
use crate::execs::Exec;
use crate::hijack::UpgradeRequest;
use crate::logs::LogFormat;

/// Bytes of input that are passed on at once.
const STDIN_BUFFER_SIZE: usize = 16 << 10;
/// Exit code of a command that could not be started, whatever the reason, as clients of Docker know it.
const EXIT_START_FAILED: i32 = 126;
/// Exit code of a command whose client has gone: that of a process that a closed terminal ends.
const EXIT_SIGHUP: i32 = 129;

async fn open_session(
    api: &Api,
    exec: &Exec,
    size: TerminalSize,
    detached: bool,
) -> Result<(Session, SessionInput), EngineError> {
    let config = &exec.config;
    let streams = Streams {
        terminal: config.has_terminal.then_some(size),
        stdin: config.stdin && !detached,
        detached,
    };
    let result =
        api.engine().open_session(&config.container, config.command.clone(), streams).await;
    match &result {
        Ok((_, input)) => exec.set_terminal(input.terminal.clone()),
        Err(_) => exec.finish(EXIT_START_FAILED),
    }
    result
}

/// Starts the command, and waits for its end in the background.
pub async fn start_detached(api: &Api, exec: Arc<Exec>, size: TerminalSize) -> Result<()> {
    exec.start()?;
    let (session, _) = open_session(api, &exec, size, true).await?;
    tokio::spawn(wait_for_exit(session, exec));
    Ok(())
}

/// Notes the exit code of a command that nobody listens to.
async fn wait_for_exit(mut session: Session, exec: Arc<Exec>) {
    let code = loop {
        match session.next().await {
            Ok(SessionEvent::Output(..)) => {}
            Ok(SessionEvent::Exited(status)) => break status.code,
            Err(_) => break EXIT_SIGHUP,
        }
    };
    exec.finish(code);
}

/// Starts the command, and answers with its streams. Clients that ask for no upgrade get its output alone.
pub async fn start_attached(
    api: &Api,
    exec: Arc<Exec>,
    size: TerminalSize,
    framing: LogFormat,
    upgrade: Option<UpgradeRequest>,
) -> Result<Response> {
    exec.start()?;
    let Some(upgrade) = upgrade else {
        let session = open_session(api, &exec, size, !has_attached_streams(&exec)).await?.0;
        let frames = stream::unfold(Output { session, exec, framing }, |mut output| async move {
            let frame = output.next().await?;
            Some((frame, output))
        });
        return Ok(framing.response_with_body(api.stream(frames)));
    };
    let (api, mut guard) = (api.clone(), StartedExec(Some(exec)));
    // Docker's Python library loses what comes together with the answer's head: the command starts after it.
    Ok(upgrade.accept(framing.content_type(), move |client| async move {
        let Some(exec) = guard.0.take() else { return };
        match open_session(&api, &exec, size, !has_attached_streams(&exec)).await {
            Ok((session, input)) => {
                forward_streams(client, Output { session, exec, framing }, input).await
            }
            Err(error) => send_error(client, framing, &error).await,
        }
    }))
}

/// Starts the command, and answers with its streams if it runs.
pub async fn start_then_attach(
    api: &Api,
    exec: Arc<Exec>,
    size: TerminalSize,
    framing: LogFormat,
    upgrade: UpgradeRequest,
) -> Result<Response> {
    exec.start()?;
    let (session, input) = open_session(api, &exec, size, !has_attached_streams(&exec)).await?;
    let mut guard = StartedExec(Some(exec));
    Ok(upgrade.accept(framing.content_type(), move |client| async move {
        let Some(exec) = guard.0.take() else { return };
        forward_streams(client, Output { session, exec, framing }, input).await;
    }))
}

fn has_attached_streams(exec: &Exec) -> bool {
    exec.config.stdout || exec.config.stderr || exec.config.stdin
}

/// A command that was begun for a client whose connection is not ready yet. Without one it has ended.
struct StartedExec(Option<Arc<Exec>>);

impl Drop for StartedExec {
    fn drop(&mut self) {
        if let Some(exec) = self.0.take() {
            exec.finish(EXIT_SIGHUP);
        }
    }
}

/// Says on the stream why there is none: clients show what comes there, and of another answer only its status.
async fn send_error(mut client: TokioIo<Upgraded>, framing: LogFormat, error: &EngineError) {
    let mut frame = Vec::new();
    framing.write_frame(&mut frame, 1, &[error.to_string().as_bytes(), b"\r\n"]);
    let _ = client.write_all(&frame).await;
    let _ = client.shutdown().await;
}

/// What a command writes, as frames.
struct Output {
    session: Session,
    exec: Arc<Exec>,
    framing: LogFormat,
}

impl Output {
    /// The next frame. `None` after the end, when the exit code is known to whoever asks.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let (stream, bytes) = match self.session.next().await {
                Ok(SessionEvent::Output(LogStream::Stderr, bytes)) => (2, bytes),
                Ok(SessionEvent::Output(_, bytes)) => (1, bytes),
                Ok(SessionEvent::Exited(status)) => {
                    self.exec.finish(status.code);
                    return None;
                }
                Err(_) => {
                    self.exec.finish(EXIT_SIGHUP);
                    return None;
                }
            };
            let config = &self.exec.config;
            if config.has_terminal
                || (stream == 1 && config.stdout)
                || (stream == 2 && config.stderr)
            {
                let mut frame = Vec::new();
                self.framing.write_frame(&mut frame, stream, &[&bytes]);
                return Some(frame.into());
            }
        }
    }
}

/// Passes everything on until the command has ended, or its client has gone or left it.
async fn forward_streams(client: TokioIo<Upgraded>, mut output: Output, input: SessionInput) {
    let (reader, mut writer) = split(client);
    let (detached, disconnected) = (CancellationToken::new(), CancellationToken::new());
    let config = &output.exec.config;
    let keys = (config.has_terminal && config.stdin).then(|| config.keys.clone());
    let input_task =
        tokio::spawn(forward_input(reader, input, keys, detached.clone(), disconnected.clone()));
    let _input_task = AbortOnDropHandle::new(input_task);
    loop {
        let frame = tokio::select! {
            frame = output.next() => frame,
            () = disconnected.cancelled() => {
                output.exec.finish(EXIT_SIGHUP);
                return;
            }
            () = detached.cancelled() => {
                output.session.detach().await;
                let _ = writer.shutdown().await;
                return wait_for_exit(output.session, output.exec).await;
            }
        };
        let Some(frame) = frame else { break };
        if writer.write_all(&frame).await.is_err() || writer.flush().await.is_err() {
            output.exec.finish(EXIT_SIGHUP);
            return;
        }
    }
    let _ = writer.shutdown().await;
}

/// Passes on what the client sends. Its end is only that of the input: clients without one send it at once. A client whose
/// connection breaks off, then or later, is `gone`.
async fn forward_input(
    mut reader: ReadHalf<TokioIo<Upgraded>>,
    input: SessionInput,
    mut keys: Option<DetachKeys>,
    detached: CancellationToken,
    disconnected: CancellationToken,
) {
    let (mut buffer, mut input) = (vec![0; STDIN_BUFFER_SIZE], Some(input));
    loop {
        let data = match reader.read(&mut buffer).await {
            Ok(0) => match input.take() {
                Some(mut input) => {
                    input.close();
                    continue;
                }
                // Most connections do not tell more.
                None => return,
            },
            Ok(count) => &buffer[..count],
            Err(_) => return disconnected.cancel(),
        };
        let filtered = match &mut keys {
            None => Some(data.to_vec()),
            Some(keys) => keys.filter(data),
        };
        match (filtered, &mut input) {
            (Some(filtered), Some(input)) => input.write(&filtered).await,
            (Some(_), None) => {}
            (None, _) => return detached.cancel(),
        }
    }
}
