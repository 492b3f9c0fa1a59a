//! Creates an image from a parent image and a layer containing a container's changes.

use std::io::{self, PipeReader, PipeWriter, Read};
use std::sync::{Arc, Weak};
use std::thread;

use super::blobs::StagedBlob;
use super::config::{ConfigFile, History};
use super::error::{ImageError, IoContext, Result};
use super::manifest::{Descriptor, Image, LAYER};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

/// Size of an empty tar archive in bytes.
const EMPTY_ARCHIVE_SIZE: u64 = 1024;

/// Reader that fails once `alive` can no longer be upgraded, so that a build can be canceled while it writes out a large
/// sparse file.
struct CancellableReader {
    reader: PipeReader,
    alive: Weak<()>,
}

impl Read for CancellableReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self.alive.strong_count() {
            0 => Err(io::Error::other("operation canceled")),
            _ => self.reader.read(buf),
        }
    }
}

impl ImageStore {
    /// Creates an image from `parent` plus the layer archive produced by `write`. An empty archive adds no layer.
    /// `created_by` describes the step in the image history.
    pub async fn derive(
        &self,
        parent: &Image,
        new: NewImage,
        created_by: String,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<Image> {
        let names = new.names()?;
        let (inner, parent) = (self.inner.clone(), parent.clone());
        let digest = super::blocking(move || inner.derive(&parent, new, created_by, write)).await?;
        self.with_catalog_lock(move |inner| inner.record(&digest, &names)).await
    }
}

impl Inner {
    /// Stores the derived image and returns its manifest digest.
    fn derive(
        &self,
        parent: &Image,
        new: NewImage,
        created_by: String,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send,
    ) -> Result<String> {
        let mut layers = self.manifest(&parent.digest)?.layers;
        let mut config = ConfigFile::parse(&self.blobs.read_json(&parent.id)?)?;
        let guard = Arc::new(());
        let staged = self.stage_layer(write, Arc::downgrade(&guard))?;
        let empty_layer = staged.is_none();
        if let Some(staged) = staged {
            let (digest, size) = self.blobs.commit(staged)?;
            config.rootfs.diff_ids.push(digest.clone());
            layers.push(Descriptor::new(LAYER, digest, size));
        }
        config.history.push(History {
            created: new.created.clone(),
            created_by,
            comment: new.origin.comment.clone(),
            empty_layer,
        });
        (config.created, config.config) = (new.created, new.config);
        Ok(self.store_documents(&config, &new.origin, layers)?.0)
    }

    /// Stages the archive produced by `write`. Returns `None` if the archive is empty. Fails if `write` fails or `alive`
    /// can no longer be upgraded.
    pub(super) fn stage_layer(
        &self,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send,
        alive: Weak<()>,
    ) -> Result<Option<StagedBlob>> {
        let context = || "read the contents of the new layer".to_owned();
        let (reader, writer) = io::pipe().context(context)?;
        thread::scope(|scope| {
            let writer_thread = scope.spawn(|| write(writer));
            // On failure the pipe is closed, which also stops the writer thread.
            let staged = self.blobs.stage(CancellableReader { reader, alive }, "the new layer")?;
            writer_thread.join().map_err(|_| ImageError::Interrupted)?.context(context)?;
            Ok(Some(staged).filter(|staged| staged.size > EMPTY_ARCHIVE_SIZE))
        })
    }
}
