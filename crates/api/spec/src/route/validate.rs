//! Defaults, canonical form and validation of routes.

use std::collections::BTreeMap;

use prost::Message;
use swarm_api::REDACTED;
use swarm_api::{
    BackendProtocol, CertificateIssuer, HttpMiddleware, HttpRoute, PathMatch, RouteCertificate,
    RouteScheme, ServiceSpec, name,
};

use super::{
    DEFAULT_PORT, MAX_ROUTE_BYTES_PER_SERVICE, MAX_ROUTES_PER_SERVICE, RouteError, RouteIndex,
    canonical_host, canonical_path, credentials,
};

/// Maximum number of headers that a route matches, as in Gateway API.
pub(super) const MAX_HEADER_MATCHES: usize = 16;
const MAX_HEADER_NAME_LEN: usize = 256;
const MAX_HEADER_VALUE_LEN: usize = 4096;
/// A well-formed password hash.
const PLACEHOLDER_HASH: &str = "{SHA}AAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// Applies the defaults to a route, converts it to its canonical form and validates it.
pub fn canonicalize(route: &mut HttpRoute) -> Result<(), RouteError> {
    let is_known = PathMatch::try_from(route.path_match).is_ok()
        && BackendProtocol::try_from(route.protocol).is_ok()
        && RouteScheme::try_from(route.scheme).is_ok()
        && route.certificate.iter().all(|c| CertificateIssuer::try_from(c.issuer).is_ok());
    if !is_known {
        return Err(RouteError::UnknownEnumValue);
    }

    route.host = canonical_host(&route.host)?;
    route.path = canonical_path(&route.path, route.path_match())?;
    if route.path == "/" && route.path_match() == PathMatch::StringPrefix {
        route.set_path_match(PathMatch::Prefix);
    }

    route.headers = canonical_headers(&route.headers)?;
    match route.port {
        0 => route.port = DEFAULT_PORT,
        1..=65535 => {}
        port => return Err(invalid_port(&port.to_string())),
    }

    route.certificate.take_if(|certificate| *certificate == RouteCertificate::default());
    route.certificate.iter_mut().try_for_each(canonicalize_certificate)?;
    if route.certificate.is_some() && route.scheme() == RouteScheme::Http {
        return Err(RouteError::CertificateWithoutHttps);
    }

    route.middleware.take_if(|middleware| *middleware == HttpMiddleware::default());
    route.middleware.iter().try_for_each(check_middleware)?;
    if route.sign_in().is_some() {
        check_site(route)?;
    }

    for secret in route.secret_names() {
        name::validate_secret_or_config(secret).map_err(RouteError::SecretName)?;
    }

    match route.protocol() {
        BackendProtocol::TlsPassthrough => check_passthrough(route),
        BackendProtocol::Http | BackendProtocol::Https | BackendProtocol::H2c => Ok(()),
    }
}

/// Checks that the tickets of a route with sign-in reach only the proxy. With a route for every host,
/// the managers would send a ticket to any domain that a link names.
fn check_site(route: &HttpRoute) -> Result<(), RouteError> {
    if route.host.is_empty() {
        return Err(RouteError::SignInWithoutHost);
    }
    match route.scheme() {
        RouteScheme::Redirect | RouteScheme::Https => Ok(()),
        RouteScheme::Both | RouteScheme::Http => Err(RouteError::SignInWithoutHttps),
    }
}

/// Validates middleware whose password hashes may be redacted. The managers restore them later.
fn check_middleware(middleware: &HttpMiddleware) -> Result<(), RouteError> {
    let mut complete = middleware.clone();
    let users = complete.basic_auth.iter_mut().flat_map(|auth| &mut auth.users);
    for line in users.filter(|line| credentials::is_redacted(line)) {
        *line = line.replace(REDACTED, PLACEHOLDER_HASH);
    }
    super::middleware::validate(&complete).map_err(RouteError::Middleware)
}

pub(super) fn invalid_port(text: &str) -> RouteError {
    RouteError::invalid("port", text, "expected a container port from 1 to 65535")
}

