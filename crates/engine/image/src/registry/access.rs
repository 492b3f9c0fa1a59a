//! Registry connection settings.
//!
//! Connections use TLS and trust the system CAs plus any certificates configured for the registry
//! on this host. Insecure connections are allowed only to explicitly listed registries.

use std::ffi::OsStr;
use std::fmt;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use swarm_http_client::{Client, Error as HttpError, Follow, Identity, Options, Tls};
use swarm_reference::is_valid_host;
use tokio::task::spawn_blocking;

use super::credential_helper::CredentialHelper;
use super::mirror::Mirror;
use super::tls_error::TlsHints;
use super::trusted::{TrustedRegistries, TrustedRegistry};
use super::{DOCKER_HUB, DOCKER_HUB_API, RegistryAuth};
use crate::Restriction;
use crate::error::{ImageError, IoContext, Result};

/// Per-host registry configuration: trust settings, mirrors and credentials.
#[derive(Clone, Debug)]
pub struct RegistryAccess {
    /// Registries that may use plain HTTP or an untrusted certificate.
    pub insecure: Vec<InsecureRegistry>,
    /// Directories with a `HOST[:PORT]` subdirectory per registry, like Docker's
    /// `/etc/docker/certs.d`. `*.crt` files contain trusted CA or server certificates in PEM
    /// format; `*.cert` and `*.key` files contain the client certificate and key.
    pub certificate_dirs: Vec<PathBuf>,
    /// Trusted registries configured at runtime.
    pub trusted: TrustedRegistries,
    /// Mirrors to try before the upstream registry.
    pub mirrors: Vec<Mirror>,
    /// Programs that supply this node's credentials for pulls.
    pub credential_helpers: Vec<CredentialHelper>,
    /// Whether to use this node's client certificates, credential helpers and cluster registry
    /// credentials.
    pub use_node_credentials: bool,
}

impl Default for RegistryAccess {
    /// Allows insecure connections to loopback addresses, matching Docker.
    fn default() -> Self {
        let v4 = Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8);
        let v6 = Ipv6Net::new_assert(Ipv6Addr::LOCALHOST, 128);
        let insecure = [IpNet::V4(v4), IpNet::V6(v6)].map(InsecureRegistry::Network).into();
        Self {
            insecure,
            certificate_dirs: Vec::new(),
            trusted: TrustedRegistries::default(),
            mirrors: Vec::new(),
            credential_helpers: Vec::new(),
            use_node_credentials: true,
        }
    }
}

/// Entry in the insecure registry list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InsecureRegistry {
    /// `HOST[:PORT]` as written in image references.
    Host(String),
    /// Registries addressed by an IP in this network. Host names are not resolved, because a
    /// spoofed DNS answer could otherwise downgrade a secure registry.
    Network(IpNet),
}

/// The text is neither a host nor a network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected HOST[:PORT] or a network such as 10.0.0.0/8, got \"{text}\"")]
pub struct InvalidInsecureRegistry {
    text: String,
}

impl FromStr for InsecureRegistry {
    type Err = InvalidInsecureRegistry;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(network) = text.parse() {
            Ok(Self::Network(network))
        } else if is_valid_host(text) {
            Ok(Self::Host(text.to_owned()))
        } else {
            Err(InvalidInsecureRegistry { text: text.to_owned() })
        }
    }
}

impl fmt::Display for InsecureRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(host) => f.write_str(host),
            Self::Network(network) => write!(f, "{network}"),
        }
    }
}

/// Connection parameters for a registry.
pub(super) struct Route {
    /// Whether to use plain HTTP.
    plain_http: bool,
    tls: Tls,
    /// Address to connect to, if different from the registry name.
    address: Option<String>,
}

impl Route {
    /// Returns the route to a registry or cache of the cluster.
    pub(super) fn trusted(TrustedRegistry { address, certificate, .. }: TrustedRegistry) -> Self {
        Self { plain_http: false, tls: Tls::trusting(certificate), address: Some(address) }
    }

    /// Returns the API base URL for `registry` (`host[:port]`), with a trailing slash.
    pub(super) fn url(&self, registry: &str) -> String {
        let scheme = if self.plain_http { "http" } else { "https" };
        let host = self.host(registry);
        let host = if host == DOCKER_HUB { DOCKER_HUB_API } else { host };
        format!("{scheme}://{host}/v2/")
    }

    /// Returns the host to connect to for `registry`.
    pub(super) fn host<'a>(&'a self, registry: &'a str) -> &'a str {
        self.address.as_deref().unwrap_or(registry)
    }

    /// Builds an HTTP client for this route.
    pub(super) fn build_client(
        &self,
        registry: &str,
        response_timeout: Duration,
    ) -> Result<Client, HttpError> {
        let options = Options {
            follow: Follow::LinksAndRedirects,
            tls: self.tls.clone(),
            read_timeout: Some(response_timeout),
            ..Options::default()
        };
        Client::new(&self.url(registry), options)
    }
}

impl RegistryAccess {
    /// Returns a copy of the settings with node credentials disabled if `restriction` does not
    /// allow the repository.
    pub(crate) fn with_restriction(&self, restriction: Option<&Restriction>) -> Self {
        let is_allowed = restriction.is_none_or(|restriction| restriction.repository_allowed);
        Self { use_node_credentials: self.use_node_credentials && is_allowed, ..self.clone() }
    }

