//! Imports a root filesystem tar archive as a single-layer image.

use std::io::Read;
use std::time::Duration;

use swarm_http_client::{Client, Options};
use tokio::io::AsyncRead;
use tokio::task::spawn_blocking;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::blobs::MAX_BLOB_SIZE;
use super::compression::{self, Compression};
use super::config::{ConfigFile, History, RootFs};
use super::digest::HashingReader;
use super::error::{ImageError, IoContext, Result};
use super::manifest::{Descriptor, Image, Platform};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

/// Connect and read timeout for downloading an archive.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

impl ImageStore {
    /// Imports a root filesystem archive, optionally compressed in any common format.
    pub async fn import(
        &self,
        rootfs_tar: impl Read + Send + 'static,
        new_image: NewImage,
    ) -> Result<Image> {
        let names = new_image.names()?;

        let inner = self.inner.clone();
        let names_copy = names.clone();
        let image = spawn_blocking(move || {
            let digest = inner.import(rootfs_tar, new_image)?;
            inner.verify_complete(&digest, &names_copy)
        })
        .await??;

        // Unpack immediately to verify that the input is an archive.
        self.unpack_and_tag(&image, names).await
    }

    /// Like [`Self::import`], but reads from an asynchronous stream.
    pub async fn import_stream(
        &self,
        rootfs_tar: impl AsyncRead + Send + Unpin + 'static,
        new_image: NewImage,
    ) -> Result<Image> {
        self.import(SyncIoBridge::new(rootfs_tar), new_image).await
    }

    /// Like [`Self::import`], but downloads the archive from an HTTP or HTTPS URL.
    pub async fn import_url(&self, url: &str, new_image: NewImage) -> Result<Image> {
        let failed = |error: swarm_http_client::Error| ImageError::Download(error.to_string());
        let client = Client::new(url, Options::download(IDLE_TIMEOUT)).map_err(failed)?;
        let response = client.get(url).send().await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(ImageError::Download(format!("HTTP status {}", response.status())));
        }

        let chunks = response.into_body(MAX_BLOB_SIZE).into_io_stream();
        self.import_stream(StreamReader::new(chunks), new_image).await
    }
}

impl Inner {
    /// Stores the layer, config and manifest, and returns the manifest digest. Does not add the
    /// image to the catalog.
    fn import(&self, rootfs_tar: impl Read, new_image: NewImage) -> Result<String> {
        let context = || "read the imported archive".to_owned();
        let archive = compression::to_layer_format(rootfs_tar).context(context)?;
        let staged = self.blobs.stage(archive, "the imported archive")?;
        let (layer, size) = self.blobs.commit(staged)?;

        let (file, _) = self.blobs.open_blob(&layer)?;
        let (decoded, compression_format) = compression::decompress(file).context(context)?;
        let diff_id = match compression_format {
            Compression::None => layer.clone(),
            _ => HashingReader::new(decoded, MAX_BLOB_SIZE).finish().context(context)?.0,
        };

        let step = History {
            created: new_image.created.clone(),
            comment: new_image.origin.comment.clone(),
            ..History::default()
        };
        // Omit an empty history entry, which would only change the digest.
        let history = if step == History::default() { Vec::new() } else { vec![step] };

        let platform = new_image.platform.unwrap_or_else(Platform::host);
        let config = ConfigFile {
            architecture: platform.architecture,
            os: platform.os,
            variant: platform.variant,
            created: new_image.created,
            config: new_image.config,
            rootfs: RootFs { kind: "layers".to_owned(), diff_ids: vec![diff_id] },
            history,
        };
        let layers = vec![Descriptor::new(compression_format.layer_media_type(), layer, size)];
        Ok(self.store_documents(&config, &new_image.origin, layers)?.0)
    }
}
