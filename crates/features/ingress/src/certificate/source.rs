//! Selects the issuer of each host, and loads certificates from secrets and from the cluster's CA.

use std::collections::BTreeMap;
use std::net::IpAddr;

use prost_types::Timestamp;
use swarm_api::ingress::certificate::{is_in_domain, is_required};
use swarm_api::ingress::route::effective_routes;
use swarm_api::time::UnixTime;
use swarm_api::{CertificateIssuer, Cluster, IssuedCertificate, RouteCertificate, Secret, Service};
use swarm_ca::CaError;
use swarm_ca::http::{covers, parse_certificate};
use swarm_raft_store::View;

/// Domains that public CAs do not issue certificates for.
pub(super) const PRIVATE_DOMAINS: [&str; 10] =
    ["localhost", "local", "internal", "test", "example", "invalid", "arpa", "lan", "home", "corp"];

/// Returns the hosts that require a certificate, with the setting of their routes. `None` leaves
/// the choice to the managers.
pub(super) fn requested(view: &View) -> BTreeMap<&str, Option<&RouteCertificate>> {
    let mut hosts = BTreeMap::<&str, Option<&RouteCertificate>>::new();
    for route in view.all::<Service>().flat_map(effective_routes).filter(|route| is_required(route))
    {
        let explicit =
            route.certificate.as_ref().filter(|source| source.issuer() != CertificateIssuer::Auto);
        let selected = hosts.entry(route.host.as_str()).or_default();
        *selected = selected.or(explicit);
    }

    // This replaces the setting of any route, so that an operator cannot supply the web UI's key.
    hosts.extend(view.cluster().and_then(Cluster::ui_site));
    hosts
}

/// Returns the source for a host whose routes do not select one.
pub(super) fn automatic(cluster: &Cluster, host: &str) -> RouteCertificate {
    let is_private =
        !host.contains('.') || PRIVATE_DOMAINS.iter().any(|domain| is_in_domain(host, domain));
    // A server with its own CA bundle is not a public CA.
    let has_private_ca = cluster.acme_account().is_some_and(|account| !account.ca_pem.is_empty());
    let is_eligible = acme_obstacle(cluster, host).is_none()
        && host.parse::<IpAddr>().is_err()
        && (has_private_ca || !is_private);

    let issuer = if is_eligible { CertificateIssuer::Acme } else { CertificateIssuer::Cluster };
    RouteCertificate { issuer: issuer.into(), ..RouteCertificate::default() }
}

/// Reason why no ACME order can be placed for a host.
#[derive(Debug, thiserror::Error)]
pub(super) enum AcmeObstacle {
    #[error("an ACME certificate requires a host")]
    NoHost,
    #[error("ACME is not enabled: run `swarmctl acme enable`")]
    Disabled,
    #[error("a wildcard certificate requires a DNS provider: run `swarmctl acme dns set`")]
    NoDnsProvider,
}

/// Returns why no order can be placed for `host`, if that is the case.
pub(super) fn acme_obstacle(cluster: &Cluster, host: &str) -> Option<AcmeObstacle> {
    if host.is_empty() {
        Some(AcmeObstacle::NoHost)
    } else if cluster.acme_account().is_none() {
        Some(AcmeObstacle::Disabled)
    } else if host.starts_with('*') && cluster.dns_provider(host).is_none() {
        Some(AcmeObstacle::NoDnsProvider)
    } else {
        None
    }
}

/// Reason why the secrets of a route provide no usable certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretError {
    #[error("secret {0} not found")]
    NotFound(String),
    #[error("secret {secret}: {source}")]
    Invalid { secret: String, source: CaError },
    #[error("the certificate in secret {secret} {source}")]
    Unacceptable { secret: String, source: Unacceptable },
}

/// Reason why clients would reject a well-formed certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unacceptable {
    #[error("has no subject alternative names")]
    NoNames,
    #[error("is valid for {name}, but not for {host}")]
    OtherName { name: String, host: String },
    #[error("is valid for {first} and {others} more, but not for {host}")]
    OtherNames { first: String, others: usize, host: String },
    #[error("expired at {0}")]
    Expired(Timestamp),
    #[error("is not valid until {0}")]
    NotYetValid(Timestamp),
}

/// The secrets with a certificate chain and its key.
pub(super) struct SecretPair<'a> {
    chain: &'a Secret,
    key: &'a Secret,
    name: &'a str,
}

impl<'a> SecretPair<'a> {
    /// Looks up the secrets of `source`.
    pub fn find(view: &'a View, source: &'a RouteCertificate) -> Result<Self, SecretError> {
        let chain = find_secret(view, &source.secret)?;
        let key = if source.key_secret.is_empty() {
            chain
        } else {
            find_secret(view, &source.key_secret)?
        };
        Ok(Self { chain, key, name: &source.secret })
    }

    /// Returns a value that changes whenever the data does.
    pub fn origin(&self) -> String {
        format!("{},{}", self.chain.id, self.key.id)
    }

    /// Parses the certificate and verifies that the key belongs to it.
    pub fn load(&self) -> Result<IssuedCertificate, SecretError> {
        let parsed =
            parse_certificate(text_of(self.chain).as_bytes(), text_of(self.key).as_bytes())
                .map_err(|source| SecretError::Invalid { secret: self.name.to_owned(), source })?;

        Ok(IssuedCertificate {
            issuer: CertificateIssuer::Secret.into(),
            origin: self.origin(),
            ..parsed
        })
    }

    /// Verifies that clients of `host` would accept the loaded certificate at `now`.
    pub fn check(
        &self,
        loaded: &IssuedCertificate,
        host: &str,
        now: UnixTime,
    ) -> Result<(), SecretError> {
        let source = if !covers(loaded, host) {
            let host = host.to_owned();
            match loaded.names.as_slice() {
                [] => Unacceptable::NoNames,
                [name] => Unacceptable::OtherName { name: name.clone(), host },
                [first, others @ ..] => {
                    Unacceptable::OtherNames { first: first.clone(), others: others.len(), host }
                }
            }
        } else if loaded.expires_at() <= now {
            Unacceptable::Expired(loaded.expires_at().into())
        } else if let Some(start) = loaded.not_before.filter(|start| UnixTime::from(start) > now) {
            Unacceptable::NotYetValid(start)
        } else {
            return Ok(());
        };
        Err(SecretError::Unacceptable { secret: self.name.to_owned(), source })
    }
}

fn find_secret<'a>(view: &'a View, name: &str) -> Result<&'a Secret, SecretError> {
    view.by_name(name).ok_or_else(|| SecretError::NotFound(name.to_owned()))
}

fn text_of(secret: &Secret) -> std::borrow::Cow<'_, str> {
    swarm_text::decode_lossy(secret.spec.as_ref().map_or(&[], |spec| &spec.data))
}
