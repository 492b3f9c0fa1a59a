//! Starts exec processes and forwards their streams.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::stream;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_engine::{
    EngineError, LogStream, Session, SessionEvent, SessionInput, StreamOptions, TerminalSize,
};
use swarm_spec::detach_keys::DetachKeys;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, split};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::api::Api;
use crate::error::Result;
use crate::execs::Exec;
use crate::hijack::UpgradeRequest;
use crate::logs::LogFormat;

/// Size of the stdin buffer in bytes.
const STDIN_BUFFER_SIZE: usize = 16 << 10;
/// Maximum time to wait for the client to close the connection after the output has ended.
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);
/// Exit code of a command that fails to start for a reason other than a missing file.
const EXIT_START_FAILED: i32 = 126;
/// Exit code when the client disconnects, as if the process was terminated by SIGHUP.
const EXIT_SIGHUP: i32 = 129;

/// Starts the exec process. Marks the instance as exited if that fails.
async fn open_session(
    api: &Api,
    exec: &Exec,
    size: TerminalSize,
    detached: bool,
) -> Result<(Session, SessionInput), EngineError> {
    let config = &exec.config;
    let streams = StreamOptions {
        terminal: config.has_terminal.then_some(size),
        stdin: config.stdin && !detached,
        detached,
    };

    let result =
        api.engine().open_session(&config.container, config.command.clone(), streams).await;
    match &result {
        Ok((session, input)) => exec.set_process(session.pid(), input.terminal.clone()),
        Err(error) => exec.mark_exited(error.exit_code().unwrap_or(EXIT_START_FAILED)),
    }
    result
}

/// Starts the command and waits for it to exit in the background.
pub async fn start_detached(api: &Api, exec: Arc<Exec>, size: TerminalSize) -> Result<()> {
    exec.mark_running()?;
    let (session, _) = open_session(api, &exec, size, true).await?;
    tokio::spawn(wait_for_exit(session, exec));
    Ok(())
}

/// Waits for a detached command and records its exit code.
async fn wait_for_exit(mut session: Session, exec: Arc<Exec>) {
    let code = loop {
        match session.next().await {
            Ok(SessionEvent::Output(..)) => {}
            Ok(SessionEvent::Exited(status)) => break status.code,
            Err(_) => break EXIT_SIGHUP,
        }
    };
    exec.mark_exited(code);
}

/// Starts the command and attaches to its streams. Without a connection upgrade, the client
/// receives only the output.
pub async fn start_attached(
    api: &Api,
    exec: Arc<Exec>,
    size: TerminalSize,
    format: LogFormat,
    upgrade: Option<UpgradeRequest>,
) -> Result<Response> {
    exec.mark_running()?;

    let Some(upgrade) = upgrade else {
        let session = match open_session(api, &exec, size, !has_attached_streams(&exec)).await {
            Ok((session, _)) => session,
            Err(error) => {
                return Ok(format.response_with_body(Body::from(error_frame(format, &error))));
            }
        };

        let frames =
            stream::unfold(ExecOutput { session, exec, format }, |mut output| async move {
                let frame = output.next_frame().await?;
                Some((frame, output))
            });
        return Ok(format.response_with_body(api.stream_body(frames)));
    };

    let api = api.clone();
    let mut guard = UpgradeGuard(Some(exec));
    // The Docker SDK for Python drops data that arrives together with the response headers, so
    // start the command only after the headers are sent.
    Ok(upgrade.accept_raw_stream(format.content_type(), move |client| async move {
        let Some(exec) = guard.0.take() else { return };
        match open_session(&api, &exec, size, !has_attached_streams(&exec)).await {
            Ok((session, input)) => {
                forward_streams(client, ExecOutput { session, exec, format }, input).await
            }
            Err(error) => send_error(client, format, &error).await,
        }
    }))
}

/// Starts the command and upgrades the connection only if the start succeeds.
pub async fn start_before_upgrade(
    api: &Api,
    exec: Arc<Exec>,
    size: TerminalSize,
    format: LogFormat,
    upgrade: UpgradeRequest,
) -> Result<Response> {
    exec.mark_running()?;
    let (session, input) = open_session(api, &exec, size, !has_attached_streams(&exec)).await?;
    let mut guard = UpgradeGuard(Some(exec));
    Ok(upgrade.accept_raw_stream(format.content_type(), move |client| async move {
        let Some(exec) = guard.0.take() else { return };
        forward_streams(client, ExecOutput { session, exec, format }, input).await;
    }))
}

fn has_attached_streams(exec: &Exec) -> bool {
    exec.config.stdout || exec.config.stderr || exec.config.stdin
}

