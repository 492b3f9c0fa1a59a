//! The images of a node: content by digest, names, and unpacked layers.
//!
//! Images come from archives ([`ImageStore::load`]), root file systems ([`ImageStore::import`]), registries
//! ([`ImageStore::pull`]), containers ([`ImageStore::derive`]), builds ([`ImageStore::assemble`]) and other nodes
//! ([`ImageStore::put_blob`], then [`ImageStore::commit`]). In each case, the store gets an OCI manifest, a configuration and
//! layers, which have the same digests on every node.

mod archive;
mod blobs;
mod build_cache;
mod catalog;
mod compression;
mod config;
mod derive;
mod digest;
mod disk_pressure;
mod distribution;
mod entries;
mod error;
mod gc;
mod import;
mod index;
mod json;
mod layers;
mod lease;
mod manifest;
mod names;
mod new_image;
mod pull;
mod push;
mod recovery;
mod reference;
mod registry;
mod relay;
mod remove;
mod restriction;
mod save;
mod temp_dir;
#[cfg(test)]
mod tests;
mod tree;
mod unpack;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use self::blobs::Blobs;
use self::build_cache::BuildCache;
use self::catalog::{Catalog, Record};
use self::config::ConfigFile;
use self::error::IoContext;
use self::layers::{KeyedLocks, Layers};
use self::manifest::{Descriptor, Document, Manifest};
use self::names::Names;

pub use self::archive::LoadedImage;
pub(crate) use self::blobs::MAX_BLOB;
pub use self::build_cache::CachedStep;
pub use self::config::{Empty, Healthcheck, History, ImageConfig};
pub use self::distribution::Distribution;
pub use self::error::{ImageError, Result};
pub use self::gc::GcCandidate;
pub use self::index::IndexEntrySpec;
pub use self::json::MAX_JSON;
pub use self::lease::{ImageParts, LayerLease};
pub use self::manifest::{Image, Layer, Platform};
pub use self::new_image::{NewImage, Origin};
pub use self::pull::{PullOptions, PullProgress, PullStep};
pub use self::push::{PushProgress, PushResult, PushStep};
pub use self::reference::Reference;
pub use self::registry::{
    InsecureRegistry, Mirror, RegistryAccess, RegistryAuth, RegistryLookup, TrustedRegistries,
    TrustedRegistry, redirect_policy,
};
pub use self::remove::Removed;
pub use self::restriction::Restriction;
pub use self::temp_dir::{TempDir, is_archive};
pub use self::tree::{Node, Tree, Walk};

/// How long unused blobs are kept, so that an interrupted pull can continue.
const ORPHAN_AGE: Duration = Duration::from_secs(24 * 3600);
/// Layers of an image that are unpacked at the same time. Each keeps a processor busy; more would only wait for the disk.
const MAX_CONCURRENT_UNPACKS: usize = 4;

/// The image store. Clones share it.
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
    steps: BuildCache,
    /// Layers of builds that go on, by the number of the build.
    leases: Mutex<BTreeMap<u64, Vec<Layer>>>,
    /// Held while the catalog is changed, and while content is removed that the catalog does not need.
    catalog_lock: Arc<tokio::sync::Mutex<()>>,
    downloads: KeyedLocks,
    registries: RegistryAccess,
}

/// The entry of an image in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSummary {
    pub id: String,
    pub digest: String,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    /// The time in RFC 3339, if the configuration has one.
    pub created: Option<String>,
    /// Bytes of all blobs as they are stored.
    pub size: u64,
    pub labels: BTreeMap<String, String>,
}

impl ImageStore {
    /// Opens or creates the store in `root`, and removes what a crash has left. Only one process may open a store at a time.
    pub async fn open(root: PathBuf, registries: RegistryAccess) -> Result<Self> {
        blocking(move || {
            blobs::create_private_dir(&root)?;
            clear_dir(&root.join("tmp"))?;
            let inner = Inner {
                blobs: Blobs::open(&root)?,
                layers: Layers::open(&root)?,
                catalog: Catalog::open(&root)?,
                steps: BuildCache::open(&root)?,
                leases: Mutex::default(),
                catalog_lock: Arc::default(),
                downloads: KeyedLocks::default(),
                registries,
                root,
            };
            inner.recover_records()?;
            inner.remove_orphans(SystemTime::now() - ORPHAN_AGE)?;
            Ok(Self { inner: Arc::new(inner) })
        })
        .await
    }

