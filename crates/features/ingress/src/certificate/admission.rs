//! Rejects writes after which a route could not get the certificate that it selects.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::route::effective_routes;
use swarm_api::{CertificateIssuer, HttpRoute, IssuedCertificate, Secret, Service};
use swarm_raft_store::{Transaction, View};

use super::source::{SecretPair, acme_obstacle};

/// Maximum number of certificates that one transaction may add, because verifying an RSA key takes milliseconds.
const MAX_LOADED: usize = 100;

/// Checks the routes that `tx` adds or changes, and the routes whose secret it replaces.
pub(crate) fn check_writes(tx: &Transaction, now: i64) -> Result<(), ApiError> {
    let mut checker = Checker { view: tx.view(), now, loaded: BTreeMap::new() };
    for (before, after) in tx.changes::<Service>() {
        let Some(service) = after else { continue };
        let existing = before.map_or(&[][..], effective_routes);
        let is_new = |route: &&HttpRoute| {
            !existing
                .iter()
                .any(|old| old.host == route.host && old.certificate == route.certificate)
        };
        let routes = service.spec.iter().flat_map(|spec| &spec.routes);
        for route in routes.filter(|route| route.certificate.is_some()).filter(is_new) {
            checker.check(service, route)?;
        }
    }
    let created = tx.changes::<Secret>().filter(|(before, _)| before.is_none());
    let names: Vec<&str> = created.filter_map(|(_, after)| after).map(Secret::name).collect();
    for service in tx.view().all::<Service>().take_while(|_| !names.is_empty()) {
        for route in effective_routes(service) {
            // Separate secrets are replaced one after the other, so they may temporarily not match.
            let source = route.certificate.as_ref().filter(|c| c.key_secret.is_empty());
            if source.is_some_and(|source| names.contains(&source.secret.as_str())) {
                checker.check(service, route)?;
            }
        }
    }
    Ok(())
}

struct Checker<'a> {
    view: &'a View,
    now: i64,
    /// Certificates by the IDs of their secrets.
    loaded: BTreeMap<String, IssuedCertificate>,
}

impl Checker<'_> {
    fn check(&mut self, service: &Service, route: &HttpRoute) -> Result<(), ApiError> {
        self.check_route(route).map_err(|reason| {
            let host = swarm_api::certificate::name(&route.host);
            ApiError::Invalid(format!("service {}: route {host}: {reason}", service.name()))
        })
    }

    fn check_route(&mut self, route: &HttpRoute) -> Result<(), String> {
        let Some((source, cluster)) = route.certificate.as_ref().zip(self.view.cluster()) else {
            return Ok(());
        };
        match source.issuer() {
            CertificateIssuer::Auto | CertificateIssuer::Cluster => Ok(()),
            CertificateIssuer::Acme => {
                acme_obstacle(cluster, &route.host).map_or(Ok(()), |reason| Err(reason.into()))
            }
            CertificateIssuer::Secret => {
                let secrets = SecretPair::find(self.view, source)?;
                let origin = secrets.origin();
                if !self.loaded.contains_key(&origin) {
                    if self.loaded.len() >= MAX_LOADED {
                        return Err(format!(
                            "one request can add at most {MAX_LOADED} certificates"
                        ));
                    }
                    self.loaded.insert(origin.clone(), secrets.load()?);
                }
                secrets.check(&self.loaded[&origin], &route.host, self.now)
            }
        }
    }
}
