//! Trust in servers outside the cluster.
//!
//! A certificate must be current and match the server's name. It must also be issued by a trusted
//! CA or be configured itself. The latter supports `openssl req -x509`, which marks its self-signed
//! certificates as CAs, so that standard verification rejects them for servers.

use std::io;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use x509_parser::parse_x509_certificate;

use crate::error::Error;

/// Maximum size of a PEM file in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// Age at which a new client reloads the system's CAs, so that installing one needs no restart.
const SYSTEM_ROOTS_MAX_AGE: Duration = Duration::from_secs(5);

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(crypto::aws_lc_rs::default_provider()));
/// The system's CAs, which are too large to keep for the log receiver of each container.
static SYSTEM_ROOTS: Mutex<Option<SystemRoots>> = Mutex::new(None);

struct SystemRoots {
    loaded_at: Instant,
    /// Absent on a host without CA certificates, where every issuer is unknown.
    verifier: Option<Arc<rustls_platform_verifier::Verifier>>,
}

/// TLS settings for a server. The default trusts the system's CAs.
#[derive(Clone, Default)]
pub struct Tls {
    /// Contents of PEM files with trusted CA or server certificates.
    pub trusted: Vec<Vec<u8>>,
    /// Whether `trusted` replaces the system's CAs instead of adding to them.
    pub exclude_system_roots: bool,
    /// Client certificate, which a [`crate::Client`] presents only to its origin.
    pub identity: Option<Identity>,
    /// Name to verify instead of the host name.
    pub server_name: Option<String>,
    /// Whether to accept any certificate.
    pub skip_verify: bool,
}

/// A client certificate and its key.
#[derive(Clone)]
pub struct Identity {
    /// Certificate chain in PEM format.
    pub certificate: Vec<u8>,
    /// Private key in PEM format.
    pub key: Vec<u8>,
}

impl Tls {
    /// Returns settings that also trust the certificates in `pem`, which may be empty.
    pub fn trusting(pem: impl Into<Vec<u8>>) -> Self {
        Self { trusted: vec![pem.into()], ..Self::default() }
    }

    /// Counts the well-formed certificates in [`Self::trusted`].
    pub fn count_trusted(&self) -> usize {
        self.trusted.iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem)).flatten().count()
    }

    /// Builds the configuration for a protocol other than HTTP. Fails with [`Error::Invalid`] for a
    /// malformed certificate, key or name.
    pub async fn client_config(&self) -> Result<ClientConfig, Error> {
        let parsed = ParsedTls::new(self)?;
        parsed.load_system_roots().await;
        parsed.config()
    }
}

/// Reads a certificate or key, and rejects devices, pipes and large files. Performs blocking I/O.
pub fn read_pem_file(path: &Path) -> Result<Vec<u8>, Error> {
    let data = std::fs::metadata(path).and_then(|metadata| {
        if !metadata.is_file() || metadata.len() > MAX_FILE_SIZE {
            return Err(io::Error::other("not a PEM file"));
        }
        Ok(swarm_text::decode_lossy(&std::fs::read(path)?).into_owned().into_bytes())
    });
    data.map_err(|error| Error::Invalid(format!("failed to read {}: {error}", path.display())))
}

/// The validated form of [`Tls`].
pub(crate) struct ParsedTls {
    verifier: Arc<Verifier>,
    identity: Option<Arc<SingleCertAndKey>>,
}

impl ParsedTls {
    pub fn new(tls: &Tls) -> Result<Self, Error> {
        let verifier = Arc::new(Verifier::new(tls)?);
        let identity = tls.identity.as_ref().map(parse_identity).transpose()?;
        Ok(Self { verifier, identity })
    }

    /// Must precede the first handshake, which runs on the async runtime and cannot read files.
    pub async fn load_system_roots(&self) {
        let age = SYSTEM_ROOTS.lock().as_ref().map(|roots| roots.loaded_at.elapsed());
        let is_needed = self.verifier.uses_system_roots && !self.verifier.skip;
        if !is_needed || age.is_some_and(|age| age < SYSTEM_ROOTS_MAX_AGE) {
            return;
        }

        let loaded = tokio::task::spawn_blocking(|| {
            rustls_platform_verifier::Verifier::new(PROVIDER.clone())
        })
        .await;

        let mut roots = SYSTEM_ROOTS.lock();
        let verifier = match loaded {
            Ok(Ok(verifier)) => Some(Arc::new(verifier)),
            // A temporary failure, such as too many open files, must not affect other clients.
            Ok(Err(_)) | Err(_) => roots.take().and_then(|previous| previous.verifier),
        };
        *roots = Some(SystemRoots { loaded_at: Instant::now(), verifier });
    }

