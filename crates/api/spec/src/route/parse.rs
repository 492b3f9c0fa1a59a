//! Parser of the short syntax (`shop.example.com/api:8080`) and the long syntax
//! (`host=shop.example.com,port=8080`).

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::text::{duration, size};
use swarm_api::{HttpMiddleware, HttpRedirect, HttpRoute, RouteScheme, time};

use super::validate::invalid_port;
use super::{
    DEFAULT_HTTPS_PORT, ISSUERS, PATH_MATCHES, PROTOCOLS, RouteError, SCHEMES, canonical_host,
    canonical_path, canonicalize,
};
use crate::mount;

const SYNTAX: &str = "expected [http://]HOST[/PATH][:PORT], such as shop.example.com/api:8080";
const PUBLIC_PORT: &str = "the port is the container port, not the public port: remove :443, or \
    remove https:// if the container listens on port 443";
const KEYS: &str = "expected host, path, path-match, header, port, protocol, scheme, priority, \
    certificate, certificate-secret, key-secret, allow, rate-limit, rate-limit-burst, \
    maintenance, redirect, redirect-pattern, redirect-permanent, sign-in, sign-in-group, \
    sign-in-user, basic-auth-secret, \
    basic-auth-user, basic-auth-realm, basic-auth-remove-header, basic-auth-user-header, \
    forward-auth, forward-auth-header, strip-prefix, add-prefix, keep-slashes, request-header, \
    response-header, compress, max-body, response-timeout, idle-timeout or sticky-cookie";
const REPEATABLE_KEYS: &str = "header allow redirect redirect-pattern redirect-permanent \
    sign-in-group sign-in-user basic-auth-user forward-auth-header strip-prefix request-header \
    response-header";
/// Keys that have an effect only with another key, and that key.
const DEPENDENT_KEYS: [(&str, &str); 2] =
    [("rate-limit-burst", "rate-limit"), ("forward-auth-header", "forward-auth")];
const FIELD_SYNTAX: &str = "expected KEY=VALUE; repeat the key for several values, or enclose \
    a field that contains a comma in double quotes";

/// Parses a `--route` value: comma-separated `key=value` fields, of which the first may be in the
/// short syntax instead.
pub fn parse(text: &str) -> Result<HttpRoute, RouteError> {
    let mut route = parse_fields(text)?;
    canonicalize(&mut route)?;
    Ok(route)
}

/// Like [`parse`], for a value that replaces `old`. The result has the options of `old` that the
/// value does not name, so that adding a certificate cannot remove a password.
pub fn amend(old: &HttpRoute, text: &str) -> Result<HttpRoute, RouteError> {
    let named = parse(text)?;

    let mut kept = HttpRoute {
        port: old.port,
        protocol: old.protocol,
        priority: old.priority,
        ..HttpRoute::default()
    };
    if named.certificate.is_none() && named.scheme() != RouteScheme::Http {
        kept.certificate.clone_from(&old.certificate);
    }
    kept.middleware.clone_from(&old.middleware);
    if let (Some(kept), Some(named)) = (&mut kept.middleware, &named.middleware) {
        clear_named_lists(kept, named);
    }

    let mut route = apply_fields(kept, text)?;
    canonicalize(&mut route)?;
    Ok(route)
}

/// Clears the repeatable options that `named` has. Appending to an `allow` list would admit the
/// clients that the new list leaves out.
fn clear_named_lists(kept: &mut HttpMiddleware, named: &HttpMiddleware) {
    fn clear_if_named<T: Default + PartialEq>(kept: &mut T, named: &T) {
        if *named != T::default() {
            *kept = T::default();
        }
    }

    clear_if_named(&mut kept.allow, &named.allow);
    clear_if_named(&mut kept.redirects, &named.redirects);
    clear_if_named(&mut kept.strip_prefixes, &named.strip_prefixes);
    clear_if_named(&mut kept.request_headers, &named.request_headers);
    clear_if_named(&mut kept.response_headers, &named.response_headers);
    if let (Some(kept), Some(named)) = (&mut kept.forward_auth, &named.forward_auth) {
        clear_if_named(&mut kept.response_headers, &named.response_headers);
    }
    if let (Some(kept), Some(named)) = (&mut kept.sign_in, &named.sign_in) {
        clear_if_named(&mut kept.groups, &named.groups);
        clear_if_named(&mut kept.users, &named.users);
        // On its own, `sign-in=true` selects the cluster's users instead of the lists.
        if named.groups.is_empty() && named.users.is_empty() {
            kept.clone_from(named);
        }
    }
    // A secret and a list of users are two forms of one option.
    if let (Some(kept), Some(_)) = (&mut kept.basic_auth, &named.basic_auth) {
        kept.secret.clear();
        kept.users.clear();
    }
}

