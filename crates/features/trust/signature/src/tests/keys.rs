//! Key formats, and signatures with keys.

use std::sync::Arc;

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256K1_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING,
    ECDSA_P521_SHA256_ASN1_SIGNING, EcdsaKeyPair, Ed25519KeyPair, RsaKeyPair,
};
use serde_json::{Value, json};
use sigstore_verify::types::{PayloadBytes, SignatureBytes, pae};
use swarm_api::ImageSigner;
use swarm_image::{RegistryAccess, TrustedRegistries, TrustedRegistry};
use swarm_reference::ImageRef;

use super::{policy_with, signer};
use crate::format::{bundle, simple_signing};
use crate::{
    Key, KeyError, MAX_KEY_SIZE, PublicKey, Rejection, SignatureLayer, SigningKey, Subject,
    Verifier,
};

fn to_pem(label: &str, content: impl AsRef<[u8]>) -> String {
    pem::encode(&pem::Pem::new(label, content.as_ref()))
}

fn subject(name: &str) -> Subject {
    Subject::new(&ImageRef::parse(name).unwrap(), &format!("sha256:{}", "a".repeat(64)))
}

/// Returns the layers of both formats.
fn layers(key: &SigningKey, subject: &Subject) -> [SignatureLayer; 2] {
    let (signature, payload) =
        (key.sign(subject).unwrap(), simple_signing::payload(subject).unwrap());
    let annotations = simple_signing::layer(&payload, &signature.payload_signature).annotations;
    let content = bundle::encode(subject, key.public_key(), &signature.bundle_signature).unwrap();
    let formats = [(simple_signing::MEDIA_TYPE, payload), (bundle::MEDIA_TYPE, content)];
    formats.map(|(media_type, content)| SignatureLayer {
        media_type: media_type.to_owned(),
        annotations: annotations.clone(),
        content: content.into(),
    })
}

/// Verifies with a cluster registry that has the names `m1:5000` and `m2:5000`.
fn verify(key: &SigningKey, layer: &SignatureLayer, name: &str) -> Result<ImageSigner, Rejection> {
    let lookup = |host: &str| {
        let address = "127.0.0.1:5000".to_owned();
        let registry = TrustedRegistry { address, certificate: Vec::new(), auth: None };
        ["m1:5000", "m2:5000"].contains(&host).then_some(registry)
    };
    let trusted = TrustedRegistries::new(Arc::new(lookup));
    let registries = RegistryAccess { trusted, ..RegistryAccess::default() };
    Verifier::new(&policy_with(&[key.public_key()]), registries).verify(layer, &subject(name))
}

#[test]
fn keys_of_every_type_sign_after_import_and_storage() {
    let p384 = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_ASN1_SIGNING).unwrap();
    let p521 = EcdsaKeyPair::generate(&ECDSA_P521_SHA256_ASN1_SIGNING).unwrap();
    let rsa = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    let sec1 = to_pem("EC PRIVATE KEY", p384.private_key().as_der().unwrap().as_ref());
    let files = [
        to_pem("PRIVATE KEY", SigningKey::generate().unwrap().to_pkcs8()),
        format!("{}{sec1}", to_pem("EC PARAMETERS", [6, 5, 43, 129, 4, 0, 34])),
        to_pem("PRIVATE KEY", p521.to_pkcs8v1().unwrap()),
        to_pem("PRIVATE KEY", Ed25519KeyPair::generate().unwrap().to_pkcs8v1().unwrap()),
        to_pem("PRIVATE KEY", AsDer::<Pkcs8V1Der<'_>>::as_der(&rsa).unwrap().as_ref()),
    ];
    let other = SigningKey::generate().unwrap();
    for file in &files {
        let imported = SigningKey::from_pem(file, b"").unwrap();
        let key = SigningKey::from_pkcs8(&imported.to_pkcs8()).unwrap();
        for layer in layers(&key, &subject("app")) {
            assert_eq!(verify(&imported, &layer, "app"), Ok(signer(key.public_key())));
            assert_eq!(verify(&other, &layer, "app"), Err(Rejection::UnknownKey));
        }
    }
    // cosign 2 hashes with SHA-256 regardless of the curve.
    let signature = p521.sign(&SystemRandom::new(), b"payload").unwrap();
    let key = SigningKey::from_pem(&files[2], b"").unwrap();
    assert!(key.public_key().verifies(b"payload", signature.as_ref()));
    assert!(!key.public_key().verifies(b"other", signature.as_ref()));
}

