//! Interoperability with cosign 2 and 3.

use std::fs;

use swarm_api::ImageSigner;
use swarm_image::signature_tag;
use swarm_reference::ImageRef;

use super::lab::{Lab, PASSWORD, REGISTRY, image};
use super::referrers_proxy::{self, PROXY};
use super::signer;
use crate::{KeyError, PublicKey, SigningKey, is_encrypted};

/// Signing configuration without a transparency log or timestamp authority.
const SIGNING_CONFIG: &str = r#"{"rekorTlogConfig": {}, "tsaConfig": {},
    "mediaType": "application/vnd.dev.sigstore.signingconfig.v0.2+json"}"#;

impl Lab {
    /// Creates `cosign.key` and returns its public key.
    fn generate_cosign_key(&self) -> PublicKey {
        fs::write(self.path("config.json"), SIGNING_CONFIG).unwrap();
        self.cosign(2, "generate-key-pair");
        PublicKey::from_pem(&fs::read_to_string(self.path("cosign.pub")).unwrap()).unwrap()
    }

    fn cosign_sign(&self, version: u8, args: impl std::fmt::Display) {
        let offline =
            if version == 2 { "--tlog-upload=false" } else { "--signing-config config.json" };
        self.cosign(version, &format!("sign --yes --key cosign.key {offline} {args}"));
    }

    /// Returns the type of the signature that cosign accepts, if any.
    fn cosign_verify(&self, version: u8, key: &PublicKey, image: &ImageRef) -> Option<String> {
        fs::write(self.path("verify.pub"), key.to_pem()).unwrap();
        let args = format!("verify --key verify.pub --insecure-ignore-tlog {image}");
        let output = Some(self.try_cosign(version, &args)).filter(|out| out.status.success())?;
        let payloads: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        payloads[0]["critical"]["type"].as_str().map(str::to_owned)
    }

    fn assert_cosign_verifies_both_formats(&self, key: &PublicKey, image: &ImageRef) {
        let kinds = [2, 3].map(|version| self.cosign_verify(version, key, image));
        let expected = ["cosign container image signature", "https://sigstore.dev/cosign/sign/v1"];
        assert_eq!(kinds, expected.map(|kind| Some(kind.to_owned())), "{image}");
    }
}

#[tokio::test]
#[ignore = "needs root, cosign2, cosign3, docker-registry"]
async fn cosign_verifies_our_signatures() {
    let lab = Lab::start().await;
    referrers_proxy::start(lab.storage());
    let (key, other) = (SigningKey::generate().unwrap(), SigningKey::generate().unwrap());
    let (single, index) = (image("single"), image("index"));
    let with_api = ImageRef { registry: PROXY.to_owned(), ..image("api") };
    lab.push(&single, "amd64").await;
    lab.push_index(&index).await;
    let digest = lab.push(&with_api, "amd64").await.descriptor.digest;
    for image in [&single, &index, &with_api] {
        lab.sign(image, &key).await;
        lab.assert_cosign_verifies_both_formats(key.public_key(), image);
    }
    for version in [2, 3] {
        assert_eq!(lab.cosign_verify(version, other.public_key(), &single), None);
    }

    // With the referrers API, there is no fallback tag, and all pages of the list are read.
    lab.sign(&with_api, &other).await;
    let repository = lab.repository(&with_api).await;
    assert_eq!(repository.manifest(&digest.replace(':', "-")).await.unwrap(), None);
    assert_eq!(repository.referrers(&digest).await.unwrap().len(), 2);
}

#[tokio::test]
#[ignore = "needs root, cosign2, cosign3, docker-registry"]
async fn signatures_of_cosign_are_verified() {
    let lab = Lab::start().await;
    referrers_proxy::start(lab.storage());
    let key = lab.generate_cosign_key();
    let cases = [(2, REGISTRY, "image"), (2, REGISTRY, "index"), (3, REGISTRY, "image")];
    let more_cases = [(3, REGISTRY, "index"), (3, PROXY, "api")];
    for (version, registry, kind) in cases.into_iter().chain(more_cases) {
        let image = ImageRef::parse(&format!("{registry}/v{version}/{kind}:1")).unwrap();
        let manifest = match kind {
            "index" => lab.push_index(&image).await,
            _ => lab.push(&image, "amd64").await,
        };
        assert_eq!(lab.verify(&image, &[&key]).await.signers, []);
        lab.cosign_sign(version, &image);
        let evidence = lab.verify(&image, &[&key]).await;
        let expected = ImageSigner { names_repository: version == 2, ..signer(&key) };
        assert_eq!(evidence.signers, [expected], "{image}: {:?}", evidence.problems);
        assert_eq!(evidence.digest, manifest.descriptor.digest);
    }

    // An annotation binds a signature of cosign 3 to a repository.
    let bound = image("bound");
    lab.push(&bound, "amd64").await;
    lab.cosign_sign(3, format!("-a docker-reference={REGISTRY}/other {bound}"));
    let problems = lab.verify(&bound, &[&key]).await.problems;
    assert_eq!(problems, [format!("signature is for another repository: {REGISTRY}/other")]);
    lab.cosign_sign(3, format!("-a docker-reference={REGISTRY}/{} {bound}", bound.repository));
    lab.cosign_sign(3, &bound);
    assert_eq!(lab.verify(&bound, &[&key]).await.signers, [signer(&key)]);
}

#[tokio::test]
#[ignore = "needs root, cosign2, cosign3, docker-registry"]
async fn cosign_keys_and_signatures_coexist_with_ours() {
    let lab = Lab::start().await;
    let cosign_key = lab.generate_cosign_key();
    let encrypted = fs::read_to_string(lab.path("cosign.key")).unwrap();
    assert!(is_encrypted(&encrypted));
    assert_eq!(SigningKey::from_pem(&encrypted, b"").unwrap_err(), KeyError::IncorrectPassword);
    let imported = SigningKey::from_pem(&encrypted, PASSWORD.as_bytes()).unwrap();
    assert_eq!(imported.public_key().to_pem(), fs::read_to_string(lab.path("cosign.pub")).unwrap());

    let (image, key) = (image("shared"), SigningKey::generate().unwrap());
    let digest = lab.push(&image, "amd64").await.descriptor.digest;
    lab.cosign_sign(2, &image);
    lab.sign(&image, &key).await;
    lab.cosign_sign(3, &image);
    lab.assert_cosign_verifies_both_formats(&cosign_key, &image);
    lab.assert_cosign_verifies_both_formats(key.public_key(), &image);
    let attachments = lab.repository(&image).await.attachments(&digest).await.unwrap();
    let tags: Vec<Option<String>> = attachments.into_iter().map(|found| found.tag).collect();
    assert_eq!(tags, [Some(signature_tag(&digest)), None, None]);
}
