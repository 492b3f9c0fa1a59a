//! Artifacts that are attached to an image: OCI referrers, and the tags of cosign 2.

use std::future::ready;

use futures::stream::{self, StreamExt, TryStreamExt};

use super::Repository;
use crate::artifact::RemoteManifest;
use crate::digest;
use crate::error::{ImageError, Limit, Result};
use crate::json::{MAX_JSON_SIZE, parse_json};
use crate::manifest::{Descriptor, Index, OCI_INDEX};

const SIGNATURE_SUFFIX: &str = ".sig";
/// Suffixes of the tags under which cosign 2 stores signatures, attestations and SBOMs.
const TAG_SUFFIXES: [&str; 3] = [SIGNATURE_SUFFIX, ".att", ".sbom"];
/// Maximum number of referrers that [`Repository::attachments`] returns.
const MAX_REFERRERS: usize = 1000;
/// Maximum total size in bytes of the manifests that [`Repository::attachments`] returns.
const MAX_ATTACHMENT_BYTES: u64 = 4 * MAX_JSON_SIZE;
/// Maximum number of concurrent manifest requests.
const MAX_CONCURRENT_REQUESTS: usize = 4;

/// Manifest of an artifact that is attached to an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// Tag of the manifest, or `None` for a referrer.
    pub tag: Option<String>,
    pub manifest: RemoteManifest,
}

/// Returns the tag of the cosign 2 signatures of a manifest.
pub fn signature_tag(digest: &str) -> String {
    format!("{}{SIGNATURE_SUFFIX}", fallback_tag(digest))
}

/// Returns the digest of the manifest whose attachments a tag holds, or `None` for an ordinary tag.
pub fn attachment_subject(tag: &str) -> Option<String> {
    let stem = TAG_SUFFIXES.iter().find_map(|suffix| tag.strip_suffix(suffix)).unwrap_or(tag);
    let digest = format!("sha256:{}", stem.strip_prefix("sha256-")?);
    digest::hex_part(&digest).is_ok().then_some(digest)
}

/// Returns the tag of the index that lists the referrers of a manifest in a registry without the
/// referrers API.
fn fallback_tag(digest: &str) -> String {
    digest.replacen(':', "-", 1)
}

impl Repository {
    /// Lists the manifests that refer to `digest`, from the referrers API or else the fallback tag.
    /// The artifact types in the list are unreliable: cosign 3 writes the media type of the
    /// configuration instead.
    pub async fn referrers(&self, digest: &str) -> Result<Vec<Descriptor>> {
        if let Some(referrers) = self.api_referrers(digest).await? {
            return Ok(referrers);
        }

        let fallback = self.manifest(&fallback_tag(digest)).await?;
        Ok(referrers_index(fallback)?.manifests)
    }

    /// Uploads a manifest that has a subject, and adds it to the fallback tag if the registry has
    /// no referrers API.
    pub async fn put_referrer(&self, manifest: &RemoteManifest) -> Result<()> {
        let artifact = manifest.artifact()?;
        let Some(subject) = artifact.subject else {
            let digest = &manifest.descriptor.digest;
            return Err(ImageError::Invalid(format!("referrer {digest} has no subject")));
        };

        self.put_manifest(&manifest.descriptor.digest, manifest).await?;
        if self.api_referrers(&subject.digest).await?.is_some() {
            return Ok(());
        }

        let entry = Descriptor {
            artifact_type: artifact.artifact_type.or(Some(artifact.config.media_type)),
            annotations: artifact.annotations,
            ..manifest.descriptor.clone()
        };
        let update = |current| ready(add_referrer(current, &entry));
        self.update_tag(&fallback_tag(&subject.digest), update).await
    }

    /// Fetches the manifests of all signatures, attestations and other artifacts that are attached
    /// to `digest`.
    pub async fn attachments(&self, digest: &str) -> Result<Vec<Attachment>> {
        let over_limit = |subject: &str, limit| ImageError::LimitExceeded {
            subject: format!("the {subject} of the artifacts that are attached to {digest}"),
            limit,
        };

        let referrers = self.referrers(digest).await?;
        if referrers.len() > MAX_REFERRERS {
            return Err(over_limit("number", Limit::Count(MAX_REFERRERS as u64)));
        }

        let mut names = TAG_SUFFIXES.map(|suffix| fallback_tag(digest) + suffix).to_vec();
        names.extend(referrers.into_iter().map(|referrer| referrer.digest));
        let mut results =
            stream::iter(names).map(|name| self.attachment(name)).buffered(MAX_CONCURRENT_REQUESTS);

        let mut attachments = Vec::new();
        let mut size = 0;
        while let Some(result) = results.try_next().await? {
            let Some(attachment) = result else { continue };
            size += attachment.manifest.descriptor.size;
            if size > MAX_ATTACHMENT_BYTES {
                return Err(over_limit("size", Limit::Bytes(MAX_ATTACHMENT_BYTES)));
            }
            attachments.push(attachment);
        }
        Ok(attachments)
    }

    /// Fetches an attachment by tag or digest. Returns `None` if it does not exist.
    async fn attachment(&self, name: String) -> Result<Option<Attachment>> {
        let Some(manifest) = self.manifest(&name).await? else { return Ok(None) };
        let is_digest = name.contains(':');
        let tag = if is_digest { None } else { Some(name) };
        Ok(Some(Attachment { tag, manifest }))
    }

    async fn api_referrers(&self, digest: &str) -> Result<Option<Vec<Descriptor>>> {
        digest::hex_part(digest)?;
        self.registry.list_referrers(digest).await.map_err(|error| self.reword(error))
    }
}

/// Parses the content of a fallback tag. A missing tag is an empty index.
fn referrers_index(manifest: Option<RemoteManifest>) -> Result<Index> {
    let Some(manifest) = manifest else {
        let media_type = Some(OCI_INDEX.to_owned());
        return Ok(Index { schema_version: 2, media_type, manifests: Vec::new() });
    };
    parse_json(&manifest.content, "index of referrers")
}

/// Returns the content of a fallback tag with `entry` added, or `None` if it already contains the
/// entry.
fn add_referrer(
    current: Option<RemoteManifest>,
    entry: &Descriptor,
) -> Result<Option<RemoteManifest>> {
    let mut index = referrers_index(current)?;
    if index.manifests.iter().any(|existing| existing.digest == entry.digest) {
        return Ok(None);
    }

    index.media_type = Some(OCI_INDEX.to_owned());
    index.manifests.push(entry.clone());
    RemoteManifest::encode(&index).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachment_tags_name_their_subject() {
        let digest = digest::from_bytes(b"");
        let stem = fallback_tag(&digest);
        for tag in [stem.clone(), signature_tag(&digest), format!("{stem}.att")] {
            assert_eq!(attachment_subject(&tag).as_ref(), Some(&digest), "{tag}");
        }
        for tag in ["latest", "v1.sig", "sha256-12.sig", &format!("{stem}.old")] {
            assert_eq!(attachment_subject(tag), None, "{tag}");
        }
    }
}