/// Like [`canonicalize`] for the routes of a service, which must also be within the limits and must
/// not conflict.
pub fn canonicalize_all(routes: &mut [HttpRoute]) -> Result<(), RouteError> {
    if routes.len() > MAX_ROUTES_PER_SERVICE {
        return Err(RouteError::TooManyRoutes(routes.len()));
    }
    let bytes: usize = routes.iter().map(Message::encoded_len).sum();
    if bytes > MAX_ROUTE_BYTES_PER_SERVICE {
        return Err(RouteError::RoutesTooLarge(bytes));
    }

    for route in routes.iter_mut() {
        canonicalize(route).map_err(|error| {
            let mut name = route.name().escape_debug().to_string();
            swarm_api::text::sanitize::truncate_middle(&mut name, 120);
            RouteError::InRoute { name, error: Box::new(error) }
        })?;
    }

    for (index, route) in routes.iter().enumerate() {
        let mut earlier = routes[..index].iter();
        if let Some(reason) = earlier.find_map(|other| RouteIndex::incompatibility(route, other)) {
            return Err(RouteError::Conflict { name: route.name(), reason });
        }
    }
    Ok(())
}

/// Returns why the proxy cannot send requests to the tasks of a service, if it cannot.
pub fn unroutable_reason(spec: &ServiceSpec) -> Option<&'static str> {
    let is_attached = |name: &str| spec.networks().iter().any(|network| network.target == name);
    if spec.is_job() {
        Some("a job runs to completion; use replicated or global mode")
    } else if is_attached("host") {
        Some("tasks on network host cannot join the ingress network; use another network")
    } else if is_attached("none") {
        Some("tasks on network none cannot join the ingress network; use another network")
    } else {
        None
    }
}

fn canonical_headers(
    headers: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, RouteError> {
    if headers.len() > MAX_HEADER_MATCHES {
        return Err(RouteError::TooManyHeaders);
    }

    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    let mut canonical = BTreeMap::new();
    for (name, value) in headers {
        let invalid = |reason: &str| Err(RouteError::invalid("header", name, reason));
        let value = value.trim();
        if !(1..=MAX_HEADER_NAME_LEN).contains(&name.len()) || !name.bytes().all(is_token) {
            return invalid("expected a header name such as X-Version");
        }
        if name.eq_ignore_ascii_case("host") {
            return invalid("set the host of the route instead");
        }
        if !(1..=MAX_HEADER_VALUE_LEN).contains(&value.len()) || value.contains(char::is_control) {
            return invalid("the value must have 1 to 4096 bytes and no control characters");
        }
        if canonical.insert(name.to_ascii_lowercase(), value.to_owned()).is_some() {
            return invalid("specified more than once");
        }
    }
    Ok(canonical)
}

fn canonicalize_certificate(certificate: &mut RouteCertificate) -> Result<(), RouteError> {
    let has_secret = !certificate.secret.is_empty();
    let has_key = !certificate.key_secret.is_empty();
    match certificate.issuer() {
        CertificateIssuer::Auto | CertificateIssuer::Secret if has_secret => {
            certificate.set_issuer(CertificateIssuer::Secret);
            Ok(())
        }
        CertificateIssuer::Auto | CertificateIssuer::Secret => {
            Err(RouteError::MissingCertificateSecret)
        }
        _ if has_secret || has_key => Err(RouteError::IssuerAndSecret),
        _ => Ok(()),
    }
}

/// Rejects the settings that require the proxy to read the request.
fn check_passthrough(route: &HttpRoute) -> Result<(), RouteError> {
    if route.host.is_empty() || route.host.parse::<std::net::IpAddr>().is_ok() {
        return Err(RouteError::Passthrough(
            "requires a DNS name as its host, because it is selected by SNI",
        ));
    }
    if route.path != "/" || route.path_match() != PathMatch::Prefix || !route.headers.is_empty() {
        return Err(RouteError::Passthrough(
            "cannot match a path or headers, because the requests are encrypted",
        ));
    }
    if !matches!(route.scheme(), RouteScheme::Redirect | RouteScheme::Https) {
        return Err(RouteError::Passthrough(
            "cannot be served over HTTP: use the scheme redirect or https",
        ));
    }
    if route.certificate.is_some() {
        return Err(RouteError::Passthrough(
            "cannot have a certificate, because the task provides it",
        ));
    }

    let Some(middleware) = &route.middleware else { return Ok(()) };
    let HttpMiddleware { allow, idle_timeout, disabled_reason, .. } = middleware.clone();
    let supported = HttpMiddleware { allow, idle_timeout, disabled_reason, ..Default::default() };
    if *middleware != supported {
        return Err(RouteError::Passthrough(
            "supports only an allow list and an idle timeout: the requests are encrypted",
        ));
    }
    Ok(())
}
