//! TLS for the listeners that serve remote API clients, and client certificates. Node certificates
//! are not accepted on these listeners, and client certificates are not accepted on the node port.
//!
//! Clients are authenticated by certificate digest against an allow-list on the managers. As a
//! result, a client can be revoked at any time, a stolen root CA key cannot create clients, and
//! root CA rotation does not lock clients out.

mod browser;
mod connection;
mod files;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, UnixTime};
use swarm_api::ApiClient;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::CaError;
use crate::caller::{ADMIN_OU, OPERATOR_OU, VIEWER_OU, attribute_value};
use crate::digest::der_digest;
use crate::identity::{certified_key, from_unix_secs};
use crate::root::BACKDATE;
use crate::trust::{provider, tls12_error};

pub use connection::{ClientConnection, ClientInfo, close_gracefully};
pub use files::ClientCredentials;

/// ALPN protocols (RFC 7301) in order of preference. Clients that support both get HTTP/1.1, which
/// the Docker API requires; `swarmctl` offers only HTTP/2.
const ALPN_PROTOCOLS: [&[u8]; 2] = [HTTP_1, HTTP_2];
const HTTP_1: &[u8] = b"http/1.1";
const HTTP_2: &[u8] = b"h2";

/// Callback that finds a client by certificate digest.
pub type FindClient = dyn Fn(&str) -> Option<ApiClient> + Send + Sync;

/// TLS configuration of an API listener.
#[derive(Clone)]
pub struct ApiTls {
    config: Arc<ServerConfig>,
    /// Configuration in which client certificates are optional, for listeners with another
    /// authentication method.
    optional_auth_config: Arc<ServerConfig>,
    /// Configuration for browsers, which present no client certificate.
    browser_config: Arc<ServerConfig>,
    certified_key: Arc<CertifiedKey>,
    /// Time at which half of the certificate's lifetime has elapsed.
    pub renew_at: SystemTime,
    /// Start of the certificate's validity period.
    pub not_before: SystemTime,
}

impl ApiTls {
    /// Creates a configuration that presents the specified certificate and accepts the clients
    /// returned by `find_client`.
    pub fn new(
        certificate_pem: &str,
        key_pem: &str,
        find_client: Arc<FindClient>,
    ) -> Result<Self, CaError> {
        let certified_key = Arc::new(certified_key(certificate_pem, key_pem)?);
        let leaf = certified_key.end_entity_cert().map_err(malformed_server_certificate)?;
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(malformed_server_certificate)?;
        let cluster_id = attribute_value(parsed.subject().iter_organization().next());

        let issued_at = from_unix_secs(parsed.validity().not_before.timestamp()) + BACKDATE;
        let expires_at = from_unix_secs(parsed.validity().not_after.timestamp());
        let lifetime = expires_at.duration_since(issued_at).unwrap_or_default();

        let mandatory =
            ClientVerifier { find_client, cluster_id, is_mandatory: true, provider: provider() };
        let optional = ClientVerifier { is_mandatory: false, ..mandatory.clone() };
        Ok(Self {
            browser_config: Arc::new(browser::config(certified_key.clone())?),
            config: server_config(mandatory, certified_key.clone())?,
            optional_auth_config: server_config(optional, certified_key.clone())?,
            certified_key,
            renew_at: issued_at + lifetime / 2,
            not_before: issued_at - BACKDATE,
        })
    }

    /// Returns a configuration that also accepts clients without a certificate. Invalid
    /// certificates are still rejected.
    #[must_use]
    pub fn with_optional_client_auth(&self) -> Self {
        Self { config: self.optional_auth_config.clone(), ..self.clone() }
    }
}

fn malformed_server_certificate(reason: impl ToString) -> CaError {
    CaError::malformed("API server certificate", reason)
}

fn server_config(
    verifier: ClientVerifier,
    certified: Arc<CertifiedKey>,
) -> Result<Arc<ServerConfig>, CaError> {
    let mut config = ServerConfig::builder_with_provider(verifier.provider.clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(malformed_server_certificate)?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = ALPN_PROTOCOLS.map(<[u8]>::to_vec).to_vec();

    // Disable session resumption so that every connection presents its certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Accepts only client certificates on the managers' allow-list.
#[derive(Clone)]
struct ClientVerifier {
    find_client: Arc<FindClient>,
    cluster_id: String,
    /// Whether a client certificate is required.
    is_mandatory: bool,
    provider: Arc<CryptoProvider>,
}

impl ClientVerifier {
    /// Returns the error for a certificate that is not on the allow-list. Clients display the
    /// resulting TLS alert to the user.
    fn rejection_reason(&self, leaf: &CertificateDer<'_>) -> CertificateError {
        let Ok((_, parsed)) = X509Certificate::from_der(leaf) else {
            return CertificateError::BadEncoding;
        };

        let subject = parsed.subject();
        if attribute_value(subject.iter_organization().next()) != self.cluster_id {
            return CertificateError::UnknownIssuer;
        }

        match attribute_value(subject.iter_organizational_unit().next()).as_str() {
            ADMIN_OU | OPERATOR_OU | VIEWER_OU => CertificateError::Revoked,
            // A node certificate.
            _ => CertificateError::ApplicationVerificationFailure,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Some(client) = (self.find_client)(&der_digest(leaf)) else {
            return Err(self.rejection_reason(leaf).into());
        };

        let now_secs = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        let expires_at_secs = client.expires_at.map_or(0, |expires_at| expires_at.seconds);
        if client.expired || now_secs >= expires_at_secs {
            return Err(CertificateError::Expired.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_error())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

impl std::fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientVerifier")
            .field("cluster_id", &self.cluster_id)
            .finish_non_exhaustive()
    }
}
