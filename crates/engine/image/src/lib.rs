//! The node's image store: content-addressed blobs, tags and unpacked layers.
//!
//! Images come from archives ([`ImageStore::load`]), root filesystems ([`ImageStore::import`]),
//! registries ([`ImageStore::pull`]), containers ([`ImageStore::derive`]), builds
//! ([`ImageStore::assemble`]) and other nodes ([`ImageStore::put_blob`], then
//! [`ImageStore::commit`]). Every image is stored as an OCI manifest, a configuration and layers,
//! with the same digests on every node.
#![forbid(unsafe_code)]

mod admission;
mod archive;
mod artifact;
mod blobs;
mod build_cache;
mod catalog;
mod compression;
mod config;
mod contents;
mod derive;
mod digest;
mod disk_pressure;
mod distribution;
mod documents;
mod entries;
mod error;
mod gc;
mod growing_file;
mod import;
mod index;
mod json;
mod layer_digests;
mod layers;
mod lease;
mod manifest;
mod names;
mod new_image;
mod owners;
mod plugin;
mod pull;
mod push;
mod recovery;
mod register;
mod registry;
mod relay;
mod remove;
mod repository;
mod restriction;
mod save;
mod spares;
mod summary;
mod temp_dir;
#[cfg(test)]
mod tests;
mod transfer;
mod tree;
mod unpack;
mod unpacker;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use swarm_build_context::ContextCache;
use tokio::task::spawn_blocking;

use self::blobs::Blobs;
use self::build_cache::BuildCache;
use self::catalog::{Catalog, ImageRecord};
use self::config::ConfigFile;
use self::contents::ContentsCache;
use self::documents::DocumentCache;
use self::error::IoContext;
use self::layers::{KeyedLocks, Layers};
use self::manifest::{Document, Manifest};

pub use self::admission::{Admission, AdmissionOptions, Candidate, PolicyViolation};
pub use self::archive::{LoadOptions, LoadedImage};
pub use self::artifact::{Artifact, RemoteManifest};
pub use self::blobs::MAX_BLOB_SIZE;
pub use self::build_cache::{CachedStep, STEP_COMMENT_PREFIX, StepUsage};
pub use self::compression::decompress_any;
pub use self::config::{Empty, Healthcheck, History, ImageConfig, InvalidPort, TooManyVariables};
pub use self::distribution::Distribution;
pub use self::documents::PeerPlatforms;
pub use self::error::{ImageError, Limit, Result};
pub use self::gc::GcCandidate;
pub use self::index::IndexEntrySpec;
pub use self::json::MAX_JSON_SIZE;
pub use self::layer_digests::LayerDigests;
pub use self::lease::{ImageParts, LayerLease};
pub use self::manifest::{Descriptor, Image, Layer, OCI_CONFIG, OCI_MANIFEST, Platform};
pub use self::new_image::{NewImage, Origin};
pub use self::plugin::RemotePlugin;
pub use self::pull::{PullOptions, PullProgress, PullStep};
pub use self::push::{PushProgress, PushResult, PushStep};
pub use self::registry::{
    CredentialHelper, InsecureRegistry, InvalidCredentialHelper, InvalidInsecureRegistry,
    InvalidMirror, Mirror, RegistryAccess, RegistryAuth, RegistryLookup, TrustedRegistries,
    TrustedRegistry,
};
pub use self::remove::{Force, ImageUser, Removed};
pub use self::repository::{
    Attachment, CopyResult, Repository, RepositoryAccess, attachment_subject, signature_tag,
};
pub use self::restriction::Restriction;
pub use self::spares::TaggedBuild;
pub use self::summary::ImageSummary;
pub use self::temp_dir::{TempDir, is_archive, list_archive_dirs};
pub use self::tree::{Node, Resolution, Tree};
pub use self::unpacker::{LayerStream, MAX_CONCURRENT_LAYERS, Unpacker};
pub use swarm_logging::excerpt;

/// Retention period for unreferenced blobs, so that an interrupted pull can resume.
const ORPHAN_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// The image store. Clones share state.
#[derive(Clone, Debug)]
pub struct ImageStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    root: PathBuf,
    blobs: Blobs,
    layers: Layers,
    catalog: Catalog,
    contents: ContentsCache,
    build_cache: BuildCache,
    contexts: ContextCache,
    /// Layers leased by running builds, keyed by build number.
    leases: Mutex<BTreeMap<u64, lease::Leased>>,
    /// Held while the catalog is modified and while unreferenced content is removed.
    catalog_lock: Arc<tokio::sync::Mutex<()>>,
    download_locks: KeyedLocks,
    documents: DocumentCache,
    /// Serializes the updates of a tag in a registry.
    remote_tag_locks: KeyedLocks,
    registries: Mutex<Arc<RegistryAccess>>,
    admission: OnceLock<Arc<dyn Admission>>,
    rejections: AtomicU64,
}