#[test]
fn unusable_keys_are_rejected() {
    let key = SigningKey::generate().unwrap();
    let k256 = EcdsaKeyPair::generate(&ECDSA_P256K1_SHA256_ASN1_SIGNING).unwrap();
    let encrypted = |n: u64, p: u32| {
        let kdf = json!({ "name": "scrypt", "salt": "", "params": { "N": n, "r": 8, "p": p } });
        let cipher = json!({ "name": "nacl/secretbox", "nonce": "A".repeat(32) });
        let envelope = json!({ "kdf": kdf, "cipher": cipher, "ciphertext": "" });
        to_pem("ENCRYPTED SIGSTORE PRIVATE KEY", envelope.to_string())
    };
    let too_costly = || KeyError::InvalidEncryption("unsupported scrypt parameters");
    for (text, expected) in [
        (String::new(), KeyError::NotPem),
        (" ".repeat(MAX_KEY_SIZE + 1), KeyError::TooLarge),
        (to_pem("CERTIFICATE", "x"), KeyError::UnsupportedBlock("CERTIFICATE".into())),
        (to_pem("PUBLIC KEY", "x"), KeyError::UnsupportedAlgorithm),
        (to_pem("PRIVATE KEY", k256.to_pkcs8v1().unwrap()), KeyError::UnsupportedAlgorithm),
        (encrypted(2, 1), KeyError::IncorrectPassword),
        (encrypted(1 << 18, 1), too_costly()),
        (encrypted(2, 1 << 16), too_costly()),
        (encrypted(3, 1), too_costly()),
    ] {
        assert_eq!(Key::from_pem(&text, b"").unwrap_err(), expected);
    }
    let (public, private) = (key.public_key().to_pem(), to_pem("PRIVATE KEY", key.to_pkcs8()));
    assert_eq!(SigningKey::from_pem(&public, b"").unwrap_err(), KeyError::NotPrivate);
    assert_eq!(PublicKey::from_pem(&private).unwrap_err(), KeyError::NotPublic);
}

#[test]
fn repository_names_are_compared_after_normalization() {
    let key = SigningKey::generate().unwrap();
    for (signed, requested, is_valid) in [
        ("redis", "docker.io/library/redis:7", true),
        ("m1:5000/app", "m2:5000/app", true),
        ("m1:5000/app", "m3:5000/app", false),
        ("m3:5000/app", "m4:5000/app", false),
        ("m1:5000/app", "m1:5000/app/debug", false),
    ] {
        for layer in layers(&key, &subject(signed)) {
            assert_eq!(verify(&key, &layer, requested).is_ok(), is_valid, "{signed} {requested}");
        }
    }
}

#[test]
fn only_unmodified_signature_statements_count() {
    let key = SigningKey::generate().unwrap();
    let [_, layer] = layers(&key, &subject("app"));
    let with_statement = |edit: fn(&mut Value), is_signed: bool| {
        let mut bundle: Value = serde_json::from_slice(&layer.content).unwrap();
        let envelope = &mut bundle["dsseEnvelope"];
        let statement = PayloadBytes::from_base64(envelope["payload"].as_str().unwrap()).unwrap();
        let mut statement: Value = serde_json::from_slice(statement.as_bytes()).unwrap();
        edit(&mut statement);
        let statement = PayloadBytes::new(statement.to_string().into_bytes());
        if is_signed {
            let message = pae(envelope["payloadType"].as_str().unwrap(), statement.as_bytes());
            let signature = SignatureBytes::new(key.sign_message(&message).unwrap());
            envelope["signatures"][0]["sig"] = json!(signature);
        }
        envelope["payload"] = json!(statement);
        verify(&key, &SignatureLayer { content: bundle.to_string().into(), ..layer.clone() }, "app")
    };
    let remove_name: fn(&mut Value) = |statement| statement["subject"][0]["name"] = json!("");
    assert_eq!(with_statement(remove_name, false), Err(Rejection::UnknownKey));
    let unbound = ImageSigner { names_repository: false, ..signer(key.public_key()) };
    assert_eq!(with_statement(remove_name, true), Ok(unbound));
    let attestation = with_statement(|statement| statement["predicateType"] = json!("sbom"), true);
    assert_eq!(attestation, Err(Rejection::Attestation("sbom".into())));
    let empty = with_statement(|statement| statement["subject"] = json!([]), true);
    assert!(matches!(empty, Err(Rejection::Malformed(_))), "{empty:?}");
}
