//! Copies files to and from running or stopped containers as tar archives, and lists filesystem
//! changes.

use std::io;
use std::path::PathBuf;
use std::pin::pin;

use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Json, Response};
use base64::Engine as _;
use futures::{StreamExt, stream};
use swarm_api::time::from_nanos;
use swarm_docker_types::container::{FilesystemChange, PathStat};
use swarm_docker_types::time::rfc3339;
use swarm_engine::wire::EXIT_NOT_FOUND;
use swarm_engine::{
    FileAction, FileInfo, LogStream, Session, SessionEvent, UnpackOptions, clean_path,
};

use super::{archive_input, find};
use crate::api::Api;
use crate::error::{Error, Result};
use crate::list::json_line;
use crate::query::Query;
use crate::route::Path;
use crate::routes::images::upload;

/// Response header with the metadata of the requested path.
const PATH_STAT_HEADER: HeaderName = HeaderName::from_static("x-docker-container-path-stat");
/// Maps stat(2) file types to Go `FileMode` bits: directory, symlink, block device, FIFO, socket
/// and character device.
const GO_FILE_TYPE_BITS: [(u32, u32); 6] = [
    (0o040_000, 1 << 31),
    (0o120_000, 1 << 27),
    (0o060_000, 1 << 26),
    (0o010_000, 1 << 25),
    (0o140_000, 1 << 24),
    (0o020_000, 1 << 26 | 1 << 21),
];

