//! TLS configurations by server name, and the responses to ACME challenges.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, aws_lc_rs as provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{NoServerSessionStorage, ProducesTickets};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use swarm_api::{CertificateAssignment, ChallengeAssignment};

use crate::config::{Config, ConfigError};
use crate::host_map::HostMap;

/// ALPN name of HTTP/2.
pub const ALPN_HTTP2: &[u8] = b"h2";
/// ALPN name of the TLS-ALPN-01 challenge (RFC 8737).
pub const ALPN_ACME: &[u8] = b"acme-tls/1";
const HTTP_CHALLENGE_PREFIX: &str = "/.well-known/acme-challenge/";
/// Name in the self-signed certificate, which reveals no host to scanners.
const SELF_SIGNED_NAME: &str = "ingress.invalid";

/// The certificates and challenges of one configuration.
#[derive(Default)]
pub struct Certificates {
    by_host: HostMap<Arc<ServerConfig>>,
    /// For clients that send no server name, such as load balancers. Preferably a certificate for
    /// an IP address, which behind NAT differs from the local address of a connection, and
    /// otherwise a self-signed one.
    for_address: Option<Arc<ServerConfig>>,
    tls_challenges: HashMap<String, Arc<ServerConfig>>,
    /// Key authorizations by host and token.
    http_challenges: HashMap<(String, String), Bytes>,
}

impl Certificates {
    /// Returns the configuration for a server name: that of the exact host, or else of the longest
    /// wildcard.
    pub fn for_name(&self, name: &str) -> Option<&Arc<ServerConfig>> {
        self.by_host.matches(name).next()
    }

    /// Returns the configuration for a client that has connected to `address` and sent no server
    /// name.
    pub fn for_address(&self, address: IpAddr) -> Option<&Arc<ServerConfig>> {
        self.for_name(&address.to_string()).or(self.for_address.as_ref())
    }

    /// Returns whether two hosts are served with the same certificate.
    pub fn are_shared(&self, first: &str, second: &str) -> bool {
        let configs = self.for_name(first).zip(self.for_name(second));
        configs.is_some_and(|(first, second)| Arc::ptr_eq(first, second))
    }

    /// Returns the configuration for a pending TLS-ALPN-01 challenge.
    pub fn tls_challenge(&self, name: &str) -> Option<&Arc<ServerConfig>> {
        self.tls_challenges.get(name)
    }

    /// Returns the key authorization if the request is for a pending HTTP-01 challenge.
    pub fn http_challenge(&self, host: &str, path: &str) -> Option<Bytes> {
        let token = path.strip_prefix(HTTP_CHALLENGE_PREFIX)?;
        self.http_challenges.get(&(host.to_owned(), token.to_owned())).cloned()
    }
}

/// Reason why a certificate cannot be used. Never contains a part of the key.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the certificate chain is not in PEM format")]
    Chain,
    #[error("the private key is not an unencrypted key in PEM format")]
    Key,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error("failed to generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
}

/// Creates [`Certificates`]. Keeps the session ticket keys and the parsed certificates between
/// configurations.
pub struct CertificateLoader {
    provider: Arc<CryptoProvider>,
    ticketer: Arc<dyn ProducesTickets>,
    /// The last valid version of each certificate, by ID.
    loaded: HashMap<String, Loaded>,
    self_signed: Option<Arc<ServerConfig>>,
}

struct Loaded {
    digest: Vec<u8>,
    config: Arc<ServerConfig>,
}

impl CertificateLoader {
    pub fn new() -> Result<Self, LoadError> {
        let provider = Arc::new(provider::default_provider());
        let ticketer = provider::Ticketer::new()?;
        let mut loader = Self { provider, ticketer, loaded: HashMap::new(), self_signed: None };

        // Any client can make the proxy sign with this key, and P-256 is the fastest curve.
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let params = rcgen::CertificateParams::new([SELF_SIGNED_NAME.to_owned()])?;
        let certificate = params.self_signed(&key)?;
        loader.self_signed = Some(loader.http_config(&certificate.pem(), &key.serialize_pem())?);
        Ok(loader)
    }

