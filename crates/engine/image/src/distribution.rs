//! Resolves an image name to a digest and platforms, so that a service can be pinned before any
//! node pulls the image. Does not fetch layers or modify the store.

use bytes::{Bytes, BytesMut};
use swarm_reference::{ImageRef, strip_tag};

use super::catalog::Records;
use super::config::ConfigFile;
use super::error::{ImageError, Limit, Result};
use super::json::MAX_JSON_SIZE;
use super::manifest::{Descriptor, Document, OCI_INDEX, OCI_MANIFEST, Platform};
use super::registry::{Registry, RegistryAuth, retry};
use super::{ImageStore, Inner, Restriction, digest};

/// Summary of the manifest or index that a name resolves to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Distribution {
    pub media_type: String,
    pub digest: String,
    /// Document size in bytes.
    pub size: u64,
    /// Supported platforms. Empty if the index does not specify any.
    pub platforms: Vec<Platform>,
    /// Set if the registry has failed, and this is the image that the tag had when this node last
    /// saw it. A running service may have a newer one.
    pub registry_error: Option<String>,
}

impl ImageStore {
    /// Resolves a name against its registry, falling back to local images.
    ///
    /// A local image takes precedence in two cases: the name contains a digest, or it has no
    /// registry host and was built, loaded or tagged on this node. This prevents an unrelated
    /// Docker Hub repository from replacing such an image.
    pub async fn resolve_distribution(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
    ) -> Result<Distribution> {
        let local = match self.local_distribution(name, restriction).await {
            Err(ImageError::NotFound(_)) => None,
            result => Some(result?),
        };
        if let Some(local) = &local
            && !self.inner.catalog.records().may_be_outdated(name)
        {
            return Ok(local.clone());
        }

        let error = match self.registry_distribution(name, auth, restriction).await {
            Ok(remote) => return Ok(remote),
            Err(error) => error,
        };
        let Some(local) = local else { return Err(error) };
        if !self.is_cached_tag(name) {
            return Ok(local);
        }

        // The registry would have named the index, and not the manifest for this node's platform.
        let name = name.to_owned();
        let index = self.with_inner(move |inner| Ok(inner.pulled_index(&name))).await?;
        Ok(Distribution { registry_error: Some(error.to_string()), ..index.unwrap_or(local) })
    }

    /// Returns whether `name` is a local tag that is only a copy of a registry's, unlike one that
    /// was built or loaded on this node.
    pub fn is_cached_tag(&self, name: &str) -> bool {
        let Ok(reference @ ImageRef { digest: None, .. }) = ImageRef::parse(name) else {
            return false;
        };

        let records = self.inner.catalog.records();
        let tag = reference.tagged_name();
        let Some(record) = records.find_by_tag(&tag) else { return false };

        let is_in_registry = record.pulled_from.contains(&reference.familiar_name())
            || (reference.has_registry_host() && record.has_repo_digest(&tag));
        is_in_registry && !records.lists.contains_key(&tag)
    }

    /// Lists the tags of a repository in its registry.
    pub async fn list_remote_tags(
        &self,
        repository: &ImageRef,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
    ) -> Result<Vec<String>> {
        let access = self.registries().with_restriction(restriction);
        Registry::for_pull(&access, repository, auth, None).await?.list_tags().await
    }

    /// Returns the digest to which a tag points in its registry. Mirrors are not used, because they
    /// may be outdated.
    pub async fn remote_digest(
        &self,
        reference: &ImageRef,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
    ) -> Result<String> {
        let access = self.registries().with_restriction(restriction);
        Registry::for_pull(&access, reference, auth, None).await?.tag_digest().await
    }

    /// Resolves a name against local images only.
    pub async fn local_distribution(
        &self,
        name: &str,
        restriction: Option<&Restriction>,
    ) -> Result<Distribution> {
        let image = self.get_allowed(name, restriction).await?;
        let mut bytes = self.read_document(name).await?;

        // The digest in the name can be that of the index from which the image was pulled.
        if let Some((_, pinned)) = name.split_once('@') {
            let pinned = pinned.to_owned();
            let stored = self.with_inner(move |inner| inner.blobs.read_json(&pinned)).await;
            bytes = stored.unwrap_or(bytes);
        }
        let document = Document::parse(&bytes)?;

        let mut distribution =
            Distribution::new(&document, digest::from_bytes(&bytes), bytes.len());
        if let Document::Manifest(_) = document {
            distribution.platforms = vec![image.platform];
        }
        Ok(distribution)
    }

    /// Resolves a name against its registry only.
    pub async fn registry_distribution(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
    ) -> Result<Distribution> {
        let (registry, bytes, digest) = self.fetch_document(name, auth, restriction).await?;
        let document = Document::parse(&bytes)?;
        let mut distribution = Distribution::new(&document, digest, bytes.len());

        // Unlike an index, a manifest does not name its platform.
        if let Document::Manifest(manifest) = &document {
            manifest.check_config_type()?;
            let bytes = retry::while_busy(|| fetch_small_blob(&registry, &manifest.config)).await?;
            let config = ConfigFile::parse(&bytes)?;
            distribution.platforms = vec![Platform {
                os: config.os,
                architecture: config.architecture,
                variant: config.variant,
            }];
        }

        if let Document::Index(index) = document
            && let Err(error) = self.prefetch_documents(&registry, &index, restriction).await
        {
            tracing::debug!(image = name, %error, "failed to prefetch the manifest");
        }
        Ok(distribution)
    }

