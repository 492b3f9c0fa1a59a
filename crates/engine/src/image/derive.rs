//! Makes an image of another one and of one more layer, as a container leaves it.

use std::io::{self, PipeReader, PipeWriter, Read};
use std::sync::{Arc, Weak};
use std::thread;

use super::blobs::StagedBlob;
use super::config::{ConfigFile, History};
use super::error::{ImageError, IoContext, Result};
use super::manifest::{Descriptor, Image, LAYER};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

/// Bytes of an archive without entries.
const EMPTY_ARCHIVE_SIZE: u64 = 1024;

/// Reads for as long as somebody wishes for the result. A build may be given up while it writes the holes of a huge file.
struct CancellableReader {
    reader: PipeReader,
    alive: Weak<()>,
}

impl Read for CancellableReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self.alive.strong_count() {
            0 => Err(io::Error::other("nobody waits for them any more")),
            _ => self.reader.read(buf),
        }
    }
}

impl ImageStore {
    /// Makes an image with the layers of `parent` and one more, whose archive `write` writes. If it has no entries, no layer is
    /// added. `made_by` tells people how the layer was made.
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
    /// Returns the digest of the manifest.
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

    /// Keeps the archive that `write` writes, unless it fails or nobody wishes for it any more. `None` if that has no entries.
    pub(super) fn stage_layer(
        &self,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send,
        alive: Weak<()>,
    ) -> Result<Option<StagedBlob>> {
        let context = || "read the files of a new layer".to_owned();
        let (reader, writer) = io::pipe().context(context)?;
        thread::scope(|scope| {
            let writer_thread = scope.spawn(|| write(writer));
            // If this fails, the pipe is closed, and so the other thread ends too.
            let staged = self.blobs.stage(CancellableReader { reader, alive }, "a new layer")?;
            writer_thread.join().map_err(|_| ImageError::Interrupted)?.context(context)?;
            Ok(Some(staged).filter(|staged| staged.size > EMPTY_ARCHIVE_SIZE))
        })
    }
}
