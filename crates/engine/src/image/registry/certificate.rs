//! Verifies the certificates of registries.
//!
//! A certificate is trusted if an authority has signed it, or if it is itself among those that the host has for the registry.
//! The second rule is for self-signed certificates: `openssl req -x509` marks them as those of authorities, which servers must
//! not use by the usual rules.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;

/// By what this node shows itself to a registry, PEM.
pub struct Identity {
    pub certificate: Vec<u8>,
    pub key: Vec<u8>,
}

impl Identity {
    fn read(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.certificate).collect();
        let chain = chain.map_err(|error| format!("this node's certificate for it: {error}"))?;
        // The parser's message could contain parts of the key.
        let key = PrivateKeyDer::from_pem_slice(&self.key);
        Ok((chain, key.map_err(|_| "this node's key for it is none in PEM".to_owned())?))
    }
}

/// Trusts the system's authorities and the certificates in `given` (PEM), which may be authorities' or the server's own.
pub fn client_config(
    trusted: &[Vec<u8>],
    identity: Option<&Identity>,
) -> Result<ClientConfig, String> {
    let identity = identity.map(Identity::read).transpose()?;
    let trusted: Result<Vec<_>, _> =
        trusted.iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem)).collect();
    let trusted = trusted.map_err(|error| format!("a certificate that it was given: {error}"))?;
    let build = || -> Result<ClientConfig, Error> {
        let provider = Arc::new(default_provider());
        let fallback = Verifier::new_with_extra_roots(trusted.clone(), provider.clone())?;
        let builder = ClientConfig::builder_with_provider(provider);
        let verifier = Arc::new(RegistryVerifier { trusted, fallback });
        let builder = builder
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        match identity {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key),
            None => Ok(builder.with_no_client_auth()),
        }
    };
    build().map_err(|error| error.to_string())
}

/// How many certificates each of these files (PEM) has, in all; `None` if there is no file.
pub fn count(files: &[Vec<u8>]) -> Option<usize> {
    let certificates = files.iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem));
    (!files.is_empty()).then(|| certificates.filter(Result::is_ok).count())
}

#[derive(Debug)]
struct RegistryVerifier {
    trusted: Vec<CertificateDer<'static>>,
    fallback: Verifier,
}

impl ServerCertVerifier for RegistryVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The signature checks below prove that the server has the certificate's key.
        if self.trusted.iter().any(|cert| cert.as_ref() == end_entity.as_ref()) {
            return Ok(ServerCertVerified::assertion());
        }
        self.fallback.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.fallback.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.fallback.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.fallback.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two certificates that `openssl req -x509` made for `r.example`, marked as those of authorities.
    const TRUSTED_CERT: &[u8] = b"\
-----BEGIN CERTIFICATE-----\n\
MIIBljCCATugAwIBAgIUfQW2oSJpa21O3BGdQ7jMjcO7vJQwCgYIKoZIzj0EAwIw\n\
FDESMBAGA1UEAwwJci5leGFtcGxlMCAXDTI2MTIyMDEzMDUxN1oYDzIxMjYxMTI2\n\
MTMwNTE3WjAUMRIwEAYDVQQDDAlyLmV4YW1wbGUwWTATBgcqhkjOPQIBBggqhkjO\n\
PQMBBwNCAARsbdEYzKADFPqkG/uMYA9ZQpIGBAZXvf++91paVbIGX9iXHpIpWClI\n\
S7v24iM2Etzyel8onoVbNnvCMFSFmEk7o2kwZzAdBgNVHQ4EFgQUYJPGq04u8ahk\n\
OJZesGu5SCBCQ/EwHwYDVR0jBBgwFoAUYJPGq04u8ahkOJZesGu5SCBCQ/EwDwYD\n\
VR0TAQH/BAUwAwEB/zAUBgNVHREEDTALgglyLmV4YW1wbGUwCgYIKoZIzj0EAwID\n\
SQAwRgIhAILAkxfK3G27KIEtTZ1efaUOp2dKDqp34TO18KcwssvkAiEA7wsKPHVu\n\
AEM9lWhPsG0laoykOVosaiIy0FufZvTQCTQ=\n\
-----END CERTIFICATE-----\n";
    const UNTRUSTED_CERT: &[u8] = b"\
-----BEGIN CERTIFICATE-----\n\
MIIBljCCATugAwIBAgIUZN3vWGFgPdFcUSCew0oUGGRGQeIwCgYIKoZIzj0EAwIw\n\
FDESMBAGA1UEAwwJci5leGFtcGxlMCAXDTI2MTIyMDEzMDUxOFoYDzIxMjYxMTI2\n\
MTMwNTE4WjAUMRIwEAYDVQQDDAlyLmV4YW1wbGUwWTATBgcqhkjOPQIBBggqhkjO\n\
PQMBBwNCAAThoiCJKk8djuwejThvontnUk9PI7FcKz08yNuaDwyblLHOFWZVh7Sv\n\
+3m/6F2DzruN1OpB3HmlGJNIm6NkhJdoo2kwZzAdBgNVHQ4EFgQUEIEIIag2jfTM\n\
PZRyhMhbOpZ9G5IwHwYDVR0jBBgwFoAUEIEIIag2jfTMPZRyhMhbOpZ9G5IwDwYD\n\
VR0TAQH/BAUwAwEB/zAUBgNVHREEDTALgglyLmV4YW1wbGUwCgYIKoZIzj0EAwID\n\
SQAwRgIhAOOa3jDwbszk0qcWj13R8tHuk8l1Q+jrXshiO5ctVOsmAiEAicf7T7fz\n\
++ksQJskUvd74CeA7WaTGp0bcjHkUTOxPMg=\n\
-----END CERTIFICATE-----\n";

    #[test]
    fn trusts_configured_self_signed_certificate() {
        let certificate = |pem| CertificateDer::from_pem_slice(pem).unwrap();
        let provider = Arc::new(default_provider());
        let fallback =
            Verifier::new_with_extra_roots([certificate(TRUSTED_CERT)], provider).unwrap();
        let verifier = RegistryVerifier { trusted: vec![certificate(TRUSTED_CERT)], fallback };
        let verify = |pem| {
            let name = ServerName::try_from("r.example").unwrap();
            verifier.verify_server_cert(&certificate(pem), &[], &name, &[], UnixTime::now())
        };
        assert!(verify(TRUSTED_CERT).is_ok());
        assert!(verify(UNTRUSTED_CERT).is_err());
        assert!(client_config(&[TRUSTED_CERT.to_vec(), UNTRUSTED_CERT.to_vec()], None).is_ok());
        let malformed = b"-----BEGIN CERTIFICATE-----\n?\n-----END CERTIFICATE-----\n".to_vec();
        assert_eq!(count(&[TRUSTED_CERT.to_vec(), b"garbage".to_vec()]), Some(1));
        assert_eq!((count(&[]), count(&[b"garbage".to_vec()])), (None, Some(0)));
        assert!(
            client_config(&[malformed], None)
                .unwrap_err()
                .contains("a certificate that it was given")
        );
    }
}
