//! Translation of one router, with its service and middleware.

use std::collections::BTreeSet;

use swarm_api::{BackendProtocol, HttpMiddleware, HttpRoute, Service, route};

use super::definitions::Definitions;
use super::labels::{Labels, Name, Options, Protocol, unsupported};
use super::merge::{Candidate, Ports};
use super::middleware::Steps;
use super::rule;
use super::term::Term;

/// Conventional names of the entry points on ports 80 and 443, without `-` and `_`. Any other entry point may be private.
const HTTP_ENTRY_POINTS: [&str; 5] = ["web", "http", "insecure", "webinsecure", "webhttp"];
const HTTPS_ENTRY_POINTS: [&str; 8] =
    ["websecure", "https", "secure", "websecured", "webhttps", "ssl", "webssl", "tls"];
const NO_PORTS: Ports = Ports { http: false, https: false };
const ALL_PORTS: Ports = Ports { http: true, https: true };

/// The settings of a router that apply to all alternatives of its rule.
#[derive(Default)]
struct Router<'a> {
    rule: &'a str,
    /// `None` if the router uses all entry points.
    entry_points: Option<Ports>,
    has_tls: bool,
    template: HttpRoute,
    /// Why the router cannot be served.
    unavailable: Option<String>,
    /// Why serving the router would be unsafe.
    failure: Option<String>,
    warnings: Vec<String>,
}

/// Returns the routes of the router `name`.
pub fn translate(
    service: &Service,
    labels: &Labels<'_>,
    name: &Name,
    definitions: &Definitions<'_>,
    warnings: &mut BTreeSet<String>,
) -> Vec<Candidate> {
    let mut options = labels.routers.get(name).cloned().unwrap_or_default();
    let mut steps = Steps::new(definitions, name.protocol);
    options.list("middlewares").iter().for_each(|reference| steps.add(service, reference));
    let mut router = Router { warnings: steps.warnings, ..Default::default() };
    router.template.middleware = Some(steps.spec);
    let backend = router.read_service(labels, name.protocol, options.text("service"));
    router.unavailable = backend.err();
    let result = router.read_options(name.protocol, &mut options);
    router.failure = steps.failure.or(result.err());

    let terms = rule::expand(router.rule);
    let mut candidates = Vec::new();
    if terms.is_empty() {
        warnings.insert(format!("router {} is ignored: its rule matches no request", name.name));
    }
    for term in terms {
        let (candidate, warning) = router.candidate(term);
        warnings.extend(warning.map(|warning| format!("router {} {warning}", name.name)));
        candidates.extend(candidate);
    }
    warnings.extend(router.warnings);
    candidates
}

impl<'a> Router<'a> {
    fn read_options(
        &mut self,
        protocol: Protocol,
        options: &mut Options<'a>,
    ) -> Result<(), String> {
        self.rule = options.text("rule").unwrap_or_default();
        if self.rule.is_empty() {
            self.unavailable = Some("it has no rule".to_owned());
        }
        // The two syntaxes do not overlap where they are supported.
        options.text("rulesyntax");
        self.read_entry_points(&options.list("entrypoints"));
        let length = i32::try_from(self.rule.len()).unwrap_or(i32::MAX);
        self.template.priority = length;
        let mut tls = options.take_group("tls");
        self.has_tls = tls.is_enabled()?;
        if let Some(priority) = options.number::<i64>("priority")?.filter(|value| *value != 0) {
            let limit = if priority < 0 { i32::MIN } else { i32::MAX };
            self.template.priority = i32::try_from(priority).unwrap_or(limit);
        }
        // The managers select the issuer.
        tls.text("certresolver");
        if protocol == Protocol::Tcp {
            self.template.set_protocol(BackendProtocol::TlsPassthrough);
            if !tls.flag("passthrough")? {
                self.unavailable = Some("TCP routers require tls.passthrough=true".to_owned());
            }
        }
        // Named TLS options may require client certificates.
        let tls_options = tls.take_group("options");
        if tls_options.iter().any(|(_, label)| label.value != "default") {
            tls_options.expect_empty()?;
        }
        self.warnings.extend(tls.warnings());
        // A parent router or a misspelled list of middleware may restrict access.
        let may_restrict = |option: &str| option.starts_with("mid") || option.starts_with("parent");
        if let Some((_, label)) = options.iter().find(|(option, _)| may_restrict(option)) {
            return Err(unsupported(label.key));
        }
        self.warnings.extend(options.warnings());
        Ok(())
    }

    fn read_entry_points(&mut self, names: &[String]) {
        for name in names {
            let ports = self.entry_points.get_or_insert(NO_PORTS);
            let key = name.to_ascii_lowercase().replace(['-', '_'], "");
            if HTTP_ENTRY_POINTS.contains(&key.as_str()) {
                ports.http = true;
            } else if HTTPS_ENTRY_POINTS.contains(&key.as_str()) {
                ports.https = true;
            } else {
                let expected = "expected web, websecure, http or https";
                self.warnings.push(format!("entry point {name} is not supported: {expected}"));
            }
        }
    }

