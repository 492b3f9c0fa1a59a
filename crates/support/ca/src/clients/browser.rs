//! TLS for browsers. A browser presents no client certificate; instead, the web UI signs a message
//! with the user's key.

use std::io;
use std::sync::Arc;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{ApiTls, HTTP_1, malformed_server_certificate};
use crate::CaError;
use crate::digest::der_digest;
use crate::trust::provider;

/// Builds a server configuration without client authentication. Only HTTP/1.1 is offered, because
/// the web UI's upgraded connections require it.
pub(super) fn config(certified: Arc<CertifiedKey>) -> Result<ServerConfig, CaError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(malformed_server_certificate)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    Ok(config)
}

impl ApiTls {
    /// Returns whether the server certificate is valid for `name`, a DNS name or an IP address.
    pub fn is_valid_for(&self, name: &str) -> bool {
        let leaf = self.certified_key.end_entity_cert().and_then(ParsedCertificate::try_from);
        match (leaf, ServerName::try_from(name)) {
            (Ok(leaf), Ok(name)) => verify_server_name(&leaf, &name).is_ok(),
            _ => false,
        }
    }

    /// Performs the server side of the TLS handshake with a browser.
    pub async fn accept_browser(&self, tcp: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        TlsAcceptor::from(self.browser_config.clone()).accept(tcp).await
    }
}

/// Verifies that `signature` over `message` was created with the certificate's key, and returns the
/// certificate digest.
pub fn verify_signature(
    certificate_pem: &str,
    message: &[u8],
    signature: &[u8],
) -> Result<String, CaError> {
    const CONTEXT: &str = "client certificate";
    let der = CertificateDer::from_pem_slice(certificate_pem.as_bytes())
        .map_err(|e| CaError::malformed(CONTEXT, e))?;
    let (_, parsed) =
        X509Certificate::from_der(&der).map_err(|e| CaError::malformed(CONTEXT, e))?;

    let key = &parsed.public_key().subject_public_key.data;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key)
        .verify(message, signature)
        .map_err(|_| CaError::malformed(CONTEXT, "signature verification failed"))?;
    Ok(der_digest(&der))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rand::SystemRandom;
    use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::pem_digest;

    #[test]
    fn rejects_signature_from_other_key() {
        let [owner, other] = [(); 2].map(|()| KeyPair::generate().unwrap());
        let certificate = CertificateParams::default().self_signed(&owner).unwrap().pem();
        let sign = |key: &KeyPair| {
            let kind = &ECDSA_P256_SHA256_FIXED_SIGNING;
            let key = EcdsaKeyPair::from_pkcs8(kind, &key.serialize_der()).unwrap();
            key.sign(&SystemRandom::new(), b"now").unwrap()
        };
        let verify = |signature: &[u8]| verify_signature(&certificate, b"now", signature).ok();
        assert_eq!(verify(sign(&owner).as_ref()), pem_digest(&certificate).ok());
        assert_eq!(verify(sign(&other).as_ref()), None);
    }
}
