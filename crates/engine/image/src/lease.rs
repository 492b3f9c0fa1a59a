//! Incremental image creation for builds. Leases protect layers from deletion until the image is
//! assembled, and likewise the blobs of a pull or a transfer.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, BufReader, PipeWriter};
use std::sync::{Arc, Weak};
use std::thread;

use super::blobs::StagedBlob;
use super::compression::Compression;
use super::config::{ConfigFile, History, RootFs};
use super::error::{ImageError, IoContext, Result};
use super::growing_file::GrowingFile;
use super::manifest::{Descriptor, Image, Layer, Platform};
use super::new_image::NewImage;
use super::{ImageStore, Inner};

/// Size in bytes of the reads from an archive that is still being written.
const UNPACK_BUFFER_SIZE: usize = 128 << 10;

/// Components of an image.
#[derive(Clone, Debug, Default)]
pub struct ImageParts {
    pub new_image: NewImage,
    pub layers: Vec<Layer>,
    pub history: Vec<History>,
}

/// The content that one lease protects.
#[derive(Debug, Default)]
pub(super) struct Leased {
    pub layers: Vec<Layer>,
    /// Digests of blobs, which may not have arrived yet.
    pub blobs: BTreeSet<String>,
    /// Pairs of a blob digest and the diff ID that the blob was found to have.
    verified: Vec<(String, String)>,
}

/// Lease that protects unreferenced layers and blobs from deletion until it is dropped.
#[derive(Debug)]
pub struct LayerLease {
    inner: Arc<Inner>,
    id: u64,
}

impl LayerLease {
    /// Adds layers to the lease.
    pub fn add(&self, layers: &[Layer]) {
        let mut leases = self.inner.leases.lock();
        leases.entry(self.id).or_default().layers.extend_from_slice(layers);
    }

    /// Adds blobs to the lease. Must precede the check whether the store has them.
    pub async fn add_blobs(&self, digests: Vec<String>) {
        // A removal in progress has already read the leases.
        let _lock = self.inner.catalog_lock.lock().await;
        self.inner.leases.lock().entry(self.id).or_default().blobs.extend(digests);
    }

    /// Records that the blob of `layer` has been decompressed and has its diff ID.
    pub(super) fn add_verified(&self, layer: &Layer) {
        let pair = (layer.digest.clone(), layer.diff_id.clone());
        self.inner.leases.lock().entry(self.id).or_default().verified.push(pair);
    }

    /// Ends the lease. Returns the digests from [`Self::add_blobs`] that no other lease has.
    pub(super) fn release(self) -> BTreeSet<String> {
        let mut leases = self.inner.leases.lock();
        let mut digests = std::mem::take(&mut leases.entry(self.id).or_default().blobs);
        digests.retain(|digest| !leases.values().any(|other| other.blobs.contains(digest)));
        digests
    }
}

impl Drop for LayerLease {
    fn drop(&mut self) {
        self.inner.leases.lock().remove(&self.id);
    }
}

impl ImageStore {
    /// Creates an empty lease.
    pub fn create_lease(&self) -> LayerLease {
        let mut leases = self.inner.leases.lock();
        let id = leases.last_key_value().map_or(0, |(last, _)| last + 1);
        leases.insert(id, Leased::default());
        LayerLease { inner: self.inner.clone(), id }
    }

