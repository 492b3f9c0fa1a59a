//! Conversion of `x-http`: a route in the syntax of `--route`, or a list of routes in that syntax or as maps.

use swarm_api::route::{ISSUERS, PATH_MATCHES, PROTOCOLS, SCHEMES};
use swarm_api::{
    HttpBasicAuth, HttpForwardAuth, HttpMaintenance, HttpMiddleware, HttpRateLimit, HttpRedirect,
    HttpRoute, RouteCertificate, ServiceSpec,
};
use swarm_spec::route;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

const KEY: &str = "x-http";

type Parsed<T> = Result<T, Diagnostic>;

impl<'a> Converter<'a> {
    /// Sets the routes of `spec` and the update order that they imply. All other fields must already be set.
    pub fn apply_routes(&mut self, service: &View<'a>, deploy: &View<'a>, spec: &mut ServiceSpec) {
        let view = match (service.get(KEY), deploy.get(KEY)) {
            (None, None) => return,
            (Some(view), None) | (None, Some(view)) => view,
            (Some(view), Some(_)) => {
                return self
                    .report
                    .errors
                    .push(view.error("also set in deploy: remove one of them"));
            }
        };
        for item in self.report.ok_or_record(one_or_more(&view)).unwrap_or_default() {
            let route = self.route(&item);
            spec.routes.extend(self.report.ok_or_record(route));
        }
        if let Err(error) = route::canonicalize_all(&mut spec.routes) {
            self.report.errors.push(view.error(error));
        }
        if let Some(reason) = route::unroutable_reason(spec).filter(|_| !spec.routes.is_empty()) {
            self.report.errors.push(view.error(format!("cannot be used here: {reason}")));
        }
        let order = spec.default_update_order();
        let configs =
            [("update_config", &mut spec.update), ("rollback_config", &mut spec.rollback)];
        for (key, config) in configs {
            if deploy.get(key).is_some_and(|config| config.get("order").is_none()) {
                config.iter_mut().for_each(|config| config.set_order(order));
            }
        }
    }

    fn route(&self, item: &View<'a>) -> Parsed<HttpRoute> {
        let mut route = parse_item(item)?;
        for name in route.secret_names_mut() {
            *name = self.object_name("secrets", name, item)?;
        }
        route::canonicalize(&mut route).map_err(|error| item.error(error))?;
        Ok(route)
    }
}

/// Returns the keys of the top-level secrets that the valid routes of `service` use.
pub fn route_secret_keys(service: &View<'_>) -> Vec<String> {
    let view = service.get(KEY).or_else(|| service.get("deploy")?.get(KEY));
    let items = view.and_then(|view| one_or_more(&view).ok()).unwrap_or_default();
    let routes: Vec<HttpRoute> = items.iter().filter_map(|item| parse_item(item).ok()).collect();
    routes.iter().flat_map(HttpRoute::secret_names).map(str::to_owned).collect()
}

fn parse_item(item: &View<'_>) -> Parsed<HttpRoute> {
    match item.node.value {
        Value::Map(_) => parse_map(item),
        _ => item.parse_with(route::parse),
    }
}

/// Returns the items of a list, or the value itself if it is not a list.
fn one_or_more<'a>(view: &View<'a>) -> Parsed<Vec<View<'a>>> {
    match view.node.value {
        Value::List(_) => view.items(),
        _ => Ok(vec![view.clone()]),
    }
}

fn optional<'a, T>(
    view: &View<'a>,
    key: &str,
    parse: impl FnOnce(&View<'a>) -> Parsed<T>,
) -> Parsed<Option<T>> {
    view.get(key).map(|value| parse(&value)).transpose()
}

fn or_default<'a, T: Default>(
    view: &View<'a>,
    key: &str,
    parse: impl FnOnce(&View<'a>) -> Parsed<T>,
) -> Parsed<T> {
    optional(view, key, parse).map(Option::unwrap_or_default)
}

fn required<'a>(view: &View<'a>, key: &str) -> Parsed<View<'a>> {
    view.entries()?;
    view.get(key).ok_or_else(|| view.error(format!("{key} is required")))
}

fn strings(view: &View<'_>) -> Parsed<Vec<String>> {
    one_or_more(view)?.iter().map(View::string).collect()
}

fn is_scalar(view: &View<'_>) -> bool {
    matches!(view.node.value, Value::Scalar(_))
}

fn parse_map(view: &View<'_>) -> Parsed<HttpRoute> {
    let host = required(view, "host")?;
    // An unset variable must not result in a route for every host.
    if host.str()?.is_empty() {
        return Err(host.error("must not be empty: use \"*\" to match every host"));
    }
    let path_match = or_default(view, "path_match", |v| v.choice(&PATH_MATCHES))?;
    let parse_path = |v: &View<'_>| v.parse_with(|text| route::canonical_path(text, path_match));
    Ok(HttpRoute {
        host: host.parse_with(route::canonical_host)?,
        path: or_default(view, "path", parse_path)?,
        path_match: path_match.into(),
        headers: or_default(view, "headers", View::string_map)?,
        port: or_default(view, "port", |v| v.integer_in(1..=65535_u32))?,
        protocol: or_default(view, "protocol", |v| v.choice(&PROTOCOLS))?.into(),
        scheme: or_default(view, "scheme", |v| v.choice(&SCHEMES))?.into(),
        certificate: optional(view, "certificate", parse_certificate)?,
        middleware: Some(parse_middleware(view)?),
        priority: or_default(view, "priority", View::integer::<i32>)?,
    })
}