/// Guard for a started exec that is waiting for the connection upgrade. Marks the exec as exited if
/// the upgrade never completes.
struct UpgradeGuard(Option<Arc<Exec>>);

impl Drop for UpgradeGuard {
    fn drop(&mut self) {
        if let Some(exec) = self.0.take() {
            exec.mark_exited(EXIT_SIGHUP);
        }
    }
}

/// Formats a start error as output, with the prefix that tools match on. Clients print the stream
/// and then read the exit code, whereas an HTTP error would abort them.
fn error_frame(format: LogFormat, error: &EngineError) -> Vec<u8> {
    let message = format!("OCI runtime exec failed: {}\r\n", error.short_message());
    let mut frame = Vec::new();
    format.write_frame(&mut frame, 1, &[message.as_bytes()]);
    frame
}

async fn send_error(mut client: TokioIo<Upgraded>, format: LogFormat, error: &EngineError) {
    let _ = client.write_all(&error_frame(format, error)).await;
    let _ = client.shutdown().await;
    let _ = timeout(LINGER_TIMEOUT, tokio::io::copy(&mut client, &mut tokio::io::sink())).await;
}

/// Framed output of an exec process.
struct ExecOutput {
    session: Session,
    exec: Arc<Exec>,
    format: LogFormat,
}

impl ExecOutput {
    /// Returns the next frame, or `None` after the process has exited and its exit code is
    /// recorded.
    async fn next_frame(&mut self) -> Option<Bytes> {
        loop {
            let (stream, bytes) = match self.session.next().await {
                Ok(SessionEvent::Output(LogStream::Stderr, bytes)) => (2, bytes),
                Ok(SessionEvent::Output(_, bytes)) => (1, bytes),
                Ok(SessionEvent::Exited(status)) => {
                    self.exec.mark_exited(status.code);
                    return None;
                }
                Err(_) => {
                    self.exec.mark_exited(EXIT_SIGHUP);
                    return None;
                }
            };

            let config = &self.exec.config;
            if config.has_terminal
                || (stream == 1 && config.stdout)
                || (stream == 2 && config.stderr)
            {
                let mut frame = Vec::new();
                self.format.write_frame(&mut frame, stream, &[&bytes]);
                return Some(frame.into());
            }
        }
    }
}

/// Forwards the streams until the command exits or the client disconnects or detaches.
async fn forward_streams(client: TokioIo<Upgraded>, mut output: ExecOutput, input: SessionInput) {
    let (reader, mut writer) = split(client);
    let detached = CancellationToken::new();
    let disconnected = CancellationToken::new();
    let config = &output.exec.config;
    let keys = (config.has_terminal && config.stdin).then(|| config.parsed_detach_keys.clone());
    let input_task =
        tokio::spawn(forward_input(reader, input, keys, detached.clone(), disconnected.clone()));
    let input_task = AbortOnDropHandle::new(input_task);

    loop {
        let frame = tokio::select! {
            frame = output.next_frame() => frame,
            () = disconnected.cancelled() => {
                output.exec.mark_exited(EXIT_SIGHUP);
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
            output.exec.mark_exited(EXIT_SIGHUP);
            return;
        }
    }

    let _ = writer.shutdown().await;
    drop(output);
    // Closing a socket with unread input resets the connection, which fails the client and can
    // discard the end of the output.
    let _ = timeout(LINGER_TIMEOUT, input_task).await;
}

/// Forwards the client's input. EOF closes only stdin, because clients without input send EOF
/// immediately. A read error, before or after EOF, cancels `disconnected`.
async fn forward_input(
    mut reader: ReadHalf<TokioIo<Upgraded>>,
    input: SessionInput,
    mut keys: Option<DetachKeys>,
    detached: CancellationToken,
    disconnected: CancellationToken,
) {
    let mut buffer = vec![0; STDIN_BUFFER_SIZE];
    // `None` after the first EOF.
    let mut input = Some(input);

    loop {
        let data = match reader.read(&mut buffer).await {
            Ok(0) => match input.take() {
                Some(mut input) => {
                    input.close();
                    continue;
                }
                // This is the second EOF. Most transports cannot report a disconnect after a
                // half-close, so stop reading.
                None => return,
            },
            Ok(count) => &buffer[..count],
            Err(_) => return disconnected.cancel(),
        };

        let filtered = match &mut keys {
            None => Some(data.to_vec()),
            Some(keys) => keys.filter(data),
        };
        let Some(filtered) = filtered else { return detached.cancel() };
        if let Some(input) = &mut input {
            input.write(&filtered).await;
        }
    }
}
