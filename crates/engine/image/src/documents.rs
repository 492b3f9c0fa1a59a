//! Gets manifests and indexes without downloading them again, because registries count each
//! download against a quota.
//!
//! The registry is always asked what a reference resolves to, with a HEAD request. A known document
//! therefore proves nothing that a download would not: neither that a repository has an image, nor
//! that the caller may read it.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use swarm_reference::ImageRef;

use super::error::Result;
use super::manifest::{Document, Index, ManifestSearch, Platform};
use super::registry::Registry;
use super::{ImageStore, Restriction};

/// Limits of the cache. A typical document has a few kilobytes.
const MAX_CACHED_DOCUMENTS: usize = 256;
const MAX_CACHED_BYTES: usize = 2 << 20;

/// The most recently downloaded documents, oldest first. A manager resolves many images that it
/// never stores.
#[derive(Debug, Default)]
pub(super) struct DocumentCache(Mutex<VecDeque<CachedDocument>>);

#[derive(Debug)]
struct CachedDocument {
    /// Familiar name of the repository that supplied the document.
    repository: String,
    digest: String,
    content: Bytes,
}

impl DocumentCache {
    fn get(&self, reference: &ImageRef, digest: &str) -> Option<Bytes> {
        let repository = reference.familiar_name();
        let documents = self.0.lock();
        let found = documents.iter().find(|d| d.digest == digest && d.repository == repository)?;
        Some(found.content.clone())
    }

    fn insert(&self, reference: &ImageRef, digest: &str, content: &[u8]) {
        if content.len() > MAX_CACHED_BYTES || self.get(reference, digest).is_some() {
            return;
        }

        let mut documents = self.0.lock();
        documents.push_back(CachedDocument {
            repository: reference.familiar_name(),
            digest: digest.to_owned(),
            content: Bytes::copy_from_slice(content),
        });

        while documents.len() > MAX_CACHED_DOCUMENTS
            || documents.iter().map(|d| d.content.len()).sum::<usize>() > MAX_CACHED_BYTES
        {
            documents.pop_front();
        }
    }
}

impl ImageStore {
    /// Returns the content and digest of the manifest or index to which the registry resolves its
    /// reference.
    pub(super) async fn root_document(
        &self,
        registry: &Registry,
        restriction: Option<&Restriction>,
    ) -> Result<(Bytes, String)> {
        if let Some(digest) = registry.head_manifest().await?
            && let Some(content) = self.known_document(registry, &digest, restriction).await
        {
            return Ok((content, digest));
        }

        let (content, digest) = registry.fetch_manifest(None).await?;
        self.inner.documents.insert(registry.reference(), &digest, &content);
        Ok((content, digest))
    }

    /// Returns a document that an index of the registry's repository lists.
    pub(super) async fn listed_document(
        &self,
        registry: &Registry,
        digest: &str,
        restriction: Option<&Restriction>,
    ) -> Result<Bytes> {
        if let Some(content) = self.known_document(registry, digest, restriction).await {
            return Ok(content);
        }

        let (content, _) = registry.fetch_manifest(Some(digest)).await?;
        self.inner.documents.insert(registry.reference(), digest, &content);
        Ok(content)
    }

    /// Downloads the documents that lead from `index` to the manifest for this node's platform, so
    /// that the nodes of a deployment can get them from this one.
    pub(super) async fn prefetch_documents(
        &self,
        registry: &Registry,
        mut index: Index,
        restriction: Option<&Restriction>,
    ) -> Result<()> {
        let name = registry.reference().familiar();
        let host = Platform::host();
        let mut search = ManifestSearch::new(&name, &host);

        loop {
            let digest = search.next_entry(&index)?.digest;
            match Document::parse(&self.listed_document(registry, &digest, restriction).await?)? {
                Document::Index(nested) => index = nested,
                Document::Manifest(_) => return Ok(()),
            }
        }
    }

    /// Returns a recently downloaded document of the image `name`, which must have a digest: the
    /// document with that digest, or one that it lists.
    pub fn recent_document(&self, name: &str, digest: &str) -> Option<Bytes> {
        let reference = ImageRef::parse(name).ok()?;
        let pinned = reference.digest.as_deref()?;
        let root = self.inner.documents.get(&reference, pinned)?;
        if digest == pinned {
            return Some(root);
        }

        let Ok(Document::Index(index)) = Document::parse(&root) else { return None };
        let entry = index.manifests.iter().find(|entry| entry.digest == digest)?;
        self.inner.documents.get(&reference, &entry.digest)
    }

    /// Returns the digest of the next document that this node lacks on the way from the manifest or
    /// index `root` to the manifest for its platform.
    pub async fn next_missing_document(&self, root: &str) -> Result<Option<String>> {
        let root = root.to_owned();
        self.with_inner(move |inner| {
            if !inner.blobs.has(&root) {
                return Ok(Some(root));
            }

            let last = inner.documents_below(&root)?.pop().map(|entry| entry.digest);
            Ok(last.filter(|digest| !inner.blobs.has(digest)))
        })
        .await
    }

    async fn known_document(
        &self,
        registry: &Registry,
        digest: &str,
        restriction: Option<&Restriction>,
    ) -> Option<Bytes> {
        let reference = registry.reference();
        if let Some(content) = self.inner.documents.get(reference, digest) {
            return Some(content);
        }

        // An operator's registry could otherwise name the manifest of another stack, and learn its
        // content from the blobs that are requested next.
        if restriction.is_some() {
            let name = format!("{}@{digest}", reference.familiar_name());
            self.get_allowed(&name, restriction).await.ok()?;
        }

        let digest = digest.to_owned();
        let stored = self.with_inner(move |inner| inner.blobs.read_json(&digest)).await;
        stored.ok().map(Bytes::from)
    }
}
