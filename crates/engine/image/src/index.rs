//! Multi-platform images: an index and its manifests under a single name. Containers run the image
//! for the host platform; the remaining images are stored for transfer to other nodes and
//! registries.

use std::collections::{BTreeSet, VecDeque};

use swarm_reference::ImageRef;

use super::catalog::{ImageRecord, Records};
use super::error::{ImageError, Result};
use super::manifest::{
    Descriptor, Document, Index, MAX_SEARCHED_DOCUMENTS, ManifestSearch, OCI_INDEX, OCI_MANIFEST,
    Platform,
};
use super::names::Names;
use super::{ConfigFile, Image, ImageStore, Inner};

/// Maximum number of images in an index. More than there are platforms.
pub(super) const MAX_INDEX_ENTRIES: usize = 64;

/// Image to add to a manifest list, or to annotate in one.
#[derive(Clone, Debug, Default)]
pub struct IndexEntrySpec {
    /// Image name, digest or ID.
    pub image: String,
    /// Platform override for an image that is already in the list. Empty fields are left unchanged.
    pub os: String,
    pub architecture: String,
    pub variant: String,
}

impl ImageStore {
    /// Creates a manifest list from local images and returns the index digest. With `amend`, the
    /// images are added to the existing list of that name.
    pub async fn create_index(
        &self,
        name: &str,
        images: Vec<IndexEntrySpec>,
        amend: bool,
    ) -> Result<String> {
        let reference = ImageRef::parse(name)?;
        if reference.digest.is_some() {
            let reason = "manifest list name must not contain a digest".to_owned();
            return Err(ImageError::InvalidReference { reference: name.to_owned(), reason });
        }

        self.with_catalog_lock(move |inner| inner.create_index(&reference, images, amend)).await
    }

    /// Returns the local image with this name for `platform`.
    pub async fn get_for_platform(&self, name: &str, platform: &Platform) -> Result<Image> {
        let name = name.to_owned();
        let platform = platform.clone();
        self.with_inner(move |inner| {
            let records = inner.catalog.records();
            let image = inner.load_image(records.find(&name)?)?;
            if image.platform.is_compatible_with(&platform) {
                return Ok(image);
            }

            // The name refers to the image for the host. Its index may list the requested platform.
            let Some(index_digest) = records.index_digest(&name) else {
                return Err(ImageError::NotFound(name));
            };
            let digest = match inner.manifest_for_platform(index_digest, &platform) {
                Err(ImageError::NoMatchingPlatform { .. }) => {
                    return Err(ImageError::NotFound(name));
                }
                result => result?,
            };

            let manifest = inner.read_manifest(&digest)?;
            let config = ConfigFile::parse(&inner.blobs.read_json(&manifest.config.digest)?)?;
            Image::build(&digest, &manifest, config)
        })
        .await
    }

    /// Returns the index for `name`, or the image manifest if the name does not refer to an index.
    pub async fn read_document(&self, name: &str) -> Result<Vec<u8>> {
        let name = name.to_owned();
        let (_, document) = self.with_inner(move |inner| inner.document(&name)).await?;
        Ok(document)
    }
}

impl Records {
    /// Returns the index digest if `name` refers to an index.
    pub(super) fn index_digest(&self, name: &str) -> Option<&String> {
        let reference = ImageRef::parse(name).ok()?;
        match &reference.digest {
            Some(digest) => self.lists.values().find(|index| *index == digest),
            None => self.lists.get(&reference.tagged_name()),
        }
    }
}

impl Inner {
    /// Returns the manifest digest of the image `name`, and the manifest or index that the name
    /// refers to.
    pub(super) fn document(&self, name: &str) -> Result<(String, Vec<u8>)> {
        let records = self.catalog.records();
        let digest = &records.find(name)?.digest;
        let document = self.blobs.read_json(records.index_digest(name).unwrap_or(digest))?;
        Ok((digest.clone(), document))
    }

