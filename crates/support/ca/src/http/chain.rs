//! Validation of a server's certificate chain and private key.

use std::net::IpAddr;

use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use swarm_api::IssuedCertificate;
use swarm_api::time::from_nanos;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::time::ASN1Time;

use crate::CaError;
use crate::root::encode_pem;

/// Maximum size of a chain in DER format. TLS clients reject much larger ones.
const MAX_CHAIN_BYTES: usize = 32 << 10;

/// Parses a chain, with the server's certificate first, and verifies that the key belongs to it. Both may be in the same
/// text: the result contains only the certificates in `chain_pem`, and only the key in `key_pem`.
pub fn parse_certificate(chain: &[u8], key: &[u8]) -> Result<IssuedCertificate, CaError> {
    let invalid = |reason: &str| CaError::malformed("invalid certificate", reason);
    let invalid_key = |reason: &str| CaError::malformed("invalid private key", reason);
    // The errors of the PEM parser can quote the input.
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.map_err(|_| invalid("malformed PEM"))?;
    let first = chain.first().ok_or_else(|| invalid("expected a certificate in PEM format"))?;
    if chain.iter().map(|certificate| certificate.len()).sum::<usize>() > MAX_CHAIN_BYTES {
        return Err(invalid(&format!("the chain exceeds {MAX_CHAIN_BYTES} bytes")));
    }
    let (_, leaf) =
        x509_parser::parse_x509_certificate(first).map_err(|_| invalid("malformed X.509"))?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| invalid_key("expected an unencrypted key in PEM format"))?;
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let signer = provider.key_provider.load_private_key(key.clone_key());
    let signer =
        signer.map_err(|_| invalid_key("expected RSA with 2048 bits or more, ECDSA or Ed25519"))?;
    CertifiedKey::new(chain.clone(), signer).keys_match().map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            invalid_key("it does not belong to the first certificate")
        }
        error => invalid(&error.to_string()),
    })?;
    let time = |time: ASN1Time| Some(from_nanos(time.timestamp().saturating_mul(1_000_000_000)));
    Ok(IssuedCertificate {
        chain_pem: chain.iter().map(|der| encode_pem("CERTIFICATE", der)).collect(),
        key_pem: encode_pem(key_label(&key), key.secret_der()),
        not_before: time(leaf.validity().not_before),
        not_after: time(leaf.validity().not_after),
        issuer_name: leaf.issuer().to_string(),
        serial: hex::encode(leaf.raw_serial()),
        names: names(&leaf),
        ..IssuedCertificate::default()
    })
}

fn key_label(key: &PrivateKeyDer<'_>) -> &'static str {
    match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    }
}

fn names(leaf: &X509Certificate<'_>) -> Vec<String> {
    let extension = leaf.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|extension| &extension.value.general_names);
    let names = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    });
    names.collect()
}

/// Returns whether `certificate` is valid for a route host. A wildcard host requires the same wildcard.
pub fn covers(certificate: &IssuedCertificate, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    let is_match = |name: &String| match host.parse::<IpAddr>() {
        Ok(address) => name.parse() == Ok(address),
        Err(_) => name == host || (parent.is_some() && name.strip_prefix("*.") == parent),
    };
    host.is_empty() || certificate.names.iter().any(is_match)
}

/// Returns the authority key identifier and the serial number, which identify a certificate to an ACME server.
pub fn renewal_id(chain_pem: &str) -> Option<(Vec<u8>, Vec<u8>)> {
    let der = CertificateDer::from_pem_slice(chain_pem.as_bytes()).ok()?;
    let (_, leaf) = x509_parser::parse_x509_certificate(&der).ok()?;
    let authority = leaf.extensions().iter().find_map(|e| match e.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
        _ => None,
    })?;
    Some((authority.0.to_vec(), leaf.raw_serial().to_vec()))
}
