//! Makes an image of one layer from a tar archive of a root file system.

use std::io::Read;

use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use super::blobs::MAX_BLOB;
use super::compression::{self, Compression};
use super::config::{ConfigFile, History, RootFs};
use super::digest::HashingReader;
use super::error::{IoContext, Result};
use super::manifest::{Descriptor, Image, Platform};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

impl ImageStore {
    /// Imports a root file system, plain or compressed in any usual way.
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
        // Unpacking shows at once whether this is an archive at all.
        self.unpack_and_tag(&imported.await?, names).await
    }

    /// Does the same as [`Self::import`] with an asynchronous stream.
    pub async fn import_stream(
        &self,
        rootfs_tar: impl AsyncRead + Send + Unpin + 'static,
        new: NewImage,
    ) -> Result<Image> {
        self.import(SyncIoBridge::new(rootfs_tar), new).await
    }
}

impl Inner {
    /// Stores the layer, the configuration and the manifest, and gives the digest of that. The image is not in the catalog yet.
    fn import(&self, rootfs_tar: impl Read, new: NewImage) -> Result<String> {
        let context = || "read the imported archive".to_owned();
        let archive = compression::as_layer(rootfs_tar).context(context)?;
        let (layer, size) =
            self.blobs.commit(self.blobs.stage(archive, "the imported archive")?)?;
        let (decoded, format) =
            compression::decompress(self.blobs.open_blob(&layer)?.0).context(context)?;
        let diff_id = match format {
            Compression::None => layer.clone(),
            _ => HashingReader::new(decoded, MAX_BLOB).finish().context(context)?.0,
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
            // A step that says nothing would only change the digest.
            history: Some(step).filter(|step| *step != History::default()).into_iter().collect(),
        };
        let layers = vec![Descriptor::new(format.layer_media_type(), layer, size)];
        Ok(self.store_documents(&config, &new.origin, layers)?.0)
    }
}
