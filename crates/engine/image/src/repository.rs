//! Direct access to the manifests and small blobs of a repository in a registry. Does not modify
//! the store.

mod attachment;
mod copy;

use bytes::Bytes;
use swarm_reference::ImageRef;

pub use self::attachment::{Attachment, attachment_subject, signature_tag};
pub use self::copy::CopyResult;
use super::artifact::RemoteManifest;
use super::distribution::fetch_limited_blob;
use super::error::{ImageError, Result};
use super::manifest::Descriptor;
use super::push::to_push_error;
use super::registry::{Registry, RegistryAuth, retry};
use super::{ImageStore, Restriction, digest};

/// Maximum number of times that an update of a tag is written while other clients overwrite it.
const MAX_TAG_WRITES: usize = 5;

/// Permissions that a [`Repository`] requests from the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepositoryAccess {
    Pull,
    /// Includes pulls.
    Push,
}

/// Client for the repository of an image reference.
pub struct Repository {
    registry: Registry,
    store: ImageStore,
    access: RepositoryAccess,
}

impl ImageStore {
    /// Creates a client for the repository of `reference` in the upstream registry.
    pub async fn repository(
        &self,
        reference: &ImageRef,
        auth: Option<RegistryAuth>,
        restriction: Option<&Restriction>,
        access: RepositoryAccess,
    ) -> Result<Repository> {
        let settings = self.registries().with_restriction(restriction);
        let registry = match access {
            RepositoryAccess::Pull => Registry::for_pull(&settings, reference, auth, None).await?,
            RepositoryAccess::Push => Registry::for_push(&settings, reference, auth)
                .await
                .map_err(|error| to_push_error(reference, error))?,
        };
        Ok(Repository { registry, store: self.clone(), access })
    }

    /// Creates clients for the repository of `reference` in the mirrors of its registry.
    pub async fn mirror_repositories(
        &self,
        reference: &ImageRef,
        restriction: Option<&Restriction>,
    ) -> Result<Vec<Repository>> {
        let settings = self.registries().with_restriction(restriction);
        let mirrors = Registry::mirrors(&settings, reference, None).await?.into_iter();
        let access = RepositoryAccess::Pull;
        Ok(mirrors.map(|registry| Repository { registry, store: self.clone(), access }).collect())
    }
}

impl Repository {
    /// Returns the digest of the reference. Sends no request if the reference contains a digest.
    pub async fn digest(&self) -> Result<String> {
        match &self.registry.reference().digest {
            Some(digest) => Ok(digest.clone()),
            None => self.registry.tag_digest().await.map_err(|error| self.reword(error)),
        }
    }

    /// Fetches the manifest or index of the reference.
    pub async fn image_manifest(&self) -> Result<RemoteManifest> {
        let result = self.registry.fetch_manifest(None).await;
        let (content, _) = result.map_err(|error| self.reword(error))?;
        RemoteManifest::parse(content)
    }

    /// Fetches a manifest or index by tag or digest. Returns `None` if it does not exist.
    pub async fn manifest(&self, name: &str) -> Result<Option<RemoteManifest>> {
        check_name(name)?;
        let result = if name.contains(':') {
            self.registry.fetch_manifest(Some(name)).await
        } else {
            self.registry.fetch_tagged_manifest(name).await
        };

        match result {
            Ok((content, _)) => RemoteManifest::parse(content).map(Some),
            Err(ImageError::NotInRegistry { .. }) => Ok(None),
            Err(error) => Err(self.reword(error)),
        }
    }

    /// Uploads a manifest or index under a tag or under its digest.
    pub async fn put_manifest(&self, name: &str, manifest: &RemoteManifest) -> Result<()> {
        check_name(name)?;
        let RemoteManifest { descriptor, content } = manifest;
        let put =
            || self.registry.put_manifest(Some(name), &descriptor.media_type, content.to_vec());
        retry::while_busy(put).await.map_err(|error| self.reword(error))
    }

    /// Downloads a blob of at most `limit` bytes and verifies its digest.
    pub async fn blob(&self, blob: &Descriptor, limit: u64) -> Result<Bytes> {
        digest::hex_part(&blob.digest)?;
        let result = retry::while_busy(|| fetch_limited_blob(&self.registry, blob, limit)).await;
        result.map_err(|error| self.reword(error))
    }

    /// Uploads a blob and returns its descriptor.
    pub async fn put_blob(&self, media_type: &str, content: Bytes) -> Result<Descriptor> {
        let blob = Descriptor::of(media_type, &content);
        let put = || self.registry.upload(&blob.digest, content.clone().into(), blob.size);
        retry::while_busy(put).await.map_err(|error| self.reword(error))?;
        Ok(blob)
    }

    /// Replaces the manifest of a tag with the result of `update`, until `update` returns `None`.
    ///
    /// Registries have no conditional writes. Reading the tag again detects most concurrent updates
    /// by other hosts.
    pub async fn update_tag<F>(
        &self,
        tag: &str,
        update: impl Fn(Option<RemoteManifest>) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<Option<RemoteManifest>>>,
    {
        let name = format!("{}:{tag}", self.registry.reference().familiar_name());
        let _lock = self.store.inner.remote_tag_locks.lock(&name).await;

        for _ in 0..=MAX_TAG_WRITES {
            let Some(manifest) = update(self.manifest(tag).await?).await? else { return Ok(()) };
            self.put_manifest(tag, &manifest).await?;
        }

        Err(ImageError::Conflict(format!("another client keeps overwriting {name}")))
    }

    /// Converts an error, which is worded for pulls, if the client is used for a push.
    fn reword(&self, error: ImageError) -> ImageError {
        let is_not_found = matches!(error, ImageError::NotInRegistry { .. });
        if self.access == RepositoryAccess::Pull || is_not_found {
            return error;
        }
        to_push_error(self.registry.reference(), error)
    }
}

/// Fails unless `name` is a tag or a digest, which makes it safe to use in a URL.
fn check_name(name: &str) -> Result<()> {
    let reference = ImageRef::parse(&format!("image:{name}"));
    let is_tag = reference.is_ok_and(|reference| reference.tag.as_deref() == Some(name));
    if is_tag { Ok(()) } else { digest::hex_part(name).map(drop) }
}