impl ImageStore {
    /// Opens or creates the store in `root` and cleans up after a crash. Only one process may open
    /// a store at a time.
    pub async fn open(root: PathBuf, registries: RegistryAccess) -> Result<Self> {
        spawn_blocking(move || {
            blobs::create_private_dir(&root)?;
            clear_dir(&root.join("tmp"))?;
            let inner = Inner {
                blobs: Blobs::open(&root)?,
                layers: Layers::open(&root)?,
                catalog: Catalog::open(&root)?,
                contents: ContentsCache::default(),
                build_cache: BuildCache::open(&root)?,
                contexts: ContextCache::open(root.join("contexts"))
                    .context(|| "open the cache of build contexts".to_owned())?,
                leases: Mutex::default(),
                catalog_lock: Arc::default(),
                download_locks: KeyedLocks::default(),
                documents: DocumentCache::default(),
                remote_tag_locks: KeyedLocks::default(),
                registries: Mutex::new(Arc::new(registries)),
                admission: OnceLock::new(),
                rejections: AtomicU64::new(0),
                root,
            };

            inner.recover_records()?;
            inner.remove_orphans(SystemTime::now() - ORPHAN_RETENTION)?;
            inner.repair_unsynced_layers()?;
            Ok(Self { inner: Arc::new(inner) })
        })
        .await?
    }

    /// Returns the cached build contexts, which share the disk with the images.
    pub fn contexts(&self) -> &ContextCache {
        &self.inner.contexts
    }

    /// Returns the current registry settings.
    pub fn registries(&self) -> Arc<RegistryAccess> {
        self.inner.registries.lock().clone()
    }

    /// Replaces the registry settings. Operations in progress keep the previous settings.
    pub fn set_registries(&self, registries: RegistryAccess) {
        *self.inner.registries.lock() = Arc::new(registries);
    }

    /// Finds an image by name (`web`, `web:1`), `name[:tag]@digest`, digest, ID or ID prefix.
    pub async fn get(&self, name: &str) -> Result<Image> {
        let name = name.to_owned();
        self.with_inner(move |inner| inner.load_image(inner.catalog.records().find(&name)?)).await
    }

    /// Returns the image's layer directories for overlayfs, top layer first, unpacking missing
    /// layers.
    pub async fn layer_dirs(&self, image: &Image) -> Result<Vec<PathBuf>> {
        self.unpack_layers(&image.layers).await
    }

    /// Like [`Self::layer_dirs`], for layers (lowest first) that may not belong to an image yet.
    pub async fn unpack_layers(&self, layers: &[Layer]) -> Result<Vec<PathBuf>> {
        if layers.is_empty() {
            return self.with_inner(|inner| Ok(vec![inner.layers.empty_dir()?])).await;
        }

        // A build asks at every step, so all layers are checked in one blocking call.
        let dirs = layers.iter().rev().map(|layer| self.inner.layers.path(&layer.chain_id));
        let dirs: Vec<PathBuf> = dirs.collect::<Result<_>>()?;
        let check = move |_: &Inner| Ok((dirs.iter().map(|dir| dir.exists()).collect(), dirs));
        let (exists, dirs): (Vec<bool>, _) = self.with_inner(check).await?;

        let missing = layers.iter().rev().zip(exists).filter(|(_, exists)| !exists);
        let jobs: Vec<_> = missing.map(|(layer, _)| self.unpack_layer(layer, layers)).collect();
        stream::iter(jobs).buffered(MAX_CONCURRENT_LAYERS).try_collect::<Vec<_>>().await?;
        Ok(dirs)
    }

    /// Returns the directory of `layer`, unpacking it if necessary.
    async fn unpack_layer(&self, layer: &Layer, image_layers: &[Layer]) -> Result<PathBuf> {
        let path = self.inner.layers.path(&layer.chain_id)?;
        if self.is_unpacked(layer).await {
            return Ok(path);
        }

        // The closure holds the lock so that it is not released if the caller is canceled.
        let lock = self.inner.layers.locks.lock(&layer.chain_id).await;
        let layer = layer.clone();
        let image_layers = image_layers.to_owned();
        self.with_inner(move |inner| {
            let _lock = lock;
            inner.layers.unpack(&inner.blobs, &image_layers, &layer)
        })
        .await?;
        Ok(path)
    }

    async fn is_unpacked(&self, layer: &Layer) -> bool {
        let Ok(path) = self.inner.layers.path(&layer.chain_id) else { return false };
        tokio::fs::try_exists(path).await.unwrap_or(false)
    }

    /// Runs `f` on the blocking thread pool.
    async fn with_inner<T: Send + 'static>(
        &self,
        f: impl FnOnce(&Inner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let inner = self.inner.clone();
        spawn_blocking(move || f(&inner)).await?
    }

    /// Like [`Self::with_inner`], while holding the catalog lock.
    async fn with_catalog_lock<T: Send + 'static>(
        &self,
        f: impl FnOnce(&Inner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let lock = self.inner.catalog_lock.clone().lock_owned().await;
        self.with_inner(move |inner| {
            let _lock = lock;
            f(inner)
        })
        .await
    }
}

impl Inner {
    fn read_manifest(&self, digest: &str) -> Result<Manifest> {
        match Document::parse(&self.blobs.read_json(digest)?)? {
            Document::Manifest(manifest) => Ok(manifest),
            Document::Index(_) => {
                Err(ImageError::Invalid(format!("{digest} is an index, not a manifest")))
            }
        }
    }

    fn load_image(&self, record: &ImageRecord) -> Result<Image> {
        let manifest = self.read_manifest(&record.digest)?;
        let config = ConfigFile::parse(&self.blobs.read_json(&manifest.config.digest)?)?;
        let mut image = Image::build(&record.digest, &manifest, config)?;

        image.repo_tags = record.tags.iter().cloned().collect();
        image.repo_digests = record.digests.iter().cloned().collect();
        Ok(image)
    }
}

/// Removes a directory of temporary files.
fn clear_dir(dir: &Path) -> Result<()> {
    swarm_disk::remove_tree(dir).context(|| format!("clear directory {}", dir.display()))
}
