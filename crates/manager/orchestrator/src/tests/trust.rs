//! An automatic rollback restores only images that the trust policy accepts.

use swarm_api::image_signer::Signer;
use swarm_api::{FailureAction, ImageEvidence, ImageSigner, TrustKey, TrustPolicy, TrustRule};

use super::updates::{one_by_one, world_with_service};
use super::*;

/// Fails an update from `image`, which has a signature by the key `old`, while the rule's key has
/// `fingerprint`. Returns the reason in the update status.
fn fail_update(image: &str, fingerprint: &str) -> String {
    let failure_action = FailureAction::FailureRollback.into();
    let mut world = world_with_service(1, UpdateConfig { failure_action, ..one_by_one() });
    world.set_image("web", image);
    world.advance_secs(60);
    world.set_image("web", "bad:1");
    let signers = vec![ImageSigner {
        signer: Some(Signer::KeyFingerprint("old".into())),
        ..ImageSigner::default()
    }];
    let evidence = ImageEvidence { digest: "sha256:a".into(), signers, ..Default::default() };
    world.edit::<Service>("web", |s| s.image_evidence = [(image.into(), evidence.clone())].into());
    let key = TrustKey { name: "k".into(), fingerprint: fingerprint.into(), ..Default::default() };
    let rule = TrustRule { prefix: "*".into(), keys: vec!["k".into()], ..Default::default() };
    let policy = TrustPolicy { rules: vec![rule], keys: vec![key], ..Default::default() };
    world.edit::<Cluster>("cluster", |cluster| cluster.trust_policy = Some(policy.clone()));
    world.advance_secs(60);
    world.get_service("web").update_status.unwrap().reason
}

#[test]
fn rollback_requires_a_digest_and_a_current_key() {
    let reason = fail_update("app:2@sha256:a", "old");
    assert!(!reason.contains("cannot roll back"), "{reason}");
    let reason = fail_update("app:2@sha256:a", "new");
    assert!(reason.contains("cannot roll back: image app:2@sha256:a violates"), "{reason}");
    let reason = fail_update("app:2", "old");
    assert!(reason.contains("it has not been verified"), "{reason}");
}