    /// All images, by name.
    pub async fn list(&self) -> Result<Vec<ImageSummary>> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            let mut list = Vec::with_capacity(records.images.len());
            for record in &records.images {
                let image = match inner.image(record) {
                    Ok(image) => image,
                    Err(error) => {
                        tracing::warn!(image = record.digest, %error, "could not read an image");
                        continue;
                    }
                };
                list.push(ImageSummary {
                    id: image.id,
                    digest: image.digest,
                    repo_tags: image.repo_tags,
                    repo_digests: image.repo_digests,
                    created: image.created,
                    size: image.size,
                    labels: image.config.labels,
                });
            }
            list.sort_by(|a, b| (&a.repo_tags, &a.id).cmp(&(&b.repo_tags, &b.id)));
            Ok(list)
        })
        .await
    }

    /// How many images there are, and the bytes of all their layers, each of which counts once.
    pub async fn total_size(&self) -> Result<(usize, u64)> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            // One that cannot be read is named in the list.
            let images = records.images.iter().filter_map(|record| inner.image(record).ok());
            let layers: BTreeMap<String, u64> =
                images.flat_map(|image| image.layers).map(|l| (l.digest, l.size)).collect();
            Ok((records.images.len(), layers.values().sum()))
        })
        .await
    }

    /// Finds an image by name (`web`, `web:1`), by `name[:tag]@digest`, by digest or id, or by the
    /// beginning of an id.
    pub async fn get(&self, name: &str) -> Result<Image> {
        let name = name.to_owned();
        self.with_inner(move |inner| inner.image(inner.catalog.records().find(&name)?)).await
    }

    /// Gives an image another name, which is taken from the image that had it.
    pub async fn tag(&self, name: &str, new: &str) -> Result<()> {
        let reference = Reference::parse(new)?;
        if reference.digest.is_some() {
            let reason = "a new name cannot have a digest".to_owned();
            return Err(ImageError::InvalidReference { reference: new.to_owned(), reason });
        }
        let name = name.to_owned();
        self.with_catalog_lock(move |inner| {
            let before = inner.catalog.records();
            let mut records = before.as_ref().clone();
            let (list, new) = (records.index_digest(&name).cloned(), reference.familiar());
            // The other names stay as they are.
            let record = Record { tags: [new.clone()].into(), ..records.find(&name)?.clone() };
            records.add(record);
            records.lists.extend(list.map(|list| (new, list)));
            let orphaned = inner.orphaned_index_blobs(&before, &records);
            inner.catalog.publish(records)?;
            inner.remove_unreferenced(&orphaned)
        })
        .await
    }

    /// The folders of the image's layers for overlayfs, with the top layer first. Missing ones are unpacked. An upper folder
    /// should have the owner and mode of the first one.
    pub async fn unpacked(&self, image: &Image) -> Result<Vec<PathBuf>> {
        self.unpacked_layers(&image.layers).await
    }

    /// Does the same with the layers of an image that may not exist yet, lowest first.
    pub async fn unpacked_layers(&self, layers: &[Layer]) -> Result<Vec<PathBuf>> {
        if layers.is_empty() {
            return self.with_inner(|inner| Ok(vec![inner.layers.empty()?])).await;
        }
        let unpacked: Vec<_> =
            layers.iter().rev().map(|layer| self.unpacked_layer(layer, layers)).collect();
        stream::iter(unpacked).buffered(MAX_CONCURRENT_UNPACKS).try_collect().await
    }

    /// The folder of one of these layers.
    async fn unpacked_layer(&self, layer: &Layer, all: &[Layer]) -> Result<PathBuf> {
        let path = self.inner.layers.path(&layer.chain_id)?;
        if !tokio::fs::try_exists(&path).await.unwrap_or(false) {
            // The closure holds the lock, so that it is not released when the caller is cancelled.
            let lock = self.inner.layers.locks.lock(&layer.chain_id).await;
            let (layer, all) = (layer.clone(), all.to_owned());
            self.with_inner(move |inner| {
                let _lock = lock;
                inner.layers.unpack(&inner.blobs, &all, &layer)
            })
            .await?;
        }
        Ok(path)
    }

    /// Whether this node has the content with this digest.
    pub async fn has_blob(&self, digest: &str) -> bool {
        let digest = digest.to_owned();
        self.with_inner(move |inner| Ok(inner.blobs.has(&digest))).await.unwrap_or(false)
    }

    /// Opens the content with this digest for another node. Returns it with its length in bytes.
    pub async fn open_blob(&self, digest: &str) -> Result<(fs::File, u64)> {
        let digest = digest.to_owned();
        self.with_inner(move |inner| inner.blobs.open_blob(&digest)).await
    }

    /// Stores content, unless its digest is not `expected`.
    pub async fn put_blob(
        &self,
        expected: &str,
        reader: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<()> {
        let expected = expected.to_owned();
        let reader = SyncIoBridge::new(reader);
        self.with_inner(move |inner| inner.blobs.put(&expected, reader)).await
    }

    /// The digests and lengths in bytes of the other blobs that an image needs. The manifest or index with this digest must be
    /// here. For an index, the result is only the manifest for this machine until that is here too. Therefore a node that
    /// fetches an image must ask again until nothing is missing.
    pub async fn manifest_blobs(&self, digest: &str) -> Result<Vec<(String, u64)>> {
        let digest = digest.to_owned();
        self.with_inner(move |inner| inner.required_blobs(&digest)).await
    }

    /// Names an image whose blobs were stored one by one. `digest` is that of its manifest or index. Fails if a blob is
    /// missing, or if the name has another digest. With a restriction, the caller must have received every blob that is not in
    /// [`Self::stack_blobs`].
    pub async fn commit(
        &self,
        name: &str,
        digest: &str,
        restriction: Option<&Restriction>,
    ) -> Result<Image> {
        let reference = Reference::parse(name)?;
        let names = Names::from_reference(&reference, digest).restricted(restriction);
        let (digest, requested) = (digest.to_owned(), names.clone());
        let image = self
            .with_inner(move |inner| inner.verify_received(&reference, &digest, &requested))
            .await?;
        self.verify_layers(&image, restriction).await?;
        self.with_catalog_lock(move |inner| inner.record(&image.digest, &names)).await
    }

    /// Unpacks an image whose content is here, and gives it its names only then. One that cannot be unpacked takes no name from
    /// another, and is removed.
    async fn unpack_and_tag(&self, image: &Image, names: Names) -> Result<Image> {
        // Nothing else keeps its layers yet.
        let lease = self.lease();
        lease.add(&image.layers);
        let unpacked = self.unpacked(image).await;
        let (digest, id) = (image.digest.clone(), image.id.clone());
        self.with_catalog_lock(move |inner| {
            drop(lease);
            let Err(error) = unpacked else { return inner.record(&digest, &names) };
            let records = inner.catalog.records();
            if !records.images.iter().any(|existing| existing.digest == digest) {
                let record = Record { digest, id, digests: names.digests, ..Record::default() };
                inner.remove_content(&record, &records)?;
            }
            Err(error)
        })
        .await
    }

    /// Runs `f` on a thread that may block.
    async fn with_inner<T: Send + 'static>(
        &self,
        f: impl FnOnce(&Inner) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let inner = self.inner.clone();
        blocking(move || f(&inner)).await
    }

    /// Does the same while no other call changes the catalog.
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
    fn manifest(&self, digest: &str) -> Result<Manifest> {
        match Document::parse(&self.blobs.read_json(digest)?)? {
            Document::Manifest(manifest) => Ok(manifest),
            Document::Index(_) => {
                Err(ImageError::Invalid(format!("{digest} is an index, not a manifest")))
            }
        }
    }

    /// The descriptor of the manifest with this digest, or of the manifest for this machine in the index with this digest.
    fn resolve(&self, digest: &str) -> Result<Descriptor> {
        let bytes = self.blobs.read_json(digest)?;
        match Document::parse(&bytes)? {
            Document::Index(index) => index.select(digest, &Platform::host()).cloned(),
            Document::Manifest(_) => {
                Ok(Descriptor::new(manifest::OCI_MANIFEST, digest.to_owned(), bytes.len() as u64))
            }
        }
    }

    fn required_blobs(&self, digest: &str) -> Result<Vec<(String, u64)>> {
        let resolved = self.resolve(digest)?;
        let mut needed = Vec::new();
        if resolved.digest != digest {
            needed.push((resolved.digest.clone(), resolved.size));
        }
        if self.blobs.has(&resolved.digest) {
            let manifest = self.manifest(&resolved.digest)?;
            needed.extend(manifest.blobs().map(|blob| (blob.digest.clone(), blob.size)));
        }
        Ok(needed)
    }

    /// Returns the image with this manifest or index, after checking that it is complete and matches the reference.
    fn verify_received(&self, reference: &Reference, digest: &str, names: &Names) -> Result<Image> {
        digest::hex_part(digest)?;
        if !self.blobs.has(digest) {
            return Err(ImageError::MissingBlob {
                image: names.display_name(),
                digest: digest.to_owned(),
            });
        }
        let resolved = self.resolve(digest)?;
        if let Some(pinned) = reference.digest.as_deref()
            && pinned != digest
        {
            blobs::verify(&format!("the manifest of {reference}"), pinned, &resolved.digest)?;
        }
        self.verify_complete(&resolved.digest, names)
    }

    fn image(&self, record: &Record) -> Result<Image> {
        let manifest = self.manifest(&record.digest)?;
        let config = ConfigFile::parse(&self.blobs.read_json(&manifest.config.digest)?)?;
        let mut image = Image::build(&record.digest, &manifest, config)?;
        image.repo_tags = record.tags.iter().cloned().collect();
        image.repo_digests = record.digests.iter().cloned().collect();
        Ok(image)
    }

    /// The image with this manifest, which is to get these names. Fails if any of its content is missing, or not what it says.
    fn verify_complete(&self, digest: &str, names: &Names) -> Result<Image> {
        let missing = |digest: &str| ImageError::MissingBlob {
            image: names.display_name(),
            digest: digest.to_owned(),
        };
        if !self.blobs.has(digest) {
            return Err(missing(digest));
        }
        let manifest = self.manifest(digest)?;
        if let Some(blob) = self.blobs.missing(&manifest) {
            return Err(missing(blob));
        }
        if let Some(blob) = self.blobs.find_size_mismatch(&manifest) {
            let message = format!("its manifest says that {} has {} bytes", blob.digest, blob.size);
            return Err(ImageError::Invalid(message));
        }
        let (digest, id) = (digest.to_owned(), manifest.config.digest);
        self.image(&Record { digest, id, ..Record::default() })
    }

    /// Records an image. Fails if a blob is missing. The caller must hold `changes`.
    fn record(&self, digest: &str, names: &Names) -> Result<Image> {
        let id = self.verify_complete(digest, names)?.id;
        let before = self.catalog.records();
        let mut records = before.as_ref().clone();
        let record = Record {
            digest: digest.to_owned(),
            id,
            tags: names.tags.clone(),
            digests: names.digests.clone(),
            stacks: names.stack.iter().cloned().collect(),
            ..Record::default()
        };
        let tags = record.tags.clone();
        let stored = records.add(record).clone();
        if let Some(list) = &names.list {
            records.lists.extend(tags.into_iter().map(|tag| (tag, list.clone())));
        }
        let orphaned = self.orphaned_index_blobs(&before, &records);
        self.catalog.publish(records)?;
        self.remove_unreferenced(&orphaned)?;
        self.image(&stored)
    }
}

/// Runs `f` on a thread that may block.
async fn blocking<T: Send + 'static>(f: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    match tokio::task::spawn_blocking(f).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(ImageError::Interrupted),
        },
    }
}

/// Removes a folder with temporary files.
fn clear_dir(dir: &Path) -> Result<()> {
    crate::removal::remove(dir).context(|| format!("clear folder {}", dir.display()))
}
