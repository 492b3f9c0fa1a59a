//! Rejects writes after which a route could not get the certificate that it selects.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{CertificateIssuer, HttpRoute, IssuedCertificate, Secret, Service};
use swarm_raft_store::{Transaction, View};

use super::source::{AcmeObstacle, SecretError, SecretPair, acme_obstacle};

/// Maximum number of certificates that one transaction may add, because verifying an RSA key takes
/// milliseconds.
const MAX_LOADED: usize = 100;

/// Reason why a route cannot get its certificate.
#[derive(Debug, thiserror::Error)]
enum RouteError {
    #[error(transparent)]
    Acme(#[from] AcmeObstacle),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("one request can add at most {MAX_LOADED} certificates")]
    TooManyCertificates,
}

/// Checks the routes that `tx` adds or changes, and the routes whose secret it replaces.
pub(crate) fn check_writes(tx: &Transaction, now: UnixTime) -> Result<(), ApiError> {
    let mut checker = Checker { view: tx.view(), now, loaded: BTreeMap::new() };

    for (before, after) in tx.changes::<swarm_api::Cluster>() {
        if let Some((host, source)) = after.and_then(|cluster| cluster.ui_site())
            && before.and_then(|cluster| cluster.ui_site()) != Some((host, source))
        {
            let route =
                HttpRoute { host: host.into(), certificate: source.cloned(), ..Default::default() };
            let result = checker.check_route(&route);
            result.map_err(|reason| ApiError::Invalid(format!("web UI at {host}: {reason}")))?;
        }
    }

    for (before, after) in tx.changes::<Service>() {
        let Some(service) = after else { continue };
        let old_routes = before.map_or(&[][..], effective_routes);
        for route in service.spec.iter().flat_map(|spec| &spec.routes) {
            let is_unchanged = old_routes
                .iter()
                .any(|old| old.host == route.host && old.certificate == route.certificate);
            if route.certificate.is_some() && !is_unchanged {
                checker.check(service, route)?;
            }
        }
    }

    // The update of a secret creates another one with the same name.
    let mut created_secrets: Vec<&str> = Vec::new();
    for change in tx.changes::<Secret>() {
        if let (None, Some(secret)) = change {
            created_secrets.push(secret.name());
        }
    }
    if created_secrets.is_empty() {
        return Ok(());
    }

    for service in tx.view().all::<Service>() {
        for route in effective_routes(service) {
            // If the chain and the key are in separate secrets, they are replaced one after the
            // other, and do not match in between. Such routes are not checked.
            if let Some(source) = &route.certificate
                && source.key_secret.is_empty()
                && created_secrets.contains(&source.secret.as_str())
            {
                checker.check(service, route)?;
            }
        }
    }
    Ok(())
}

struct Checker<'a> {
    view: &'a View,
    now: UnixTime,
    /// Certificates by the IDs of their secrets.
    loaded: BTreeMap<String, IssuedCertificate>,
}

impl Checker<'_> {
    fn check(&mut self, service: &Service, route: &HttpRoute) -> Result<(), ApiError> {
        self.check_route(route).map_err(|reason| {
            let host = swarm_api::ingress::certificate::name(&route.host);
            ApiError::Invalid(format!("service {}: route {host}: {reason}", service.name()))
        })
    }

    fn check_route(&mut self, route: &HttpRoute) -> Result<(), RouteError> {
        let Some(source) = &route.certificate else { return Ok(()) };
        let Some(cluster) = self.view.cluster() else { return Ok(()) };

        match source.issuer() {
            CertificateIssuer::Auto | CertificateIssuer::Cluster => Ok(()),
            CertificateIssuer::Acme => match acme_obstacle(cluster, &route.host) {
                Some(obstacle) => Err(obstacle.into()),
                None => Ok(()),
            },
            CertificateIssuer::Secret => {
                let secrets = SecretPair::find(self.view, source)?;
                let origin = secrets.origin();
                if !self.loaded.contains_key(&origin) {
                    if self.loaded.len() >= MAX_LOADED {
                        return Err(RouteError::TooManyCertificates);
                    }
                    self.loaded.insert(origin.clone(), secrets.load()?);
                }

                Ok(secrets.check(&self.loaded[&origin], &route.host, self.now)?)
            }
        }
    }
}
