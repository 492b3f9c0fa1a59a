//! Builds TLS 1.3 configurations and channels from a node identity. New connections use the current
//! identity, so certificate renewal and root CA changes need no restart. Accepted connections are
//! closed if the current root CAs no longer verify their certificates.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::ServerName;
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use crate::caller::MANAGER_OU;
use crate::dial::{self, Attempt, Fallback};
use crate::open_connections::OpenConnections;
use crate::trust::{TimeCheck, Verifier, provider};
use crate::{CaError, Caller, Identity, Traffic};

/// Shared, replaceable node identity used for TLS connections.
#[derive(Clone)]
pub struct Credentials {
    identity: Arc<ArcSwap<Identity>>,
    open_connections: OpenConnections,
    changes: watch::Sender<()>,
    fallback: SharedFallback,
    /// See [`Self::set_alias`].
    aliases: Arc<Mutex<HashMap<String, String>>>,
}

type SharedFallback = Arc<Mutex<Option<Arc<dyn Fallback>>>>;

/// Unregisters a [`Fallback`] on drop. A fallback uses the credentials that it is registered with,
/// so neither would ever be freed otherwise.
#[must_use]
pub struct FallbackRegistration(SharedFallback);

impl Drop for FallbackRegistration {
    fn drop(&mut self) {
        self.0.lock().take();
    }
}

impl Credentials {
    /// Creates credentials for `identity`.
    pub fn new(identity: Identity) -> Self {
        let identity = Arc::new(ArcSwap::from_pointee(identity));
        Self {
            identity,
            open_connections: OpenConnections::default(),
            changes: watch::Sender::new(()),
            fallback: Arc::default(),
            aliases: Arc::default(),
        }
    }

    /// Makes new channels to the `advertised` address connect to `reachable` instead, or no longer
    /// if that is `None`. Both are `host:port`. With NAT, the address of a node depends on who calls
    /// it. For example, a host often cannot reach its own public address.
    pub fn set_alias(&self, advertised: &str, reachable: Option<&str>) {
        let mut aliases = self.aliases.lock();
        match reachable {
            Some(reachable) => aliases.insert(advertised.to_owned(), reachable.to_owned()),
            None => aliases.remove(advertised),
        };
    }

    /// Returns a copy whose channels connect to exactly the given address.
    pub fn without_aliases(&self) -> Self {
        Self { aliases: Arc::default(), ..self.clone() }
    }

    /// Returns the address at which this node reaches `addr`.
    pub fn dial_addr(&self, addr: &str) -> String {
        self.aliases.lock().get(addr).map_or(addr, String::as_str).to_owned()
    }

    /// Returns the current identity.
    pub fn identity(&self) -> Arc<Identity> {
        self.identity.load_full()
    }

    /// Returns a receiver that is notified when the identity is replaced.
    pub fn subscribe_changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Uses `identity` for all new connections, and closes accepted connections that its root CAs
    /// do not verify.
    pub fn replace(&self, identity: Identity) {
        let trust = identity.trust_store();
        let previous = self.identity.swap(Arc::new(identity));
        self.changes.send_replace(());

        if previous.trust_store().digests() != trust.digests() {
            // Anonymous callers have no chain, so a change of the root CAs does not affect them.
            self.open_connections.close_matching(|_, chain| {
                !chain.is_empty() && trust.verify_ignoring_time(chain).is_err()
            });
        }
    }

    /// Closes accepted connections from callers that match `should_close`. Returns the number of
    /// connections closed.
    pub fn disconnect(&self, should_close: impl Fn(&Caller) -> bool) -> usize {
        self.open_connections.close_matching(|caller, _| should_close(caller))
    }

    /// Returns a receiver that is notified whenever an accepted connection from the node closes.
    pub fn watch_disconnects(&self, node_id: &str) -> watch::Receiver<()> {
        self.open_connections.watch_disconnects(node_id)
    }

    /// Returns the registry of open accepted connections.
    pub(crate) fn open_connections(&self) -> &OpenConnections {
        &self.open_connections
    }

