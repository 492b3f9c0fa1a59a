//! Keys, signing requests and challenge certificates for ACME orders.

use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use zeroize::Zeroizing;

use crate::CaError;

/// Generates an ECDSA P-256 key and returns it as PEM.
pub fn new_key() -> Result<String, CaError> {
    let key = crate::key::generate().map_err(|e| CaError::malformed("certificate key", e))?;
    Ok(Zeroizing::new(key).serialize_pem())
}

/// Returns a signing request for `host` in DER format.
pub fn signing_request(host: &str, key_pem: &str) -> Result<Vec<u8>, CaError> {
    let malformed = |e| CaError::malformed("signing request", e);
    let key = Zeroizing::new(KeyPair::from_pem(key_pem).map_err(malformed)?);

    let mut params = CertificateParams::new(vec![host.to_owned()]).map_err(malformed)?;
    params.distinguished_name = DistinguishedName::new();

    let request = params.serialize_request(&*key).map_err(malformed)?;
    Ok(request.der().to_vec())
}

/// Returns the certificate and key, as PEM, that respond to a TLS-ALPN-01 challenge (RFC 8737).
/// `digest` is the SHA-256 digest of the key authorization.
pub fn tls_alpn_certificate(host: &str, digest: &[u8]) -> Result<(String, String), CaError> {
    const CONTEXT: &str = "challenge certificate";
    let digest = <&[u8; 32]>::try_from(digest).map_err(|e| CaError::malformed(CONTEXT, e))?;
    let malformed = |e| CaError::malformed(CONTEXT, e);
    let key = Zeroizing::new(crate::key::generate().map_err(malformed)?);

    let mut params = CertificateParams::new(vec![host.to_owned()]).map_err(malformed)?;
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];

    let certificate = params.self_signed(&*key).map_err(malformed)?;
    Ok((certificate.pem(), key.serialize_pem()))
}