/// Parses the short syntax, `[http://]HOST[/PATH][:PORT]`.
pub fn parse_short(text: &str) -> Result<HttpRoute, RouteError> {
    let mut route = split_short(text)?;
    canonicalize(&mut route)?;
    Ok(route)
}

/// Parses a value that selects existing routes, and returns their predicate. The host and path must
/// be equal. The other properties are compared only if the value sets them.
pub fn parse_selector(text: &str) -> Result<impl Fn(&HttpRoute) -> bool + use<>, RouteError> {
    let mut wanted = parse_fields(text)?;
    wanted.host = canonical_host(&wanted.host)?;
    canonical_path(&wanted.path, wanted.path_match())?;
    Ok(move |route: &HttpRoute| is_selected(route, &wanted))
}

fn is_selected(route: &HttpRoute, wanted: &HttpRoute) -> bool {
    // Zero means that the selector does not set the property.
    let choices = [
        (wanted.path_match, route.path_match),
        (wanted.protocol, route.protocol),
        (wanted.scheme, route.scheme),
        (wanted.priority, route.priority),
    ];

    route.host == wanted.host
        && canonical_path(&wanted.path, route.path_match()).is_ok_and(|path| path == route.path)
        && (wanted.port == 0 || wanted.port == route.port)
        && choices.iter().all(|(wanted, actual)| *wanted == 0 || wanted == actual)
        && wanted
            .headers
            .iter()
            .all(|(name, value)| route.headers.get(&name.to_ascii_lowercase()) == Some(value))
}

