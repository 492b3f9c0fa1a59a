//! The transfer of an image between nodes, blob by blob. The sender is not trusted.

use std::fs;

use swarm_reference::ImageRef;
use tokio::io::AsyncRead;
use tokio_util::io::SyncIoBridge;

use crate::catalog::ImageRecord;
use crate::manifest::{Document, ManifestSearch};
use crate::names::Names;
use crate::{
    Descriptor, Image, ImageError, ImageStore, Inner, Layer, LayerStream, Platform, Restriction,
    Result, blobs, digest,
};

impl ImageStore {
    /// Returns whether the blob with this digest is stored on this node.
    pub async fn has_blob(&self, digest: &str) -> bool {
        let digest = digest.to_owned();
        self.with_inner(move |inner| Ok(inner.blobs.has(&digest))).await.unwrap_or(false)
    }

    /// Opens a blob for transfer to another node. Returns the file and its size in bytes.
    pub async fn open_blob(&self, digest: &str) -> Result<(fs::File, u64)> {
        let digest = digest.to_owned();
        self.with_inner(move |inner| inner.blobs.open_blob(&digest)).await
    }

    /// Stores a blob. Fails if its digest is not `expected_digest`.
    pub async fn put_blob(
        &self,
        expected_digest: &str,
        reader: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<()> {
        self.put_layer(expected_digest, reader, &LayerStream::default()).await
    }

    /// Like [`Self::put_blob`], and passes the content to the thread of `stream` as it arrives.
    pub async fn put_layer(
        &self,
        expected_digest: &str,
        reader: impl AsyncRead + Send + Unpin + 'static,
        stream: &LayerStream,
    ) -> Result<()> {
        let expected_digest = expected_digest.to_owned();
        let reader = SyncIoBridge::new(reader);
        let growing = stream.file.clone();
        self.with_inner(move |inner| inner.blobs.put(&expected_digest, reader, &growing)).await
    }

    /// Returns the digests and sizes in bytes of the documents below a stored manifest or index,
    /// down to the config of this platform's image. The list ends with the first one that is not
    /// stored, so the caller must repeat the call until none is missing.
    pub async fn required_documents(&self, digest: &str) -> Result<Vec<(String, u64)>> {
        let digest = digest.to_owned();
        self.with_inner(move |inner| inner.required_documents(&digest)).await
    }

    /// Returns the layers of the image with this manifest or index, lowest first. Needs only its
    /// [documents](Self::required_documents) to be stored.
    pub async fn required_layers(&self, digest: &str) -> Result<Vec<Layer>> {
        let digest = digest.to_owned();
        self.with_inner(move |inner| {
            let manifest = inner.documents_below(&digest)?.pop();
            let digest = manifest.map_or(digest, |entry| entry.digest);
            Ok(inner.load_image(&ImageRecord { digest, ..ImageRecord::default() })?.layers)
        })
        .await
    }

    /// Registers an image after its blobs were stored individually. `digest` identifies its
    /// manifest or index. Fails if a blob is missing or if `name` pins a different digest. With a
    /// restriction, the caller must have received every blob that is not in [`Self::stack_blobs`].
    pub async fn commit(
        &self,
        name: &str,
        digest: &str,
        restriction: Option<&Restriction>,
    ) -> Result<Image> {
        let reference = ImageRef::parse(name)?;
        let names = Names::from_reference(&reference, digest).with_restriction(restriction);

        let digest = digest.to_owned();
        let requested = names.clone();
        let image = self
            .with_inner(move |inner| inner.verify_received(&reference, &digest, &requested))
            .await?;

        self.verify_layers(&image, restriction).await?;
        self.with_catalog_lock(move |inner| inner.register_image(&image.digest, &names)).await
    }
}

impl Inner {
    /// Returns the documents that lead from the index `digest` to the manifest for this platform,
    /// which is last. The list ends early with a document that is not stored, and is empty if
    /// `digest` is a manifest.
    fn documents_below(&self, digest: &str) -> Result<Vec<Descriptor>> {
        let host = Platform::host();
        let mut search = ManifestSearch::new(digest, &host);
        let mut documents = Vec::new();

        let mut current = digest.to_owned();
        while let Document::Index(index) = Document::parse(&self.blobs.read_json(&current)?)? {
            let entry = search.next_entry(&index)?;
            current.clone_from(&entry.digest);
            documents.push(entry);
            if !self.blobs.has(&current) {
                break;
            }
        }
        Ok(documents)
    }

    fn required_documents(&self, digest: &str) -> Result<Vec<(String, u64)>> {
        let mut needed = self.documents_below(digest)?;
        let last = needed.last().map_or(digest, |entry| &entry.digest);

        if self.blobs.has(last) {
            let manifest = self.read_manifest(last)?;
            needed.push(manifest.config);
        }
        Ok(needed.into_iter().map(|blob| (blob.digest, blob.size)).collect())
    }

    /// Returns the image with this manifest or index. Fails if it is incomplete or does not match
    /// the reference.
    fn verify_received(&self, reference: &ImageRef, digest: &str, names: &Names) -> Result<Image> {
        digest::hex_part(digest)?;

        if !self.blobs.has(digest) {
            return Err(ImageError::MissingBlob {
                image: names.display_name(),
                digest: digest.to_owned(),
            });
        }

        let documents = self.documents_below(digest)?;
        let manifest = documents.last().map_or(digest, |entry| &entry.digest);
        if let Some(pinned) = reference.digest.as_deref()
            && pinned != digest
        {
            blobs::verify_digest(
                &format!("the manifest of {}", reference.familiar()),
                pinned,
                manifest,
            )?;
        }

        self.verify_complete(manifest, names)
    }
}