    /// Reads the Traefik service `reference`, or the only one.
    fn read_service(
        &mut self,
        labels: &Labels<'_>,
        protocol: Protocol,
        reference: Option<&str>,
    ) -> Result<(), String> {
        let mut defined = labels.services.iter().filter(|(name, _)| name.protocol == protocol);
        let (name, options) = match reference {
            Some(reference) => Name::from_reference(protocol, reference)
                .and_then(|name| labels.services.get_key_value(&name))
                .ok_or_else(|| format!("the labels of this service do not define {reference}"))?,
            None => match (defined.next(), defined.next()) {
                (Some(only), None) => only,
                (None, _) => return Err("no label sets loadbalancer.server.port".to_owned()),
                (Some(_), Some(_)) => return Err("it must select one of the services".to_owned()),
            },
        };
        let mut rest = options.clone();
        let mut options = rest.take_group("loadbalancer");
        rest.expect_empty()?;
        let port = options.number::<std::num::NonZeroU16>("server.port")?;
        self.template.port = port.ok_or("no label sets loadbalancer.server.port")?.get().into();
        let backend = options.parse("server.scheme", "http or h2c", |scheme| match scheme {
            "http" => Some(BackendProtocol::Http),
            "h2c" => Some(BackendProtocol::H2c),
            _ => None,
        })?;
        self.template.set_protocol(backend.unwrap_or_default());
        options.accept_true("passhostheader");
        let mut sticky = options.take_group("sticky");
        let mut cookie = sticky.take_group("cookie");
        if cookie.is_enabled()? | sticky.is_enabled()? {
            let default =
                format!("_{}", name.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
            let name = cookie.text("name").map_or(default, str::to_owned);
            self.template.middleware.get_or_insert_default().sticky_cookie = name;
            cookie.accept_true("httponly");
            cookie.accept_true("secure");
        }
        self.warnings.extend(options.warnings().chain(sticky.warnings()).chain(cookie.warnings()));
        Ok(())
    }

    /// Returns the ports on which Traefik would serve the router.
    fn ports(&self, is_restricted: bool) -> Ports {
        // An entry point may enable TLS for all its routers. If that is unknown, restrictions apply to HTTPS as well.
        let default = Ports { http: true, https: self.has_tls || is_restricted };
        let ports = self.entry_points.unwrap_or(default);
        Ports { http: ports.http && !self.has_tls, https: ports.https }
    }

    /// Returns the route for one alternative of the rule, and the rest of a warning if it is not served.
    fn candidate(&self, term: Term) -> (Option<Candidate>, Option<String>) {
        let mut route = HttpRoute {
            host: term.host,
            path: term.path,
            path_match: term.path_match.into(),
            headers: term.headers,
            ..self.template.clone()
        };
        let is_restricted = self.failure.is_some() || route.restricts_clients();
        let ports = self.ports(is_restricted);
        let is_unbound = term.widened.is_some() && route.host.is_empty();
        let no_ports = || "it has no supported entry point".to_owned();
        let problem = self.failure.clone().or_else(|| self.unavailable.clone());
        let problem = problem.or_else(|| (ports == NO_PORTS).then(no_ports));
        let problem = problem.or_else(|| term.widened.map(|why| format!("in its rule, {why}")));
        let problem =
            problem.or_else(|| route::canonicalize(&mut route).err().map(|e| e.to_string()));
        let Some(problem) = problem else {
            return (Some(Candidate { route, ports, is_unbound }), None);
        };
        // An unknown entry point may be a public one, unless it is for another protocol.
        let is_tcp = route.protocol() == BackendProtocol::TlsPassthrough;
        if !is_restricted || (is_tcp && (!ports.https || is_unbound)) {
            return (None, Some(format!("is not served: {problem}")));
        }
        let ports = if ports == NO_PORTS { ALL_PORTS } else { ports };
        let candidate =
            disable(route, &problem).map(|route| Candidate { route, ports, is_unbound });
        (candidate, Some(format!("is disabled: {problem}")))
    }
}

/// Returns a route that rejects the requests of `route`, so that they do not reach a less specific one.
fn disable(mut route: HttpRoute, reason: &str) -> Option<HttpRoute> {
    let mut disabled_reason = reason.replace(char::is_control, " ");
    swarm_api::sanitize::truncate_middle(&mut disabled_reason, 400);
    route.middleware = Some(HttpMiddleware { disabled_reason, ..Default::default() });
    route.set_protocol(BackendProtocol::Http);
    if route::canonicalize(&mut route).is_err() {
        // The host and path are canonical, so a header is invalid.
        route.headers.clear();
        route::canonicalize(&mut route).ok()?;
    }
    Some(route)
}