/// Maps the setuid, setgid and sticky bits to Go `FileMode` bits.
const GO_PERMISSION_BITS: [(u32, u32); 3] =
    [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// Returns whether the last component of `path` is `.`, which selects the content of a directory.
fn selects_content(path: &str) -> bool {
    path.trim_end_matches('/').rsplit('/').next() == Some(".")
}

/// Cleans a requested path. A trailing slash is kept, because it follows a symlink and requires a
/// directory.
fn container_path(path: &str) -> PathBuf {
    let cleaned = clean_path(path);
    if path.ends_with('/') || selects_content(path) { cleaned.join("") } else { cleaned }
}

fn path_param(query: &Query) -> Result<&str> {
    match query.get("path") {
        "" => Err(Error::invalid("bad parameter: path cannot be empty")),
        path => Ok(path),
    }
}

/// Waits for a file operation to finish and returns its output.
async fn collect_output(mut session: Session, container: &str, path: &str) -> Result<Vec<u8>> {
    let mut output = Vec::new();
    let mut stderr = Vec::new();
    let code = loop {
        match session.next().await? {
            SessionEvent::Output(LogStream::Stderr, bytes) => stderr.extend_from_slice(&bytes),
            SessionEvent::Output(_, bytes) => output.extend_from_slice(&bytes),
            SessionEvent::Exited(status) => break status.code,
        }
    };

    match code {
        0 => Ok(output),
        EXIT_NOT_FOUND => {
            let message = format!("Could not find the file {path} in container {container}");
            Err(Error::not_found(message))
        }
        _ => Err(Error::invalid(String::from_utf8_lossy(&stderr).trim_end())),
    }
}

/// Returns the metadata of `path` in a container.
async fn stat_path(api: &Api, id: &str, path: &str) -> Result<FileInfo> {
    let container = find(api, id)?;
    let action = FileAction::Describe { path: container_path(path) };
    let (session, _) = api.engine().start_file_operation(&container.id, action).await?;
    let output = collect_output(session, id, path).await?;
    serde_json::from_slice(&output).map_err(|error| Error::invalid(error.to_string()))
}

/// Encodes the value of the path stat header.
fn encode_stat(info: &FileInfo) -> String {
    let mut mode = info.mode & 0o777;
    for (file_type, go_bits) in GO_FILE_TYPE_BITS {
        if info.mode & 0o170_000 == file_type {
            mode |= go_bits;
        }
    }
    for (permission, go_bit) in GO_PERMISSION_BITS {
        if info.mode & permission != 0 {
            mode |= go_bit;
        }
    }

    let modified = rfc3339(Some(&from_nanos(info.modified.saturating_mul(1_000_000_000))));
    let stat = PathStat {
        name: info.name.clone(),
        size: info.size,
        mode,
        mtime: modified,
        link_target: info.link.clone(),
    };
    base64::engine::general_purpose::STANDARD.encode(json_line(&stat, ""))
}

/// `HEAD /containers/{id}/archive`
pub async fn head_archive(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let info = stat_path(&api, &id, path_param(&query)?).await?;
    Ok([(PATH_STAT_HEADER, encode_stat(&info))].into_response())
}

/// `GET /containers/{id}/archive`: returns a file or directory as a tar archive rooted at its base
/// name.
pub async fn get_archive(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let path = path_param(&query)?;
    let info = stat_path(&api, &id, path).await?;

    // A trailing `/.` selects the directory's contents, which clients rename on extraction.
    let default_name = if selects_content(path) { "." } else { &info.name };
    // The `name` parameter is an extension that sets the prefix of the archive entries.
    let name = query.get_all("name").first().copied().unwrap_or(default_name).to_owned();

    let archive =
        stream_archive(&api, &id, FileAction::Pack { path: container_path(path), name }).await?;
    api.emit_container_event(&find(&api, &id)?, "archive-path", &[("path", path)]);

    let headers =
        [(CONTENT_TYPE, "application/x-tar".to_owned()), (PATH_STAT_HEADER, encode_stat(&info))];
    Ok((headers, archive).into_response())
}

/// `GET /containers/{id}/export`: exports the container's filesystem.
pub async fn export(State(api): State<Api>, Path(id): Path<String>) -> Result<Response> {
    let archive = stream_archive(&api, &id, FileAction::Export).await?;
    api.emit_container_event(&find(&api, &id)?, "export", &[]);
    Ok(([(CONTENT_TYPE, "application/octet-stream")], archive).into_response())
}

/// Runs `action` and streams the resulting archive.
async fn stream_archive(api: &Api, id: &str, action: FileAction) -> Result<Body> {
    let container = find(api, id)?;
    let (mut session, _) = api.engine().start_file_operation(&container.id, action).await?;

    // Read the first chunk now, so that early errors are reported in the status code.
    let first = next_chunk(&mut session)
        .await
        .map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;

    let rest = stream::unfold(Some(session), |session| async move {
        let mut session = session?;
        match next_chunk(&mut session).await {
            Ok(bytes) => bytes.map(|bytes| (Ok(bytes), Some(session))),
            Err(error) => {
                // The headers are already sent, so aborting the body is the only remaining error
                // signal.
                tracing::warn!(%error, "failed to copy files from container");
                Some((Err(error), None))
            }
        }
    });
    Ok(Body::from_stream(stream::iter(first.map(Ok)).chain(rest)))
}

/// Returns the next chunk of an archive, or `None` at the end.
async fn next_chunk(session: &mut Session) -> io::Result<Option<Bytes>> {
    let mut stderr = String::new();
    loop {
        match session.next().await.map_err(io::Error::other)? {
            SessionEvent::Output(LogStream::Stderr, text) => {
                stderr.push_str(&String::from_utf8_lossy(&text));
            }
            SessionEvent::Output(_, bytes) => return Ok(Some(bytes)),
            SessionEvent::Exited(status) if status.code == 0 => return Ok(None),
            SessionEvent::Exited(_) => return Err(io::Error::other(stderr.trim_end().to_owned())),
        }
    }
}

/// `PUT /containers/{id}/archive`: extracts the request body into a directory.
pub async fn put_archive(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
    request: Request,
) -> Result<()> {
    let path = path_param(&query)?;
    if !stat_path(&api, &id, path).await?.is_dir {
        return Err(Error::invalid("extraction point is not a directory"));
    }

    let container = find(&api, &id)?;
    let user = &container.plan().user;
    let options = UnpackOptions {
        replace_types: !query.flag("noOverwriteDirNonDir"),
        owner: (query.flag("copyUIDGID") && !user.is_empty()).then(|| user.clone()),
    };
    let action = FileAction::Unpack { dir: container_path(path), keep_owners: true, options };
    let (session, input) = api.engine().start_file_operation(&container.id, action).await?;

    let extract = |archive| async {
        let mut output = pin!(collect_output(session, &id, path));
        tokio::select! {
            result = &mut output => result,
            sent = archive_input::send(archive, input) => {
                // The helper cannot tell a truncated archive from a complete one if it ends
                // between two entries, so a failed upload takes precedence over its result.
                let result = output.await;
                sent.map_err(|error| Error::invalid(error.to_string()))?;
                result
            }
        }
    };

    upload::receive(request.into_body(), |_| (), extract).await?;
    api.emit_container_event(&container, "extract-to-dir", &[("path", path)]);
    Ok(())
}

/// `GET /containers/{id}/changes`
pub async fn changes(
    State(api): State<Api>,
    Path(id): Path<String>,
) -> Result<Json<Vec<FilesystemChange>>> {
    let container = find(&api, &id)?;
    let changes = api.engine().changes(&container.id).await?;
    let entries = changes.iter().map(|change| FilesystemChange {
        path: change.path.to_string_lossy().into_owned(),
        kind: change.kind as u8,
    });
    Ok(Json(entries.collect()))
}
