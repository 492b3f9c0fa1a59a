//! Signs an image in both formats, and stores the signatures in its repository.

use std::time::Duration;

use bytes::Bytes;
use swarm_image::{
    Artifact, Descriptor, ImageError, ImageStore, OCI_CONFIG, RegistryAuth, RemoteManifest,
    Repository, RepositoryAccess, Restriction, signature_tag,
};
use swarm_reference::ImageRef;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::download::{Download, MAX_SIGNATURES};
use crate::error::{Result, SignatureError};
use crate::format::{SignatureLayer, bundle, simple_signing};
use crate::key::{PublicKey, SigningKey};
use crate::subject::Subject;

/// Time limit for signing an image, including all registry requests.
const SIGN_TIMEOUT: Duration = Duration::from_secs(120);

/// The signatures of a [`Subject`] by one key. The signed messages are derived from the subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSignature {
    pub public_key_pem: String,
    /// Signature in the format of cosign 2.
    pub payload_signature: Vec<u8>,
    /// Signature in the format of cosign 3.
    pub bundle_signature: Vec<u8>,
}

/// Holder of a private key. It receives the subject instead of a message, so it can decide what it
/// signs.
pub trait Signer: Sync {
    /// Returns the signatures of `subject`.
    fn sign_image(&self, subject: &Subject) -> impl Future<Output = Result<ImageSignature>> + Send;
}

impl SigningKey {
    /// Returns the signatures of `subject`.
    pub fn sign(&self, subject: &Subject) -> Result<ImageSignature> {
        Ok(ImageSignature {
            public_key_pem: self.public_key().to_pem(),
            payload_signature: self.sign_message(&simple_signing::payload(subject)?)?,
            bundle_signature: self.sign_message(&bundle::message(subject)?)?,
        })
    }
}

impl Signer for SigningKey {
    async fn sign_image(&self, subject: &Subject) -> Result<ImageSignature> {
        self.sign(subject)
    }
}

/// Signatures that were created in advance. [`sign`] fails if they are for another subject.
impl Signer for ImageSignature {
    async fn sign_image(&self, _: &Subject) -> Result<ImageSignature> {
        Ok(self.clone())
    }
}

/// Signs the manifest or index that `reference` resolves to in its registry. Keeps existing
/// signatures, and adds none that the key has already created.
pub async fn sign(
    images: &ImageStore,
    reference: &ImageRef,
    auth: Option<RegistryAuth>,
    restriction: Option<&Restriction>,
    signer: &impl Signer,
) -> Result<Subject> {
    let sign = async {
        let repository =
            images.repository(reference, auth, restriction, RepositoryAccess::Push).await?;
        let image = repository.image_manifest().await?.descriptor;
        let subject = Subject::new(reference, &image.digest);

        let signature = signer.sign_image(&subject).await?;
        let upload = Upload::new(&repository, &subject, &signature)?;
        upload.put_payload().await?;
        upload.put_bundle(image).await?;
        Ok(subject)
    };

    // Boxed to keep the futures of the callers small.
    let result = timeout(SIGN_TIMEOUT, Box::pin(sign)).await;
    result.unwrap_or_else(|_| Err(SignatureError::Timeout(reference.familiar())))
}

/// Valid signatures on their way to a repository.
struct Upload<'a> {
    repository: &'a Repository,
    subject: &'a Subject,
    signature: &'a ImageSignature,
    key: PublicKey,
    payload: Bytes,
}

impl<'a> Upload<'a> {
    fn new(
        repository: &'a Repository,
        subject: &'a Subject,
        signature: &'a ImageSignature,
    ) -> Result<Self> {
        let key = PublicKey::from_pem(&signature.public_key_pem)?;
        let payload = Bytes::from(simple_signing::payload(subject)?);
        if !key.verifies(&payload, &signature.payload_signature)
            || !key.verifies(&bundle::message(subject)?, &signature.bundle_signature)
        {
            return Err(SignatureError::WrongSubject(subject.to_string()));
        }
        Ok(Self { repository, subject, signature, key, payload })
    }

    /// Appends the signature in the format of cosign 2 to the signature tag.
    async fn put_payload(&self) -> Result<()> {
        let tag = signature_tag(&self.subject.digest);
        Ok(self.repository.update_tag(&tag, |current| self.append_payload(current)).await?)
    }

    /// Uploads the blobs of the extended signature manifest and returns it, or `None` if it has the
    /// signature.
    async fn append_payload(
        &self,
        current: Option<RemoteManifest>,
    ) -> Result<Option<RemoteManifest>, ImageError> {
        let mut layers = match current {
            Some(manifest) => manifest.artifact()?.layers,
            None => Vec::new(),
        };
        let layer = simple_signing::layer(&self.payload, &self.signature.payload_signature);

        // A layer with the same digest has the same payload, so it need not be downloaded.
        let mut existing = Vec::new();
        for other in layers.iter().rev().take(MAX_SIGNATURES) {
            if other.digest == layer.digest {
                existing.push(SignatureLayer {
                    media_type: other.media_type.clone(),
                    annotations: other.annotations.clone(),
                    content: self.payload.clone(),
                });
            }
        }
        if self.has_signed(self.payload.to_vec(), existing).await? {
            return Ok(None);
        }

        layers.push(layer);
        let config = simple_signing::config(&layers)
            .map_err(|error| ImageError::Invalid(error.to_string()))?;
        let (_, config) = futures::try_join!(
            self.repository.put_blob(simple_signing::MEDIA_TYPE, self.payload.clone()),
            self.repository.put_blob(OCI_CONFIG, config.into())
        )?;
        Artifact::new(config, layers).to_manifest().map(Some)
    }

    /// Attaches the signature in the format of cosign 3 to the image.
    async fn put_bundle(&self, image: Descriptor) -> Result<()> {
        let existing = Download::from_referrers(self.repository, &image.digest).await?;
        if self.has_signed(bundle::message(self.subject)?, existing.layers).await? {
            return Ok(());
        }

        let content = bundle::encode(self.subject, &self.key, &self.signature.bundle_signature)?;
        let (config, layer) = futures::try_join!(
            self.repository.put_blob(bundle::EMPTY_MEDIA_TYPE, Bytes::from_static(b"{}")),
            self.repository.put_blob(bundle::MEDIA_TYPE, content.into())
        )?;
        let manifest = bundle::artifact(config, layer, image).to_manifest()?;
        Ok(self.repository.put_referrer(&manifest).await?)
    }

    /// Returns whether one of the layers is the key's signature of `message`.
    async fn has_signed(
        &self,
        message: Vec<u8>,
        layers: Vec<SignatureLayer>,
    ) -> Result<bool, ImageError> {
        let key = self.key.clone();
        let search = spawn_blocking(move || {
            let mut claims = layers.iter().flat_map(SignatureLayer::parse);
            claims.any(|claim| claim.message == message && key.verifies(&message, &claim.signature))
        });
        Ok(search.await?)
    }
}
