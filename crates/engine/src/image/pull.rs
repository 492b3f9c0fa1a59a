//! Pulls images from registries that speak the OCI distribution protocol.
//!
//! The manifest comes first, then the missing layers, a few at a time. A later pull continues the downloads of an interrupted
//! one. All content is verified by its digest. Credentials are neither stored nor logged.

#[cfg(test)]
mod access_tests;
mod download;
mod partial_file;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};

use self::download::Download;
use super::error::{ImageError, Result};
use super::manifest::{Descriptor, Document, Manifest, Platform};
use super::reference::Reference;
use super::registry::{self, Registry, RegistryAuth};
use super::{Image, ImageStore, Names, Restriction, blobs, digest};

/// Layers that are fetched at the same time. Docker fetches three; registries rarely allow a client more than a few.
const MAX_CONCURRENT_LAYERS: usize = 4;
/// Time between two looks whether a blob has come from elsewhere during its download.
const BLOB_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The folder of unfinished downloads.
pub(super) const PARTIAL_DIR: &str = "partial";

/// Options of a pull.
#[derive(Clone, Debug, Default)]
pub struct PullOptions {
    /// The platform to choose from an image for several platforms. The default is that of this machine.
    pub platform: Option<Platform>,
    pub auth: Option<RegistryAuth>,
    /// How long a registry may send nothing before the pull fails. The default is 30 s.
    pub response_timeout: Option<Duration>,
    /// Whether the image gets no name, because that for this machine has it.
    pub unnamed: bool,
    /// Set for the image of an operator's task. The registry must then also send the blobs that only other stacks have cached.
    pub restriction: Option<Restriction>,
}

/// The progress of one layer of a pull.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullProgress {
    /// Digest of the layer's blob.
    pub digest: String,
    pub step: PullStep,
    /// Bytes that have arrived.
    pub current: u64,
    /// The blob's length in bytes.
    pub total: u64,
}

/// The state of a blob in a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStep {
    /// The node had the blob before.
    Exists,
    Downloading,
    /// The blob has arrived and has the right digest.
    Complete,
    /// All layers are being unpacked. Only the top one is reported.
    Unpacking,
}

impl ImageStore {
    /// Pulls an image and unpacks it. `progress` is called often and must not block.
    pub async fn pull(
        &self,
        name: &str,
        options: PullOptions,
        progress: impl Fn(PullProgress) + Send + Sync,
    ) -> Result<Image> {
        let reference = Reference::parse(name)?;
        let access = &self.inner.registries.with_restriction(options.restriction.as_ref());
        let timeout = options.response_timeout;
        let (auth, platform) = (options.auth.clone(), options.platform.clone());
        let (mirrors, upstream) = Registry::sources(access, &reference, auth, timeout).await?;
        let platform = platform.unwrap_or_else(Platform::host);
        for mirror in mirrors {
            match self.pull_from(&mirror, &platform, &options, &progress).await {
                // Another source would not make room.
                Err(error) if !matches!(error, ImageError::InsufficientSpace(_)) => {
                    tracing::info!(image = name, %error, "a mirror does not help");
                }
                result => return result,
            }
        }
        self.pull_from(&upstream, &platform, &options, &progress).await
    }

    async fn pull_from(
        &self,
        registry: &Registry,
        platform: &Platform,
        options: &PullOptions,
        progress: &(impl Fn(PullProgress) + Send + Sync),
    ) -> Result<Image> {
        let reference = registry.reference();
        let resolved = self.resolve_manifest(registry, reference, platform).await?;
        resolved.manifest.check_config_type()?;

        let config = &resolved.manifest.config.digest;
        let progress = |step: PullProgress| {
            if step.digest != *config {
                progress(step);
            }
        };
        let mut seen = HashSet::new();
        let blobs: Vec<Descriptor> = resolved.manifest.blobs().cloned().collect();
        let required = blobs.clone();
        self.with_inner(move |inner| inner.check_disk_space_for(required.iter())).await?;
        let unique_blobs = blobs.into_iter().filter(|blob| seen.insert(blob.digest.clone()));
        let restriction = options.restriction.as_ref();
        let reusable = match restriction {
            Some(restriction) => Some(self.stack_blobs(&restriction.stack).await?),
            None => None,
        };
        stream::iter(unique_blobs)
            .map(|blob| {
                let allow_reuse =
                    reusable.as_ref().is_none_or(|digests| digests.contains(&blob.digest));
                self.fetch(registry, blob, allow_reuse, &progress)
            })
            .buffer_unordered(MAX_CONCURRENT_LAYERS)
            .try_collect::<()>()
            .await?;

        let names = match options.unnamed {
            true => Names::default(),
            false => Names::from_reference(reference, &resolved.pinned).restricted(restriction),
        };
        let (digest, task_names) = (resolved.digest.clone(), names.clone());
        let image =
            self.with_inner(move |inner| inner.verify_complete(&digest, &task_names)).await?;
        self.verify_layers(&image, restriction).await?;
        if let Some(top) = image.layers.last() {
            let (digest, step) = (top.digest.clone(), PullStep::Unpacking);
            progress(PullProgress { digest, step, current: top.size, total: top.size });
        }
        self.unpack_and_tag(&image, names).await
    }

