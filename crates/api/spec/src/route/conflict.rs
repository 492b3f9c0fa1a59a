//! Conflicts between the routes of different services. A host belongs to one stack, and the
//! services outside stacks count as one more stack. Routes without a host belong to no stack.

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

    /// Returns the first conflict between `route`, if `service` had it, and a route of another
    /// service.
    pub fn find_route_conflict(
        &self,
        service: &'a Service,
        route: &'a HttpRoute,
    ) -> Option<Conflict<'a>> {
        let host = route.host.as_str();
        for (other_service, other_route) in self.overlapping(host) {
            if other_service.id == service.id {
                continue;
            }

            let owner = stack_of(other_service);
            let reason = if host.is_empty() || owner == stack_of(service) {
                let Some(reason) = Self::incompatibility(route, other_route) else { continue };
                reason.to_owned()
            } else if owner.is_empty() {
                format!("host {} belongs to the services outside stacks", other_route.host)
            } else {
                format!("host {} belongs to stack {owner}", other_route.host)
            };
            return Some(Conflict {
                route: (service, route),
                other: (other_service, other_route),
                reason,
            });
        }
        None
    }

    /// Returns the routes for `host`, for the names below it if it is a wildcard, and for the
    /// wildcards above it.
    fn overlapping(&self, host: &str) -> impl Iterator<Item = Entry<'a>> {
        let same = self.by_host.get(host);
        let below = host.strip_prefix("*.").and_then(|domain| self.by_domain.get(domain));
        let above = parent_domains(host)
            .filter_map(|domain| self.by_host.get(format!("*.{domain}").as_str()));
        same.into_iter().chain(below).chain(above).flatten().copied()
    }

    /// Returns why two canonical routes cannot both be served, even for the same stack.
    pub fn incompatibility(a: &HttpRoute, b: &HttpRoute) -> Option<&'static str> {
        if a.host != b.host {
            return None;
        }

        let share_https = a.uses_https_port() && b.uses_https_port();
        let has_passthrough =
            [a.protocol(), b.protocol()].contains(&BackendProtocol::TlsPassthrough);
        let certificates = a.certificate.as_ref().zip(b.certificate.as_ref());
        if a.matches_same_requests(b) && has_passthrough && !share_https {
            Some(
                "both match the same requests, because the passthrough route redirects HTTP to \
                 HTTPS: add scheme=https to it",
            )
        } else if a.matches_same_requests(b) {
            Some("both match the same requests")
        } else if share_https && has_passthrough {
            Some("a TLS passthrough route receives all HTTPS connections for its host")
        } else if certificates.is_some_and(|(a, b)| a != b) {
            Some("they select different certificates for the same host")
        } else {
            None
        }
    }
}
