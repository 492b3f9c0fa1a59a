//! Downloads the signatures of an image. Anyone who can push to a repository can add signatures, so
//! every step is bounded.

use std::collections::HashMap;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use swarm_image::{Descriptor, ImageError, Repository, signature_tag};

use crate::format::{SignatureLayer, bundle, is_signature_type, simple_signing};

/// Maximum number of signatures that are read from the signature tag, and from referrers. The
/// newest are read.
pub(crate) const MAX_SIGNATURES: usize = 100;
/// Maximum size in bytes of a signature, and of its annotations. A keyless signature has about 10
/// KiB.
const MAX_SIGNATURE_SIZE: usize = 128 << 10;
/// Maximum total size in bytes of the signatures in one location.
const MAX_TOTAL_SIZE: usize = 2 << 20;
/// Maximum number of concurrent requests for one image and location.
const MAX_CONCURRENT_REQUESTS: usize = 4;

/// The signatures that were found for an image.
#[derive(Default)]
pub(crate) struct Download {
    pub layers: Vec<SignatureLayer>,
    /// Why other signatures could not be read.
    pub problems: Vec<String>,
}

impl Download {
    /// Downloads the signatures in the signature tag and in the referrers of `digest`.
    pub(crate) async fn all(repository: &Repository, digest: &str) -> Result<Self, ImageError> {
        let (mut all, referrers) = futures::try_join!(
            Self::from_tag(repository, digest),
            Self::from_referrers(repository, digest)
        )?;
        all.layers.extend(referrers.layers);
        all.problems.extend(referrers.problems);
        Ok(all)
    }

    async fn from_tag(repository: &Repository, digest: &str) -> Result<Self, ImageError> {
        let mut download = Self::default();
        let layers = signature_layers(repository, signature_tag(digest)).await;
        let layers = download.tolerate(layers)?.unwrap_or_default();
        download.read_layers(repository, layers).await?;
        Ok(download)
    }

    /// Downloads the signatures in the referrers of `digest`.
    pub(crate) async fn from_referrers(
        repository: &Repository,
        digest: &str,
    ) -> Result<Self, ImageError> {
        let mut download = Self::default();
        let mut referrers =
            download.tolerate(repository.referrers(digest).await)?.unwrap_or_default();
        referrers.retain(may_be_signature);
        download.keep_newest(&mut referrers);

        let mut results = stream::iter(referrers)
            .map(|referrer| signature_layers(repository, referrer.digest))
            .buffered(MAX_CONCURRENT_REQUESTS);
        let mut layers = Vec::new();
        while let Some(result) = results.next().await {
            layers.extend(download.tolerate(result)?.unwrap_or_default());
            download.limit_layers(&mut layers);
        }

        download.read_layers(repository, layers).await?;
        Ok(download)
    }

    async fn read_layers(
        &mut self,
        repository: &Repository,
        mut layers: Vec<Descriptor>,
    ) -> Result<(), ImageError> {
        self.limit_layers(&mut layers);

        // In the format of cosign 2, signatures by different keys share a blob.
        let mut blobs = layers.clone();
        blobs.sort_by(|a, b| a.digest.cmp(&b.digest));
        blobs.dedup_by(|a, b| a.digest == b.digest);
        let mut results = stream::iter(blobs)
            .map(|blob| read_blob(repository, blob))
            .buffered(MAX_CONCURRENT_REQUESTS);

        let mut contents = HashMap::new();
        while let Some(result) = results.next().await {
            contents.extend(self.tolerate(result)?);
        }

        for Descriptor { media_type, digest, annotations, .. } in layers {
            if let Some(content) = contents.get(&digest).cloned() {
                self.layers.push(SignatureLayer { media_type, annotations, content });
            }
        }
        Ok(())
    }

    /// Records an error that may concern only one artifact, so that it does not hide the valid
    /// signatures. Fails if the registry is unavailable or denies access.
    fn tolerate<T>(&mut self, result: Result<T, ImageError>) -> Result<Option<T>, ImageError> {
        match result {
            Err(
                error @ (ImageError::Invalid(_)
                | ImageError::InvalidDigest(_)
                | ImageError::DigestMismatch { .. }
                | ImageError::LimitExceeded { .. }
                | ImageError::NotInRegistry { .. }
                | ImageError::Registry { .. }),
            ) => {
                self.problems.push(format!("unreadable signature: {error}"));
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Keeps the newest layers, within the limits on their number and total size.
    fn limit_layers(&mut self, layers: &mut Vec<Descriptor>) {
        self.keep_newest(layers);

        let mut total = 0;
        let mut count = 0;
        for layer in layers.iter().rev() {
            total += content_size(layer) + annotations_size(layer);
            if total > MAX_TOTAL_SIZE {
                break;
            }
            count += 1;
        }

        if count < layers.len() {
            layers.drain(..layers.len() - count);
            let problem =
                format!("only the last {MAX_TOTAL_SIZE} bytes of signatures were checked");
            self.problems.push(problem);
        }
    }

    fn keep_newest(&mut self, entries: &mut Vec<Descriptor>) {
        if entries.len() > MAX_SIGNATURES {
            entries.drain(..entries.len() - MAX_SIGNATURES);
            self.problems.push(format!("only the last {MAX_SIGNATURES} signatures were checked"));
        }
    }
}

/// Returns whether the manifest of a referrer must be read. cosign 3 lists its bundles with the
/// empty media type.
fn may_be_signature(referrer: &Descriptor) -> bool {
    let kind = referrer.artifact_type.as_deref().unwrap_or_default();
    let is_candidate =
        ["", bundle::EMPTY_MEDIA_TYPE, simple_signing::ARTIFACT_TYPE].contains(&kind);
    (is_candidate || is_signature_type(kind)) && !bundle::is_attestation(&referrer.annotations)
}

/// Returns the layers with signatures in the manifest with this tag or digest.
async fn signature_layers(
    repository: &Repository,
    name: String,
) -> Result<Vec<Descriptor>, ImageError> {
    let Some(manifest) = repository.manifest(&name).await? else { return Ok(Vec::new()) };
    let mut artifact = manifest.artifact()?;
    if bundle::is_attestation(&artifact.annotations) {
        return Ok(Vec::new());
    }

    artifact.layers.retain(|layer| {
        is_signature_type(&layer.media_type) && annotations_size(layer) <= MAX_SIGNATURE_SIZE
    });
    Ok(artifact.layers)
}

fn annotations_size(layer: &Descriptor) -> usize {
    layer.annotations.iter().map(|(key, value)| key.len() + value.len()).sum()
}

/// Returns the number of bytes that may be read from a layer.
fn content_size(layer: &Descriptor) -> usize {
    usize::try_from(layer.size).unwrap_or(usize::MAX).min(MAX_SIGNATURE_SIZE)
}

async fn read_blob(
    repository: &Repository,
    blob: Descriptor,
) -> Result<(String, Bytes), ImageError> {
    let content = repository.blob(&blob, content_size(&blob) as u64).await?;
    Ok((blob.digest, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_layers_are_kept_within_the_total_size() {
        let large = Descriptor { size: u64::MAX, ..Descriptor::of(bundle::MEDIA_TYPE, b"large") };
        let mut layers = vec![large; MAX_SIGNATURES - 1];
        layers.push(Descriptor::of(bundle::MEDIA_TYPE, b"newest"));
        let mut download = Download::default();
        download.limit_layers(&mut layers);
        assert_eq!((layers.len(), download.problems.len()), (16, 1));
        assert_eq!(layers[15].size, 6);
    }
}
