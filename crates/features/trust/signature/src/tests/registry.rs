//! Signing and verification against a registry whose content an attacker controls.

use std::fs;

use bytes::Bytes;
use swarm_image::{Attachment, Descriptor, Mirror, RegistryAccess, Repository, signature_tag};
use swarm_reference::ImageRef;

use super::lab::{Lab, REGISTRY, image};
use super::{policy_with, signer};
use crate::format::bundle;
use crate::{SignatureError, SigningKey, Subject};

/// Attaches a signature artifact to `target` in another or the same repository.
async fn copy(attachment: &Attachment, from: &Repository, to: &Repository, target: &Descriptor) {
    let mut artifact = attachment.manifest.artifact().unwrap();
    for blob in artifact.layers.iter().chain([&artifact.config]) {
        to.put_blob(&blob.media_type, from.blob(blob, u64::MAX).await.unwrap()).await.unwrap();
    }
    if attachment.tag.is_some() {
        to.put_manifest(&signature_tag(&target.digest), &attachment.manifest).await.unwrap();
    } else {
        artifact.subject = Some(target.clone());
        to.put_referrer(&artifact.to_manifest().unwrap()).await.unwrap();
    }
}

async fn attach_bundle(repository: &Repository, image: &Descriptor, content: Bytes) -> Descriptor {
    let config = repository.put_blob(bundle::EMPTY_MEDIA_TYPE, "{}".into()).await.unwrap();
    let layer = repository.put_blob(bundle::MEDIA_TYPE, content).await.unwrap();
    let manifest = bundle::artifact(config, layer.clone(), image.clone()).to_manifest().unwrap();
    repository.put_referrer(&manifest).await.unwrap();
    layer
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn signature_is_bound_to_digest_and_repository() {
    let (lab, key) = (Lab::start().await, SigningKey::generate().unwrap());
    let (source, keys) = (image("source"), [key.public_key()]);
    let digest = lab.push(&source, "amd64").await.descriptor.digest;
    lab.sign(&source, &key).await;
    let from = lab.repository(&source).await;
    let attachments = from.attachments(&digest).await.unwrap();
    assert_eq!(attachments.len(), 2);
    for (number, attachment) in attachments.iter().enumerate() {
        let moved = (source.clone(), format!("other{number}"), format!("image: {digest}"));
        let copied = image(&format!("copy{number}"));
        let copied = (copied, "amd64".to_owned(), format!("repository: {REGISTRY}/source"));
        for (image, architecture, problem) in [moved, copied] {
            let target = lab.push(&image, &architecture).await.descriptor;
            copy(attachment, &from, &lab.repository(&image).await, &target).await;
            let evidence = lab.verify(&image, &keys).await;
            assert_eq!(evidence.signers, []);
            assert_eq!(evidence.problems, [format!("signature is for another {problem}")]);
        }
    }

    let pinned = source.pinned(&digest);
    assert_eq!(lab.verify(&pinned, &keys).await.signers, [signer(key.public_key())]);
    let other = SigningKey::generate().unwrap();
    let evidence = lab.verify(&pinned, &[other.public_key()]).await;
    assert_eq!(evidence.signers, []);
    assert_eq!(evidence.problems, ["signature does not match any trusted key"]);

    let outdated = key.sign(&Subject::new(&source, &digest)).unwrap();
    let result = crate::sign(&lab.store, &source, None, None, &outdated).await;
    assert!(matches!(result, Err(SignatureError::WrongSubject(_))), "{result:?}");
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn invalid_artifacts_neither_count_nor_hide_signatures() {
    let (lab, key) = (Lab::start().await, SigningKey::generate().unwrap());
    let (image, keys) = (image("app"), [key.public_key()]);
    let target = lab.push(&image, "amd64").await.descriptor;
    let repository = lab.repository(&image).await;
    attach_bundle(&repository, &target, "{".into()).await;
    attach_bundle(&repository, &target, vec![b' '; 1 << 20].into()).await;
    let modified = attach_bundle(&repository, &target, "original".into()).await.digest;
    let hex = modified.trim_start_matches("sha256:");
    fs::write(lab.storage().join(format!("blobs/sha256/{}/{hex}/data", &hex[..2])), "modified")
        .unwrap();
    let evidence = lab.verify(&image, &keys).await;
    assert_eq!(evidence.signers, []);
    for expected in ["malformed signature", "exceeds the limit", "digest mismatch"] {
        assert!(evidence.problems.iter().any(|text| text.contains(expected)), "{evidence:?}");
    }
    lab.sign(&image, &key).await;
    assert_eq!(lab.verify(&image, &keys).await.signers, [signer(key.public_key())]);
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn concurrent_and_repeated_signing_keeps_one_signature_per_key() {
    let (lab, image) = (Lab::start().await, image("app"));
    let digest = lab.push(&image, "amd64").await.descriptor.digest;
    let keys = [(); 3].map(|()| SigningKey::generate().unwrap());
    for _ in 0..2 {
        futures::future::join_all(keys.iter().map(|key| lab.sign(&image, key))).await;
    }
    let attachments = lab.repository(&image).await.attachments(&digest).await.unwrap();
    let layers = attachments.iter().map(|found| found.manifest.artifact().unwrap().layers.len());
    assert_eq!(layers.collect::<Vec<_>>(), [3, 1, 1, 1]);
    let evidence = lab.verify(&image, &keys.each_ref().map(SigningKey::public_key)).await;
    assert_eq!((evidence.signers.len(), evidence.problems.len()), (3, 0));
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn mirror_serves_signatures_if_registry_is_unreachable() {
    let (lab, key) = (Lab::start().await, SigningKey::generate().unwrap());
    let upstream = ImageRef::parse("127.0.0.1:1/app:1").unwrap();
    let target = lab.push(&image("app"), "amd64").await.descriptor;
    let subject = Subject::new(&upstream, &target.digest);
    let signature = key.sign(&subject).unwrap().bundle_signature;
    let content = bundle::encode(&subject, key.public_key(), &signature).unwrap();
    attach_bundle(&lab.repository(&image("app")).await, &target, content.into()).await;

    let policy = policy_with(&[key.public_key()]);
    let evidence = crate::verify(&lab.store, &upstream, None, None, &policy).await;
    assert_eq!(evidence.signers, []);
    assert!(evidence.problems[0].contains("unreachable"), "{evidence:?}");
    let mirror: Mirror = format!("127.0.0.1:1=http://{REGISTRY}").parse().unwrap();
    lab.store.set_registries(RegistryAccess { mirrors: vec![mirror], ..RegistryAccess::default() });
    let evidence = crate::verify(&lab.store, &upstream, None, None, &policy).await;
    assert_eq!(evidence.signers, [signer(key.public_key())]);
}
