//! `POST /containers/{id}/attach`: streams a container's logs and live output, and forwards its stdin.

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::response::Response;
use futures::{Stream, StreamExt, stream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_api::detach_keys::DetachKeys;
use swarm_engine::{
    Attachment, ContainerState, Engine, LogOptions, LogStream, Output, SessionInput,
};
use swarm_standalone::host_config::ContainerSettings;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, split};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::find;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::hijack::UpgradeRequest;
use crate::logs::LogFormat;
use crate::query::Query;
use crate::route::Path;
use crate::version::Version;

/// Size of the stdin buffer in bytes.
const STDIN_BUFFER_SIZE: usize = 16 << 10;

/// Stream options of an attach request.
#[derive(Clone)]
struct AttachOptions {
    stdin: bool,
    stdout: bool,
    stderr: bool,
    format: LogFormat,
    /// Detach key sequence. Set only if the container has a TTY.
    detach_keys: Option<DetachKeys>,
}

/// Attaches to a container's standard streams.
pub async fn attach(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
    mut request: Request,
) -> Result<Response> {
    let container = find(&api, &id)?;
    let (follow, include_logs) = (query.flag("stream"), query.flag("logs"));
    if !follow && !include_logs {
        return Err(Error::invalid("Either the stream or logs parameter must be true"));
    }
    let has_tty = container.spec().tty;
    let keys = DetachKeys::parse(query.get("detachKeys"));
    let keys = keys.map_err(|error| Error::invalid(error.to_string()))?;
    let options = AttachOptions {
        stdin: query.flag("stdin") && container.spec().stdin,
        stdout: query.flag("stdout"),
        stderr: query.flag("stderr"),
        format: LogFormat::new(has_tty, version),
        detach_keys: has_tty.then_some(keys),
    };
    // Attach before responding, because the client may start the container as soon as it receives the response.
    let attachment = if follow { Some(api.engine().attach(&container.id).await?) } else { None };
    let logs = log_frames(&api, &container, &options, include_logs)?;
    api.emit_container_event(&container, "attach", &[]);
    match UpgradeRequest::from_request(&mut request) {
        None => {
            let frames =
                logs.chain(stream::once(output_frames(attachment, options.clone())).flatten());
            Ok(options.format.response_with_body(api.stream_body(frames)))
        }
        Some(upgrade) => {
            let content_type = options.format.content_type();
            let session = AttachSession { engine: api.engine().clone(), container, options };
            Ok(upgrade
                .accept_raw_stream(content_type, |client| session.run(client, logs, attachment)))
        }
    }
}

/// Returns the container's existing log output as frames.
fn log_frames(
    api: &Api,
    container: &ContainerState,
    attach_options: &AttachOptions,
    include_logs: bool,
) -> Result<impl Stream<Item = Bytes> + Send + use<>> {
    let (stdout, stderr) =
        (attach_options.stdout && include_logs, attach_options.stderr && include_logs);
    let options = LogOptions { stdout, stderr, ..LogOptions::default() };
    let (lines, format) = (api.engine().logs(&container.id, options)?, attach_options.format);
    Ok(lines.filter_map(move |line| {
        let frame = line.ok().filter(|_| include_logs).map(|line| {
            let line_ending: &[u8] = if line.partial { b"" } else { b"\n" };
            encode_frame(format, line.stream, &[&line.data, line_ending])
        });
        std::future::ready(frame)
    }))
}

fn encode_frame(format: LogFormat, stream: LogStream, parts: &[&[u8]]) -> Bytes {
    let mut frame = Vec::new();
    format.write_frame(&mut frame, if stream == LogStream::Stderr { 2 } else { 1 }, parts);
    frame.into()
}

/// Waits for the container to start and streams its output as frames.
async fn output_frames(
    attachment: Option<Attachment>,
    options: AttachOptions,
) -> impl Stream<Item = Bytes> + Send {
    let streams = match attachment {
        Some(attachment) => attachment.wait_for_start().await,
        None => None,
    };
    stream::unfold((streams, options), |(mut streams, options)| async move {
        let (output, _) = streams.as_mut()?;
        let frame = options.next_frame(output).await?;
        Some((frame, (streams, options)))
    })
}

impl AttachOptions {
    /// Returns the next frame from a selected stream.
    async fn next_frame(&self, output: &mut Output) -> Option<Bytes> {
        loop {
            let (stream, bytes) = output.next().await?;
            let is_selected = if stream == LogStream::Stderr { self.stderr } else { self.stdout };
            if is_selected {
                return Some(encode_frame(self.format, stream, &[&bytes]));
            }
        }
    }
}

/// A bidirectional attach session over a hijacked connection.
struct AttachSession {
    engine: Engine,
    container: ContainerState,
    options: AttachOptions,
}

impl AttachSession {
    /// Sends the existing logs, then forwards live streams until the container exits or the client detaches.
    async fn run(
        self,
        client: TokioIo<Upgraded>,
        logs: impl Stream<Item = Bytes> + Send,
        attachment: Option<Attachment>,
    ) {
        let (reader, mut writer) = split(client);
        let mut logs = std::pin::pin!(logs);
        while let Some(frame) = logs.next().await {
            if writer.write_all(&frame).await.is_err() {
                return;
            }
        }
        let streams = match attachment {
            Some(attachment) => attachment.wait_for_start().await,
            None => None,
        };
        if let Some((mut output, input)) = streams {
            let detached = CancellationToken::new();
            let input_task = self.forward_input(reader, input, detached.clone());
            let _input_task = AbortOnDropHandle::new(tokio::spawn(input_task));
            while let Some(Some(frame)) =
                detached.run_until_cancelled(self.options.next_frame(&mut output)).await
            {
                if writer.write_all(&frame).await.is_err() || writer.flush().await.is_err() {
                    return;
                }
            }
        }
        let _ = writer.shutdown().await;
    }

    /// Forwards the client's input to the container. With `StdinOnce`, also closes the container's stdin at EOF.
    fn forward_input(
        &self,
        mut reader: ReadHalf<TokioIo<Upgraded>>,
        mut input: SessionInput,
        detached: CancellationToken,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (engine, id) = (self.engine.clone(), self.container.id.clone());
        let AttachOptions { stdin, mut detach_keys, .. } = self.options.clone();
        let stdin_once = stdin && ContainerSettings::from_container(&self.container).stdin_once;
        async move {
            let mut buffer = vec![0; STDIN_BUFFER_SIZE];
            while let Ok(count @ 1..) = reader.read(&mut buffer).await {
                let data = &buffer[..count];
                match &mut detach_keys {
                    _ if !stdin => {}
                    None => input.write(data).await,
                    Some(keys) => match keys.filter(data) {
                        Some(filtered) => input.write(&filtered).await,
                        None => return detached.cancel(),
                    },
                }
            }
            input.close();
            if stdin_once {
                // Fails if the container has already exited.
                let _ = engine.close_stdin(&id).await;
            }
        }
    }
}
