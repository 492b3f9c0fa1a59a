use swarm_api::NodeRole;

use super::*;
use crate::caller::Subject;
use crate::new_csr;
use crate::trust::{TrustStore, parse_chain};

const HOUR: Duration = Duration::from_secs(3600);
const YEAR: Duration = Duration::from_secs(366 * 24 * 3600);

/// Generates an external root CA, customized by `configure`. Returns the certificate and key.
fn external_ca(configure: impl FnOnce(&mut CertificateParams)) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "Acme Root");
    params.distinguished_name.push(DnType::CountryName, "NL");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let now = OffsetDateTime::from(SystemTime::now());
    (params.not_before, params.not_after) = (now, now + YEAR * 2);
    configure(&mut params);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

fn leaf(root: &Root) -> String {
    let (_, csr) = new_csr().unwrap();
    root.issue_node_cert(&csr, "n1", NodeRole::Worker, "c1", HOUR, SystemTime::now()).unwrap()
}

#[test]
fn subject_is_set_by_ca() {
    let now = SystemTime::now();
    let root = Root::generate("c1", now).unwrap();
    let (_, csr) = new_csr().unwrap();
    let pem = root.issue_node_cert(&csr, "n1", NodeRole::Manager, "c1", YEAR, now).unwrap();
    let leaf = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let subject = Subject::from_der(&leaf).unwrap();
    assert_eq!((subject.node_id.as_str(), subject.cluster_id.as_str()), ("n1", "c1"));
    assert_eq!(subject.role, NodeRole::Manager);
}

#[test]
fn rejects_tampered_csr() {
    let now = SystemTime::now();
    let root = Root::generate("c1", now).unwrap();
    let (_, mut csr) = new_csr().unwrap();
    let last = csr.len() - 1;
    csr[last] ^= 1;
    assert!(root.issue_node_cert(&csr, "n1", NodeRole::Worker, "c1", HOUR, now).is_err());
}

#[test]
fn signing_requires_root_key() {
    let now = SystemTime::now();
    let with_key = Root::generate("c1", now).unwrap();
    let public = Root::from_pem(with_key.certificate_pem(), None).unwrap();
    let (_, csr) = new_csr().unwrap();
    let result = public.issue_node_cert(&csr, "n1", NodeRole::Worker, "c1", HOUR, now);
    assert!(matches!(result, Err(CaError::NoKey)));
    assert_eq!(public.digest(), with_key.digest());
}

#[test]
fn cross_signed_chain_verifies_against_old_root() {
    let now = SystemTime::now();
    let old = Root::generate("c1", now).unwrap();
    let (certificate, key) = external_ca(|_| {});
    let imported = Root::import(&certificate, &key, now).unwrap();
    for new in [Root::generate("c1", now).unwrap(), imported] {
        let cross = old.cross_sign(&new, now).unwrap();
        let leaf_only = parse_chain(&leaf(&new)).unwrap();
        let chain = parse_chain(&format!("{}{cross}", leaf(&new))).unwrap();
        let trust = TrustStore::from_pem(old.certificate_pem()).unwrap();
        assert!(trust.verify_ignoring_time(&leaf_only).is_err());
        trust.verify_ignoring_time(&chain).unwrap();
        assert_eq!(
            trust.issuer_digest(&chain[0]),
            None,
            "old root should not be the direct issuer"
        );
        let both = format!("{}{}", old.certificate_pem(), new.certificate_pem());
        let both = TrustStore::from_pem(&both).unwrap();
        assert_eq!(both.issuer_digest(&chain[0]).as_deref(), Some(new.digest().as_str()));
        assert_eq!(both.digests(), [old.digest(), new.digest()]);
    }
}

#[test]
fn superseded_root_verifies_through_old_root() {
    let now = SystemTime::now();
    let old = Root::generate("c1", now).unwrap();
    let [first, second] = [(); 2].map(|()| Root::generate("c1", now).unwrap());
    let cross = old.cross_sign(&first, now).unwrap();
    let chain = parse_chain(&format!("{}{cross}", leaf(&first))).unwrap();
    let bundle = format!("{}{}", old.certificate_pem(), second.certificate_pem());
    TrustStore::from_pem(&bundle).unwrap().verify_ignoring_time(&chain).unwrap();
}

#[test]
fn imported_root_issues_valid_certificates() {
    let (certificate, key) = external_ca(|_| {});
    let root = Root::import(&certificate, &key, SystemTime::now()).unwrap();
    let chain = parse_chain(&leaf(&root)).unwrap();
    TrustStore::from_pem(&certificate).unwrap().verify_ignoring_time(&chain).unwrap();
}

#[test]
fn import_rejects_unusable_roots() {
    let now = OffsetDateTime::from(SystemTime::now());
    let valid = external_ca(|_| {});
    let other = external_ca(|_| {});
    let bundle = format!("{}{}", valid.0, other.0);
    let not_ca = external_ca(|p| p.is_ca = IsCa::NoCa);
    let no_cert_sign = external_ca(|p| p.key_usages = vec![KeyUsagePurpose::DigitalSignature]);
    let expired = external_ca(|p| (p.not_before, p.not_after) = (now - YEAR * 2, now - HOUR));
    let expiring = external_ca(|p| p.not_after = now + HOUR * 24 * 300);
    let not_yet_valid =
        external_ca(|p| (p.not_before, p.not_after) = (now + HOUR * 48, now + YEAR * 3));
    let encrypted =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAA==\n-----END ENCRYPTED PRIVATE KEY-----";
    for (certificate, key, expected) in [
        (valid.0.as_str(), other.1.as_str(), "does not match the CA certificate"),
        (&bundle, &valid.1, "expected exactly one root certificate, found 2"),
        ("nonsense", &valid.1, "no certificate found"),
        (&valid.0, "nonsense", "expected a PEM-encoded"),
        (&valid.0, encrypted, "encrypted keys are not supported"),
        (&not_ca.0, &not_ca.1, "not a certificate authority"),
        (&no_cert_sign.0, &no_cert_sign.1, "key usage does not allow certificate signing"),
        (&expired.0, &expired.1, "expired on"),
        (&expiring.0, &expiring.1, "must be valid for at least one year"),
        (&not_yet_valid.0, &not_yet_valid.1, "not valid before"),
    ] {
        let message = Root::import(certificate, key, SystemTime::now()).err().unwrap().to_string();
        assert!(message.contains(expected) && !message.contains('\n'), "{expected}: {message}");
    }
}

#[test]
fn root_debug_output_omits_key() {
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let output = format!("{root:?}{:?}", root.clone());
    let key = root.key_pem().unwrap().lines().nth(1).unwrap();
    assert!(!output.contains(key) && !output.contains("PRIVATE"), "{output}");
}
