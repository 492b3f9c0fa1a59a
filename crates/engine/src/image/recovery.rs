//! Finds the images of a store that has lost its list of images: every manifest whose content is complete is an image.
//! Only the names are lost then. Without this, all content would count as left behind by a crash, and be removed.

use super::Inner;
use super::catalog::{Record, Records};
use super::error::Result;

impl Inner {
    /// Makes the list anew if there is none. Only while nothing else uses the store.
    pub(super) fn recover_records(&self) -> Result<()> {
        if !self.catalog.is_missing() {
            return Ok(());
        }
        let mut records = Records::default();
        for digest in self.blobs.list_small()? {
            if let Some(record) = self.complete_image(digest) {
                records.add(record);
            }
        }
        let recovered = records.images.len();
        if recovered > 0 {
            tracing::warn!(
                recovered,
                "the list of images was lost; the images are kept without their names"
            );
            self.catalog.publish(records)?;
        }
        Ok(())
    }

    /// The image whose manifest has this digest, unless it is something else or incomplete.
    fn complete_image(&self, digest: String) -> Option<Record> {
        let manifest = self.manifest(&digest).ok()?;
        let id = manifest.config.digest.clone();
        let record = Record { digest, id, ..Record::default() };
        let is_complete = self.blobs.missing(&manifest).is_none() && self.image(&record).is_ok();
        is_complete.then_some(record)
    }
}
