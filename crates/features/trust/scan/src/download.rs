//! Downloads the vulnerability database. The daemon does it, so that Grype needs no network access.

use std::time::{Duration, SystemTime};

use futures::StreamExt;
use serde::Deserialize;
use swarm_api::{ScanDatabase, ScannerFile, time};
use swarm_http_client::{Client, Options, Response, Url};

use crate::database::{SCHEMA, check_build_time, parse_time};
use crate::error::{DownloadError, Result, ScanError};
use crate::files::{FileStore, MAX_FILE_SIZE};

/// Timeout for connecting and for each read.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for a complete download.
const TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum size of `latest.json` in bytes.
const MAX_LISTING_SIZE: u64 = 1 << 20;

/// Content of `latest.json`.
#[derive(Deserialize)]
struct Listing {
    built: String,
    /// Path of the archive, relative to the listing.
    path: String,
    checksum: String,
}

impl FileStore {
    /// Stores the latest database archive at `url`. Returns `None` if it is not newer than
    /// `current`.
    pub async fn download_database(
        &self,
        url: &str,
        current: Option<&ScanDatabase>,
    ) -> Result<Option<ScannerFile>> {
        let failed = |reason| ScanError::Download { url: url.to_owned(), reason };

        let listing_url = listing_url(url).ok_or_else(|| failed(DownloadError::InvalidUrl))?;
        let client = Client::new(url, Options::download(IDLE_TIMEOUT))
            .map_err(|error| failed(error.into()))?;
        let listing = get_listing(&client, listing_url.clone()).await.map_err(failed)?;

        let built_at =
            parse_time(&listing.built).ok_or_else(|| failed(DownloadError::InvalidBuildTime))?;
        check_build_time(built_at, SystemTime::now())?;
        let current = current.and_then(|database| database.built_at.as_ref());
        if current.is_some_and(|current| time::to_nanos(current) >= built_at) {
            return Ok(None);
        }

        let file = self.store_archive(&client, &listing_url, &listing).await.map_err(failed)?;
        Ok(Some(file))
    }

    /// Downloads the archive that `listing` names, and verifies its checksum.
    async fn store_archive(
        &self,
        client: &Client,
        listing_url: &Url,
        listing: &Listing,
    ) -> Result<ScannerFile, DownloadError> {
        let url = archive_url(listing_url, &listing.path).ok_or(DownloadError::InvalidPath)?;
        let archive = get(client, url).await?.into_body(MAX_FILE_SIZE).into_io_stream().boxed();

        let file =
            self.store(archive).await.map_err(|error| DownloadError::Store(Box::new(error)))?;
        if file.digest != listing.checksum {
            return Err(DownloadError::ChecksumMismatch);
        }
        Ok(file)
    }
}

/// Returns the URL of the listing. As in Grype, `url` is that URL or the root of a mirror.
fn listing_url(url: &str) -> Option<Url> {
    if url.ends_with(".json") {
        return url.parse().ok();
    }
    format!("{}/v{SCHEMA}/latest.json", url.trim_end_matches('/')).parse().ok()
}

/// Resolves the path in a listing. It contains colons, which must not be parsed as the end of a
/// scheme.
fn archive_url(listing_url: &Url, path: &str) -> Option<Url> {
    listing_url.join(&format!("./{}", path.trim_start_matches('/'))).ok()
}

async fn get_listing(client: &Client, url: Url) -> Result<Listing, DownloadError> {
    let body = get(client, url).await?.bytes(MAX_LISTING_SIZE).await?;
    serde_json::from_slice(&body).map_err(DownloadError::InvalidListing)
}

async fn get(client: &Client, url: Url) -> Result<Response, DownloadError> {
    let response = client.get(url).timeout(TIMEOUT).send().await?;
    if !response.status().is_success() {
        return Err(DownloadError::Status(response.status()));
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    const ARCHIVE: &str = "vulnerability-db_v6.1.4_2024-12-01T00:00:00Z.tar.zst";
    /// SHA-256 of `abc`.
    const CHECKSUM: &str =
        "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    /// Serves a mirror whose archive has this content, and returns its URL.
    async fn mirror(archive: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/databases/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            loop {
                let (mut connection, _) = listener.accept().await.unwrap();
                let mut lines = BufReader::new(&mut connection).lines();
                let request = lines.next_line().await.unwrap().unwrap();
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                let built = "2024-12-01T00:00:00Z";
                let listing =
                    format!(r#"{{"built":"{built}","path":"{ARCHIVE}","checksum":"{CHECKSUM}"}}"#);
                let path = request.split(' ').nth(1).unwrap().strip_prefix("/databases/v6/");
                let (status, body) = match path {
                    Some("latest.json") => (200, listing.as_str()),
                    Some(ARCHIVE) => (200, archive),
                    _ => (404, ""),
                };
                let response = format!("HTTP/1.0 {status} X\r\n\r\n{body}");
                connection.write_all(response.as_bytes()).await.unwrap();
            }
        });
        url
    }

    #[tokio::test]
    async fn downloads_only_newer_archives_with_the_listed_checksum() {
        let dir = tempfile::tempdir().unwrap();
        let store = FileStore::new(dir.path().to_owned());
        let built = |text| ScanDatabase {
            built_at: parse_time(text).map(time::from_nanos),
            ..Default::default()
        };
        let (older, same) = (built("2024-11-30T00:00:00Z"), built("2024-12-01T00:00:00Z"));
        let url = mirror("abc").await;
        let file = store.download_database(&url, Some(&older)).await.unwrap().unwrap();
        assert_eq!(file.digest, CHECKSUM);
        assert_eq!(store.download_database(&url, Some(&same)).await.unwrap(), None);
        let error = store.download_database(&format!("{url}x"), None).await.unwrap_err();
        assert!(error.to_string().contains("HTTP status 404"), "{error}");
        let error = store.download_database(&mirror("abd").await, None).await.unwrap_err();
        assert!(error.to_string().contains("does not match the checksum"), "{error}");
    }
}
