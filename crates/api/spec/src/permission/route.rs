//! Classifies the fields of a route.

use swarm_api::stack::policy::{Permission, PermissionKind};
use swarm_api::{
    HttpBasicAuth, HttpForwardAuth, HttpMaintenance, HttpMiddleware, HttpRateLimit, HttpRedirect,
    HttpRoute, HttpSignIn, RouteCertificate,
};

use super::Need;

/// Returns the permission that the host of a canonical route needs.
pub fn route_need(route: &HttpRoute) -> Need {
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

    if host.is_empty() {
        return Need::new(PermissionKind::CatchAllRoutes, "a route for every host");
    }
    Need::new(Permission::new(PermissionKind::Domain, host), format!("a route for {host}"))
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
        sign_in,
    } = middleware;

    if let Some(HttpRateLimit { requests: _, period: _, burst: _ }) = rate_limit {}
    if let Some(HttpSignIn { groups: _, users: _ }) = sign_in {}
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
