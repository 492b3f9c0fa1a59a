//! Client side of the API connection, using the files written by `swarmctl client create`.

use std::io;
use std::sync::Arc;

use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{AlertDescription, ClientConfig, Error, RootCertStore};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::HTTP_2;
use crate::CaError;
use crate::identity::certified_key;
use crate::trust::{parse_chain, provider};

/// A client's certificate, private key and trusted root CAs. Clones share the configuration.
#[derive(Clone)]
pub struct ClientCredentials(Arc<ClientConfig>);

impl ClientCredentials {
    /// Parses the PEM-encoded root CAs, certificate and key.
    pub fn from_pem(root_pem: &str, certificate_pem: &str, key_pem: &str) -> Result<Self, CaError> {
        const CONTEXT: &str = "root certificate";
        let mut roots = RootCertStore::empty();
        for root in parse_chain(root_pem)? {
            roots.add(root).map_err(|e| CaError::malformed(CONTEXT, e))?;
        }

        let certified = Arc::new(certified_key(certificate_pem, key_pem)?);
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(|e| CaError::malformed(CONTEXT, e))?
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        config.alpn_protocols = vec![HTTP_2.to_vec()];
        Ok(Self(Arc::new(config)))
    }

    /// Connects to a node's API listener. Fails with `PermissionDenied` if the cluster rejects the
    /// client.
    pub async fn connect(
        &self,
        host: &str,
        port: u16,
    ) -> io::Result<BufReader<TlsStream<TcpStream>>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let tcp = TcpStream::connect((host, port)).await?;
        tcp.set_nodelay(true)?;
        let stream = TlsConnector::from(self.0.clone()).connect(name, tcp).await?;
        let mut stream = BufReader::new(stream);

        // In TLS 1.3 the client finishes its handshake before the server has verified it. Wait for
        // the server's first data, so that a rejection is reported here.
        let first_data = stream.fill_buf().await.map_err(map_tls_alert)?;
        if first_data.is_empty() {
            let message = "the node closed the connection";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, message));
        }
        Ok(stream)
    }
}

/// Converts a TLS alert that rejects the client into a descriptive `PermissionDenied` error.
fn map_tls_alert(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
    let Some(Error::AlertReceived(alert)) = cause else { return error };

    let message = match alert {
        AlertDescription::CertificateRevoked => "the cluster has removed this client",
        AlertDescription::CertificateExpired => "the client certificate has expired",
        AlertDescription::UnknownCA => "this client belongs to another cluster",
        _ => return error,
    };
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

impl std::fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClientFiles")
    }
}
