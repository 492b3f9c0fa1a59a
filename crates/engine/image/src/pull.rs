//! Pulls images using the OCI distribution protocol.
//!
//! The manifest and the config are fetched first, followed by the missing layers in parallel. Each
//! layer is unpacked while it is downloaded. Interrupted downloads are resumed by the next pull.
//! All content is verified against its digest. Credentials are never stored or logged.

#[cfg(test)]
mod access_tests;
pub(super) mod download;
mod partial_file;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use swarm_reference::ImageRef;

use self::download::Download;
use super::error::{ImageError, Result};
use super::growing_file::GrowingFile;
use super::manifest::{Descriptor, Document, Manifest, ManifestSearch, Platform};
use super::names::Names;
use super::registry::{self, Registry, RegistryAuth};
use super::unpacker::{MAX_CONCURRENT_LAYERS, Unpacker};
use super::{Image, ImageStore, LayerLease, Restriction, blobs, digest};

/// Interval for checking whether a blob being downloaded has arrived from another source.
const BLOB_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time within which a canceled download releases its partial file.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);
/// Directory for incomplete downloads.
pub(super) const PARTIAL_DIR: &str = "partial";

/// Options for [`ImageStore::pull`].
#[derive(Clone, Debug, Default)]
pub struct PullOptions {
    /// Platform to select from a multi-platform image. Defaults to the host platform.
    pub platform: Option<Platform>,
    pub auth: Option<RegistryAuth>,
    /// Maximum time to wait for data from the registry. Defaults to 30 seconds.
    pub response_timeout: Option<Duration>,
    /// Whether to store the image without a name. Used when pulling for another platform, so that
    /// the name keeps referring to the host platform's image.
    pub unnamed: bool,
    /// Set when pulling for an operator's task. Such a pull may reuse only its own stack's blobs;
    /// other blobs are downloaded even if they are cached.
    pub restriction: Option<Restriction>,
}

/// Pull progress for a single layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullProgress {
    /// Layer blob digest.
    pub digest: String,
    pub step: PullStep,
    /// Bytes received.
    pub current: u64,
    /// Blob size in bytes.
    pub total: u64,
}

impl PullProgress {
    pub(super) fn new(blob: &Descriptor, step: PullStep, current: u64) -> Self {
        Self { digest: blob.digest.clone(), step, current, total: blob.size }
    }
}

/// State of a blob during a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStep {
    /// The blob already exists locally.
    Exists,
    Downloading,
    /// The blob has been downloaded and verified.
    Complete,
    /// The blob is stored, and the rest of its layer is being unpacked.
    Unpacking,
}

impl ImageStore {
    /// Pulls and unpacks an image. `progress` is called frequently and must not block.
    pub async fn pull(
        &self,
        name: &str,
        options: PullOptions,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<Image> {
        let reference = ImageRef::parse(name)?;
        let access = &self.registries().with_restriction(options.restriction.as_ref());
        let (mirrors, upstream) = Registry::pull_sources(
            access,
            &reference,
            options.auth.clone(),
            options.response_timeout,
        )
        .await?;
        let platform = options.platform.clone().unwrap_or_else(Platform::host);
        let lease = self.create_lease();

        let result = 'sources: {
            for mirror in mirrors {
                match self.pull_from(&mirror, &platform, &options, &progress, &lease).await {
                    Ok(image) => return Ok(image),
                    // Trying another source cannot fix a lack of disk space.
                    Err(error @ ImageError::InsufficientSpace(_)) => break 'sources Err(error),
                    Err(error) => {
                        tracing::info!(image = name, %error, "failed to pull from mirror")
                    }
                }
            }

            let upstream = upstream.waiting_out_outages();
            self.pull_from(&upstream, &platform, &options, &progress, &lease).await
        };

        if result.as_ref().is_err_and(ImageError::discards_downloads)
            && let Err(error) = self.discard(&reference.registry, lease).await
        {
            tracing::warn!(image = name, %error, "failed to remove the downloads of a failed pull");
        }
        result
    }