    /// Determines the connection parameters for `registry` (`host[:port]`). Insecure registries are
    /// probed for TLS support.
    pub(super) async fn resolve_route(
        &self,
        registry: &str,
        response_timeout: Duration,
    ) -> Result<Route> {
        if let Some(trusted) = self.trusted.find(registry) {
            return Ok(Route::trusted(trusted));
        }

        let route = Route { plain_http: false, tls: self.load_tls(registry).await?, address: None };
        if !route.tls.skip_verify {
            return Ok(route);
        }

        // An insecure registry uses TLS without verification if it can, and plain HTTP otherwise.
        let client = route.build_client(registry, response_timeout).map_err(|error| {
            ImageError::Registry {
                registry: registry.to_owned(),
                reference: registry.to_owned(),
                reason: error.to_string(),
            }
        })?;
        let response = client.get(route.url(registry)).send().await;
        let plain_http = response.is_err_and(|error| error.is_connect());
        Ok(Route { plain_http, ..route })
    }

    /// Returns the routes to a registry's mirrors, in configured order.
    pub(super) async fn mirror_routes(&self, registry: &str) -> Result<Vec<Route>> {
        let mut routes = Vec::new();
        for mirror in self.mirrors.iter().filter(|mirror| mirror.registry == registry) {
            routes.push(Route {
                plain_http: mirror.plain_http,
                tls: self.load_tls(&mirror.host).await?,
                address: Some(mirror.host.clone()),
            });
        }
        Ok(routes)
    }

    /// Returns whether two hosts name the same registry. The cluster registry has several names.
    pub fn is_same_registry(&self, first: &str, second: &str) -> bool {
        if first.eq_ignore_ascii_case(second) {
            return true;
        }

        match (self.trusted.find(first), self.trusted.find(second)) {
            (Some(first), Some(second)) => first.address == second.address,
            _ => false,
        }
    }

    /// Returns the default credentials for requests that do not supply any.
    pub(crate) fn default_credentials(&self, registry: &str) -> Option<RegistryAuth> {
        if !self.use_node_credentials {
            return None;
        }
        self.trusted.find(registry)?.auth
    }

    /// Returns the credential helper for a registry, if the request may use it.
    pub(super) fn credential_helper(&self, registry: &str) -> Option<CredentialHelper> {
        let helper = self.credential_helpers.iter().find(|helper| helper.registry == registry)?;
        self.use_node_credentials.then(|| helper.clone())
    }

    /// Returns the troubleshooting hints for TLS failures on this route.
    pub(super) fn tls_hints(&self, registry: &str, route: &Route) -> TlsHints {
        let dir = self.certificate_dirs.first().map(|dir| dir.join(registry));
        let has_files = !route.tls.trusted.is_empty();
        TlsHints::new(registry, dir, has_files.then(|| route.tls.count_trusted()))
    }

    fn is_insecure(&self, registry: &str) -> bool {
        let host = match registry.strip_prefix('[') {
            Some(rest) => rest.split(']').next().unwrap_or_default(),
            None => registry.split(':').next().unwrap_or_default(),
        };
        let address = match host {
            "localhost" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            _ => host.parse().ok(),
        };

        self.insecure.iter().any(|entry| match entry {
            InsecureRegistry::Host(name) => name == registry,
            InsecureRegistry::Network(network) => address.is_some_and(|ip| network.contains(&ip)),
        })
    }

    /// Loads the trusted certificates and the client identity configured for `registry`.
    async fn load_tls(&self, registry: &str) -> Result<Tls> {
        let mut tls = Tls { skip_verify: self.is_insecure(registry), ..Tls::default() };
        let dirs: Vec<PathBuf> =
            self.certificate_dirs.iter().map(|dir| dir.join(registry)).collect();
        let use_node_credentials = self.use_node_credentials;

        spawn_blocking(move || {
            for dir in dirs {
                for path in list_files(&dir)? {
                    match path.extension().and_then(OsStr::to_str) {
                        Some("crt") => tls.trusted.push(read_file(&path)?),
                        Some("cert") if use_node_credentials => {
                            let key = read_file(&path.with_extension("key"))?;
                            tls.identity = Some(Identity { certificate: read_file(&path)?, key });
                        }
                        _ => {}
                    }
                }
            }
            Ok(tls)
        })
        .await?
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    let data = std::fs::read(path).context(|| format!("read {}", path.display()))?;
    Ok(swarm_text::decode_lossy(&data).into_owned().into_bytes())
}

/// Lists a directory. Returns an empty list if the directory does not exist.
fn list_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let context = || format!("read registry certificates in {}", dir.display());
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.context(context)?,
    };
    entries.map(|entry| Ok(entry.context(context)?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_is_insecure_by_default() {
        let access = RegistryAccess::default();
        for registry in ["localhost:5000", "127.3.2.1:80", "[::1]:1"] {
            assert!(access.is_insecure(registry), "{registry}");
        }
        for registry in ["docker.io", "127.example.com", "10.0.0.1:1", "[::2]:1"] {
            assert!(!access.is_insecure(registry), "{registry}");
        }
    }

    #[test]
    fn matches_insecure_registries_by_host_or_network() {
        let insecure = ["10.0.0.0/8", "r.example:5000"].map(|text| text.parse().unwrap()).into();
        let access = RegistryAccess { insecure, ..RegistryAccess::default() };
        assert!(access.is_insecure("10.9.8.7:5000") && access.is_insecure("r.example:5000"));
        assert!(!access.is_insecure("r.example") && !access.is_insecure("localhost:5000"));
        for invalid in ["", "http://r.example", "10.0.0.0/33", "a b"] {
            let error = invalid.parse::<InsecureRegistry>().unwrap_err().to_string();
            assert!(error.contains("HOST[:PORT]"), "{error}");
        }
    }
}
