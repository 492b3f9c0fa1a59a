//! TLS for browsers. A browser presents no client certificate: its user signs in to the web UI.

use std::io;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::server::{Acceptor, ParsedCertificate};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls_pki_types::ServerName;
use swarm_api::Certificate;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::{ApiTls, HTTP_1, malformed_server_certificate};
use crate::CaError;
use crate::identity::certified_key;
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

    /// Performs the server side of the TLS handshake with a browser. A browser that asks for the
    /// host of `site` gets that certificate, and any other gets the node's.
    pub async fn accept_browser(
        &self,
        tcp: TcpStream,
        site: Option<&Certificate>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), tcp).await?;
        let site = site.filter(|site| handshake.client_hello().server_name() == Some(site.host()));

        let server_config = match site.and_then(|site| site.current.as_ref()) {
            Some(issued) => {
                let key = certified_key(&issued.chain_pem, &issued.key_pem);
                let site_config = key.and_then(|key| config(Arc::new(key)));
                Arc::new(site_config.map_err(io::Error::other)?)
            }
            None => self.browser_config.clone(),
        };
        handshake.into_stream(server_config).await
    }
}
