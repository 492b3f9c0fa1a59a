//! Validation of the middleware of a route. The managers and the proxy use the same parsers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use regex::bytes::{Regex, RegexBuilder};
use swarm_api::{
    HttpBasicAuth, HttpForwardAuth, HttpMiddleware, HttpRateLimit, HttpRedirect, HttpSignIn,
};

use super::htpasswd;

#[cfg(test)]
mod tests;

/// Period of a rate limit that does not specify one.
pub const DEFAULT_RATE_PERIOD: Duration = Duration::from_secs(1);
/// Maximum size of a maintenance page.
pub const MAX_PAGE_BYTES: usize = 64 << 10;
const MAX_NETWORKS: usize = 256;
const MAX_REDIRECTS: usize = 16;
const MAX_PREFIXES: usize = 16;
const MAX_HEADERS: usize = 64;
/// Applies to the groups and to the users of sign-in.
const MAX_PEOPLE: usize = 256;
const MAX_NAME_BYTES: usize = 128;
const MAX_VALUE_BYTES: usize = 8 << 10;
/// Applies to patterns, URLs, paths and realms.
const MAX_TEXT_BYTES: usize = 1024;
/// Applies to a compiled pattern and to its cache. It also bounds the matching time per byte of the
/// URL.
const MAX_REGEX_BYTES: usize = 64 << 10;
/// Number of valid patterns that each thread remembers.
const MAX_CACHED_PATTERNS: usize = 256;
const MAX_DURATION: Duration = Duration::from_secs(24 * 60 * 60);

/// Headers that control the connection or the framing of a message. Changing them would allow
/// request smuggling.
const PROTECTED_HEADERS: [&str; 10] = [
    "connection",
    "content-encoding",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Error returned for invalid middleware.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct InvalidMiddleware {
    /// Name of the field of [`HttpMiddleware`].
    pub field: &'static str,
    /// Description of the problem and of the allowed values.
    pub reason: String,
}

/// An invalid value in a field of [`HttpMiddleware`]. A `subject` is a phrase such as `the realm`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    #[error("at most {limit} entries are allowed")]
    TooManyEntries { limit: usize },
    #[error("{subject} has {bytes} bytes, but at most {limit} are allowed")]
    TooLarge { subject: String, bytes: usize, limit: usize },
    #[error("{subject} must be greater than 0 and at most 24h")]
    Duration { subject: &'static str },
    #[error("invalid name {0:?}: expected letters, digits and hyphens")]
    Token(String),
    #[error("invalid network {0:?}: expected an IP address or a range such as 10.0.0.0/8")]
    Network(String),
    #[error("the number of requests must be at least 1")]
    NoRequests,

    #[error("invalid pattern {pattern:?}: {cause}")]
    Pattern { pattern: String, cause: String },
    #[error(
        "invalid location {0:?}: expected a URL or an absolute path, with percent-encoding for \
         spaces and non-ASCII characters"
    )]
    Location(String),
    #[error(
        "invalid prefix {0:?}: expected a path such as /api, without percent-encoding and without \
         empty, . or .. segments"
    )]
    Prefix(String),

    #[error("specify either a secret or users")]
    UserSource,
    #[error(transparent)]
    Users(#[from] htpasswd::InvalidUsers),
    #[error("the realm must not contain quotes, backslashes or control characters")]
    Realm,
    #[error("invalid address: expected a URL without credentials, such as http://auth:9091/verify")]
    AuthAddress,
    #[error("the managers set the service ID and port; specify only the address")]
    AuthTargetSet,
    #[error("authentication cannot set the Host header")]
    AuthSetsHost,
    #[error("invalid user or group {0:?}: expected a name without control characters")]
    PersonName(String),

    #[error("at most {MAX_HEADERS} headers are allowed")]
    TooManyHeaders,
    #[error("header {0} controls the transfer and cannot be changed")]
    ProtectedHeader(String),
    #[error("the value of {0} must not contain control characters")]
    HeaderValue(String),
    #[error("the Host header cannot be removed")]
    HostRemoved,
    #[error("header {0} is specified more than once")]
    DuplicateHeader(String),
}

type Result<T, E = InvalidValue> = std::result::Result<T, E>;

/// The parts of [`HttpForwardAuth::address`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AuthAddress<'a> {
    /// Whether the scheme is `https`.
    pub is_https: bool,
    /// Host and optional port.
    pub authority: &'a str,
    /// Service name or host of a route.
    pub host: &'a str,
    /// Port, if the URL has one.
    pub port: Option<u16>,
    /// Path and query. Empty, or starts with `/` or `?`.
    pub target: &'a str,
}

