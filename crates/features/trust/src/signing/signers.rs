//! The signers that a verification accepts.

use swarm_api::image::signing::{MAX_KEYS, MAX_TRUSTED_ROOT_SIZE, find_key};
use swarm_api::image::trust::Evaluator;
use swarm_api::image_signer::Signer;
use swarm_api::text::sanitize::error_message;
use swarm_api::{ImageEvidence, KeylessIdentity, TrustKey, TrustPolicy};
use swarm_rpc::{VerifyImageRequest, VerifyImageResponse};
use swarm_signature::{PublicKey, validate_trusted_root};
use tonic::Status;

/// Keys and identities, one of which must have signed an image.
#[derive(Debug)]
pub struct AcceptedSigners {
    keys: Vec<TrustKey>,
    identities: Vec<KeylessIdentity>,
    /// Keys of the cluster that were not selected. They are verified only to explain a failure.
    other_keys: Vec<TrustKey>,
    trusted_root: Vec<u8>,
}

impl AcceptedSigners {
    /// Returns the signers that `request` selects.
    pub fn select(request: &VerifyImageRequest, cluster: Evaluator<'_>) -> Result<Self, Status> {
        let policy = cluster.policy;
        let mut identities = request.identities.clone();
        if request.keys.len() + request.public_keys.len() + identities.len() > MAX_KEYS {
            let message = format!("at most {MAX_KEYS} keys and identities are allowed");
            return Err(Status::invalid_argument(message));
        }

        if request.trusted_root.len() > MAX_TRUSTED_ROOT_SIZE {
            let message = format!("the trusted root exceeds {MAX_TRUSTED_ROOT_SIZE} bytes");
            return Err(Status::invalid_argument(message));
        }

        // Without a selection, accept all keys of the cluster and the identities of the image's
        // rule.
        let mut keys = selected_keys(request, policy)?;
        if keys.is_empty() && identities.is_empty() {
            keys.clone_from(&policy.keys);
            if let Some(rule) = cluster.rule_for(&request.reference) {
                identities.clone_from(&rule.identities);
            }
        }

        if keys.is_empty() && identities.is_empty() {
            return Err(Status::invalid_argument(
                "the cluster has no keys: specify --key FILE, or --identity and --issuer",
            ));
        }

        let mut other_keys = policy.keys.clone();
        other_keys.retain(|other| !keys.iter().any(|key| key.fingerprint == other.fingerprint));

        let trusted_root = if request.trusted_root.is_empty() {
            policy.trusted_root.clone()
        } else {
            validate_trusted_root(&request.trusted_root)
                .map_err(|error| Status::invalid_argument(error_message(&error)))?;
            request.trusted_root.clone()
        };
        Ok(Self { keys, identities, other_keys, trusted_root })
    }

    /// Returns the policy with which the evidence is collected.
    pub fn to_policy(&self) -> TrustPolicy {
        let keys = [self.keys.clone(), self.other_keys.clone()].concat();
        TrustPolicy { keys, trusted_root: self.trusted_root.clone(), ..TrustPolicy::default() }
    }

    /// Returns the accepted signers in `evidence`, and describes the other ones as problems.
    pub fn evaluate(&self, evidence: ImageEvidence) -> VerifyImageResponse {
        let mut response = VerifyImageResponse::default();
        for signer in evidence.signers.into_iter().filter_map(|signer| signer.signer) {
            match signer {
                Signer::KeyFingerprint(fingerprint) => {
                    if let Some(key) = self.keys.iter().find(|key| key.fingerprint == fingerprint) {
                        response.keys.push(key.clone());
                    }
                    if let Some(key) =
                        self.other_keys.iter().find(|key| key.fingerprint == fingerprint)
                    {
                        response.problems.push(format!("signed by key {}", key.name));
                    }
                }
                Signer::Identity(found) if self.identities.iter().any(|i| i.matches(&found)) => {
                    response.identities.push(found);
                }
                Signer::Identity(KeylessIdentity { issuer, subject }) => {
                    response.problems.push(format!("signed by identity {subject} of {issuer}"));
                }
            }
        }

        response.problems.extend(evidence.problems);
        response
    }
}

fn selected_keys(
    request: &VerifyImageRequest,
    policy: &TrustPolicy,
) -> Result<Vec<TrustKey>, Status> {
    let mut keys = Vec::new();
    for name in &request.keys {
        let key =
            find_key(&policy.keys, name).map_err(|error| Status::not_found(error.to_string()))?;
        keys.push(key.clone());
    }

    for (name, pem) in &request.public_keys {
        let key = PublicKey::from_pem(pem).map_err(|error| {
            Status::invalid_argument(format!("{name:.256}: {}", error_message(&error)))
        })?;
        keys.push(TrustKey {
            name: name.clone(),
            public_key_pem: key.to_pem(),
            fingerprint: key.fingerprint(),
            ..TrustKey::default()
        });
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use swarm_api::{ImageSigner, TrustRule};

    use super::*;

    fn identity(subject: &str) -> KeylessIdentity {
        KeylessIdentity { issuer: "https://issuer.test".into(), subject: subject.into() }
    }

    /// Verifies an image that key `a` and `ci@shop.test` have signed. The cluster also has key `b`.
    fn verify(request: &VerifyImageRequest) -> Result<VerifyImageResponse, Status> {
        let key =
            |n: &str| TrustKey { name: n.into(), fingerprint: n.into(), ..Default::default() };
        let identities = vec![identity("*@shop.test")];
        let rule = TrustRule { prefix: "r.test/shop".into(), identities, ..TrustRule::default() };
        let policy =
            TrustPolicy { rules: vec![rule], keys: vec![key("a"), key("b")], ..Default::default() };
        let signers =
            [Signer::KeyFingerprint("a".into()), Signer::Identity(identity("ci@shop.test"))];
        let signers = signers
            .map(|signer| ImageSigner { signer: Some(signer), ..ImageSigner::default() })
            .into();
        let cluster = Evaluator { policy: &policy, registry_hosts: &[] };
        let evidence = ImageEvidence { signers, ..ImageEvidence::default() };
        Ok(AcceptedSigners::select(request, cluster)?.evaluate(evidence))
    }

    #[test]
    fn only_selected_signers_are_accepted() {
        let shop = VerifyImageRequest { reference: "r.test/shop/web".into(), ..Default::default() };
        let accepted = |request: VerifyImageRequest| {
            let response = verify(&request).unwrap();
            (response.keys.len(), response.identities.len())
        };
        assert_eq!(accepted(shop.clone()), (1, 1));
        let bank = VerifyImageRequest { reference: "r.test/bank".into(), ..shop.clone() };
        assert_eq!(accepted(bank), (1, 0));
        let identities = vec![identity("ci@bank.test")];
        assert_eq!(accepted(VerifyImageRequest { identities, ..shop.clone() }), (0, 0));

        let with_key = |name: &str| VerifyImageRequest { keys: vec![name.into()], ..shop.clone() };
        assert_eq!(accepted(with_key("a")), (1, 0));
        assert_eq!(accepted(with_key("b")), (0, 0));
        assert_eq!(verify(&with_key("b")).unwrap().problems[0], "signed by key a");
        assert_eq!(verify(&with_key("c")).unwrap_err().code(), tonic::Code::NotFound);
    }
}
