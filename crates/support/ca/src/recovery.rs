//! Recovery from an expired node certificate. The node obtains a new certificate by proving
//! possession of the expired certificate's key. The managers separately check that it is still a
//! member.

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rcgen::{KeyPair, SigningKey};
use tonic::transport::Channel;
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroizing;

use crate::caller::{MANAGER_OU, Subject};
use crate::credentials::{anonymous_tls, connect_lazily};
use crate::trust::{TimeCheck, TrustStore, Verifier, parse_chain};
use crate::{CaError, Identity};

/// Domain separation prefix of the signed message.
const SIGNATURE_DOMAIN: &[u8] = b"swarm: recover the certificate of a node\0";

/// Verified contents of a recovery request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryClaim {
    /// Node ID in the expired certificate.
    pub node_id: String,
    /// Start of the certificate's validity period, in seconds since the Unix epoch.
    pub not_before: i64,
}

/// Signs the request `csr_der` with the key of `identity`.
pub fn prove(identity: &Identity, csr_der: &[u8]) -> Result<Vec<u8>, CaError> {
    let key =
        KeyPair::from_pem(&identity.key_pem).map_err(|e| CaError::malformed("node key", e))?;
    let key = Zeroizing::new(key);

    let message = signed_message(&identity.cluster_id, csr_der);
    key.sign(&message).map_err(|e| CaError::malformed("proof of the node key", e))
}

/// Verifies that `chain_pem` was issued to a node of `cluster_id` by a root CA in `roots_pem`,
/// ignoring validity dates, and that the caller holds its key. Replaying a request is harmless,
/// because the new certificate is useless without the new key.
pub fn check(
    chain_pem: &str,
    csr_der: &[u8],
    signature: &[u8],
    roots_pem: &str,
    cluster_id: &str,
) -> Result<RecoveryClaim, CaError> {
    let chain = parse_chain(chain_pem)?;
    TrustStore::from_pem(roots_pem)?.verify_ignoring_time(&chain).map_err(invalid_certificate)?;

    let leaf = chain.first().ok_or_else(|| invalid_certificate("no certificate found"))?;
    let subject = Subject::from_der(leaf)?;
    if subject.cluster_id != cluster_id {
        let reason = format!("belongs to swarm {}, expected {cluster_id}", subject.cluster_id);
        return Err(invalid_certificate(reason));
    }

    let (_, parsed) = X509Certificate::from_der(leaf).map_err(invalid_certificate)?;
    let key = UnparsedPublicKey::new(
        &ECDSA_P256_SHA256_ASN1,
        parsed.public_key().subject_public_key.data.as_ref(),
    );
    key.verify(&signed_message(cluster_id, csr_der), signature)
        .map_err(|_| invalid_certificate("the request is not signed with the certificate's key"))?;

    Ok(RecoveryClaim { node_id: subject.node_id, not_before: subject.not_before })
}

fn invalid_certificate(reason: impl ToString) -> CaError {
    CaError::malformed("expired certificate", reason)
}

/// Creates a channel to the manager at `addr` for a node without a valid certificate. The manager's
/// certificate may also have expired, so only its signatures are verified against the root CAs of
/// `identity`.
pub fn recovery_channel(addr: &str, identity: &Identity) -> Result<Channel, CaError> {
    let trust = identity.trust_store();
    let verifier = Verifier::new(trust, TimeCheck::Skip, Some(&identity.cluster_id));
    let verifier = std::sync::Arc::new(verifier);
    connect_lazily(addr, MANAGER_OU, move || anonymous_tls(verifier.clone()))
}

fn signed_message(cluster_id: &str, csr_der: &[u8]) -> Vec<u8> {
    [SIGNATURE_DOMAIN, cluster_id.as_bytes(), b"\0", csr_der].concat()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use swarm_api::NodeRole;

    use super::*;
    use crate::{Root, new_csr};

    fn expired_identity(root: &Root, cluster: &str) -> Identity {
        let issued_at = SystemTime::now() - Duration::from_secs(100 * 24 * 3600);
        let (key, csr) = new_csr().unwrap();
        let hour = Duration::from_secs(3600);
        let pem =
            root.issue_node_cert(&csr, "n1", NodeRole::Worker, cluster, hour, issued_at).unwrap();
        Identity::new(pem, key, root.certificate_pem().into()).unwrap()
    }

    #[test]
    fn proof_binds_key_request_cluster_and_root() {
        let root = Root::generate("c1", SystemTime::now()).unwrap();
        let identity = expired_identity(&root, "c1");
        let (_, csr) = new_csr().unwrap();
        let proof = prove(&identity, &csr).unwrap();
        let pem = root.certificate_pem();
        let check = |csr: &[u8], proof: &[u8], root: &str, cluster: &str| {
            check(&identity.certificate_pem, csr, proof, root, cluster)
        };
        let claim = check(&csr, &proof, pem, "c1").unwrap();
        let not_before = identity.tls_info().not_before;
        assert_eq!(claim, RecoveryClaim { node_id: "n1".into(), not_before });
        let (_, other) = new_csr().unwrap();
        assert!(check(&other, &proof, pem, "c1").is_err(), "proof for another request should fail");
        assert!(check(&csr, &proof, pem, "c2").is_err(), "proof for another swarm should fail");
        assert!(check(&csr, b"", pem, "c1").is_err(), "missing proof should fail");
        let foreign = Root::generate("c1", SystemTime::now()).unwrap();
        assert!(
            check(&csr, &proof, foreign.certificate_pem(), "c1").is_err(),
            "untrusted root CA should fail"
        );
        let forged = prove(&expired_identity(&root, "c1"), &csr).unwrap();
        assert!(
            check(&csr, &forged, pem, "c1").is_err(),
            "proof signed with another key should fail"
        );
    }
}