    /// Creates or amends a manifest list. The caller must hold `catalog_lock`.
    fn create_index(
        &self,
        reference: &ImageRef,
        images: Vec<IndexEntrySpec>,
        amend: bool,
    ) -> Result<String> {
        let records = self.catalog.records();
        let name = reference.tagged_name();

        let mut entries = match records.index_digest(&name) {
            Some(index) if amend => self.read_index(index)?.manifests,
            _ => Vec::new(),
        };
        for spec in images {
            let entry = self.resolve_entry(&records, &name, &entries, spec)?;
            match entries.iter_mut().find(|existing| existing.digest == entry.digest) {
                Some(existing) => *existing = entry,
                None => entries.push(entry),
            }
        }

        if entries.is_empty() || entries.len() > MAX_INDEX_ENTRIES {
            let message = format!(
                "manifest list {name} would contain {} images: expected 1 to {MAX_INDEX_ENTRIES}",
                entries.len()
            );
            return Err(ImageError::Invalid(message));
        }

        let (digest, index) = self.store_index(entries)?;
        // The name must refer to some image, even if the list has none for the host platform.
        let host_entry = index
            .select(&name, &Platform::host())
            .or_else(|error| index.manifests.first().ok_or(error))?;

        let names = Names {
            index_digest: Some(digest.clone()),
            ..Names::from_reference(reference, &digest)
        };
        self.register_image(&host_entry.digest, &names)?;
        self.remove_unnamed_records(&index)?;
        Ok(digest)
    }

    /// Builds the descriptor for `spec` in the list `name`, which currently contains `entries`.
    fn resolve_entry(
        &self,
        records: &Records,
        name: &str,
        entries: &[Descriptor],
        spec: IndexEntrySpec,
    ) -> Result<Descriptor> {
        let IndexEntrySpec { image, os, architecture, variant } = spec;
        let digest = match records.find(&image) {
            Ok(record) => record.digest.clone(),
            // The image may have no catalog record if only this list references it.
            Err(error) => {
                let matching = entries.iter().find(|entry| image.ends_with(&entry.digest));
                matching.ok_or(error)?.digest.clone()
            }
        };
        let existing = entries.iter().find(|entry| entry.digest == digest);

        let overrides_platform = !os.is_empty() || !architecture.is_empty() || !variant.is_empty();
        if !overrides_platform {
            return match existing {
                Some(existing) => Ok(existing.clone()),
                None => self.build_index_entry(&digest),
            };
        }

        let Some(existing) = existing else {
            return Err(ImageError::Invalid(format!("{image} is not in manifest list {name}")));
        };
        let mut platform = existing.platform.clone().unwrap_or_else(Platform::host);
        if !os.is_empty() {
            platform.os = os;
        }
        if !architecture.is_empty() {
            platform.architecture = architecture;
        }
        if variant.is_empty() {
            platform.variant.take_if(|previous| previous.is_empty());
        } else {
            platform.variant = Some(variant);
        }
        Ok(Descriptor { platform: Some(platform), ..existing.clone() })
    }

    /// Stores an index and returns it with its digest.
    pub(super) fn store_index(&self, manifests: Vec<Descriptor>) -> Result<(String, Index)> {
        let media_type = Some(OCI_INDEX.to_owned());
        let index = Index { schema_version: 2, media_type, manifests };

        let bytes = serde_json::to_vec(&index)
            .map_err(|error| ImageError::Invalid(format!("failed to serialize index: {error}")))?;
        Ok((self.blobs.put_bytes(&bytes)?.0, index))
    }

    /// Returns the digest of a new index that lists `manifests`, or that of the only manifest.
    pub(super) fn combine_manifests(&self, manifests: &[String]) -> Result<String> {
        if let [manifest] = manifests {
            return Ok(manifest.clone());
        }

        let entries = manifests.iter().map(|digest| self.build_index_entry(digest));
        Ok(self.store_index(entries.collect::<Result<_>>()?)?.0)
    }

    /// Returns the digest of the manifest for `platform` below a stored index.
    fn manifest_for_platform(&self, index: &str, platform: &Platform) -> Result<String> {
        let mut search = ManifestSearch::new(index, platform);
        let mut digest = index.to_owned();
        while let Document::Index(index) = Document::parse(&self.blobs.read_json(&digest)?)? {
            digest = search.next_entry(&index)?.digest;
        }
        Ok(digest)
    }

