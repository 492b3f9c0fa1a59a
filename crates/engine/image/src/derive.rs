//! Creates an image from a parent image and a layer containing a container's changes.

use std::io::{self, PipeReader, PipeWriter, Read};
use std::sync::{Arc, Weak};
use std::thread;

use nix::fcntl::{FcntlArg, fcntl};
use tokio::task::spawn_blocking;

use super::blobs::StagedBlob;
use super::config::{ConfigFile, History};
use super::error::{ImageError, IoContext, Result};
use super::growing_file::GrowingFile;
use super::manifest::{Descriptor, Image, LAYER_TAR};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

/// Size of an empty tar archive in bytes.
const EMPTY_ARCHIVE_SIZE: u64 = 1024;
/// Capacity of the pipe for a new layer in bytes. With the default of 64 KiB, the threads that
/// write and hash the archive take turns instead of running in parallel.
const PIPE_SIZE: i32 = 1 << 20;

/// Reader that fails once the owner of `cancel_guard` has dropped it, so that a build can be
/// canceled while it writes out a large sparse file.
struct CancellableReader {
    reader: PipeReader,
    cancel_guard: Weak<()>,
}

impl Read for CancellableReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self.cancel_guard.strong_count() {
            0 => Err(io::Error::other("operation canceled")),
            _ => self.reader.read(buf),
        }
    }
}

impl ImageStore {
    /// Creates an image from `parent` plus the layer archive produced by `write_layer`. An empty
    /// archive adds no layer. `created_by` describes the step in the image history.
    pub async fn derive(
        &self,
        parent: &Image,
        new_image: NewImage,
        created_by: String,
        write_layer: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<Image> {
        let names = new_image.names()?;

        let inner = self.inner.clone();
        let parent = parent.clone();
        let digest =
            spawn_blocking(move || inner.derive(&parent, new_image, created_by, write_layer))
                .await??;

        self.with_catalog_lock(move |inner| inner.register_image(&digest, &names)).await
    }
}

impl Inner {
    /// Stores the derived image and returns its manifest digest.
    fn derive(
        &self,
        parent: &Image,
        new_image: NewImage,
        created_by: String,
        write_layer: impl FnOnce(PipeWriter) -> io::Result<()> + Send,
    ) -> Result<String> {
        let mut layers = self.read_manifest(&parent.digest)?.layers;
        let mut config = ConfigFile::parse(&self.blobs.read_json(&parent.id)?)?;

        // Nothing cancels this operation, so the guard lives until the function returns.
        let guard = Arc::new(());
        let staged =
            self.stage_layer(write_layer, Arc::downgrade(&guard), &GrowingFile::default())?;
        let empty_layer = staged.is_none();
        if let Some(staged) = staged {
            let (digest, size) = self.blobs.commit(staged)?;
            config.rootfs.diff_ids.push(digest.clone());
            layers.push(Descriptor::new(LAYER_TAR, digest, size));
        }

        config.history.push(History {
            created: new_image.created.clone(),
            created_by,
            comment: new_image.origin.comment.clone(),
            empty_layer,
        });
        config.created = new_image.created;
        config.config = new_image.config;

        Ok(self.store_documents(&config, &new_image.origin, layers)?.0)
    }

    /// Stages the archive produced by `write_layer`. Returns `None` if the archive is empty. Fails
    /// if `write_layer` fails or the owner of `cancel_guard` drops it.
    pub(super) fn stage_layer(
        &self,
        write_layer: impl FnOnce(PipeWriter) -> io::Result<()> + Send,
        cancel_guard: Weak<()>,
        growing: &GrowingFile,
    ) -> Result<Option<StagedBlob>> {
        let context = || "create the new layer".to_owned();
        let (reader, writer) = io::pipe().context(context)?;
        // If the host limits the size, the layer is only written more slowly.
        let _ = fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_SIZE));

        thread::scope(|scope| {
            let writer_thread = scope.spawn(|| write_layer(writer));
            // On failure the pipe is closed, which also stops the writer thread.
            let reader = CancellableReader { reader, cancel_guard };
            let staged = self.blobs.stage_growing(reader, "the new layer", growing)?;
            writer_thread.join().map_err(|_| ImageError::Interrupted)?.context(context)?;

            let is_empty = staged.size <= EMPTY_ARCHIVE_SIZE;
            Ok(if is_empty { None } else { Some(staged) })
        })
    }
}
