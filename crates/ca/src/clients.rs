//! The ports on which nodes serve clients from other machines, and the certificates of those. They are people and programs: a
//! node's certificate opens nothing there, and theirs nothing on the port of the nodes.
//!
//! A client is known by the digest of its certificate, which the managers have on a list. So it can be refused at any time, who
//! has stolen a root's key makes no client with it, and a root that is replaced locks nobody out.

mod browser;
mod connection;
mod files;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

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
use crate::caller::{ADMIN_UNIT, OPERATOR_UNIT, VIEWER_UNIT, attribute_value};
use crate::digest::der_digest;
use crate::identity::certified_key;
use crate::root::BACKDATE;
use crate::trust::{provider, tls12_error};

pub use browser::verify_signature;
pub use connection::{ClientConnection, ClientInfo, close_gracefully};
pub use files::ClientFiles;

/// Names of protocols in TLS (RFC 7301). The first that a client also has is taken: tools that speak both get Docker's API,
/// which needs the older one, and `swarmctl` offers only the other.
const PROTOCOLS: [&[u8]; 2] = [HTTP_1, HTTP_2];
const HTTP_1: &[u8] = b"http/1.1";
const HTTP_2: &[u8] = b"h2";

/// Finds a client by the digest of its certificate.
pub type FindClient = dyn Fn(&str) -> Option<ApiClient> + Send + Sync;

/// The TLS of a port.
#[derive(Clone)]
pub struct ApiTls {
    config: Arc<ServerConfig>,
    /// The same, for a port where clients may also prove themselves by something else.
    optional_auth: Arc<ServerConfig>,
    /// For browsers, which show no certificate.
    browser_config: Arc<ServerConfig>,
    certified: Arc<CertifiedKey>,
    /// Half of its certificate's life is over by then.
    pub renew_at: SystemTime,
}

impl ApiTls {
    /// Shows the certificate of `key_pem`, and lets those in whom `find` finds.
    pub fn new(
        certificate_pem: &str,
        key_pem: &str,
        find: Arc<FindClient>,
    ) -> Result<Self, CaError> {
        let malformed = |e: &dyn std::fmt::Display| CaError::malformed("certificate of the API", e);
        let certified = certified_key(certificate_pem, key_pem)?;
        let leaf = certified.end_entity_cert().map_err(|e| malformed(&e))?;
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|e| malformed(&e))?;
        let cluster_id = attribute_value(parsed.subject().iter_organization().next());
        let to_time = |time: i64| UNIX_EPOCH + Duration::from_secs(time.try_into().unwrap_or(0));
        let issued = to_time(parsed.validity().not_before.timestamp()) + BACKDATE;
        let end = to_time(parsed.validity().not_after.timestamp());
        let renew_at = issued + end.duration_since(issued).unwrap_or_default() / 2;
        let (certified, provider) = (Arc::new(certified), provider());
        let config = |is_mandatory| {
            let (find, cluster_id) = (find.clone(), cluster_id.clone());
            let verifier =
                ClientVerifier { find, cluster_id, is_mandatory, provider: provider.clone() };
            server_config(verifier, certified.clone()).map_err(|e| malformed(&e))
        };
        let browser_config = Arc::new(browser::config(certified.clone())?);
        let (config, optional_auth) = (config(true)?, config(false)?);
        Ok(Self { config, optional_auth, browser_config, certified, renew_at })
    }

    /// The TLS of a port that also lets in who shows no certificate. A wrong one is refused all the same.
    #[must_use]
    pub fn with_optional_client_auth(&self) -> Self {
        Self { config: self.optional_auth.clone(), ..self.clone() }
    }
}

fn server_config(
    verifier: ClientVerifier,
    certified: Arc<CertifiedKey>,
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(verifier.provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    // Each connection must show its certificate, so sessions are not resumed.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(Arc::new(config))
}

/// Lets clients in that are on the managers' list.
struct ClientVerifier {
    find: Arc<FindClient>,
    cluster_id: String,
    /// Whether there is no other proof than a certificate.
    is_mandatory: bool,
    provider: Arc<CryptoProvider>,
}

impl ClientVerifier {
    /// Why a certificate is refused that is not on the list. Clients show its name to their users.
    fn rejection_reason(&self, leaf: &CertificateDer<'_>) -> CertificateError {
        let Ok((_, parsed)) = X509Certificate::from_der(leaf) else {
            return CertificateError::BadEncoding;
        };
        let subject = parsed.subject();
        if attribute_value(subject.iter_organization().next()) != self.cluster_id {
            return CertificateError::UnknownIssuer;
        }
        match attribute_value(subject.iter_organizational_unit().next()).as_str() {
            ADMIN_UNIT | OPERATOR_UNIT | VIEWER_UNIT => CertificateError::Revoked,
            // That of a node.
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
        let client = (self.find)(&der_digest(leaf)).ok_or_else(|| self.rejection_reason(leaf))?;
        let expires_at = client.expires_at.map_or(0, |expires_at| expires_at.seconds);
        if i64::try_from(now.as_secs()).unwrap_or(i64::MAX) >= expires_at {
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
