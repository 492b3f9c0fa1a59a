//! Classifies the fields of a route.

use std::net::IpAddr;

use swarm_api::{
    HttpBasicAuth, HttpForwardAuth, HttpMaintenance, HttpMiddleware, HttpRateLimit, HttpRedirect,
    HttpRoute, RouteCertificate,
};

use super::Grant;

/// Returns the grant that a canonical route needs, if any.
pub fn route_grant(route: &HttpRoute) -> Option<Grant> {
    // The host belongs to the route's stack, so the other criteria affect only that stack.
    let HttpRoute {
        host,
        path: _,
        path_match: _,
        headers: _,
        port: _,
        protocol: _,
        scheme: _,
        priority: _,
        certificate,
        middleware,
    } = route;

    // The managers check the access to secrets and to the target of forward authentication.
    if let Some(RouteCertificate { issuer: _, secret: _, key_secret: _ }) = certificate {}
    middleware.iter().for_each(allow_middleware);

    let scope = match host.strip_prefix("*.") {
        _ if host.is_empty() => "every host",
        _ if host.parse::<IpAddr>().is_ok() => "an IP address",
        Some(domain) if !domain.contains('.') => "a top-level domain",
        _ => return None,
    };
    // A grant does not extend to a higher precedence, which would take requests from the routes of
    // other stacks.
    Some(Grant::Setting(format!("route {}{} for {scope}", route.name(), route.match_options())))
}

/// Allows any middleware. The destructuring forces new fields to be classified.
fn allow_middleware(middleware: &HttpMiddleware) {
    let HttpMiddleware {
        allow: _,
        rate_limit,
        maintenance,
        redirects,
        basic_auth,
        forward_auth,
        strip_prefixes: _,
        add_prefix: _,
        request_headers: _,
        response_headers: _,
        compress: _,
        max_body_bytes: _,
        response_timeout: _,
        idle_timeout: _,
        sticky_cookie: _,
        disabled_reason: _,
        keep_slashes: _,
    } = middleware;

    if let Some(HttpRateLimit { requests: _, period: _, burst: _ }) = rate_limit {}
    if let Some(HttpMaintenance { page: _ }) = maintenance {}
    for HttpRedirect { pattern: _, location: _, permanent: _ } in redirects {}
    if let Some(auth) = basic_auth {
        let HttpBasicAuth { secret: _, users: _, realm: _, remove_header: _, user_header: _ } =
            auth;
    }
    if let Some(auth) = forward_auth {
        let HttpForwardAuth { address: _, response_headers: _, service_id: _, port: _ } = auth;
    }
}
