//! Conflicts between the routes of different services. A host belongs to one stack, and the services outside stacks count as
//! one more stack. Routes without a host belong to no stack.

use std::collections::HashMap;
use std::fmt;

use swarm_api::stack::stack_of;
use swarm_api::{BackendProtocol, HttpRoute, Service};

use super::effective_routes;
use super::host::parent_domains;

type Entry<'a> = (&'a Service, &'a HttpRoute);

/// The effective routes of many services, indexed by host.
#[derive(Default)]
pub struct RouteIndex<'a> {
    by_host: HashMap<&'a str, Vec<Entry<'a>>>,
    /// For each domain, the routes whose hosts are below it.
    by_domain: HashMap<&'a str, Vec<Entry<'a>>>,
}

/// Two routes that cannot both be served.
#[derive(Debug)]
pub struct Conflict<'a> {
    /// The route that was checked, and its service.
    pub route: Entry<'a>,
    /// The indexed route, and its service.
    pub other: Entry<'a>,
    reason: String,
}

impl fmt::Display for Conflict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [route, other] = [self.route, self.other].map(|(service, route)| {
            format!("route {} of service {}", route.name(), service.spec_name())
        });
        write!(f, "{route} conflicts with {other}: {}", self.reason)
    }
}

impl std::error::Error for Conflict<'_> {}

impl<'a> RouteIndex<'a> {
    /// Indexes the routes of `services`.
    pub fn new(services: impl Iterator<Item = &'a Service>) -> Self {
        let mut index = Self::default();
        for service in services {
            for route in effective_routes(service) {
                index.by_host.entry(route.host.as_str()).or_default().push((service, route));
                for domain in parent_domains(&route.host) {
                    index.by_domain.entry(domain).or_default().push((service, route));
                }
            }
        }
        index
    }

    /// Returns the first conflict between a route of `service` and a route of another service.
    pub fn find_conflict(&self, service: &'a Service) -> Option<Conflict<'a>> {
        effective_routes(service).iter().find_map(|route| self.find_route_conflict(service, route))
    }

    /// Returns the first conflict between `route`, if `service` had it, and a route of another service.
    pub fn find_route_conflict(
        &self,
        service: &'a Service,
        route: &'a HttpRoute,
    ) -> Option<Conflict<'a>> {
        let host = route.host.as_str();
        let wildcards = parent_domains(host).map(|d| self.by_host.get(format!("*.{d}").as_str()));
        let below = host.strip_prefix("*.").and_then(|domain| self.by_domain.get(domain));
        let overlapping = [self.by_host.get(host), below].into_iter().chain(wildcards);
        let mut others = overlapping.flatten().flatten().filter(|(s, _)| s.id != service.id);
        others.find_map(|&other| {
            let reason = match stack_of(other.0) {
                owner if host.is_empty() || owner == stack_of(service) => {
                    Self::incompatibility(route, other.1)?.to_owned()
                }
                "" => format!("host {} belongs to the services outside stacks", other.1.host),
                owner => format!("host {} belongs to stack {owner}", other.1.host),
            };
            Some(Conflict { route: (service, route), other, reason })
        })
    }

    /// Returns why two canonical routes cannot both be served, even for the same stack.
    pub fn incompatibility(a: &HttpRoute, b: &HttpRoute) -> Option<&'static str> {
        if a.host != b.host {
            return None;
        }
        let share_https = a.uses_https_port() && b.uses_https_port();
        let is_passthrough = |r: &HttpRoute| r.protocol() == BackendProtocol::TlsPassthrough;
        let certificates = a.certificate.as_ref().zip(b.certificate.as_ref());
        if a.matches_same_requests(b) {
            Some("both match the same requests")
        } else if share_https && (is_passthrough(a) || is_passthrough(b)) {
            Some("a TLS passthrough route receives all HTTPS connections for its host")
        } else if certificates.is_some_and(|(a, b)| a != b) {
            Some("they select different certificates for the same host")
        } else {
            None
        }
    }
}
