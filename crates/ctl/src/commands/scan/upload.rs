//! Uploads a program or a database archive to the leader.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use swarm_api::ScannerFile;
use swarm_api::image::scanner::CHUNK_SIZE;
use swarm_rpc::ScannerChunk;
use tokio::fs::File;
use tokio_util::io::ReaderStream;

use super::into_response;
use crate::client::Client;

/// A local file that is ready to be uploaded.
pub struct Upload<'a> {
    path: &'a Path,
    file: File,
    size_bytes: u64,
}

impl<'a> Upload<'a> {
    /// Opens a regular file.
    pub async fn open(path: &'a Path) -> Result<Self> {
        let context = || format!("failed to read {}", path.display());
        let metadata = tokio::fs::metadata(path).await.with_context(context)?;
        ensure!(metadata.is_file(), "{} is not a regular file", path.display());
        let file = File::open(path).await.with_context(context)?;
        Ok(Self { path, file, size_bytes: metadata.len() })
    }

    /// Sends the file.
    pub async fn send(self, client: &Client) -> Result<ScannerFile> {
        // A read error ends the stream, and is detected by the size.
        let chunks = ReaderStream::with_capacity(self.file, CHUNK_SIZE)
            .filter_map(|data| std::future::ready(data.ok()))
            .map(|data| ScannerChunk { data });
        let response = client.scanner().upload_scanner_file(chunks).await;
        let file = into_response(client, response).await?;

        let path = self.path.display();
        ensure!(
            file.size_bytes == self.size_bytes,
            "{path} changed or could not be read completely"
        );
        Ok(file)
    }
}