    /// Removes the blobs of a pull and their partial downloads, unless an image or another lease
    /// has them.
    async fn discard(&self, registry: &str, lease: LayerLease) -> Result<()> {
        let digests = lease.release();
        for digest in &digests {
            let path = self.partial_path(registry, digest)?;
            let key = path.to_string_lossy().into_owned();

            // The writer of a canceled download may still be about to store its blob.
            let lock = self.inner.download_locks.lock(&key);
            if let Ok(_lock) = tokio::time::timeout(CANCEL_TIMEOUT, lock).await {
                drop(tokio::fs::remove_file(path).await);
            }
        }
        self.with_catalog_lock(move |inner| inner.remove_unreferenced(&digests)).await
    }

    /// Pulls the image from one source, which is a mirror or the upstream registry. Adds its
    /// content to `lease`, so that the failure of another pull cannot remove it.
    async fn pull_from(
        &self,
        registry: &Registry,
        platform: &Platform,
        options: &PullOptions,
        progress: &(impl Fn(PullProgress) + Send + Sync),
        lease: &LayerLease,
    ) -> Result<Image> {
        let reference = registry.reference();
        let restriction = options.restriction.as_ref();
        let resolved = self.resolve_manifest(registry, platform, restriction, lease).await?;
        resolved.manifest.check_config_type()?;

        let digests = resolved.manifest.blobs().map(|blob| blob.digest.clone()).collect();
        lease.add_blobs(digests).await;
        let required: Vec<Descriptor> = resolved.manifest.blobs().cloned().collect();
        self.with_inner(move |inner| inner.check_disk_space_for(required.iter())).await?;

        // Otherwise an operator could read the layer of another stack by listing its digest in a
        // manifest, without ever having had the content.
        let reusable_blobs = match restriction {
            Some(restriction) => Some(self.stack_blobs(&restriction.stack).await?),
            None => None,
        };
        let source = BlobSource { registry, reusable_blobs };

        // The config has the diff IDs of the layers. Progress is reported only for layers.
        let config = resolved.manifest.config.clone();
        self.fetch_blob(&source, config, GrowingFile::default(), &|_: PullProgress| ()).await?;
        let layers = self.required_layers(&resolved.digest).await?;

        let mut names = if options.unnamed {
            Names::default()
        } else {
            Names::from_reference(reference, &resolved.pinned_digest).with_restriction(restriction)
        };
        names.pulled_from = Some(reference.familiar_name());

        let unpacker = self.create_unpacker(&layers).await;
        let result = match self.fetch_layers(&source, &resolved.manifest, &unpacker, progress).await
        {
            Ok(()) => self.register_pulled(resolved.digest, names, restriction).await,
            Err(error) => Err(error),
        };
        unpacker.close(result.is_ok()).await;
        result
    }

    /// Downloads and unpacks the layers of `manifest` concurrently.
    async fn fetch_layers(
        &self,
        source: &BlobSource<'_>,
        manifest: &Manifest,
        unpacker: &Unpacker,
        progress: &(impl Fn(PullProgress) + Send + Sync),
    ) -> Result<()> {
        // An image can contain the same layer more than once.
        let mut seen = HashSet::new();
        let mut blobs = manifest.layers.clone();
        blobs.retain(|blob| seen.insert(blob.digest.clone()));

        stream::iter(blobs)
            .map(|blob| self.fetch_layer(source, blob, unpacker, progress))
            .buffer_unordered(MAX_CONCURRENT_LAYERS)
            .try_collect::<()>()
            .await
    }

    async fn fetch_layer(
        &self,
        source: &BlobSource<'_>,
        blob: Descriptor,
        unpacker: &Unpacker,
        progress: &(impl Fn(PullProgress) + Send + Sync),
    ) -> Result<()> {
        let stream = unpacker.start(&blob.digest).await;
        self.fetch_blob(source, blob.clone(), stream.file.clone(), progress).await?;

        progress(PullProgress::new(&blob, PullStep::Unpacking, blob.size));
        unpacker.finish(&blob.digest, stream).await
    }

    /// Checks an image whose blobs are all stored, and adds it to the catalog.
    async fn register_pulled(
        &self,
        digest: String,
        names: Names,
        restriction: Option<&Restriction>,
    ) -> Result<Image> {
        let requested = names.clone();
        let image =
            self.with_inner(move |inner| inner.verify_complete(&digest, &requested)).await?;
        self.verify_layers(&image, restriction).await?;

        // Only the repetitions of a layer are not unpacked yet.
        self.unpack_and_tag(&image, names).await
    }

    /// Verifies credentials against the registry (`host[:port]`) without storing them.
    pub async fn log_in(&self, registry: &str, auth: &RegistryAuth) -> Result<()> {
        registry::log_in(&self.registries(), registry, auth).await
    }

