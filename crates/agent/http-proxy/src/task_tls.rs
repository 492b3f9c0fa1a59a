//! TLS to a task that speaks only HTTPS, for the proxy's requests and for readiness checks.
//!
//! The task is not authenticated. Such applications create a self-signed certificate, and the ingress
//! network already guarantees that an address belongs to the task, as it does for plain HTTP.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Longer than a connect timeout, because the task itself must do work, and may have just started.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

static CONFIG: LazyLock<Result<Arc<ClientConfig>, rustls::Error>> = LazyLock::new(|| {
    let provider = Arc::new(default_provider());
    let verifier = AnyCertificate(provider.signature_verification_algorithms.supported_schemes());

    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    // Sessions are cached by name, so one task would be offered the ticket of another.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
});

/// Returns the server name for requests with the header `Host: host`. Caddy selects its certificate by
/// that name, and Apache rejects a request whose host differs from that name.
pub fn server_name(host: &str) -> ServerName<'static> {
    let name = host.split_once(':').map_or(host, |(name, _port)| name);
    // rustls sends no name for an address.
    let unnamed = ServerName::from(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    ServerName::try_from(name.to_ascii_lowercase()).unwrap_or(unnamed)
}

/// Performs the handshake. It offers no ALPN protocol, so the task then expects HTTP/1.1.
pub async fn connect(
    stream: TcpStream,
    name: ServerName<'static>,
) -> io::Result<TlsStream<TcpStream>> {
    let config = CONFIG.as_ref().map_err(|error| io::Error::other(error.clone()))?;
    let handshake = TlsConnector::from(Arc::clone(config)).connect(name, stream);
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?
}

/// Does not parse the certificate, so that one of X.509 version 1 works too. A signature by a key that
/// nobody vouches for would prove nothing.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}
