//! Imports a root filesystem tar archive as a single-layer image.

use std::io::Read;

use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use super::blobs::MAX_BLOB_SIZE;
use super::compression::{self, Compression};
use super::config::{ConfigFile, History, RootFs};
use super::digest::HashingReader;
use super::error::{IoContext, Result};
use super::manifest::{Descriptor, Image, Platform};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

impl ImageStore {
    /// Imports a root filesystem archive, optionally compressed in any common format.
    pub async fn import(
        &self,
        rootfs_tar: impl Read + Send + 'static,
        new: NewImage,
    ) -> Result<Image> {
        let names = new.names()?;
        let (inner, task_names) = (self.inner.clone(), names.clone());
        let imported = super::blocking(move || {
            let digest = inner.import(rootfs_tar, new)?;
            inner.verify_complete(&digest, &task_names)
        });
        // Unpack immediately to verify that the input is an archive.
        self.unpack_and_tag(&imported.await?, names).await
    }

    /// Like [`Self::import`], but reads from an asynchronous stream.
    pub async fn import_stream(
        &self,
        rootfs_tar: impl AsyncRead + Send + Unpin + 'static,
        new: NewImage,
    ) -> Result<Image> {
        self.import(SyncIoBridge::new(rootfs_tar), new).await
    }
}

impl Inner {
    /// Stores the layer, config and manifest, and returns the manifest digest. Does not add the image to the catalog.
    fn import(&self, rootfs_tar: impl Read, new: NewImage) -> Result<String> {
        let context = || "read the imported archive".to_owned();
        let archive = compression::to_layer_format(rootfs_tar).context(context)?;
        let (layer, size) =
            self.blobs.commit(self.blobs.stage(archive, "the imported archive")?)?;
        let (decoded, format) =
            compression::decompress(self.blobs.open_blob(&layer)?.0).context(context)?;
        let diff_id = match format {
            Compression::None => layer.clone(),
            _ => HashingReader::new(decoded, MAX_BLOB_SIZE).finish().context(context)?.0,
        };
        let platform = new.platform.unwrap_or_else(Platform::host);
        let step = History {
            created: new.created.clone(),
            comment: new.origin.comment.clone(),
            ..History::default()
        };
        let config = ConfigFile {
            architecture: platform.architecture,
            os: platform.os,
            variant: platform.variant,
            created: new.created,
            config: new.config,
            rootfs: RootFs { kind: "layers".to_owned(), diff_ids: vec![diff_id] },
            // Omit an empty history entry, which would only change the digest.
            history: Some(step).filter(|step| *step != History::default()).into_iter().collect(),
        };
        let layers = vec![Descriptor::new(format.layer_media_type(), layer, size)];
        Ok(self.store_documents(&config, &new.origin, layers)?.0)
    }
}