    /// Fetches and stores the manifest for `platform`, and the indexes that lead to it.
    async fn resolve_manifest(
        &self,
        registry: &Registry,
        platform: &Platform,
        restriction: Option<&Restriction>,
        lease: &LayerLease,
    ) -> Result<ResolvedManifest> {
        let name = registry.reference().familiar();
        let mut search = ManifestSearch::new(&name, platform);
        let (mut bytes, pinned_digest) = self.root_document(registry, restriction).await?;
        let mut digest = pinned_digest.clone();

        loop {
            let document = Document::parse(&bytes)?;
            lease.add_blobs(vec![digest.clone()]).await;
            self.with_inner(move |inner| inner.blobs.put_bytes(&bytes)).await?;

            let index = match document {
                Document::Manifest(manifest) => {
                    return Ok(ResolvedManifest { digest, pinned_digest, manifest });
                }
                Document::Index(index) => index,
            };
            digest = search.next_entry(&index)?.digest;
            bytes = self.listed_document(registry, &digest, restriction).await?;
        }
    }

    /// Downloads a blob if it is missing. Concurrent downloads of a blob are serialized per
    /// registry, so that a slow registry cannot block pulls from other registries.
    async fn fetch_blob(
        &self,
        source: &BlobSource<'_>,
        mut blob: Descriptor,
        growing: GrowingFile,
        progress: &(impl Fn(PullProgress) + Send + Sync),
    ) -> Result<()> {
        let registry = source.registry;
        let allow_reuse = source.allows_reuse(&blob.digest);
        let partial_path = self.partial_path(&registry.reference().registry, &blob.digest)?;
        let lock = Arc::new(self.inner.download_locks.lock(&partial_path.to_string_lossy()).await);
        if allow_reuse && self.has_blob(&blob.digest).await {
            progress(PullProgress::new(&blob, PullStep::Exists, blob.size));
            return Ok(());
        }

        // Docker does not require the size.
        if blob.size == 0 {
            blob.size = registry.blob_size(&blob.digest).await?;
        }

        let on_bytes = |current| progress(PullProgress::new(&blob, PullStep::Downloading, current));
        let blob_path = self.inner.blobs.path(&blob.digest)?;
        let download = Download {
            registry,
            blob: &blob,
            partial_path: partial_path.clone(),
            blob_path,
            lock,
            growing,
        };
        tokio::select! {
            result = download.run(&on_bytes) => result?,
            () = self.wait_for_blob(&blob.digest), if allow_reuse => {
                drop(tokio::fs::remove_file(partial_path).await);
            }
        }

        progress(PullProgress::new(&blob, PullStep::Complete, blob.size));
        Ok(())
    }

    /// Waits until the blob exists locally, for example because a faster registry or another node
    /// supplied it.
    async fn wait_for_blob(&self, digest: &str) {
        while !self.has_blob(digest).await {
            tokio::time::sleep(BLOB_POLL_INTERVAL).await;
        }
    }

    /// Returns the path of the partial download, which persists across restarts.
    fn partial_path(&self, registry: &str, digest: &str) -> Result<PathBuf> {
        let dir = self.inner.root.join(PARTIAL_DIR);
        blobs::create_private_dir(&dir)?;
        Ok(dir.join(partial_name(registry, digest)?))
    }
}

/// Returns the file name for a partial download. The name includes the registry so that one
/// registry cannot corrupt a download from another.
fn partial_name(registry: &str, digest: &str) -> Result<String> {
    let registry = digest::from_bytes(registry.as_bytes());
    Ok(format!("{}-{}", digest::hex_part(digest)?, digest::hex_part(&registry)?))
}

/// The registry of a pull, and the cached blobs that it need not supply.
struct BlobSource<'a> {
    registry: &'a Registry,
    /// `None` if every cached blob may be reused.
    reusable_blobs: Option<HashSet<String>>,
}

impl BlobSource<'_> {
    fn allows_reuse(&self, digest: &str) -> bool {
        self.reusable_blobs.as_ref().is_none_or(|digests| digests.contains(digest))
    }
}

struct ResolvedManifest {
    /// Manifest digest.
    digest: String,
    /// Digest of the manifest or index that the name resolves to.
    pinned_digest: String,
    manifest: Manifest,
}
