//! Keyless signatures, recorded as described in `testdata/README.md`. Their certificates have
//! expired.

use serde::Deserialize;
use serde_json::{Value, json};
use sigstore_verify::types::Bundle;
use swarm_api::image_signer::Signer;
use swarm_api::{ImageSigner, KeylessIdentity, TrustPolicy};
use swarm_image::{Descriptor, RegistryAccess};
use swarm_reference::ImageRef;

use crate::keyless::Authorities;
use crate::{Rejection, SignatureLayer, Subject, Verifier, validate_trusted_root};

const TRUSTED_ROOT: &str = include_str!("../../testdata/trusted_root.json");
const COSIGN2: &str = include_str!("../../testdata/keyless_cosign2.json");
const COSIGN3: &str = include_str!("../../testdata/keyless_cosign3.json");
const LOG_ANNOTATION: &str = "dev.sigstore.cosign/bundle";

#[derive(Deserialize)]
struct Recording {
    image: String,
    layer: Descriptor,
    content: String,
}

impl Recording {
    fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap()
    }

    fn verify(&self, trusted_root: &str) -> Result<ImageSigner, Rejection> {
        let image = ImageRef::parse(&self.image).unwrap();
        let layer = SignatureLayer {
            media_type: self.layer.media_type.clone(),
            annotations: self.layer.annotations.clone(),
            content: self.content.clone().into(),
        };
        let policy = TrustPolicy { trusted_root: trusted_root.into(), ..TrustPolicy::default() };
        let subject = Subject::new(&image, image.digest.as_ref().unwrap());
        Verifier::new(&policy, RegistryAccess::default()).verify(&layer, &subject)
    }

    #[track_caller]
    fn assert_invalid(&self, trusted_root: &str) {
        let result = self.verify(trusted_root);
        assert!(matches!(result, Err(Rejection::Keyless(_))), "{result:?}");
    }
}

/// Returns a JSON document with the value at `pointer` replaced.
fn replace(document: &str, pointer: &str, value: Value) -> String {
    let mut document: Value = serde_json::from_str(document).unwrap();
    *document.pointer_mut(pointer).unwrap() = value;
    document.to_string()
}

#[test]
fn keyless_signature_yields_issuer_and_identity() {
    let (issuer, subject) = ("https://login.example.com".into(), "release@example.com".into());
    let expected = Some(Signer::Identity(KeylessIdentity { issuer, subject }));
    for recording in [COSIGN2, COSIGN3] {
        assert_eq!(Recording::parse(recording).verify(TRUSTED_ROOT).unwrap().signer, expected);
    }
}

#[test]
fn keyless_signature_requires_every_authority_of_trusted_root() {
    let public_root = sigstore_verify::trust_root::SIGSTORE_PRODUCTION_TRUSTED_ROOT;
    let public_root: Value = serde_json::from_str(public_root).unwrap();
    for recording in [COSIGN2, COSIGN3].map(Recording::parse) {
        recording.assert_invalid("");
        recording.assert_invalid("{");
        for field in ["certificateAuthorities", "tlogs", "ctlogs"] {
            let root = replace(TRUSTED_ROOT, &format!("/{field}"), public_root[field].clone());
            validate_trusted_root(root.as_bytes()).unwrap();
            recording.assert_invalid(&root);
        }
        // Without a log or a timestamp authority, nothing proves that the certificate was valid.
        recording.assert_invalid(&replace(TRUSTED_ROOT, "/tlogs", json!([])));
        recording.verify(&replace(TRUSTED_ROOT, "/ctlogs", json!([]))).unwrap();
    }
    let no_authority = replace(TRUSTED_ROOT, "/certificateAuthorities", json!([]));
    validate_trusted_root(no_authority.as_bytes()).unwrap_err();
}

#[test]
fn modified_keyless_signature_is_rejected() {
    let mut renamed = Recording::parse(COSIGN2);
    renamed.image = renamed.image.replace("keyless", "other");
    assert!(matches!(renamed.verify(TRUSTED_ROOT), Err(Rejection::OtherRepository(_))));
    renamed.content = renamed.content.replace("keyless", "other");
    renamed.assert_invalid(TRUSTED_ROOT);

    let mut unlogged = Recording::parse(COSIGN2);
    let promise = unlogged.layer.annotations.remove(LOG_ANNOTATION).unwrap();
    unlogged.assert_invalid(TRUSTED_ROOT);
    let promise = replace(&promise, "/Payload/logIndex", json!(1));
    unlogged.layer.annotations.insert(LOG_ANNOTATION.to_owned(), promise);
    unlogged.assert_invalid(TRUSTED_ROOT);

    let annotations = Recording::parse(COSIGN2).layer.annotations;
    let other_signature = json!(annotations["dev.cosignproject.cosign/signature"]);
    for (pointer, value) in [
        ("/verificationMaterial/tlogEntries", json!([])),
        ("/dsseEnvelope/signatures/0/sig", other_signature),
    ] {
        let mut bundle = Recording::parse(COSIGN3);
        bundle.content = replace(&bundle.content, pointer, value);
        bundle.assert_invalid(TRUSTED_ROOT);
    }
}

#[test]
fn default_trusted_root_is_public_instance() {
    let bundle = Bundle::from_json(include_str!("../../testdata/public_instance.json")).unwrap();
    let authorities = Authorities::new(b"").unwrap();
    let identity = authorities.verify(&bundle, b"test content for cosign\n", "").unwrap();
    assert_eq!(identity.issuer, "https://github.com/login/oauth");
    authorities.verify(&bundle, b"other content\n", "").unwrap_err();
}