/// Checks the middleware of a route in a service spec.
pub fn validate(middleware: &HttpMiddleware) -> Result<(), InvalidMiddleware> {
    let HttpMiddleware {
        allow,
        rate_limit,
        maintenance,
        redirects,
        basic_auth,
        forward_auth,
        strip_prefixes,
        ..
    } = middleware;
    let page_bytes = maintenance.as_ref().map_or(0, |maintenance| maintenance.page.len());
    let reason_bytes = middleware.disabled_reason.len();

    let results = [
        ("allow", check_each(allow, MAX_NETWORKS, |text| parse_network(text).map(drop))),
        ("rate_limit", rate_limit.iter().try_for_each(check_rate_limit)),
        ("maintenance", check_size("the page", page_bytes, MAX_PAGE_BYTES)),
        ("redirects", check_each(redirects, MAX_REDIRECTS, check_redirect)),
        ("sign_in", middleware.sign_in.iter().try_for_each(check_sign_in)),
        ("basic_auth", basic_auth.iter().try_for_each(check_basic_auth)),
        ("forward_auth", forward_auth.iter().try_for_each(check_forward_auth)),
        ("strip_prefixes", check_each(strip_prefixes, MAX_PREFIXES, |text| check_prefix(text))),
        ("add_prefix", check_unless_empty(&middleware.add_prefix, check_prefix)),
        ("request_headers", check_headers(&middleware.request_headers)),
        ("response_headers", check_headers(&middleware.response_headers)),
        ("response_timeout", check_duration("the timeout", middleware.response_timeout)),
        ("idle_timeout", check_duration("the timeout", middleware.idle_timeout)),
        ("sticky_cookie", check_unless_empty(&middleware.sticky_cookie, check_token)),
        ("disabled_reason", check_size("the reason", reason_bytes, MAX_VALUE_BYTES)),
    ];
    for (field, result) in results {
        result.map_err(|error| InvalidMiddleware { field, reason: error.to_string() })?;
    }
    Ok(())
}

/// Parses a network in CIDR notation or a single address.
pub fn parse_network(text: &str) -> Result<IpNet> {
    match text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)) {
        Ok(network) => Ok(network.trunc()),
        Err(_) => Err(InvalidValue::Network(text.to_owned())),
    }
}

/// Compiles the pattern of a redirect. Character classes are ASCII, as in Go.
pub fn compile_pattern(pattern: &str) -> Result<Regex> {
    check_size("the pattern", pattern.len(), MAX_TEXT_BYTES)?;

    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES);
    builder.build().map_err(|error| {
        // A syntax error has several lines, of which the last is the cause.
        let text = error.to_string();
        let cause = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
        InvalidValue::Pattern { pattern: pattern.to_owned(), cause: cause.to_owned() }
    })
}

/// Parses the address of forward authentication.
pub fn parse_auth_address(address: &str) -> Result<AuthAddress<'_>> {
    split_address(address).ok_or(InvalidValue::AuthAddress)
}

fn split_address(address: &str) -> Option<AuthAddress<'_>> {
    let (scheme, rest) = address.split_once("://")?;
    let (authority, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (host, port) = match authority.split_once(':') {
        Some((host, port)) => (host, Some(port.parse().ok().filter(|port: &u16| *port != 0)?)),
        None => (authority, None),
    };

    let is_valid = matches!(scheme, "http" | "https")
        && address.len() <= MAX_TEXT_BYTES
        && !host.is_empty()
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        && target.bytes().all(|byte| is_path_byte(byte) || b"?%".contains(&byte));
    is_valid.then_some(AuthAddress { is_https: scheme == "https", authority, host, port, target })
}

/// Checks that middleware may set or remove the header `name`.
pub fn check_header_name(name: &str) -> Result<()> {
    check_token(name)?;
    if PROTECTED_HEADERS.iter().any(|protected| protected.eq_ignore_ascii_case(name)) {
        return Err(InvalidValue::ProtectedHeader(name.to_owned()));
    }
    Ok(())
}

fn check_each<T>(items: &[T], limit: usize, check: impl Fn(&T) -> Result<()>) -> Result<()> {
    if items.len() > limit {
        return Err(InvalidValue::TooManyEntries { limit });
    }
    items.iter().try_for_each(check)
}

fn check_unless_empty(text: &str, check: fn(&str) -> Result<()>) -> Result<()> {
    if text.is_empty() { Ok(()) } else { check(text) }
}

fn check_size(subject: &str, bytes: usize, limit: usize) -> Result<()> {
    if bytes > limit {
        return Err(InvalidValue::TooLarge { subject: subject.to_owned(), bytes, limit });
    }
    Ok(())
}

fn check_duration(subject: &'static str, duration: Option<prost_types::Duration>) -> Result<()> {
    match duration.map(Duration::try_from) {
        None => Ok(()),
        Some(Ok(duration)) if !duration.is_zero() && duration <= MAX_DURATION => Ok(()),
        Some(_) => Err(InvalidValue::Duration { subject }),
    }
}

fn check_rate_limit(limit: &HttpRateLimit) -> Result<()> {
    if limit.requests == 0 {
        return Err(InvalidValue::NoRequests);
    }
    check_duration("the period", limit.period)
}