    /// Creates a layer on top of `parents` from the archive produced by `write`. Returns `None` if
    /// the archive is empty.
    pub async fn add_layer(
        &self,
        parents: &[Layer],
        lease: &LayerLease,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<Option<Layer>> {
        self.commit_layer(parents, lease, move |inner, cancel_guard| {
            let staged = inner.stage_layer(write, cancel_guard, &GrowingFile::default())?;
            staged.map(|staged| inner.blobs.sync(staged)).transpose()
        })
        .await
    }

    /// Like [`Self::add_layer`], and unpacks the layer while its archive is being written. That is
    /// faster than a later [`Self::unpack_layers`], which also has to hash the archive again.
    pub async fn add_unpacked_layer(
        &self,
        parents: &[Layer],
        lease: &LayerLease,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<Option<Layer>> {
        let owned_parents = parents.to_owned();
        self.commit_layer(parents, lease, move |inner, cancel_guard| {
            inner.stage_and_unpack_layer(&owned_parents, write, &cancel_guard)
        })
        .await
    }

    /// Stores and leases the blob that `stage` returns. That function must also sync it, because a
    /// large layer takes seconds, during which the lock would stall every other build and pull.
    async fn commit_layer(
        &self,
        parents: &[Layer],
        lease: &LayerLease,
        stage: impl FnOnce(&Inner, Weak<()>) -> Result<Option<StagedBlob>> + Send + 'static,
    ) -> Result<Option<Layer>> {
        // If this future is dropped, so is the guard, which stops the blocking task.
        let cancel_guard = Arc::new(());
        let weak_guard = Arc::downgrade(&cancel_guard);
        let staged = self.with_inner(move |inner| stage(inner, weak_guard)).await?;
        drop(cancel_guard);
        let Some(staged) = staged else { return Ok(None) };
        let layer = describe_layer(parents, &staged);

        // Without the lock, the blob could be deleted between being committed and being leased.
        let _lock = self.inner.catalog_lock.clone().lock_owned().await;
        self.with_inner(move |inner| inner.blobs.commit(staged)).await?;
        lease.add(std::slice::from_ref(&layer));
        Ok(Some(layer))
    }

    /// Creates an image from locally stored layers.
    pub async fn assemble(
        &self,
        new_image: NewImage,
        layers: Vec<Layer>,
        history: Vec<History>,
    ) -> Result<Image> {
        let names = new_image.names()?;
        self.with_catalog_lock(move |inner| {
            let digest = inner.assemble(new_image, &layers, history)?;
            inner.register_image(&digest, &names)
        })
        .await
    }
}

/// Fails the reads from a file when its writer returns or panics.
struct AbortOnDrop<'a>(&'a GrowingFile);

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns the layer that an uncompressed archive forms on top of `parents`.
fn describe_layer(parents: &[Layer], archive: &StagedBlob) -> Layer {
    let parent = parents.last().map(|layer| layer.chain_id.as_str());
    Layer {
        chain_id: Layer::compute_chain_id(parent, &archive.digest),
        diff_id: archive.digest.clone(),
        digest: archive.digest.clone(),
        size: archive.size,
    }
}

impl Inner {
    /// Stages and syncs the archive of a new layer while a second thread unpacks it. The files become
    /// visible only if the archive is complete.
    fn stage_and_unpack_layer(
        &self,
        parents: &[Layer],
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send,
        cancel_guard: &Weak<()>,
    ) -> Result<Option<StagedBlob>> {
        let growing = GrowingFile::default();
        let archive = BufReader::with_capacity(UNPACK_BUFFER_SIZE, growing.reader());

        thread::scope(|scope| {
            let unpacking = scope.spawn(|| self.layers.stage_archive(archive, parents));
            // The scope joins the thread, which would otherwise wait for the rest of the archive.
            let _abort = AbortOnDrop(&growing);

            let Some(blob) = self.stage_layer(write, cancel_guard.clone(), &growing)? else {
                return Ok(None);
            };
            growing.set_verified();
            let blob = self.blobs.sync(blob)?;

            let files = unpacking.join().map_err(|_| ImageError::Interrupted)?;
            if cancel_guard.strong_count() == 0 {
                return Err(ImageError::Interrupted);
            }
            self.layers.publish(files?, &describe_layer(parents, &blob))?;
            Ok(Some(blob))
        })
    }

    /// Returns the blob digests and diff IDs from [`LayerLease::add_verified`] of all leases.
    pub(super) fn verified_layers(&self) -> HashSet<(String, String)> {
        self.leases.lock().values().flat_map(|leased| leased.verified.clone()).collect()
    }

    /// Stores the config and manifest for existing layers and returns the manifest digest.
    pub(super) fn assemble(
        &self,
        new_image: NewImage,
        layers: &[Layer],
        history: Vec<History>,
    ) -> Result<String> {
        let platform = new_image.platform.unwrap_or_else(Platform::host);
        let config = ConfigFile {
            architecture: platform.architecture,
            os: platform.os,
            variant: platform.variant,
            created: new_image.created,
            config: new_image.config,
            rootfs: RootFs {
                kind: "layers".to_owned(),
                diff_ids: layers.iter().map(|layer| layer.diff_id.clone()).collect(),
            },
            history,
        };

        let descriptors = layers.iter().map(|layer| self.layer_descriptor(layer));
        let descriptors = descriptors.collect::<Result<_>>()?;
        Ok(self.store_documents(&config, &new_image.origin, descriptors)?.0)
    }

    fn layer_descriptor(&self, layer: &Layer) -> Result<Descriptor> {
        let format = if layer.digest == layer.diff_id {
            Compression::None
        } else {
            let (mut blob, _) = self.blobs.open_blob(&layer.digest)?;
            let mut head = [0; 8];
            let context = || format!("read layer {}", layer.digest);
            let count = io::Read::read(&mut blob, &mut head).context(context)?;
            Compression::detect(&head[..count])
        };
        Ok(Descriptor::new(format.layer_media_type(), layer.digest.clone(), layer.size))
    }
}