    /// Loads the certificates and challenges of `config`. An invalid certificate does not replace
    /// its previous version.
    pub fn load(&mut self, config: &Config, errors: &mut Vec<ConfigError>) -> Certificates {
        let mut certificates = Certificates::default();
        let mut previous = std::mem::take(&mut self.loaded);

        for assignment in &config.certificates {
            let mut loaded = previous.remove(&assignment.id);
            if let Err(error) = self.refresh(assignment, &mut loaded) {
                let item = format!("certificate for {}", assignment.hosts.join(", "));
                errors.push(ConfigError { item, reason: error.to_string() });
            }

            let Some(loaded) = loaded else { continue };
            for host in &assignment.hosts {
                certificates.by_host.get_or_insert_with(host, || loaded.config.clone());
                if host.parse::<IpAddr>().is_ok() {
                    certificates.for_address.get_or_insert_with(|| loaded.config.clone());
                }
            }
            self.loaded.insert(assignment.id.clone(), loaded);
        }

        certificates.for_address = certificates.for_address.or_else(|| self.self_signed.clone());

        for challenge in &config.challenges {
            if let Err(error) = self.add_challenge(challenge, &mut certificates) {
                let item = format!("challenge for {}", challenge.host);
                errors.push(ConfigError { item, reason: error.to_string() });
            }
        }

        certificates
    }

    /// Parses the certificate into `loaded`, unless it is unchanged. On failure, `loaded` is kept.
    fn refresh(
        &self,
        assignment: &CertificateAssignment,
        loaded: &mut Option<Loaded>,
    ) -> Result<(), LoadError> {
        let mut context = Context::new(&SHA256);
        context.update(assignment.chain_pem.as_bytes());
        context.update(assignment.key_pem.as_bytes());
        let digest = context.finish().as_ref().to_vec();
        if loaded.as_ref().is_some_and(|loaded| loaded.digest == digest) {
            return Ok(());
        }

        let config = self.http_config(&assignment.chain_pem, &assignment.key_pem)?;
        *loaded = Some(Loaded { digest, config });
        Ok(())
    }

    fn http_config(&self, chain_pem: &str, key_pem: &str) -> Result<Arc<ServerConfig>, LoadError> {
        let (chain, key) = parse(chain_pem, key_pem)?;
        let mut config = self.server_config(CertifiedKey::from_der(chain, key, &self.provider)?)?;
        config.alpn_protocols = [ALPN_HTTP2, b"http/1.1", b"http/1.0"].map(<[u8]>::to_vec).into();
        config.ticketer = self.ticketer.clone();
        Ok(Arc::new(config))
    }

    fn add_challenge(
        &self,
        challenge: &ChallengeAssignment,
        certificates: &mut Certificates,
    ) -> Result<(), LoadError> {
        if !challenge.token.is_empty() {
            let key = (challenge.host.clone(), challenge.token.clone());
            certificates.http_challenges.insert(key, challenge.key_authorization.clone().into());
        }

        if !challenge.certificate_pem.is_empty() {
            let (chain, key) = parse(&challenge.certificate_pem, &challenge.key_pem)?;
            // `CertifiedKey::from_der` would reject the certificate's critical acmeIdentifier
            // extension.
            let key = self.provider.key_provider.load_private_key(key)?;
            let mut config = self.server_config(CertifiedKey::new(chain, key))?;
            config.alpn_protocols = vec![ALPN_ACME.to_vec()];
            certificates.tls_challenges.insert(challenge.host.clone(), Arc::new(config));
        }
        Ok(())
    }

    fn server_config(&self, key: CertifiedKey) -> Result<ServerConfig, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        // Sessions are resumed only with tickets, which require no memory.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }
}

fn parse(
    chain_pem: &str,
    key_pem: &str,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), LoadError> {
    let chain = CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(LoadError::Chain)?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| LoadError::Key)?;
    Ok((chain, key))
}
