//! TLS configuration for log receivers.

use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use rustls_platform_verifier::Verifier;
use swarm_api::log_driver::destination::Tls;
use x509_parser::parse_x509_certificate;

use crate::error::DeliveryError;

/// Maximum size of a PEM file in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(crypto::aws_lc_rs::default_provider()));
/// Verifier for the system's CAs, which are too large to load for each container.
static SYSTEM: LazyLock<Result<Arc<Verifier>, Error>> =
    LazyLock::new(|| Verifier::new(PROVIDER.clone()).map(Arc::new));

/// Builds a configuration that trusts the system's CAs, those in `tls.ca` and those in `ca_pem`. Performs blocking I/O.
pub fn client_config(tls: &Tls, ca_pem: &str) -> Result<ClientConfig, DeliveryError> {
    let mut trusted = certificates(ca_pem.as_bytes())?;
    if let Some(path) = &tls.ca {
        trusted.extend(certificates(&read_file(path)?)?);
    }
    let standard = match trusted.is_empty() {
        true => SYSTEM.clone(),
        false => Verifier::new_with_extra_roots(trusted.clone(), PROVIDER.clone()).map(Arc::new),
    };
    let name = tls.server_name.clone().map(ServerName::try_from).transpose();
    let server_name = name.map_err(io::Error::other)?;
    let verifier = ReceiverVerifier { standard, trusted, server_name, skip: tls.skip_verify };
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let (Some(cert), Some(key)) = (&tls.cert, &tls.key) else {
        return Ok(builder.with_no_client_auth());
    };
    // Discard the parser's error, because it could contain key material.
    let key = PrivateKeyDer::from_pem_slice(&read_file(key)?);
    let key = key.map_err(|_| io::Error::other("invalid PEM private key"))?;
    Ok(builder.with_client_auth_cert(certificates(&read_file(cert)?)?, key)?)
}

fn certificates(pem: &[u8]) -> io::Result<Vec<CertificateDer<'static>>> {
    let certificates: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
    certificates.map_err(|_| io::Error::other("invalid PEM certificate"))
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let data = std::fs::metadata(path).and_then(|metadata| {
        match metadata.is_file() && metadata.len() <= MAX_FILE_SIZE {
            true => std::fs::read(path),
            false => Err(io::Error::other("not a PEM file")),
        }
    });
    data.map_err(|error| io::Error::other(format!("failed to read {}: {error}", path.display())))
}

/// Checks the name and the validity period of a certificate that is itself trusted, as Go's verifier does.
fn verify_without_issuer(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<ServerCertVerified, Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
    let (_, parsed) =
        parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let (validity, now) = (parsed.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    Ok(ServerCertVerified::assertion())
}

/// Applies the TLS options of a driver to the standard verification.
#[derive(Debug)]
struct ReceiverVerifier {
    /// An error, such as a host without CA certificates, matters only if a certificate has to be verified.
    standard: Result<Arc<Verifier>, Error>,
    /// Certificates that need no issuer. The standard verifier rejects a self-signed CA as a server.
    trusted: Vec<CertificateDer<'static>>,
    server_name: Option<ServerName<'static>>,
    skip: bool,
}

impl ServerCertVerifier for ReceiverVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.skip {
            return Ok(ServerCertVerified::assertion());
        }
        let name = self.server_name.as_ref().unwrap_or(server_name);
        if self.trusted.iter().any(|cert| cert.as_ref() == end_entity.as_ref()) {
            return verify_without_issuer(end_entity, name, now);
        }
        let standard = self.standard.clone()?;
        standard.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn trusted_self_signed_certificate_must_match_the_name_and_be_current() {
        let mut params = CertificateParams::new(["logs.example".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = date_time_ymd(1980, 1, 1);
        params.not_after = date_time_ymd(1990, 1, 1);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone();
        let verifier = ReceiverVerifier {
            standard: Err(Error::NoCertificatesPresented),
            trusted: vec![certificate.clone()],
            server_name: None,
            skip: false,
        };
        let is_accepted = |name: &str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let name = ServerName::try_from(name).unwrap();
            verifier.verify_server_cert(&certificate, &[], &name, &[], now).is_ok()
        };
        assert!(is_accepted("logs.example", 1985));
        assert!(!is_accepted("other.example", 1985));
        assert!(!is_accepted("logs.example", 1975));
        assert!(!is_accepted("logs.example", 1995));
    }
}
