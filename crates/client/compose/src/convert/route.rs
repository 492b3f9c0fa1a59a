//! Conversion of `x-http`: a route in the syntax of `--route`, or a list of routes in that syntax
//! or as maps.

use swarm_api::ingress::route::{ISSUERS, PATH_MATCHES, PROTOCOLS, SCHEMES};
use swarm_api::{
    HttpBasicAuth, HttpForwardAuth, HttpMaintenance, HttpMiddleware, HttpRateLimit, HttpRedirect,
    HttpRoute, HttpSignIn, RouteCertificate, ServiceSpec,
};
use swarm_spec::route;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

const KEY: &str = "x-http";
/// The keys that keep clients out.
const RESTRICTIONS: [&str; 4] = ["allow", "sign_in", "basic_auth", "forward_auth"];

type Parsed<T> = Result<T, Diagnostic>;

impl<'a> Converter<'a> {
    /// Sets the routes of `spec` and the update order that they imply. All other fields must
    /// already be set.
    pub fn apply_routes(&mut self, service: &View<'a>, deploy: &View<'a>, spec: &mut ServiceSpec) {
        let view = match (service.get(KEY), deploy.get(KEY)) {
            (None, None) => return,
            (Some(view), None) | (None, Some(view)) => view,
            (Some(view), Some(_)) => {
                self.report.errors.push(view.error("also set in deploy: remove one of them"));
                return;
            }
        };

        for item in self.report.ok_or_record(one_or_more(&view)).unwrap_or_default() {
            let route = self.route(&item);
            spec.routes.extend(self.report.ok_or_record(route));
        }

        if let Err(error) = route::canonicalize_all(&mut spec.routes) {
            self.report.errors.push(view.error(error));
        }
        if !spec.routes.is_empty()
            && let Some(reason) = route::unroutable_reason(spec)
        {
            self.report.errors.push(view.error(format!("cannot be used here: {reason}")));
        }

        // A section without `order` was parsed with Docker's default, before the routes were known.
        let order = spec.default_update_order();
        let configs =
            [("update_config", &mut spec.update), ("rollback_config", &mut spec.rollback)];
        for (key, config) in configs {
            let omits_order = deploy.get(key).is_some_and(|section| section.get("order").is_none());
            if omits_order && let Some(config) = config {
                config.set_order(order);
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

/// Returns the value for `key`. Fails if `view` is not a map or does not have the key.
fn required<'a>(view: &View<'a>, key: &str) -> Parsed<View<'a>> {
    view.entries()?;
    view.required(key)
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

    let path_match = view.parse_or_default("path_match", |value| value.choice(&PATH_MATCHES))?;
    let parse_path = |v: &View<'_>| v.parse_with(|text| route::canonical_path(text, path_match));
    Ok(HttpRoute {
        host: host.parse_with(route::canonical_host)?,
        path: view.parse_or_default("path", parse_path)?,
        path_match: path_match.into(),
        headers: view.parse_or_default("headers", View::string_map)?,
        port: view.parse_or_default("port", |value| value.integer_in(1..=65535_u32))?,
        protocol: view.parse_or_default("protocol", |value| value.choice(&PROTOCOLS))?.into(),
        scheme: view.parse_or_default("scheme", |value| value.choice(&SCHEMES))?.into(),
        certificate: view.parse_optional("certificate", parse_certificate)?,
        middleware: Some(parse_middleware(view)?),
        priority: view.parse_or_default("priority", View::integer::<i32>)?,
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
        key_secret: view.parse_or_default("key_secret", View::string)?,
        ..RouteCertificate::default()
    })
}

fn parse_middleware(view: &View<'_>) -> Parsed<HttpMiddleware> {
    // An incomplete key must not remove a restriction.
    for (entry, value) in view.entries()? {
        if entry.node.is_null() && RESTRICTIONS.contains(&&*entry.key) {
            return Err(value.error("must not be empty: remove the key to allow all clients"));
        }
    }

    Ok(HttpMiddleware {
        allow: view.parse_or_default("allow", parse_allow)?,
        rate_limit: view.parse_optional("rate_limit", parse_rate_limit)?,
        maintenance: view.parse_optional("maintenance", parse_maintenance)?.flatten(),
        redirects: view.parse_or_default("redirects", parse_redirects)?,
        sign_in: view.parse_optional("sign_in", parse_sign_in)?.flatten(),
        basic_auth: view.parse_optional("basic_auth", parse_basic_auth)?,
        forward_auth: view.parse_optional("forward_auth", parse_forward_auth)?,
        strip_prefixes: view.parse_or_default("strip_prefix", strings)?,
        add_prefix: view.parse_or_default("add_prefix", View::string)?,
        request_headers: view.parse_or_default("request_headers", View::string_map)?,
        response_headers: view.parse_or_default("response_headers", View::string_map)?,
        keep_slashes: view.parse_or_default("keep_slashes", View::boolean)?,
        compress: view.parse_or_default("compress", View::boolean)?,
        max_body_bytes: view.parse_or_default("max_body", View::size)?.unsigned_abs(),
        response_timeout: view.parse_optional("response_timeout", View::duration)?,
        idle_timeout: view.parse_optional("idle_timeout", View::duration)?,
        sticky_cookie: view
            .parse_or_default("sticky_cookie", |v| v.parse_with(route::parse_cookie_name))?,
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
    let burst = view.parse_or_default("burst", View::integer::<u32>)?;
    Ok(HttpRateLimit { requests, period: Some(period), burst })
}

/// Parses a boolean, or a map with `page` and `enabled`.
fn parse_maintenance(view: &View<'_>) -> Parsed<Option<HttpMaintenance>> {
    if is_scalar(view) {
        return Ok(view.boolean()?.then(HttpMaintenance::default));
    }
    view.entries()?;
    let page = view.parse_or_default("page", View::string)?;
    let is_enabled = view.parse_optional("enabled", View::boolean)?.unwrap_or(true);
    Ok(is_enabled.then_some(HttpMaintenance { page }))
}

fn parse_redirects(view: &View<'_>) -> Parsed<Vec<HttpRedirect>> {
    one_or_more(view)?.iter().map(parse_redirect).collect()
}

/// Parses a location, or a map.
fn parse_redirect(view: &View<'_>) -> Parsed<HttpRedirect> {
    let location = if is_scalar(view) { view.clone() } else { required(view, "location")? };
    Ok(HttpRedirect {
        pattern: view.parse_or_default("pattern", View::string)?,
        location: location.string()?,
        permanent: view.parse_or_default("permanent", View::boolean)?,
    })
}

/// Parses a boolean, or a map with `groups` and `users`.
fn parse_sign_in(view: &View<'_>) -> Parsed<Option<HttpSignIn>> {
    if is_scalar(view) {
        return Ok(view.boolean()?.then(HttpSignIn::default));
    }

    view.entries()?;
    let groups = view.parse_or_default("groups", strings)?;
    let users = view.parse_or_default("users", strings)?;
    // Removing the last name must not admit other people.
    if groups.is_empty() && users.is_empty() {
        return Err(view.error("needs groups or users: use true to admit the cluster's users"));
    }
    Ok(Some(HttpSignIn { groups, users }))
}

fn parse_basic_auth(view: &View<'_>) -> Parsed<HttpBasicAuth> {
    view.entries()?;
    Ok(HttpBasicAuth {
        secret: view.parse_or_default("secret", View::string)?,
        users: view.parse_or_default("users", strings)?,
        realm: view.parse_or_default("realm", View::string)?,
        remove_header: view.parse_or_default("remove_header", View::boolean)?,
        user_header: view.parse_or_default("user_header", View::string)?,
    })
}

/// Parses an address, or a map.
fn parse_forward_auth(view: &View<'_>) -> Parsed<HttpForwardAuth> {
    let address = if is_scalar(view) { view.clone() } else { required(view, "address")? };
    Ok(HttpForwardAuth {
        address: address.string()?,
        response_headers: view.parse_or_default("response_headers", strings)?,
        ..HttpForwardAuth::default()
    })
}
