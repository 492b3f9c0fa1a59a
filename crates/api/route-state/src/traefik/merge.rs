//! Combination of the routers of a service into routes that do not conflict and keep Traefik's
//! precedence.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use swarm_api::ingress::route::MAX_ROUTES_PER_SERVICE;
use swarm_api::{BackendProtocol, HttpRoute, RouteScheme};
use swarm_spec::route::{self, RouteError, RouteIndex, host_matches};

/// Maximum number of candidates, which bounds the quadratic work of merging.
const MAX_CANDIDATES: usize = 4 * MAX_ROUTES_PER_SERVICE;

/// The reason that the routers of a service cannot be combined.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    #[error("they expand to more than {MAX_ROUTES_PER_SERVICE} routes")]
    TooManyRoutes,
    #[error(transparent)]
    Invalid(#[from] RouteError),
}

/// The listeners on which a route is served.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    pub http: bool,
    pub https: bool,
}

impl Ports {
    pub const NONE: Self = Self { http: false, https: false };
    pub const BOTH: Self = Self { http: true, https: true };

    pub fn union(self, other: Self) -> Self {
        Self { http: self.http || other.http, https: self.https || other.https }
    }
}

/// A canonical route whose scheme is not decided yet.
#[derive(Clone)]
pub struct Candidate {
    pub route: HttpRoute,
    pub ports: Ports,
    /// Whether the hosts of a disabled route are unknown. It then applies to the hosts of the other
    /// routes.
    pub is_unbound: bool,
    /// Whether the route is disabled, but only stands for the redirect from HTTP to HTTPS.
    pub is_placeholder: bool,
}

/// Returns the routes of a service. Fails if they exceed a limit.
pub fn merge(
    mut candidates: Vec<Candidate>,
    warnings: &mut BTreeSet<String>,
) -> Result<Vec<HttpRoute>, MergeError> {
    // If no real route is served over HTTP, the proxy redirects to HTTPS without placeholders.
    if candidates.iter().all(|candidate| candidate.is_placeholder || !candidate.ports.http) {
        candidates.retain(|candidate| !candidate.is_placeholder);
    }

    let candidates = remove_shadowed(bind_hosts(candidates)?, warnings);
    let mut routes: Vec<_> =
        candidates.iter().map(|candidate| with_scheme(candidate, &candidates)).collect();
    route::canonicalize_all(&mut routes)?;
    Ok(routes)
}

/// Copies each route with a wildcard or without a host to the hosts on which it outranks another
/// route. Traefik compares the priorities of all routers, but the proxy prefers the more specific
/// host.
fn bind_hosts(mut candidates: Vec<Candidate>) -> Result<Vec<Candidate>, MergeError> {
    let mut lowest_priorities: BTreeMap<String, i32> = BTreeMap::new();
    for Candidate { route, .. } in candidates.iter().filter(|candidate| !candidate.is_unbound) {
        let lowest = lowest_priorities.entry(route.host.clone()).or_insert(route.priority);
        *lowest = route.priority.min(*lowest);
    }

    let mut copies = Vec::new();
    for candidate in candidates.iter().filter(|candidate| !is_passthrough(&candidate.route)) {
        let route = &candidate.route;
        for (host, lowest) in &lowest_priorities {
            let is_other = *host != route.host || candidate.is_unbound;
            if is_other && host_matches(&route.host, host) && route.priority >= *lowest {
                let route = HttpRoute { host: host.clone(), ..route.clone() };
                copies.push(Candidate { route, is_unbound: false, ..*candidate });
            }
        }
        if candidates.len() + copies.len() > MAX_CANDIDATES {
            return Err(MergeError::TooManyRoutes);
        }
    }

    candidates.retain(|candidate| !candidate.is_unbound);
    candidates.append(&mut copies);
    Ok(candidates)
}

/// Gives each match on each port to the route that Traefik would select. Among equals, a
/// restriction wins.
fn remove_shadowed(
    mut candidates: Vec<Candidate>,
    warnings: &mut BTreeSet<String>,
) -> Vec<Candidate> {
    candidates.sort_by_key(|Candidate { route, .. }| {
        Reverse((is_passthrough(route), route.priority, route.restricts_clients()))
    });

    let mut kept: Vec<Candidate> = Vec::new();
    for mut candidate in candidates {
        for other in &kept {
            if other.route.has_same_match(&candidate.route) && !is_passthrough(&other.route) {
                candidate.ports.http &= !other.ports.http;
                candidate.ports.https &= !other.ports.https;
            } else if is_passthrough(&other.route)
                && candidate.ports.https
                && let Some(reason) = RouteIndex::incompatibility(&other.route, &candidate.route)
            {
                let name = candidate.route.name();
                warnings.insert(format!("route {name} is not served over HTTPS: {reason}"));
                candidate.ports.https = false;
            }
        }
        if candidate.ports.http || candidate.ports.https {
            kept.push(candidate);
        }
    }
    kept
}

fn with_scheme(candidate: &Candidate, all: &[Candidate]) -> HttpRoute {
    let mut route = candidate.route.clone();

    // Traefik's static configuration usually redirects HTTP to HTTPS. Assume so unless a router
    // serves the host over HTTP, and always if the request would otherwise bypass a restriction.
    let mut http_routes = all.iter().filter(|other| other.ports.http).map(|other| &other.route);
    let is_served_over_http = if route.restricts_clients() {
        http_routes.any(|other| other.has_same_match(&route))
    } else {
        http_routes.any(|other| other.host == route.host)
    };

    route.set_scheme(match (candidate.ports.http, candidate.ports.https) {
        (true, true) => RouteScheme::Both,
        (true, false) => RouteScheme::Http,
        (false, _) if is_served_over_http => RouteScheme::Https,
        (false, _) => RouteScheme::Redirect,
    });
    route
}

fn is_passthrough(route: &HttpRoute) -> bool {
    route.protocol() == BackendProtocol::TlsPassthrough
}