/// Parses an issuer, or a map with the secrets.
fn parse_certificate(view: &View<'_>) -> Parsed<RouteCertificate> {
    if is_scalar(view) {
        return Ok(RouteCertificate {
            issuer: view.choice(&ISSUERS)?.into(),
            ..Default::default()
        });
    }
    Ok(RouteCertificate {
        secret: required(view, "secret")?.string()?,
        key_secret: or_default(view, "key_secret", View::string)?,
        ..RouteCertificate::default()
    })
}

fn parse_middleware(view: &View<'_>) -> Parsed<HttpMiddleware> {
    // An incomplete key must not remove a restriction.
    for (entry, value) in view.entries()? {
        if entry.node.is_null() && ["allow", "basic_auth", "forward_auth"].contains(&&*entry.key) {
            return Err(value.error("must not be empty: remove the key to allow all clients"));
        }
    }
    let redirects = |list: &View<'_>| -> Parsed<Vec<HttpRedirect>> {
        one_or_more(list)?.iter().map(parse_redirect).collect()
    };
    Ok(HttpMiddleware {
        allow: optional(view, "allow", parse_allow)?.unwrap_or_default(),
        rate_limit: optional(view, "rate_limit", parse_rate_limit)?,
        maintenance: optional(view, "maintenance", parse_maintenance)?.flatten(),
        redirects: or_default(view, "redirects", redirects)?,
        basic_auth: optional(view, "basic_auth", parse_basic_auth)?,
        forward_auth: optional(view, "forward_auth", parse_forward_auth)?,
        strip_prefixes: or_default(view, "strip_prefix", strings)?,
        add_prefix: or_default(view, "add_prefix", View::string)?,
        request_headers: or_default(view, "request_headers", View::string_map)?,
        response_headers: or_default(view, "response_headers", View::string_map)?,
        compress: or_default(view, "compress", View::boolean)?,
        max_body_bytes: or_default(view, "max_body", View::size)?.unsigned_abs(),
        response_timeout: optional(view, "response_timeout", View::duration)?,
        idle_timeout: optional(view, "idle_timeout", View::duration)?,
        sticky_cookie: or_default(view, "sticky_cookie", |v| {
            v.parse_with(route::parse_cookie_name)
        })?,
        disabled_reason: String::new(),
    })
}

fn parse_allow(view: &View<'_>) -> Parsed<Vec<String>> {
    let networks = strings(view)?;
    if networks.is_empty() {
        return Err(view.error("must not be empty: remove the key to allow all clients"));
    }
    Ok(networks)
}

/// Parses a rate such as `100/s`, or a map with `rate` and `burst`.
fn parse_rate_limit(view: &View<'_>) -> Parsed<HttpRateLimit> {
    let rate = if is_scalar(view) { view.clone() } else { required(view, "rate")? };
    let (requests, period) = rate.parse_with(route::parse_rate)?;
    let burst = or_default(view, "burst", View::integer::<u32>)?;
    Ok(HttpRateLimit { requests, period: Some(period), burst })
}

/// Parses a boolean, or a map with `page` and `enabled`.
fn parse_maintenance(view: &View<'_>) -> Parsed<Option<HttpMaintenance>> {
    if is_scalar(view) {
        return Ok(view.boolean()?.then(HttpMaintenance::default));
    }
    view.entries()?;
    let page = or_default(view, "page", View::string)?;
    let is_enabled = optional(view, "enabled", View::boolean)?.unwrap_or(true);
    Ok(is_enabled.then_some(HttpMaintenance { page }))
}

/// Parses a location, or a map.
fn parse_redirect(view: &View<'_>) -> Parsed<HttpRedirect> {
    let location = if is_scalar(view) { view.clone() } else { required(view, "location")? };
    Ok(HttpRedirect {
        pattern: or_default(view, "pattern", View::string)?,
        location: location.string()?,
        permanent: or_default(view, "permanent", View::boolean)?,
    })
}

fn parse_basic_auth(view: &View<'_>) -> Parsed<HttpBasicAuth> {
    view.entries()?;
    Ok(HttpBasicAuth {
        secret: or_default(view, "secret", View::string)?,
        users: or_default(view, "users", strings)?,
        realm: or_default(view, "realm", View::string)?,
        remove_header: or_default(view, "remove_header", View::boolean)?,
        user_header: or_default(view, "user_header", View::string)?,
    })
}

/// Parses an address, or a map.
fn parse_forward_auth(view: &View<'_>) -> Parsed<HttpForwardAuth> {
    let address = if is_scalar(view) { view.clone() } else { required(view, "address")? };
    Ok(HttpForwardAuth {
        address: address.string()?,
        response_headers: or_default(view, "response_headers", strings)?,
        ..HttpForwardAuth::default()
    })
}