    /// Builds the server configuration. Client certificates are optional, but a presented
    /// certificate must belong to this cluster and be signed by a trusted root CA.
    pub fn server_tls(&self) -> Result<Arc<ServerConfig>, CaError> {
        let identity = self.identity();
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(|e| CaError::malformed("TLS configuration", e))?
            .with_client_cert_verifier(verifier(&identity))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified_key())));
        config.alpn_protocols = Traffic::all_protocols();

        // Disable session resumption so that every connection presents its certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    /// Creates a channel to the manager at `addr` (`host:port`). The channel connects lazily and
    /// reconnects automatically.
    pub fn manager_channel(&self, addr: &str) -> Result<Channel, CaError> {
        self.channel_with_server_name(addr, MANAGER_OU)
    }

    /// Like [`Self::manager_channel`], but for [`Traffic::Transfer`].
    pub fn manager_transfer_channel(&self, addr: &str) -> Result<Channel, CaError> {
        let credentials = self.clone();
        let make_tls_config = move || credentials.client_tls();
        lazy_channel(&self.dial_addr(addr), MANAGER_OU, Traffic::Transfer, make_tls_config, || None)
    }

    /// Creates a channel for [`Traffic::Transfer`] that accepts only the certificate of node
    /// `node_id`. It uses the registered [`Fallback`] if `addr` does not lead to that node.
    pub fn peer_channel(&self, addr: &str, node_id: &str) -> Result<Channel, CaError> {
        let credentials = self.clone();
        let fallback = self.fallback.clone();
        let peer = node_id.to_owned();

        let make_attempt = move || {
            let current = fallback.lock().clone()?;
            current.attempt(&peer)
        };
        let make_tls_config = move || credentials.client_tls();
        lazy_channel(
            &self.dial_addr(addr),
            node_id,
            Traffic::Transfer,
            make_tls_config,
            make_attempt,
        )
    }

    /// Like [`Self::peer_channel`], but for [`Traffic::Control`] and without the fallback.
    /// Managers accept connections, so a failure to reach one must be reported without delay.
    pub fn direct_channel(&self, addr: &str, node_id: &str) -> Result<Channel, CaError> {
        self.channel_with_server_name(addr, node_id)
    }

    /// Like [`Self::probe`], but for any manager, at the address that [`Self::manager_channel`] uses.
    pub async fn probe_manager(&self, addr: &str) -> Result<(), CaError> {
        self.probe(&self.dial_addr(addr), MANAGER_OU).await
    }

    /// Verifies that node `node_id` accepts connections at exactly `addr` (`host:port`). Takes at
    /// most six seconds.
    pub async fn probe(&self, addr: &str, node_id: &str) -> Result<(), CaError> {
        let name = ServerName::try_from(node_id.to_owned())
            .map_err(|e| CaError::malformed("server name", e))?;

        let mut result = dial::connect(addr, name.clone(), self.client_tls()?, None).await;
        // One timeout can be caused by lost packets or a busy host.
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            result = dial::connect(addr, name, self.client_tls()?, None).await;
        }

        match result {
            Ok(_) => Ok(()),
            Err(error) => {
                Err(CaError::Unreachable { addr: addr.to_owned(), reason: error.to_string() })
            }
        }
    }

    /// Sets the fallback of all peer channels, until the registration is dropped.
    pub fn register_fallback(&self, fallback: Arc<dyn Fallback>) -> FallbackRegistration {
        *self.fallback.lock() = Some(fallback);
        FallbackRegistration(self.fallback.clone())
    }

    fn channel_with_server_name(&self, addr: &str, name: &str) -> Result<Channel, CaError> {
        let credentials = self.clone();
        connect_lazily(&self.dial_addr(addr), name, move || credentials.client_tls())
    }

    pub(crate) fn client_tls(&self) -> Result<ClientConfig, CaError> {
        let identity = self.identity();
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(|e| CaError::malformed("TLS configuration", e))?
            .dangerous()
            .with_custom_certificate_verifier(verifier(&identity))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified_key())));
        Ok(config)
    }
}

/// Creates a verifier for members of the identity's cluster, using its root CAs and clock offset.
fn verifier(identity: &Identity) -> Arc<Verifier> {
    let time_check = TimeCheck::Corrected(identity.clock_offset_secs());
    Arc::new(Verifier::new(identity.trust_store(), time_check, Some(&identity.cluster_id)))
}

/// Builds a client configuration without a certificate that verifies servers with `verifier`.
pub(crate) fn anonymous_tls(
    verifier: Arc<dyn ServerCertVerifier>,
) -> Result<ClientConfig, CaError> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(|e| CaError::malformed("TLS configuration", e))?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    Ok(config)
}

/// Creates a lazy channel that calls `make_tls_config` to configure each new connection.
pub(crate) fn connect_lazily(
    addr: &str,
    name: &str,
    make_tls_config: impl Fn() -> Result<ClientConfig, CaError> + Clone + Send + Sync + 'static,
) -> Result<Channel, CaError> {
    lazy_channel(addr, name, Traffic::Control, make_tls_config, || None)
}

fn lazy_channel(
    addr: &str,
    name: &str,
    traffic: Traffic,
    make_tls_config: impl Fn() -> Result<ClientConfig, CaError> + Send + Sync + 'static,
    make_fallback: impl Fn() -> Option<Attempt> + Send + Sync + 'static,
) -> Result<Channel, CaError> {
    let name =
        ServerName::try_from(name.to_owned()).map_err(|e| CaError::malformed("server name", e))?;
    let keepalive = traffic.client_keepalive();
    let endpoint = Endpoint::from_shared(format!("http://{addr}"))
        .map_err(|e| CaError::malformed("address", format!("\"{addr}\": {e}")))?
        .http2_keep_alive_interval(keepalive.interval)
        .keep_alive_timeout(keepalive.timeout)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true);

    let target: Arc<str> = addr.into();
    let connector = service_fn(move |_: Uri| {
        let target = target.clone();
        let name = name.clone();
        let config = make_tls_config().map_err(io::Error::other);
        let fallback = make_fallback();
        async move {
            let mut config = config?;
            config.alpn_protocols = traffic.protocols();
            let stream = dial::connect(&target, name, config, fallback).await?;
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}
