//! `POST /containers/{id}/attach`: streams a container's logs and live output, and forwards its
//! stdin.

mod session;
pub mod websocket;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use swarm_api::text::sanitize;
use swarm_engine::{Attachment, ContainerState, LogOptions, LogStream, Output};
use swarm_spec::detach_keys::DetachKeys;

use self::session::Session;
use super::find;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::hijack::{Hangup, UpgradeRequest};
use crate::logs::LogFormat;
use crate::query::Query;
use crate::route::Path;
use crate::version::Version;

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

impl AttachOptions {
    fn parse(query: &Query, container: &ContainerState, format: LogFormat) -> Result<Self> {
        let keys = DetachKeys::parse(query.get("detachKeys"));
        let keys = keys.map_err(|error| Error::invalid(error.to_string()))?;
        Ok(Self {
            stdin: query.flag("stdin") && container.spec().stdin,
            stdout: query.flag("stdout"),
            stderr: query.flag("stderr"),
            format,
            detach_keys: container.spec().tty.then_some(keys),
        })
    }
}

/// The output that a client has requested.
struct Sources {
    /// Frames of the existing log.
    logs: BoxStream<'static, Bytes>,
    /// The live streams, unless the client requested only the log.
    attachment: Option<Attachment>,
}

/// Attaches to a container's standard streams. As in Docker, errors are plain text.
pub async fn attach(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> Response {
    try_attach(api, version, &id, &query, request).await.unwrap_or_else(|error| {
        let headers = [(CONTENT_TYPE, LogFormat::new(true, version).content_type())];
        (error.status, headers, format!("{}\r\n", sanitize::error_message(&error))).into_response()
    })
}

async fn try_attach(
    api: Api,
    version: Version,
    id: &str,
    query: &Query,
    mut request: Request,
) -> Result<Response> {
    let container = find(&api, id)?;
    let format = LogFormat::new(container.spec().tty, version);
    let options = AttachOptions::parse(query, &container, format)?;
    let sources = open_sources(&api, &container, query, &options).await?;

    let Some(upgrade) = UpgradeRequest::from_request(&mut request) else {
        let live = stream::once(output_frames(sources.attachment, options)).flatten();
        return Ok(format.response_with_body(api.stream_body(sources.logs.chain(live))));
    };

    let hangup: Hangup = request.extensions_mut().remove().unwrap_or_default();
    let session = Session { api, container, options };
    Ok(upgrade.accept_raw_stream(format.content_type(), |client| {
        session.run(client, sources, hangup.wait())
    }))
}

/// Opens the requested output. Must be called before responding, because the client may start the
/// container as soon as it receives the response.
async fn open_sources(
    api: &Api,
    container: &ContainerState,
    query: &Query,
    options: &AttachOptions,
) -> Result<Sources> {
    if container.is_paused {
        let message =
            format!("container {} is paused, unpause the container before attach", container.name);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }
    if api.containers().is_restarting(container) {
        let name = &container.name;
        let message =
            format!("container {name} is restarting, wait until the container is running");
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    let attachment =
        if query.flag("stream") { Some(api.engine().attach(&container.id).await?) } else { None };

    let logs = log_frames(api, container, options, query.flag("logs"))?.boxed();
    api.emit_container_event(container, "attach", &[]);
    Ok(Sources { logs, attachment })
}

/// Returns the container's existing log output as frames.
fn log_frames(
    api: &Api,
    container: &ContainerState,
    attach_options: &AttachOptions,
    include_logs: bool,
) -> Result<impl Stream<Item = Bytes> + Send + use<>> {
    let options = LogOptions {
        stdout: attach_options.stdout && include_logs,
        stderr: attach_options.stderr && include_logs,
        ..LogOptions::default()
    };
    let lines = api.engine().logs(&container.id, options)?;

    let format = attach_options.format;
    Ok(lines.filter_map(move |line| {
        let frame = match line {
            Ok(line) if include_logs => {
                let line_ending: &[u8] = if line.partial { b"" } else { b"\n" };
                Some(encode_frame(format, line.stream, &[&line.data, line_ending]))
            }
            _ => None,
        };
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
