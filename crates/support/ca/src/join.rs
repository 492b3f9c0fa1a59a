//! Trust bootstrap for a joining node. The node fetches the remote root CA and verifies it against
//! the join token before opening the channel that carries the token's secret.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use swarm_rpc::GetRootCaRequest;
use swarm_rpc::node_ca_client::NodeCaClient;
use tonic::transport::Channel;

use crate::caller::MANAGER_OU;
use crate::credentials::{anonymous_tls, connect_lazily};
use crate::trust::{MAX_SKEW, TimeCheck, TrustStore, Verifier, provider, tls12_error};
use crate::{CaError, JoinToken, Root};

/// Fetches the root CA of the cluster at `addr` and verifies it against `token`. No secret is sent.
/// During a rotation the cluster returns two root CAs, and the one matching the token is selected.
pub async fn fetch_root(addr: &str, token: &JoinToken) -> Result<Root, CaError> {
    let verifier = Arc::new(InsecureVerifier(provider()));
    let channel = connect_lazily(addr, MANAGER_OU, move || anonymous_tls(verifier.clone()))?;
    let response =
        NodeCaClient::new(channel).get_root_ca(GetRootCaRequest {}).await.map_err(|status| {
            CaError::Unreachable { addr: addr.to_owned(), reason: failure_reason(&status) }
        })?;

    let mut roots = Root::from_pem_bundle(&response.into_inner().certificate_pem)?;
    match roots.iter().position(|root| root.digest() == token.root_digest()) {
        Some(index) => Ok(roots.swap_remove(index)),
        None => Err(CaError::RootMismatch {
            addr: addr.to_owned(),
            expected: token.root_digest().to_owned(),
            actual: roots.first().map(Root::digest).unwrap_or_default(),
        }),
    }
}

/// Creates a channel without a client certificate to a manager that is verified against `root`.
pub async fn anonymous_channel(addr: &str, root: &Root) -> Result<Channel, CaError> {
    let trust = Arc::new(TrustStore::from_pem(root.certificate_pem())?);

    // Tolerate a local clock that is ahead of the managers' by up to `MAX_SKEW`. Backdated
    // certificates already cover a clock that is behind.
    let max_offset = i64::try_from(MAX_SKEW.as_secs()).unwrap_or(i64::MAX);
    let verifier = Arc::new(Verifier::new(trust, TimeCheck::Corrected(max_offset), None));
    connect_lazily(addr, MANAGER_OU, move || anonymous_tls(verifier.clone()))
}

/// Returns the root cause of `status`, such as "connection refused" instead of "transport error".
fn failure_reason(status: &tonic::Status) -> String {
    match std::error::Error::source(status) {
        Some(error) => swarm_api::text::cause::root_cause(error),
        None => status.message().to_owned(),
    }
}

/// Accepts any server certificate. Used only to fetch a root CA, which is then verified by digest.
#[derive(Debug)]
struct InsecureVerifier(Arc<CryptoProvider>);

impl ServerCertVerifier for InsecureVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_error())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