    /// Builds an index entry from the image's manifest and config.
    pub(super) fn build_index_entry(&self, digest: &str) -> Result<Descriptor> {
        let manifest = self.read_manifest(digest)?;
        let config = ConfigFile::parse(&self.blobs.read_json(&manifest.config.digest)?)?;

        let (_, size) = self.blobs.open_blob(digest)?;
        let media_type = manifest.media_type.as_deref().unwrap_or(OCI_MANIFEST);
        let ConfigFile { os, architecture, variant, .. } = config;
        let platform = Some(Platform { os, architecture, variant });
        Ok(Descriptor { platform, ..Descriptor::new(media_type, digest.to_owned(), size) })
    }

    /// Removes the catalog records of unnamed images that are members of `index`.
    fn remove_unnamed_records(&self, index: &Index) -> Result<()> {
        let mut records = self.catalog.records().as_ref().clone();
        let members: BTreeSet<&str> =
            index.manifests.iter().map(|entry| entry.digest.as_str()).collect();
        records.images.retain(|image| {
            let is_named = !image.tags.is_empty() || !image.digests.is_empty();
            is_named || !members.contains(image.digest.as_str())
        });
        self.catalog.publish(records)
    }

    pub(super) fn read_index(&self, digest: &str) -> Result<Index> {
        match Document::parse(&self.blobs.read_json(digest)?)? {
            Document::Index(index) => Ok(index),
            Document::Manifest(_) => {
                Err(ImageError::Invalid(format!("{digest} is a manifest, not an index")))
            }
        }
    }

    /// Returns the stored indexes that lead from a digest by which `record` was pulled to its
    /// manifest.
    pub(super) fn pulled_indexes(&self, record: &ImageRecord) -> Vec<String> {
        let roots = record.pinned_digests().filter(|pinned| *pinned != record.digest);
        let paths = roots.flat_map(|root| self.indexes_between(root, &record.digest));
        paths.collect()
    }

    /// Returns the stored indexes from `root` to one that lists `manifest`, or none if there is no
    /// such path.
    pub(super) fn indexes_between(&self, root: &str, manifest: &str) -> Vec<String> {
        let mut paths = vec![vec![root.to_owned()]];
        for _ in 0..MAX_SEARCHED_DOCUMENTS {
            let Some(path) = paths.pop() else { break };
            let Some(Ok(index)) = path.last().map(|digest| self.read_index(digest)) else {
                continue;
            };
            if index.manifests.iter().any(|entry| entry.digest == manifest) {
                return path;
            }

            let nested = index.manifests.into_iter().filter(Descriptor::may_be_index);
            for entry in nested.take(MAX_INDEX_ENTRIES) {
                if self.blobs.has(&entry.digest) {
                    paths.push([path.as_slice(), &[entry.digest]].concat());
                }
            }
        }
        Vec::new()
    }

    /// Returns the digests of the index and all of its locally stored content.
    pub(super) fn index_blobs(&self, index: &str) -> Vec<String> {
        let mut blobs = Vec::new();
        let mut visited = BTreeSet::new();
        let mut pending = VecDeque::from([index.to_owned()]);

        while let Some(digest) = pending.pop_front() {
            // Several nested indexes can list the same document.
            if !visited.insert(digest.clone()) {
                continue;
            }

            match self.blobs.read_json(&digest).and_then(|bytes| Document::parse(&bytes)) {
                Ok(Document::Index(index)) => {
                    pending.extend(index.manifests.into_iter().map(|entry| entry.digest));
                }
                Ok(Document::Manifest(manifest)) => {
                    blobs.extend(manifest.blobs().map(|blob| blob.digest.clone()));
                }
                // Only the registry has this platform.
                Err(_) => {}
            }
            blobs.push(digest);
        }
        blobs
    }

    /// Returns the blobs of indexes that are named in `before` but not in `after`.
    pub(super) fn orphaned_index_blobs(
        &self,
        before: &Records,
        after: &Records,
    ) -> BTreeSet<String> {
        let retained: BTreeSet<&String> = after.lists.values().collect();
        let orphaned = before.lists.values().filter(|index| !retained.contains(index));
        orphaned.flat_map(|index| self.index_blobs(index)).collect()
    }

