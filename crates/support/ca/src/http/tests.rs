//! Tests of the certificates for routes.

use std::time::SystemTime;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use swarm_api::IssuedCertificate;

use super::*;
use crate::trust::TrustStore;
use crate::{Root, identify_caller};

fn issue(host: &str) -> IssuedCertificate {
    let now = SystemTime::now();
    HttpAuthority::generate("c1", now).unwrap().issue(host, now).unwrap()
}

#[test]
fn route_certificate_is_not_valid_node_identity() {
    let root = Root::generate("c1", SystemTime::now()).unwrap();
    let trust = TrustStore::from_pem(root.certificate_pem()).unwrap();
    let pem = issue("swarm-manager").chain_pem;
    let chain = [CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()];
    assert!(trust.verify_ignoring_time(&chain).is_err());
    assert!(identify_caller(Some(&chain), "c1").is_err());
}

#[test]
fn combined_pem_is_split() {
    let issued = issue("example.com");
    let combined = format!("comment\n{}{}", issued.key_pem, issued.chain_pem);
    let parsed = parse_certificate(combined.as_bytes(), combined.as_bytes()).unwrap();
    assert_eq!((&parsed.chain_pem, &parsed.key_pem), (&issued.chain_pem, &issued.key_pem));
    assert_eq!(hex::encode(renewal_id(&parsed.chain_pem).unwrap().1), parsed.serial);
}

#[test]
fn rejects_missing_and_foreign_keys() {
    let IssuedCertificate { chain_pem, key_pem, .. } = issue("example.com");
    let error = |chain: &str, key: &str| {
        parse_certificate(chain.as_bytes(), key.as_bytes()).unwrap_err().to_string()
    };
    assert!(error(&chain_pem, &new_key().unwrap()).contains("does not belong"));
    assert!(error(&chain_pem, &chain_pem).contains("expected an unencrypted key"));
    assert!(error(&key_pem, &key_pem).contains("expected a certificate"));
}

#[test]
fn wildcard_covers_one_label() {
    let wildcard = issue("*.example.com");
    for host in ["a.example.com", "*.example.com", ""] {
        assert!(covers(&wildcard, host), "{host}");
    }
    for host in ["example.com", "a.b.example.com", "*.b.example.com", "localhost"] {
        assert!(!covers(&wildcard, host), "{host}");
    }
    assert!(!covers(&issue("a.example.com"), "*.example.com"));
    assert!(covers(&issue("2001:db8::1"), "2001:db8:0::1"));
}

#[test]
fn constrained_authority_vouches_only_for_its_names() {
    use rustls::client::danger::ServerCertVerifier;

    let now = SystemTime::now();
    let authority = HttpAuthority::generate("c1", now).unwrap();
    let is_trusted = |names: &[&str], host: &str| {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let pem = authority.constrained_certificate(&names).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider().into();
        let verifier =
            rustls::client::WebPkiServerVerifier::builder_with_provider(roots.into(), provider);

        let chain = authority.issue(host, now).unwrap().chain_pem;
        let leaf = CertificateDer::from_pem_slice(chain.as_bytes()).unwrap();
        let name = rustls_pki_types::ServerName::try_from(host).unwrap();
        let time = rustls_pki_types::UnixTime::now();
        verifier.build().unwrap().verify_server_cert(&leaf, &[], &name, &[], time).is_ok()
    };

    assert!(is_trusted(&["internal", "192.0.2.1"], "wiki.internal"));
    assert!(is_trusted(&["internal", "192.0.2.1"], "192.0.2.1"));
    assert!(!is_trusted(&["internal"], "bank.example.com"));
    assert!(!is_trusted(&["internal"], "192.0.2.1"));
    assert!(!is_trusted(&["192.0.2.1"], "bank.example.com"));
}
