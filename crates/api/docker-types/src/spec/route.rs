//! JSON of HTTP routes, which are an extension of the service spec.

use swarm_api::{self as api, BackendProtocol, CertificateIssuer, PathMatch, RouteScheme};

use crate::wire::name::{Name, names};
use crate::wire::value::{Nanos, Sensitive};
use crate::wire::{StringMap, objects};

names! {
    PathMatch { Prefix => "prefix", Exact => "exact", StringPrefix => "string-prefix" }
    BackendProtocol { Http => "http", Https => "https", H2c => "h2c", TlsPassthrough => "tls-passthrough" }
    RouteScheme { Redirect => "redirect", Both => "both", Http => "http", Https => "https" }
    CertificateIssuer { Auto => "auto", Acme => "acme", Cluster => "cluster", Secret => "secret" }
}

objects! {
    /// A rule that sends matching requests to the tasks.
    pub struct Route mirrors api::HttpRoute {
        host: String,
        path: String,
        path_match: Name<PathMatch>,
        headers: StringMap [omitempty],
        port: u32,
        protocol: Name<BackendProtocol>,
        scheme: Name<RouteScheme>,
        certificate: Option<RouteCertificate> [omitempty],
        middleware: Option<Middleware> [omitempty],
        priority: i32 [omitempty],
    }

    /// The source of a route's certificate.
    pub struct RouteCertificate mirrors api::RouteCertificate {
        issuer: Name<CertificateIssuer>,
        secret: String [omitempty],
        key_secret: String [omitempty],
    }

    /// The request processing of a route.
    pub struct Middleware mirrors api::HttpMiddleware {
        allow: Vec<String> [omitempty],
        rate_limit: Option<RateLimit> [omitempty],
        maintenance: Option<Maintenance> [omitempty],
        redirects: Vec<Redirect> [omitempty],
        basic_auth: Option<BasicAuth> [omitempty],
        forward_auth: Option<ForwardAuth> [omitempty],
        strip_prefixes: Vec<String> [omitempty],
        add_prefix: String [omitempty],
        request_headers: StringMap [omitempty],
        response_headers: StringMap [omitempty],
        compress: bool [omitempty],
        max_body_bytes: u64 [omitempty],
        response_timeout: Option<Nanos> [omitempty],
        idle_timeout: Option<Nanos> [omitempty],
        sticky_cookie: String [omitempty],
        disabled_reason: String [omitempty],
        keep_slashes: bool [omitempty],
        sign_in: Option<SignIn> [omitempty],
    }

    /// The people whom a route admits.
    pub struct SignIn mirrors api::HttpSignIn {
        groups: Vec<String> [omitempty],
        users: Vec<String> [omitempty],
    }

    /// The rate limit per client and node.
    pub struct RateLimit mirrors api::HttpRateLimit {
        requests: u32,
        period: Option<Nanos> [omitempty],
        burst: u32 [omitempty],
    }

    /// The response of a route in maintenance.
    pub struct Maintenance mirrors api::HttpMaintenance {
        page: String [omitempty],
    }

    /// A redirect.
    pub struct Redirect mirrors api::HttpRedirect {
        pattern: String [omitempty],
        location: String,
        permanent: bool [omitempty],
    }

    /// The users of basic authentication.
    pub struct BasicAuth mirrors api::HttpBasicAuth {
        secret: String [omitempty],
        users: Vec<Sensitive> [omitempty],
        realm: String [omitempty],
        remove_header: bool [omitempty],
        user_header: String [omitempty],
    }

    /// The service that authorizes requests. The managers reject a spec that sets `ServiceID` or
    /// `Port`.
    pub struct ForwardAuth mirrors api::HttpForwardAuth {
        address: String,
        response_headers: Vec<String> [omitempty],
        service_id: String as "ServiceID" [omitempty],
        port: u32 [omitempty],
    }
}