/// Parses `NAME:VALUE`.
pub fn parse_header(text: &str) -> Result<(String, String), RouteError> {
    let Some((name, value)) = text.split_once(':') else {
        return Err(RouteError::invalid("header", text, "expected NAME:VALUE"));
    };
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// Parses a number of requests per period, such as `100/s` or `20/5m`.
pub fn parse_rate(text: &str) -> Result<(u32, prost_types::Duration), RouteError> {
    let reason = "expected REQUESTS/PERIOD, such as 100/s or 20/5m";
    let invalid = || RouteError::invalid("rate limit", text, reason);

    let (requests, period) = text.split_once('/').ok_or_else(invalid)?;
    let requests = requests.parse().map_err(|_| invalid())?;
    // A bare unit such as `s` stands for `1s`.
    let period = duration::parse(period)
        .or_else(|_| duration::parse(&format!("1{period}")))
        .map_err(|_| invalid())?;
    Ok((requests, time::to_proto(period)))
}

/// Parses the name of a sticky cookie. A boolean is rejected, because `false` would enable the
/// cookie.
pub fn parse_cookie_name(text: &str) -> Result<String, RouteError> {
    if is_boolean(text) {
        let reason = "expected the name of the cookie, such as backend, not a boolean";
        return Err(RouteError::invalid("sticky cookie", text, reason));
    }
    Ok(text.to_owned())
}

fn is_boolean(text: &str) -> bool {
    text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false")
}

fn split_short(text: &str) -> Result<HttpRoute, RouteError> {
    let invalid = |reason: &str| RouteError::invalid("route", text, reason);
    // `x-http: false` must not result in a route for the host `false`.
    if is_boolean(text) {
        return Err(invalid(SYNTAX));
    }

    let (scheme, rest) = match text.split_once("://") {
        None => (RouteScheme::Redirect, text),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (RouteScheme::Http, rest),
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => {
            (RouteScheme::Redirect, rest)
        }
        Some(_) => return Err(invalid(SYNTAX)),
    };

    let (address, port) = match rest.rsplit_once(':').filter(|(_, port)| !port.contains(']')) {
        Some((_, port)) if port.contains('/') => {
            return Err(invalid("the container port follows the path, as in example.com/api:8080"));
        }
        Some((address, port)) => (address, parse_port(port)?),
        None => (rest, 0),
    };

    if port == DEFAULT_HTTPS_PORT && scheme == RouteScheme::Redirect && text.contains("://") {
        return Err(invalid(PUBLIC_PORT));
    }

    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    // An unset variable in `${HOST}:80` must not result in a route for every host.
    if host.is_empty() {
        return Err(invalid("the host is missing: use * to match every host"));
    }
    if (host.contains(':') && !host.starts_with('[')) || text.contains(char::is_whitespace) {
        return Err(invalid(SYNTAX));
    }
    Ok(HttpRoute {
        host: host.to_owned(),
        path: path.to_owned(),
        port,
        scheme: scheme.into(),
        ..HttpRoute::default()
    })
}

fn parse_port(text: &str) -> Result<u32, RouteError> {
    let port = text.parse::<u16>().ok().filter(|port| *port != 0 && !text.starts_with('+'));
    port.map(u32::from).ok_or_else(|| invalid_port(text))
}

fn parse_fields(text: &str) -> Result<HttpRoute, RouteError> {
    apply_fields(HttpRoute::default(), text)
}

/// Sets the fields of `text` in `route`.
fn apply_fields(mut route: HttpRoute, text: &str) -> Result<HttpRoute, RouteError> {
    let fields = mount::split_fields(text).map_err(RouteError::Fields)?;

    let mut seen = BTreeSet::new();
    for (index, field) in fields.iter().enumerate() {
        let Some((key, value)) = field.split_once('=').filter(|(key, _)| is_key(key)) else {
            if index > 0 {
                return Err(RouteError::invalid("field", field, FIELD_SYNTAX));
            }
            let short = split_short(field)?;
            seen = keys_of_short_syntax(&short);
            let port = if short.port == 0 { route.port } else { short.port };
            route = HttpRoute {
                host: short.host,
                path: short.path,
                scheme: short.scheme,
                port,
                ..route
            };
            continue;
        };

        if !seen.insert(key) && !REPEATABLE_KEYS.split(' ').any(|other| other == key) {
            return Err(RouteError::invalid("field", key, "specified more than once"));
        }
        if value.is_empty() {
            return Err(RouteError::invalid("field", key, "the value is empty"));
        }
        set_field(&mut route, key, value)?;
    }

    for (key, required) in DEPENDENT_KEYS {
        if seen.contains(key) && !seen.contains(required) {
            return Err(RouteError::invalid("field", key, format!("requires {required}")));
        }
    }
    let names_people = seen.contains("sign-in-group") || seen.contains("sign-in-user");
    if names_people && fields.iter().any(|field| field == "sign-in=false") {
        return Err(RouteError::invalid(
            "field",
            "sign-in",
            "cannot be false with groups or users",
        ));
    }
    if !seen.contains("host") {
        return Err(RouteError::MissingHost);
    }
    Ok(route)
}

fn is_key(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphabetic() || b"-_".contains(&byte))
}

/// Returns the keys that the short syntax has set, and that later fields must not repeat.
fn keys_of_short_syntax(route: &HttpRoute) -> BTreeSet<&'static str> {
    let mut keys = BTreeSet::from(["host"]);
    if !route.path.is_empty() {
        keys.insert("path");
    }
    if route.port != 0 {
        keys.insert("port");
    }
    if route.scheme() == RouteScheme::Http {
        keys.insert("scheme");
    }
    keys
}

fn set_field(route: &mut HttpRoute, key: &str, value: &str) -> Result<(), RouteError> {
    let text = value.to_owned();
    match key {
        "host" => route.host = text,
        "path" => route.path = text,
        "path-match" => route.set_path_match(choice(key, value, &PATH_MATCHES)?),
        "header" => insert_header(&mut route.headers, value)?,
        "port" => route.port = parse_port(value)?,
        "protocol" => route.set_protocol(choice(key, value, &PROTOCOLS)?),
        "scheme" => route.set_scheme(choice(key, value, &SCHEMES)?),
        "priority" => route.priority = integer(key, value)?,
        "certificate" => {
            route.certificate.get_or_insert_default().set_issuer(choice(key, value, &ISSUERS)?);
        }
        "certificate-secret" => route.certificate.get_or_insert_default().secret = text,
        "key-secret" => route.certificate.get_or_insert_default().key_secret = text,
        _ => set_middleware(route.middleware.get_or_insert_default(), key, value)?,
    }
    Ok(())
}

