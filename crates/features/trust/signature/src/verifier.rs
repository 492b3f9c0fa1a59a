//! Determines who created a signature, and whether it is for an image. Performs no I/O.

use std::cell::OnceCell;

use swarm_api::image_signer::Signer;
use swarm_api::{ImageSigner, TrustPolicy};
use swarm_image::RegistryAccess;
use swarm_reference::ImageRef;

use crate::error::{Rejection, Result};
use crate::format::{Claim, ClaimedImage, SignatureLayer};
use crate::key::PublicKey;
use crate::keyless::Authorities;
use crate::subject::Subject;

/// Verifies signatures with the keys and the trusted root of a policy.
pub struct Verifier {
    keys: Vec<PublicKey>,
    trusted_root: Vec<u8>,
    trusted_root_id: i64,
    /// Loaded for the first keyless signature.
    authorities: OnceCell<Result<Authorities>>,
    /// Knows the alternative names of the cluster registry.
    registries: RegistryAccess,
}

impl Verifier {
    /// Creates a verifier. Keys that cannot be parsed match no signature.
    pub fn new(policy: &TrustPolicy, registries: RegistryAccess) -> Self {
        let keys = policy.keys.iter().flat_map(|key| PublicKey::from_pem(&key.public_key_pem));
        let trusted_root = policy.trusted_root.to_vec();
        Self {
            keys: keys.collect(),
            trusted_root,
            trusted_root_id: policy.trusted_root_id,
            authorities: OnceCell::new(),
            registries,
        }
    }

    /// Returns the signer if `layer` is a valid signature of `subject`.
    pub fn verify(
        &self,
        layer: &SignatureLayer,
        subject: &Subject,
    ) -> Result<ImageSigner, Rejection> {
        let claim = layer.parse()?;
        let names_repository = self.check_binding(&claim.images, subject)?;
        Ok(ImageSigner {
            signer: Some(self.find_signer(claim, subject)?),
            names_repository,
            trusted_root_id: self.trusted_root_id,
        })
    }

    /// Checks that one of `images` is `subject`, and returns whether it names the repository.
    fn check_binding(&self, images: &[ClaimedImage], subject: &Subject) -> Result<bool, Rejection> {
        let first = images.first().ok_or_else(|| Rejection::malformed("no image is named"))?;
        let mut rejection = Rejection::OtherImage(first.digest.clone());

        for image in images.iter().filter(|image| image.digest == subject.digest) {
            let Some(name) = &image.repository else { return Ok(false) };
            if self.is_repository_of(name, subject) {
                return Ok(true);
            }
            rejection = Rejection::OtherRepository(name.clone());
        }
        Err(rejection)
    }

    /// Returns whether a signed name, which may include a tag or digest, refers to the repository
    /// of `subject`.
    fn is_repository_of(&self, name: &str, subject: &Subject) -> bool {
        ImageRef::parse(name).is_ok_and(|name| {
            name.repository == subject.repository
                && self.registries.is_same_registry(&name.registry, &subject.registry)
        })
    }

    fn find_signer(&self, claim: Claim, subject: &Subject) -> Result<Signer, Rejection> {
        let key = self.keys.iter().find(|key| key.verifies(&claim.message, &claim.signature));
        if let Some(key) = key {
            return Ok(Signer::KeyFingerprint(key.fingerprint()));
        }

        let bundle = claim.keyless.ok_or(Rejection::UnknownKey)??;
        let authorities = self.authorities.get_or_init(|| Authorities::new(&self.trusted_root));
        let authorities =
            authorities.as_ref().map_err(|error| Rejection::Keyless(error.to_string()))?;
        authorities.verify(&bundle, &claim.message, &subject.digest).map(Signer::Identity)
    }
}