    /// Fails unless the registry (`host[:port]`) accepts the credentials. Stores nothing.
    pub async fn log_in(&self, registry: &str, auth: &RegistryAuth) -> Result<()> {
        registry::log_in(&self.inner.registries, registry, auth).await
    }

    /// Fetches the manifest, by way of an index if there is one, and stores both.
    async fn resolve_manifest(
        &self,
        registry: &Registry,
        reference: &Reference,
        platform: &Platform,
    ) -> Result<ResolvedManifest> {
        let (bytes, pinned) = registry.manifest(reference.digest.as_deref()).await?;
        let document = Document::parse(&bytes)?;
        self.with_inner(move |inner| inner.blobs.put_bytes(&bytes)).await?;
        let index = match document {
            Document::Manifest(manifest) => {
                return Ok(ResolvedManifest { digest: pinned.clone(), pinned, manifest });
            }
            Document::Index(index) => index,
        };
        let entry = index.select(&reference.to_string(), platform)?;
        let (bytes, digest) = registry.manifest(Some(&entry.digest)).await?;
        let Document::Manifest(manifest) = Document::parse(&bytes)? else {
            let reason = format!("index entry {digest} is an index again");
            return Err(ImageError::Unsupported(reason));
        };
        self.with_inner(move |inner| inner.blobs.put_bytes(&bytes)).await?;
        Ok(ResolvedManifest { digest, pinned, manifest })
    }

    /// Fetches one blob if it is missing. Pulls that want the same blob of the same registry wait for each other; those from
    /// another one do not, because a registry may send as slowly as it likes.
    async fn fetch(
        &self,
        registry: &Registry,
        blob: Descriptor,
        allow_reuse: bool,
        progress: &(impl Fn(PullProgress) + Send + Sync),
    ) -> Result<()> {
        let report = |step, current| {
            let (digest, total) = (blob.digest.clone(), blob.size);
            progress(PullProgress { digest, step, current, total });
        };
        let part = self.partial_path(&registry.reference().registry, &blob.digest)?;
        let lock = Arc::new(self.inner.downloads.lock(&part.to_string_lossy()).await);
        if allow_reuse && self.has_blob(&blob.digest).await {
            report(PullStep::Exists, blob.size);
            return Ok(());
        }
        let on_bytes = |current| report(PullStep::Downloading, current);
        let path = self.inner.blobs.path(&blob.digest)?;
        let download = Download { registry, blob: &blob, part: part.clone(), path, lock };
        tokio::select! {
            result = download.run(&on_bytes) => result?,
            () = self.wait_for_blob(&blob.digest), if allow_reuse => {
                drop(tokio::fs::remove_file(part).await);
            }
        }
        report(PullStep::Complete, blob.size);
        Ok(())
    }

    /// Waits until the node has the blob: a faster registry or another node may send it meanwhile.
    async fn wait_for_blob(&self, digest: &str) {
        while !self.has_blob(digest).await {
            tokio::time::sleep(BLOB_POLL_INTERVAL).await;
        }
    }

    /// The file of an unfinished download, which outlives a restart.
    fn partial_path(&self, registry: &str, digest: &str) -> Result<PathBuf> {
        let dir = self.inner.root.join(PARTIAL_DIR);
        blobs::create_private_dir(&dir)?;
        Ok(dir.join(partial_name(registry, digest)?))
    }
}

/// The registry is part of the name, so that no registry can damage the download from another one.
fn partial_name(registry: &str, digest: &str) -> Result<String> {
    let registry = digest::from_bytes(registry.as_bytes());
    Ok(format!("{}-{}", digest::hex_part(digest)?, digest::hex_part(&registry)?))
}

struct ResolvedManifest {
    /// The manifest's digest.
    digest: String,
    /// The digest of the document that the name refers to, which is the manifest or an index.
    pinned: String,
    manifest: Manifest,
}