fn set_middleware(spec: &mut HttpMiddleware, key: &str, value: &str) -> Result<(), RouteError> {
    let text = value.to_owned();
    match key {
        "allow" => spec.allow.push(text),
        "rate-limit" => {
            let (requests, period) = parse_rate(value)?;
            let limit = spec.rate_limit.get_or_insert_default();
            limit.requests = requests;
            limit.period = Some(period);
        }
        "rate-limit-burst" => spec.rate_limit.get_or_insert_default().burst = integer(key, value)?,
        "maintenance" => spec.maintenance = boolean(key, value)?.then(Default::default),

        "redirect" => spec.redirects.push(HttpRedirect { location: text, ..Default::default() }),
        "redirect-pattern" => last_redirect(spec, key)?.pattern = text,
        "redirect-permanent" => last_redirect(spec, key)?.permanent = boolean(key, value)?,

        "sign-in" => {
            spec.sign_in = boolean(key, value)?.then(|| spec.sign_in.take().unwrap_or_default());
        }
        "sign-in-group" => spec.sign_in.get_or_insert_default().groups.push(text),
        "sign-in-user" => spec.sign_in.get_or_insert_default().users.push(text),

        "basic-auth-secret" => spec.basic_auth.get_or_insert_default().secret = text,
        "basic-auth-user" => spec.basic_auth.get_or_insert_default().users.push(text),
        "basic-auth-realm" => spec.basic_auth.get_or_insert_default().realm = text,
        "basic-auth-remove-header" => {
            spec.basic_auth.get_or_insert_default().remove_header = boolean(key, value)?;
        }
        "basic-auth-user-header" => spec.basic_auth.get_or_insert_default().user_header = text,
        "forward-auth" => spec.forward_auth.get_or_insert_default().address = text,
        "forward-auth-header" => {
            spec.forward_auth.get_or_insert_default().response_headers.push(text);
        }

        "strip-prefix" => spec.strip_prefixes.push(text),
        "add-prefix" => spec.add_prefix = text,
        "keep-slashes" => spec.keep_slashes = boolean(key, value)?,
        "request-header" => insert_header(&mut spec.request_headers, value)?,
        "response-header" => insert_header(&mut spec.response_headers, value)?,
        "compress" => spec.compress = boolean(key, value)?,
        "max-body" => {
            let bytes = size::parse_ram(value)
                .map_err(|error| RouteError::Size { key: key.to_owned(), error })?;
            spec.max_body_bytes = bytes.unsigned_abs();
        }
        "response-timeout" => spec.response_timeout = Some(timeout(key, value)?),
        "idle-timeout" => spec.idle_timeout = Some(timeout(key, value)?),
        "sticky-cookie" => spec.sticky_cookie = parse_cookie_name(value)?,
        _ => return Err(RouteError::invalid("field", key, KEYS)),
    }
    Ok(())
}

fn last_redirect<'a>(
    middleware: &'a mut HttpMiddleware,
    key: &str,
) -> Result<&'a mut HttpRedirect, RouteError> {
    middleware
        .redirects
        .last_mut()
        .ok_or_else(|| RouteError::invalid("field", key, "must follow the field redirect"))
}

fn insert_header(headers: &mut BTreeMap<String, String>, text: &str) -> Result<(), RouteError> {
    let (name, value) = parse_header(text)?;
    match headers.insert(name.clone(), value) {
        None => Ok(()),
        Some(_) => Err(RouteError::invalid("header", &name, "specified more than once")),
    }
}

fn boolean(key: &str, value: &str) -> Result<bool, RouteError> {
    choice(key, value, &[("true", true), ("false", false)])
}

fn timeout(key: &str, value: &str) -> Result<prost_types::Duration, RouteError> {
    duration::parse(value)
        .map(time::to_proto)
        .map_err(|error| RouteError::Duration { key: key.to_owned(), error })
}

fn integer<T: std::str::FromStr>(key: &str, value: &str) -> Result<T, RouteError> {
    value.parse().map_err(|_| RouteError::invalid(key, value, "expected a 32-bit integer"))
}

fn choice<T: Copy>(key: &str, value: &str, choices: &[(&str, T)]) -> Result<T, RouteError> {
    if let Some((_, choice)) = choices.iter().find(|(name, _)| *name == value) {
        return Ok(*choice);
    }

    let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
    Err(RouteError::invalid(key, value, format!("must be one of {}", names.join(", "))))
}
