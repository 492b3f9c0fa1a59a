//! Fuzzes the verification of signatures and the parsing of keys. The input is the annotations of a
//! layer in JSON, a line break, and its content. The corpus contains the recorded keyless
//! signatures, and no input may yield another signer.

use std::sync::LazyLock;

use swarm_api::TrustPolicy;
use swarm_api::image_signer::Signer;
use swarm_image::RegistryAccess;
use swarm_reference::ImageRef;
use swarm_signature::{PublicKey, SignatureLayer, Subject, Verifier};

const TRUSTED_ROOT: &[u8] =
    include_bytes!("../../../crates/features/trust/signature/testdata/trusted_root.json");
const DIGEST: &str = "sha256:b0e859dd7bcfdeb81056095e3b205aa8e012d5738d627c8a2eb8f882d2d24d4d";
const MEDIA_TYPES: [&str; 2] = [
    "application/vnd.dev.cosign.simplesigning.v1+json",
    "application/vnd.dev.sigstore.bundle.v0.3+json",
];

static SUBJECT: LazyLock<Subject> = LazyLock::new(|| {
    let name = ImageRef::parse("127.0.0.1:5000/keyless").expect("the name should be valid");
    Subject::new(&name, DIGEST)
});

thread_local! {
    static VERIFIER: Verifier = {
        let policy = TrustPolicy { trusted_root: TRUSTED_ROOT.into(), ..TrustPolicy::default() };
        Verifier::new(&policy, RegistryAccess::default())
    };
}

/// Checks one input, and panics on a violation.
pub fn check(text: &str) {
    let _ = PublicKey::from_pem(text);
    let (annotations, content) = text.split_once('\n').unwrap_or(("", text));
    for media_type in MEDIA_TYPES {
        let layer = SignatureLayer {
            media_type: media_type.to_owned(),
            annotations: serde_json::from_str(annotations).unwrap_or_default(),
            content: content.to_owned().into(),
        };
        if let Ok(found) = VERIFIER.with(|verifier| verifier.verify(&layer, &SUBJECT)) {
            let Some(Signer::Identity(identity)) = &found.signer else { panic!("{found:?}") };
            assert_eq!(identity.subject, "release@example.com");
        }
    }
}