    pub fn config(&self) -> Result<ClientConfig, Error> {
        let mut config = self.anonymous_config()?;
        if let Some(identity) = &self.identity {
            config.client_auth_cert_resolver = identity.clone();
        }
        Ok(config)
    }

    /// Returns a configuration without the client certificate and without sessions to resume.
    pub fn anonymous_config(&self) -> Result<ClientConfig, Error> {
        let builder = ClientConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::Invalid(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier.clone());
        Ok(builder.with_no_client_auth())
    }
}

fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates: Result<_, _> = CertificateDer::pem_slice_iter(pem).collect();
    certificates.map_err(|_| Error::Invalid("invalid PEM certificate".into()))
}

fn parse_identity(identity: &Identity) -> Result<Arc<SingleCertAndKey>, Error> {
    let chain = parse_certificates(&identity.certificate)?;

    // The parser's error could contain key material.
    let key = PrivateKeyDer::from_pem_slice(&identity.key)
        .map_err(|_| Error::Invalid("invalid PEM private key".into()))?;

    let certified = CertifiedKey::from_der(chain, key, &PROVIDER)
        .map_err(|error| Error::Invalid(format!("invalid client certificate: {error}")))?;
    Ok(Arc::new(certified.into()))
}

#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    /// Verifier with `trusted` as its CAs. Absent if there are none.
    configured_roots: Option<Arc<WebPkiServerVerifier>>,
    uses_system_roots: bool,
    server_name: Option<ServerName<'static>>,
    skip: bool,
}

impl Verifier {
    fn new(tls: &Tls) -> Result<Self, Error> {
        let mut trusted = Vec::new();
        for pem in &tls.trusted {
            trusted.extend(parse_certificates(pem)?);
        }

        let mut roots = RootCertStore::empty();
        for certificate in &trusted {
            roots
                .add(certificate.clone())
                .map_err(|error| Error::Invalid(format!("invalid CA certificate: {error}")))?;
        }
        let builder = WebPkiServerVerifier::builder_with_provider(roots.into(), PROVIDER.clone());

        let server_name = tls.server_name.clone().map(ServerName::try_from).transpose();
        Ok(Self {
            trusted,
            configured_roots: builder.build().ok(),
            uses_system_roots: !tls.exclude_system_roots,
            server_name: server_name.map_err(|_| Error::Invalid("invalid server name".into()))?,
            skip: tls.skip_verify,
        })
    }

    fn root_sets(&self) -> Vec<Arc<dyn ServerCertVerifier>> {
        let mut sets: Vec<Arc<dyn ServerCertVerifier>> = Vec::new();
        if let Some(configured) = &self.configured_roots {
            sets.push(configured.clone());
        }
        if self.uses_system_roots
            && let Some(SystemRoots { verifier: Some(system), .. }) = &*SYSTEM_ROOTS.lock()
        {
            sets.push(system.clone());
        }
        sets
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.skip {
            return Ok(ServerCertVerified::assertion());
        }

        let name = self.server_name.as_ref().unwrap_or(server_name);
        if self.trusted.iter().any(|trusted| trusted.as_ref() == end_entity.as_ref()) {
            return verify_without_issuer(end_entity, name, now);
        }

        // The set that knows the issuer has the more useful error.
        let mut failure = CertificateError::UnknownIssuer.into();
        for roots in self.root_sets() {
            match roots.verify_server_cert(end_entity, intermediates, name, ocsp_response, now) {
                Ok(verified) => return Ok(verified),
                Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // The check parses the certificate, and would reject the X.509 v1 of an insecure server.
        if self.skip {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &PROVIDER.signature_verification_algorithms;
        crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.skip {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &PROVIDER.signature_verification_algorithms;
        crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER.signature_verification_algorithms.supported_schemes()
    }
}

/// Checks the name and validity period of a certificate that is itself trusted, as Go does.
fn verify_without_issuer(
    certificate: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<ServerCertVerified, rustls::Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;

    let (_, parsed) =
        parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    Ok(ServerCertVerified::assertion())
}
