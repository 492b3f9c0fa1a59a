//! Selects the issuer of each host, and loads certificates from secrets and from the cluster's CA.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarm_api::certificate::{is_in_domain, is_required};
use swarm_api::route::effective_routes;
use swarm_api::time::{from_nanos, to_nanos};
use swarm_api::{CertificateIssuer, Cluster, IssuedCertificate, RouteCertificate, Secret, Service};
use swarm_ca::http::{covers, parse_certificate};
use swarm_raft_store::View;

/// Domains that public CAs do not issue certificates for.
const PRIVATE_DOMAINS: [&str; 10] =
    ["localhost", "local", "internal", "test", "example", "invalid", "arpa", "lan", "home", "corp"];

/// Returns the hosts that require a certificate, with the setting of their routes. `None` leaves the choice to the managers.
pub(super) fn requested(view: &View) -> BTreeMap<&str, Option<&RouteCertificate>> {
    let mut hosts = BTreeMap::<&str, Option<&RouteCertificate>>::new();
    for route in view.all::<Service>().flat_map(effective_routes).filter(|r| is_required(r)) {
        let explicit = route.certificate.as_ref().filter(|c| c.issuer() != CertificateIssuer::Auto);
        let selected = hosts.entry(route.host.as_str()).or_default();
        *selected = selected.or(explicit);
    }
    hosts
}

/// Returns the source for a host whose routes do not select one.
pub(super) fn automatic(cluster: &Cluster, host: &str) -> RouteCertificate {
    let is_private = !host.contains('.') || PRIVATE_DOMAINS.iter().any(|d| is_in_domain(host, d));
    // A server with its own CA bundle is not a public CA.
    let has_private_ca = cluster.acme_account().is_some_and(|account| !account.ca_pem.is_empty());
    let is_eligible = acme_obstacle(cluster, host).is_none()
        && host.parse::<IpAddr>().is_err()
        && (has_private_ca || !is_private);
    let issuer = if is_eligible { CertificateIssuer::Acme } else { CertificateIssuer::Cluster };
    RouteCertificate { issuer: issuer.into(), ..RouteCertificate::default() }
}

/// Returns why no order can be placed for `host`, if that is the case.
pub(super) fn acme_obstacle(cluster: &Cluster, host: &str) -> Option<&'static str> {
    if host.is_empty() {
        Some("an ACME certificate requires a host")
    } else if cluster.acme_account().is_none() {
        Some("ACME is not enabled: run `swarmctl acme enable`")
    } else if host.starts_with('*') && cluster.dns_provider(host).is_none() {
        Some("a wildcard certificate requires a DNS provider: run `swarmctl acme dns set`")
    } else {
        None
    }
}

/// The secrets with a certificate chain and its key.
pub(super) struct SecretPair<'a> {
    chain: &'a Secret,
    key: &'a Secret,
    name: &'a str,
}

impl<'a> SecretPair<'a> {
    /// Looks up the secrets of `source`.
    pub fn find(view: &'a View, source: &'a RouteCertificate) -> Result<Self, String> {
        let find =
            |name: &str| view.by_name(name).ok_or_else(|| format!("secret {name} not found"));
        let chain: &Secret = find(&source.secret)?;
        let key = if source.key_secret.is_empty() { chain } else { find(&source.key_secret)? };
        Ok(Self { chain, key, name: &source.secret })
    }

    /// Returns a value that changes whenever the data does.
    pub fn origin(&self) -> String {
        format!("{},{}", self.chain.id, self.key.id)
    }

    /// Parses the certificate and verifies that the key belongs to it.
    pub fn load(&self) -> Result<IssuedCertificate, String> {
        let data = |secret: &'a Secret| secret.spec.as_ref().map_or(&[][..], |spec| &spec.data[..]);
        let parsed = parse_certificate(data(self.chain), data(self.key));
        let parsed = parsed.map_err(|error| format!("secret {}: {error}", self.name))?;
        Ok(IssuedCertificate {
            issuer: CertificateIssuer::Secret.into(),
            origin: self.origin(),
            ..parsed
        })
    }

    /// Verifies that clients of `host` would accept the loaded certificate at `now`.
    pub fn check(&self, loaded: &IssuedCertificate, host: &str, now: i64) -> Result<(), String> {
        let problem = if !covers(loaded, host) {
            match loaded.names.as_slice() {
                [] => "has no subject alternative names".to_owned(),
                [first] => format!("is valid for {first}, but not for {host}"),
                [first, others @ ..] => {
                    format!("is valid for {first} and {} more, but not for {host}", others.len())
                }
            }
        } else if loaded.expires_at() <= now {
            format!("expired at {}", from_nanos(loaded.expires_at()))
        } else if let Some(start) = loaded.not_before.filter(|start| to_nanos(start) > now) {
            format!("is not valid until {start}")
        } else {
            return Ok(());
        };
        Err(format!("the certificate in secret {} {problem}", self.name))
    }
}