    /// Returns the manifest or index for `name` from the local store, or from its registry if the
    /// image is not available locally.
    pub async fn manifest_document(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
    ) -> Result<Vec<u8>> {
        match self.get_allowed(name, restriction).await {
            Err(ImageError::NotFound(_)) => {
                let (_, bytes, _) = self.fetch_document(name, auth, restriction).await?;
                // Validate the response so that arbitrary remote content is never returned to the
                // caller.
                Document::parse(&bytes)?;
                Ok(bytes.to_vec())
            }
            Err(error) => Err(error),
            Ok(_) => self.read_document(name).await,
        }
    }

    /// Fetches the manifest or index from the first source that has it. Returns that source, the
    /// content and its digest.
    pub(super) async fn fetch_document(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
    ) -> Result<(Registry, Bytes, String)> {
        let reference = ImageRef::parse(name)?;
        let access = &self.registries().with_restriction(restriction);
        let (mirrors, upstream) = Registry::pull_sources(access, &reference, auth, None).await?;

        for mirror in mirrors {
            if let Ok((bytes, digest)) = self.root_document(&mirror, restriction).await {
                return Ok((mirror, bytes, digest));
            }
        }

        let (bytes, digest) = self.root_document(&upstream, restriction).await?;
        Ok((upstream, bytes, digest))
    }
}

impl Inner {
    /// Describes the index from which the image with the tag `name` was pulled, if there is one.
    fn pulled_index(&self, name: &str) -> Option<Distribution> {
        let tag = ImageRef::parse(name).ok()?.tagged_name();
        let records = self.catalog.records();
        let record = records.find_by_tag(&tag)?;

        for (repository, digest) in record.digests.iter().filter_map(|name| name.split_once('@')) {
            if repository == strip_tag(&tag)
                && let Ok(bytes) = self.blobs.read_json(digest)
                && let Ok(index @ Document::Index(_)) = Document::parse(&bytes)
            {
                return Some(Distribution::new(&index, digest.to_owned(), bytes.len()));
            }
        }
        None
    }
}

impl Records {
    /// Returns whether `name` is a local tag for which the registry may have a newer image.
    fn may_be_outdated(&self, name: &str) -> bool {
        let Ok(reference @ ImageRef { digest: None, .. }) = ImageRef::parse(name) else {
            return false;
        };

        let tag = reference.tagged_name();
        let Some(record) = self.find_by_tag(&tag) else { return false };

        let was_pulled = record.has_repo_digest(&tag);
        reference.has_registry_host() || (was_pulled && !self.lists.contains_key(&tag))
    }
}

impl Distribution {
    fn new(document: &Document, digest: String, size: usize) -> Self {
        let (media_type, default_type, platforms) = match document {
            Document::Manifest(manifest) => (&manifest.media_type, OCI_MANIFEST, Vec::new()),
            Document::Index(index) => {
                let images = index.manifests.iter().filter(|entry| entry.is_image());
                let platforms = images.filter_map(|entry| entry.platform.clone());
                (&index.media_type, OCI_INDEX, platforms.collect())
            }
        };

        let media_type = media_type.as_deref().unwrap_or(default_type).to_owned();
        Self { media_type, digest, size: size as u64, platforms, registry_error: None }
    }
}

/// Downloads a small blob into memory and verifies its digest.
pub(super) async fn fetch_small_blob(registry: &Registry, blob: &Descriptor) -> Result<Bytes> {
    fetch_limited_blob(registry, blob, MAX_JSON_SIZE).await
}

/// Downloads a blob of at most `limit` bytes into memory and verifies its digest.
pub(super) async fn fetch_limited_blob(
    registry: &Registry,
    blob: &Descriptor,
    limit: u64,
) -> Result<Bytes> {
    let subject = format!("blob {}", blob.digest);
    let mut stream = registry.open_blob(blob, 0).await?;

    let mut bytes = BytesMut::new();
    while let Some(chunk) =
        stream.next().await.map_err(|error| registry.error(error.to_string()))?
    {
        if (bytes.len() + chunk.len()) as u64 > limit {
            return Err(ImageError::LimitExceeded { subject, limit: Limit::Bytes(limit) });
        }
        bytes.extend_from_slice(&chunk);
    }

    super::blobs::verify_digest(&subject, &blob.digest, &digest::from_bytes(&bytes))?;
    Ok(bytes.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_platforms_exclude_non_image_entries() {
        let entry = |os: &str, architecture: &str| {
            format!(
                r#"{{"digest":"sha256:{}","size":1,
                    "platform":{{"os":"{os}","architecture":"{architecture}"}}}}"#,
                "a".repeat(64)
            )
        };
        let entries =
            [entry("linux", "amd64"), entry("linux", "arm64"), entry("unknown", "unknown")];
        let index = format!(r#"{{"schemaVersion":2,"manifests":[{}]}}"#, entries.join(","));
        let document = Document::parse(index.as_bytes()).unwrap();
        let distribution = Distribution::new(&document, "d".into(), index.len());
        let architectures: Vec<&str> =
            distribution.platforms.iter().map(|platform| platform.architecture.as_str()).collect();
        assert_eq!(architectures, ["amd64", "arm64"]);
        assert_eq!(distribution.media_type, OCI_INDEX);
    }
}
