//! Downloads URL sources for `ADD`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{Context, SHA256};
use swarm_http_client::header::LAST_MODIFIED;
use swarm_http_client::{Client, Options, Response};
use swarm_image::ImageStore;
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufWriter};
use tokio::task::spawn_blocking;

use crate::error::{BuildError, Result};

/// Maximum download size in bytes.
const MAX_DOWNLOAD_SIZE: u64 = 32 << 30;
/// Connect and read timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of bytes written between disk space checks.
const DISK_CHECK_INTERVAL: u64 = 64 << 20;
/// Size of the write buffer. Each write of the buffer runs on the blocking thread pool.
const WRITE_BUFFER_SIZE: usize = 1 << 20;
/// File name used if the URL has none.
const FALLBACK_FILE_NAME: &str = "__unnamed__";

/// Returns whether a source is an HTTP(S) URL.
pub fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

/// Downloads a file into `dir`, which must be on the image store's filesystem, and returns the file
/// name.
pub async fn fetch(
    images: &ImageStore,
    url: &str,
    checksum: Option<&str>,
    dir: &Path,
) -> Result<String> {
    let fetch_error =
        |reason: String| BuildError::Rejected(format!("failed to fetch {url}: {reason}"));
    let http_error = |error: swarm_http_client::Error| fetch_error(error.to_string());

    let client = Client::new(url, Options::download(IDLE_TIMEOUT)).map_err(http_error)?;
    let response = client.get(url).send().await.map_err(http_error)?;
    if !response.status().is_success() {
        return Err(fetch_error(format!("unexpected HTTP status {}", response.status())));
    }

    let name = file_name(url);
    let path = dir.join(&name);
    let context = || format!("write {name}");
    let modified = last_modified(&response);
    let file = File::create_new(&path).await.map_err(BuildError::io(context()))?;
    let mut file = BufWriter::with_capacity(WRITE_BUFFER_SIZE, file);

    let mut digest = Context::new(&SHA256);
    let mut length = 0;
    let mut next_check = 0;
    let mut body = response.into_body(MAX_DOWNLOAD_SIZE);
    while let Some(chunk) = body.chunk().await.map_err(http_error)? {
        length += chunk.len() as u64;
        if length >= next_check {
            let images = images.clone();
            spawn_blocking(move || images.check_disk_space()).await??;
            next_check = length + DISK_CHECK_INTERVAL;
        }
        digest.update(&chunk);
        file.write_all(&chunk).await.map_err(BuildError::io(context()))?;
    }

    let actual = format!("sha256:{}", hex::encode(digest.finish()));
    if let Some(expected) = checksum
        && expected != actual
    {
        return Err(fetch_error(format!("digest mismatch: expected {expected}, got {actual}")));
    }

    finish(file, modified).await.map_err(BuildError::io(context()))?;
    Ok(name)
}

/// Writes the buffered data, then sets the mode and modification time.
async fn finish(mut file: BufWriter<File>, modified: SystemTime) -> std::io::Result<()> {
    file.flush().await?;
    let file = file.into_inner().into_std().await;
    spawn_blocking(move || {
        file.set_permissions(Permissions::from_mode(0o600))?;
        file.set_modified(modified)
    })
    .await?
}

/// Returns the last path segment of a URL.
fn file_name(url: &str) -> String {
    let path = url.split(['?', '#']).next().unwrap_or_default();
    let path = path.split_once("://").map_or(path, |(_, rest)| rest);
    let name = path.split_once('/').and_then(|(_, path)| path.rsplit('/').next());
    match name {
        Some(name) if !["", ".", ".."].contains(&name) && name.len() <= 255 => name.to_owned(),
        _ => FALLBACK_FILE_NAME.to_owned(),
    }
}

fn last_modified(response: &Response) -> SystemTime {
    let header = response.headers().get(LAST_MODIFIED);
    let text = header.and_then(|value| value.to_str().ok());
    let time = text.and_then(|text| jiff::fmt::rfc2822::parse(text).ok());
    let seconds = time.and_then(|time| u64::try_from(time.timestamp().as_second()).ok());
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_is_last_url_segment() {
        for (url, expected) in [
            ("https://a.example/x/y.tar.gz?z=1#a", "y.tar.gz"),
            ("http://a.example/x/", FALLBACK_FILE_NAME),
            ("http://a.example", FALLBACK_FILE_NAME),
            ("http://a.example/..", FALLBACK_FILE_NAME),
        ] {
            assert_eq!(file_name(url), expected);
        }
    }
}