fn check_redirect(redirect: &HttpRedirect) -> Result<()> {
    let location = &redirect.location;
    check_size("the location", location.len(), MAX_TEXT_BYTES)?;

    let has_pattern = !redirect.pattern.is_empty();
    let is_url = location
        .split_once("://")
        .is_some_and(|(_, rest)| !rest.is_empty() && !rest.starts_with(['/', '?', '#']));
    // A group of the pattern may supply the scheme and host.
    let uses_groups = has_pattern && location.contains('$');
    let is_complete = is_url || location.starts_with('/') || uses_groups;
    if !is_complete || !location.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(InvalidValue::Location(location.clone()));
    }

    if has_pattern {
        check_pattern(&redirect.pattern)?;
    }
    Ok(())
}

/// Caches the result, because the pattern of one Traefik label is validated for every route that
/// uses it, in any service.
fn check_pattern(pattern: &str) -> Result<()> {
    thread_local! {
        static VALID: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
    }
    VALID.with_borrow_mut(|valid| {
        if !valid.contains(pattern) {
            compile_pattern(pattern)?;
            if valid.len() >= MAX_CACHED_PATTERNS {
                valid.clear();
            }
            valid.insert(pattern.to_owned());
        }
        Ok(())
    })
}

fn check_sign_in(HttpSignIn { groups, users }: &HttpSignIn) -> Result<()> {
    check_each(groups, MAX_PEOPLE, |name| check_person_name(name))?;
    check_each(users, MAX_PEOPLE, |name| check_person_name(name))
}

fn check_person_name(name: &str) -> Result<()> {
    check_size("the name", name.len(), MAX_TEXT_BYTES)?;
    if name.is_empty() || name.contains(char::is_control) {
        return Err(InvalidValue::PersonName(name.to_owned()));
    }
    Ok(())
}

fn check_basic_auth(auth: &HttpBasicAuth) -> Result<()> {
    if auth.secret.is_empty() == auth.users.is_empty() {
        return Err(InvalidValue::UserSource);
    }
    if !auth.users.is_empty() {
        htpasswd::parse(auth.users.iter().map(String::as_str))?;
    }

    check_size("the realm", auth.realm.len(), MAX_TEXT_BYTES)?;
    if auth.realm.contains(|c: char| c.is_control() || c == '"' || c == '\\') {
        return Err(InvalidValue::Realm);
    }
    check_unless_empty(&auth.user_header, check_identity_header)
}

fn check_forward_auth(auth: &HttpForwardAuth) -> Result<()> {
    parse_auth_address(&auth.address)?;
    if !auth.service_id.is_empty() || auth.port != 0 {
        return Err(InvalidValue::AuthTargetSet);
    }
    check_each(&auth.response_headers, MAX_HEADERS, |name| check_identity_header(name))
}

/// Checks the name of a header that authentication removes from every request.
fn check_identity_header(name: &str) -> Result<()> {
    if name.eq_ignore_ascii_case("host") {
        return Err(InvalidValue::AuthSetsHost);
    }
    check_header_name(name)
}

/// Accepts only normalized paths, because requests are compared and forwarded in that form.
fn check_prefix(prefix: &str) -> Result<()> {
    check_size("the prefix", prefix.len(), MAX_TEXT_BYTES)?;
    let is_valid = prefix.starts_with('/')
        && prefix.bytes().all(is_path_byte)
        && !prefix.contains("//")
        && !prefix.split('/').any(|segment| matches!(segment, "." | ".."));
    if !is_valid {
        return Err(InvalidValue::Prefix(prefix.to_owned()));
    }
    Ok(())
}

fn check_headers(headers: &BTreeMap<String, String>) -> Result<()> {
    if headers.len() > MAX_HEADERS {
        return Err(InvalidValue::TooManyHeaders);
    }

    let mut names = BTreeSet::new();
    for (name, value) in headers {
        check_header_name(name)?;
        check_size(&format!("the value of {name}"), value.len(), MAX_VALUE_BYTES)?;
        if value.contains(|c: char| c.is_control() && c != '\t') {
            return Err(InvalidValue::HeaderValue(name.clone()));
        }
        if name.eq_ignore_ascii_case("host") && value.is_empty() {
            return Err(InvalidValue::HostRemoved);
        }
        if !names.insert(name.to_ascii_lowercase()) {
            return Err(InvalidValue::DuplicateHeader(name.clone()));
        }
    }
    Ok(())
}

/// Checks a header or cookie name (RFC 9110, section 5.6.2).
fn check_token(name: &str) -> Result<()> {
    check_size("the name", name.len(), MAX_NAME_BYTES)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_allowed) {
        return Err(InvalidValue::Token(name.to_owned()));
    }
    Ok(())
}

/// Returns whether a path may contain `byte` without percent-encoding (RFC 3986, section 3.3).
fn is_path_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"/-._~!$&'()*+,;=:@".contains(&byte)
}
