//! Tests with recorded signatures, and with the real cosign and registry.

mod cosign;
mod keyless;
mod keys;
mod lab;
mod referrers_proxy;
mod registry;

use swarm_api::image_signer::Signer;
use swarm_api::{ImageSigner, TrustKey, TrustPolicy};

use crate::PublicKey;

fn policy_with(keys: &[&PublicKey]) -> TrustPolicy {
    let key = |key: &&PublicKey| TrustKey { public_key_pem: key.to_pem(), ..TrustKey::default() };
    TrustPolicy { keys: keys.iter().map(key).collect(), ..TrustPolicy::default() }
}

fn signer(key: &PublicKey) -> ImageSigner {
    ImageSigner {
        signer: Some(Signer::KeyFingerprint(key.fingerprint())),
        names_repository: true,
        trusted_root_id: 0,
    }
}