    /// Deletes the candidate blobs that are no longer referenced.
    pub(super) fn remove_unreferenced(&self, candidates: &BTreeSet<String>) -> Result<()> {
        if candidates.is_empty() {
            return Ok(());
        }

        let (needed, _) = self.referenced_content(&self.catalog.records());
        for digest in candidates.iter().filter(|digest| !needed.contains(*digest)) {
            self.blobs.remove(digest)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NewImage;
    use crate::tests::fixture::{RawTar, count_entries, load_image, temp_store};

    #[tokio::test]
    async fn save_and_load_select_several_platforms() {
        let (_dir, store) = temp_store().await;
        load_image(&store, "app:1", &RawTar::default().file("a", b"a").finish()).await;
        let layers = store.get("app:1").await.unwrap().layers;
        let all: [Platform; 3] =
            ["linux/riscv64", "linux/s390x", "linux/mips64le"].map(|text| text.parse().unwrap());
        let mut images = Vec::new();
        for platform in &all {
            let new = NewImage { platform: Some(platform.clone()), ..NewImage::default() };
            let image = store.assemble(new, layers.clone(), Vec::new()).await.unwrap().id;
            images.push(IndexEntrySpec { image, ..IndexEntrySpec::default() });
        }
        store.create_index("all:1", images, false).await.unwrap();

        let some = &all[1..];
        for (saved, loaded) in [(some, &[][..]), (&[][..], some)] {
            let archive = store.save_for_platforms(&["all:1".into()], saved, Vec::new()).await;
            let (_dir, other) = temp_store().await;
            let options = crate::LoadOptions { ignore_tags: false, platforms: loaded.to_vec() };
            other.load_stream(std::io::Cursor::new(archive.unwrap()), options).await.unwrap();

            let platforms = other.local_distribution("all:1", None).await.unwrap().platforms;
            assert_eq!(platforms.len(), 2);
            for platform in some {
                other.get_for_platform("all:1", platform).await.unwrap();
            }
        }
    }

    #[tokio::test]
    async fn manifest_list_lifecycle() {
        let (dir, store) = temp_store().await;
        load_image(&store, "app:1", &RawTar::default().file("a", b"a").finish()).await;
        let native = store.get("app:1").await.unwrap();
        let platform: Platform = "linux/riscv64".parse().unwrap();
        let new = NewImage { platform: Some(platform.clone()), ..NewImage::default() };
        let other = store.assemble(new, native.layers.clone(), Vec::new()).await.unwrap();
        let spec = |id: &str| IndexEntrySpec { image: id.to_owned(), ..IndexEntrySpec::default() };
        let images = vec![spec(&native.id), spec(&other.id)];
        let digest = store.create_index("both:1", images, false).await.unwrap();

        assert_eq!(store.get("both:1").await.unwrap().id, native.id);
        assert_eq!(store.get_for_platform("both:1", &platform).await.unwrap().id, other.id);
        assert_eq!(
            store.list().await.unwrap().len(),
            1,
            "unnamed list member should not be listed"
        );
        let distribution = store.resolve_distribution("both:1", None, None).await.unwrap();
        assert_eq!((&distribution.digest, distribution.platforms.len()), (&digest, 2));
        assert_eq!(
            store.resolve_distribution(&format!("both:1@{digest}"), None, None).await.unwrap(),
            distribution
        );

        // Saving and loading preserves all platforms.
        let archive = store.save(&["both:1".into()], Vec::new()).await.unwrap();
        let (_dir, other_store) = crate::tests::fixture::temp_store().await;
        let loaded = other_store.load(std::io::Cursor::new(archive)).await.unwrap();
        assert_eq!((loaded.len(), loaded[0].reference.as_deref()), (1, Some("both:1")));
        assert_eq!(other_store.get_for_platform("both:1", &platform).await.unwrap().id, other.id);
        assert_eq!(
            other_store.resolve_distribution("both:1", None, None).await.unwrap().digest,
            digest
        );

        let variant = IndexEntrySpec { variant: "v9".into(), ..spec(&other.digest) };
        let amended = store.create_index("both:1", vec![variant], true).await.unwrap();
        assert_ne!(amended, digest);
        store.tag("both:1", "same:1").await.unwrap();
        for name in ["app:1", "both:1"] {
            store.remove(name, crate::Force::No, [].into()).await.unwrap();
        }
        assert_eq!(store.get_for_platform("same:1", &platform).await.unwrap().id, other.id);
        store.remove("same:1", crate::Force::No, [].into()).await.unwrap();
        assert_eq!(count_entries(&dir.path().join("images/blobs/sha256")), 0);
    }
}
