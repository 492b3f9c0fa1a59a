//! Peer certificate verification: chain, name, role and cluster ID.
//!
//! To tolerate clock skew, a certificate is accepted if it is valid either by the host clock or by
//! the host clock corrected for its offset to the managers. The offset is measured when the local
//! node's certificate is issued.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use swarm_api::NodeRole;

use crate::CaError;
use crate::caller::{MANAGER_OU, Subject};
use crate::digest::der_digest;

/// Maximum clock offset that is corrected.
pub const MAX_SKEW: Duration = Duration::from_secs(24 * 3600);

/// The root CAs that a node trusts.
pub(crate) struct TrustStore {
    /// One store per root CA with its digest, used to find the issuer of a certificate.
    roots_by_digest: Vec<(String, RootCertStore)>,
    all_roots: RootCertStore,
    provider: Arc<CryptoProvider>,
}

impl TrustStore {
    /// Parses PEM-encoded root certificates.
    pub fn from_pem(pem: &str) -> Result<Self, CaError> {
        const CONTEXT: &str = "root certificate";

        let mut roots_by_digest = Vec::new();
        let mut all_roots = RootCertStore::empty();
        for certificate in parse_chain(pem)? {
            let mut store = RootCertStore::empty();
            store.add(certificate.clone()).map_err(|e| CaError::malformed(CONTEXT, e))?;
            all_roots.roots.extend(store.roots.iter().cloned());
            roots_by_digest.push((der_digest(&certificate), store));
        }

        if roots_by_digest.is_empty() {
            return Err(CaError::malformed(CONTEXT, "no certificate found"));
        }
        Ok(Self { roots_by_digest, all_roots, provider: provider() })
    }

    /// Returns the digests of the root CAs, in order.
    pub fn digests(&self) -> Vec<String> {
        self.roots_by_digest.iter().map(|(digest, _)| digest.clone()).collect()
    }

    /// Returns the digest of the trusted root CA that directly signed `leaf`.
    pub fn issuer_digest(&self, leaf: &CertificateDer<'_>) -> Option<String> {
        let at = last_valid_time(leaf).ok()?;
        let (digest, _) = self
            .roots_by_digest
            .iter()
            .find(|(_, root)| self.verify_chain(root, leaf, &[], at).is_ok())?;
        Some(digest.clone())
    }

    /// Verifies `chain` (leaf first) against the trusted root CAs, ignoring validity dates.
    pub fn verify_ignoring_time(&self, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        let Some((leaf, intermediates)) = chain.split_first() else {
            return Err(Error::InvalidCertificate(CertificateError::BadEncoding));
        };
        self.verify_chain(&self.all_roots, leaf, intermediates, last_valid_time(leaf)?)
    }

    fn verify_chain(
        &self,
        roots: &RootCertStore,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        at: UnixTime,
    ) -> Result<(), Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        // Node certificates are valid for clients and servers, so checking one purpose is enough.
        verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, at, algorithms)
    }
}

/// Returns the last second of the certificate's validity period, at which its issuers are also
/// valid.
fn last_valid_time(leaf: &CertificateDer<'_>) -> Result<UnixTime, Error> {
    let subject = Subject::from_der(leaf).map_err(|e| Error::General(e.to_string()))?;
    let last = u64::try_from(subject.not_after - 1).unwrap_or(0);
    Ok(UnixTime::since_unix_epoch(Duration::from_secs(last)))
}

/// Policy for checking validity dates.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TimeCheck {
    /// Check against the host clock, or the host clock minus this offset in seconds.
    Corrected(i64),
    /// Ignore validity dates and verify only signatures.
    Skip,
}

/// Verifier for client and server certificates of cluster members.
pub(crate) struct Verifier {
    trust: Arc<TrustStore>,
    time_check: TimeCheck,
    /// Expected cluster ID, or `None` if it is not known yet.
    cluster_id: Option<String>,
}

impl Verifier {
    /// Creates a verifier that accepts members of `cluster_id`.
    pub fn new(trust: Arc<TrustStore>, time_check: TimeCheck, cluster_id: Option<&str>) -> Self {
        Self { trust, time_check, cluster_id: cluster_id.map(str::to_owned) }
    }

    /// Verifies the chain and the cluster ID, and returns the subject of the leaf certificate.
    fn verify_member(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Subject, Error> {
        match self.time_check {
            TimeCheck::Skip => {
                let at = last_valid_time(leaf)?;
                self.trust.verify_chain(&self.trust.all_roots, leaf, intermediates, at)?;
            }
            TimeCheck::Corrected(offset) => {
                self.verify_with_clock_offset(leaf, intermediates, now, offset)?
            }
        }

        let subject = Subject::from_der(leaf).map_err(|e| Error::General(e.to_string()))?;
        match &self.cluster_id {
            Some(expected) if *expected != subject.cluster_id => Err(Error::General(format!(
                "the certificate belongs to swarm {}, expected {expected}",
                subject.cluster_id
            ))),
            _ => Ok(subject),
        }
    }

    /// Verifies the chain at `now`. If only the dates are invalid, retries with the clock corrected
    /// by `offset` seconds.
    fn verify_with_clock_offset(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        offset: i64,
    ) -> Result<(), Error> {
        let roots = &self.trust.all_roots;
        let error = match self.trust.verify_chain(roots, leaf, intermediates, now) {
            Err(error) if is_time_error(&error) && offset != 0 => error,
            result => return result,
        };

        let corrected_secs = now.as_secs().saturating_add_signed(offset.saturating_neg());
        let corrected = UnixTime::since_unix_epoch(Duration::from_secs(corrected_secs));
        // Return the first error, because it refers to the host clock that is visible to the user.
        self.trust.verify_chain(roots, leaf, intermediates, corrected).map_err(|_| error)
    }

    fn verify_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.trust.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.trust.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn is_time_error(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
        )
    )
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let subject = self.verify_member(leaf, intermediates, now)?;
        verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;

        let expects_manager =
            matches!(name, ServerName::DnsName(dns_name) if dns_name.as_ref() == MANAGER_OU);
        if expects_manager && subject.role != NodeRole::Manager {
            return Err(Error::General(format!("node {} is not a manager", subject.node_id)));
        }
        Ok(ServerCertVerified::assertion())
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
        self.verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        // A joining node has no certificate yet. Anonymous access is authorized per RPC.
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_member(leaf, intermediates, now)?;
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
        self.verify_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier").field("cluster_id", &self.cluster_id).finish_non_exhaustive()
    }
}

/// Returns the error for a TLS 1.2 handshake. Only TLS 1.3 is supported.
pub(crate) fn tls12_error() -> Error {
    PeerIncompatible::Tls12NotOffered.into()
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

/// Parses all certificates in `pem`, in order.
pub(crate) fn parse_chain(pem: &str) -> Result<Vec<CertificateDer<'static>>, CaError> {
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes());
    certificates.collect::<Result<_, _>>().map_err(|e| CaError::malformed("certificate", e))
}

/// Returns how many seconds `local` is ahead of `remote`, clamped to [`MAX_SKEW`] in both
/// directions.
pub(crate) fn clock_offset_secs(local: SystemTime, remote: SystemTime) -> i64 {
    let max = i64::try_from(MAX_SKEW.as_secs()).unwrap_or(i64::MAX);
    (unix_secs(local) - unix_secs(remote)).clamp(-max, max)
}

/// Returns the seconds since the Unix epoch, or 0 for an earlier time.
pub(crate) fn unix_secs(time: SystemTime) -> i64 {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX)
}
