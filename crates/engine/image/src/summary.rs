//! Listings of the images in the store.

use std::collections::BTreeMap;

use super::ImageStore;
use super::error::Result;

/// Summary of an image for listings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSummary {
    pub id: String,
    pub digest: String,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    /// Creation time in RFC 3339 format, if the configuration specifies it.
    pub created: Option<String>,
    /// Total stored size of all blobs in bytes.
    pub size: u64,
    pub labels: BTreeMap<String, String>,
}

impl ImageStore {
    /// Lists all images, sorted by tag.
    pub async fn list(&self) -> Result<Vec<ImageSummary>> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            let mut list = Vec::with_capacity(records.images.len());
            for record in &records.images {
                let image = match inner.load_image(record) {
                    Ok(image) => image,
                    Err(error) => {
                        tracing::warn!(image = record.digest, %error, "failed to read image");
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

    /// Returns the number of images and the total size of their unique layers in bytes.
    pub async fn count_and_size(&self) -> Result<(usize, u64)> {
        self.with_inner(|inner| {
            let records = inner.catalog.records();
            // Skip unreadable images, which `list` reports.
            let images: Vec<_> = records.images.iter().flat_map(|r| inner.contents(r)).collect();
            let layers = images.iter().flat_map(|image| &image.layers);
            let layers: BTreeMap<&String, u64> =
                layers.map(|layer| (&layer.digest, layer.size)).collect();
            Ok((records.images.len(), layers.values().sum()))
        })
        .await
    }
}
