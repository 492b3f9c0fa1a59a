//! Adds images and tags to the catalog, which lists only complete images.

use swarm_reference::ImageRef;

use crate::catalog::ImageRecord;
use crate::names::Names;
use crate::{Image, ImageError, ImageStore, Inner, Result};

impl ImageStore {
    /// Adds the tag `new_tag` to an image, removing it from any image that currently has it.
    pub async fn tag(&self, name: &str, new_tag: &str) -> Result<()> {
        let reference = ImageRef::parse(new_tag)?;
        if reference.digest.is_some() {
            let reason = "a tag cannot contain a digest".to_owned();
            return Err(ImageError::InvalidReference { reference: new_tag.to_owned(), reason });
        }

        let name = name.to_owned();
        self.with_catalog_lock(move |inner| {
            let before = inner.catalog.records();
            let mut records = before.as_ref().clone();
            let index_digest = records.index_digest(&name).cloned();
            let tag = reference.tagged_name();

            // `Records::add` merges this into the existing record, so its other tags are preserved.
            let record = ImageRecord { tags: [tag.clone()].into(), ..records.find(&name)?.clone() };
            records.add(record);
            if let Some(index_digest) = index_digest {
                records.lists.insert(tag, index_digest);
            }

            let orphaned = inner.orphaned_index_blobs(&before, &records);
            inner.catalog.publish(records)?;
            inner.remove_unreferenced(&orphaned)
        })
        .await
    }

    /// Unpacks a stored image and then tags it. An image that fails to unpack is removed and does
    /// not take over any existing tag.
    pub(crate) async fn unpack_and_tag(&self, image: &Image, names: Names) -> Result<Image> {
        // Lease the layers because no record references them yet.
        let lease = self.create_lease();
        lease.add(&image.layers);
        let unpacked = self.layer_dirs(image).await;

        let digest = image.digest.clone();
        let id = image.id.clone();
        self.with_catalog_lock(move |inner| {
            drop(lease);
            let Err(error) = unpacked else { return inner.register_image(&digest, &names) };

            // Clean up, unless the catalog already had the image before this attempt.
            let records = inner.catalog.records();
            if !records.images.iter().any(|existing| existing.digest == digest) {
                let record =
                    ImageRecord { digest, id, digests: names.digests, ..ImageRecord::default() };
                inner.remove_content(&[record], &records)?;
            }
            Err(error)
        })
        .await
    }
}

impl Inner {
    /// Returns the image with this manifest. Fails if a blob is missing or its size differs from
    /// the manifest. `names` is used in error messages.
    pub(crate) fn verify_complete(&self, digest: &str, names: &Names) -> Result<Image> {
        let missing = |digest: &str| ImageError::MissingBlob {
            image: names.display_name(),
            digest: digest.to_owned(),
        };
        if !self.blobs.has(digest) {
            return Err(missing(digest));
        }

        let manifest = self.read_manifest(digest)?;
        if let Some(blob) = self.blobs.find_missing(&manifest) {
            return Err(missing(blob));
        }
        if let Some(blob) = self.blobs.find_size_mismatch(&manifest) {
            let message = format!(
                "size of blob {} does not match the {} bytes declared in the manifest",
                blob.digest, blob.size
            );
            return Err(ImageError::Invalid(message));
        }

        self.load_image(&ImageRecord {
            digest: digest.to_owned(),
            id: manifest.config.digest,
            ..ImageRecord::default()
        })
    }

    /// Adds an image to the catalog. Fails if a blob is missing. The caller must hold
    /// `catalog_lock`.
    pub(crate) fn register_image(&self, digest: &str, names: &Names) -> Result<Image> {
        let id = self.verify_complete(digest, names)?.id;

        let before = self.catalog.records();
        let mut records = before.as_ref().clone();
        let record = ImageRecord {
            digest: digest.to_owned(),
            id,
            tags: names.tags.clone(),
            digests: names.digests.clone(),
            stacks: names.stack.iter().cloned().collect(),
            pulled_from: names.pulled_from.iter().cloned().collect(),
            ..ImageRecord::default()
        };

        let tags = record.tags.clone();
        let stored = records.add(record).clone();
        if let Some(list) = &names.index_digest {
            records.lists.extend(tags.into_iter().map(|tag| (tag, list.clone())));
        }

        let orphaned = self.orphaned_index_blobs(&before, &records);
        self.catalog.publish(records)?;
        self.remove_unreferenced(&orphaned)?;
        self.load_image(&stored)
    }
}
