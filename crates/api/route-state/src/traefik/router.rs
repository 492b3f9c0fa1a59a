//! Translation of one router, with its service and middleware.

use std::collections::BTreeSet;

use swarm_api::{BackendProtocol, HttpMiddleware, HttpRoute, Service};
use swarm_spec::route;

use super::Translator;
use super::entry_points::{self, Binding, Selection};
use super::labels::{Labels, Name, Options, Protocol, unsupported};
use super::merge::{Candidate, Ports};
use super::middleware::Steps;
use super::rule;
use super::term::Term;

/// Traefik's service without a backend, for routers that redirect or block requests.
const NO_SERVICE: &str = "noop@internal";

/// The settings of a router that apply to all alternatives of its rule.
#[derive(Clone, Default)]
struct Router<'a> {
    rule: &'a str,
    selection: Selection,
    /// Whether another router of the service is explicitly for HTTPS.
    has_tls_sibling: bool,
    /// Whether the router never forwards an HTTP request.
    is_redirect: bool,
    template: HttpRoute,
    /// Why the router cannot be served.
    unavailable: Option<String>,
    /// Why serving the router would be unsafe.
    failure: Option<String>,
    warnings: Vec<String>,
}

/// Returns the number of alternatives in the rule of a router, which is at least 1.
pub fn alternatives(options: &Options<'_>) -> usize {
    rule::expand(options.clone().text("rule").unwrap_or_default()).len().max(1)
}

/// Returns the routes of the router `name`.
pub fn translate(
    translator: &Translator<'_>,
    service: &Service,
    labels: &Labels<'_>,
    name: &Name,
    warnings: &mut BTreeSet<String>,
) -> Vec<Candidate> {
    let mut options = labels.routers.get(name).cloned().unwrap_or_default();
    let (references, backend) = (options.list("middlewares"), options.text("service"));
    if let Some(internal) = backend.filter(|b| b.ends_with("@internal") && *b != NO_SERVICE) {
        warnings
            .insert(format!("router {} is not served: {internal} is part of Traefik", name.name));
        return Vec::new();
    }
    let mut router = Router::new(labels, name.protocol, backend, options);
    router.is_redirect = backend == Some(NO_SERVICE) && !references.is_empty();
    let terms = rule::expand(router.rule);
    let instance = translator.instance.as_ref();
    let bindings = match instance.and_then(|instance| instance.entry_points.as_ref()) {
        Some(entry_points) => entry_points.bind(&router.selection, &mut router.warnings),
        None => vec![entry_points::bind_by_name(&router.selection, &mut router.warnings)],
    };
    if terms.is_empty() {
        warnings.insert(format!("router {} is ignored: its rule matches no request", name.name));
    }
    if bindings.is_empty() {
        let reason = "with its TLS setting, no entry point on port 80 or 443 sends it requests";
        warnings.insert(format!("router {} is not served: {reason}", name.name));
    }
    let mut candidates = Vec::new();
    for binding in bindings {
        let mut steps = Steps::new(&translator.definitions, name.protocol);
        for reference in binding.middlewares.iter().filter(|_| name.protocol == Protocol::Http) {
            steps.add(instance.map_or(service, |instance| instance.service), reference);
        }
        references.iter().for_each(|reference| steps.add(service, reference));
        warnings.extend(std::mem::take(&mut steps.warnings));
        let bound = router.with_steps(steps, binding);
        for term in &terms {
            let (candidate, warning) = bound.candidate(term.clone(), binding);
            warnings.extend(warning.map(|warning| format!("router {} {warning}", name.name)));
            candidates.extend(candidate);
        }
    }
    warnings.extend(router.warnings);
    candidates
}

impl<'a> Router<'a> {
    fn new(
        labels: &Labels<'_>,
        protocol: Protocol,
        backend: Option<&str>,
        mut options: Options<'a>,
    ) -> Self {
        let has_tls =
            |other: &Options<'_>| other.clone().take_group("tls").is_enabled() == Ok(true);
        let has_tls_sibling = labels.routers.values().any(has_tls);
        let mut router = Self { has_tls_sibling, ..Default::default() };
        router.unavailable = router.read_service(labels, protocol, backend).err();
        router.failure = router.read_options(protocol, &mut options).err();
        if backend == Some(NO_SERVICE) {
            router.failure.get_or_insert_with(|| format!("{NO_SERVICE} serves no request"));
        }
        router
    }

    fn with_steps(&self, steps: Steps<'_, '_>, binding: Binding<'_>) -> Self {
        let mut router = self.clone();
        let sticky_cookie = router.template.middleware.take().unwrap_or_default().sticky_cookie;
        router.template.middleware = Some(HttpMiddleware { sticky_cookie, ..steps.spec });
        router.is_redirect |= steps.redirects_to_https;
        let tls_options = || "the TLS options of its entry point are not supported".to_owned();
        let tls_failure = binding.has_tls_options.then(tls_options);
        router.failure = steps.failure.or(router.failure).or(tls_failure);
        router
    }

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
        self.selection.names = options.list("entrypoints");
        let length = i32::try_from(self.rule.len()).unwrap_or(i32::MAX);
        self.template.priority = length;
        let mut tls = options.take_group("tls");
        let has_tls = tls.is_enabled();
        self.selection.has_tls = has_tls != Ok(false);
        has_tls?;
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

    /// Reads the Traefik service `reference`, or the only one.
    fn read_service(
        &mut self,
        labels: &Labels<'_>,
        protocol: Protocol,
        reference: Option<&str>,
    ) -> Result<(), String> {
        let mut defined = labels.services.iter().filter(|(name, _)| name.protocol == protocol);
        let (name, options) = match reference {
            Some(reference) => labels
                .services
                .get_key_value(&Name::from_reference(protocol, reference))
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

    /// Returns the route for one alternative of the rule, and the rest of a warning if it is not served.
    fn candidate(&self, term: Term, binding: Binding<'_>) -> (Option<Candidate>, Option<String>) {
        let mut route = HttpRoute {
            host: term.host,
            path: term.path,
            path_match: term.path_match.into(),
            headers: term.headers,
            ..self.template.clone()
        };
        let is_restricted = self.failure.is_some() || route.restricts_clients();
        let has_ports = binding.ports != Ports::NONE;
        // An open router must not take HTTPS requests from a router that is meant for them.
        let is_only_router = has_ports && !self.has_tls_sibling && !route.host.is_empty();
        let ports = match is_restricted || is_only_router {
            true => binding.ports.union(binding.possible_ports),
            false => binding.ports,
        };
        let (is_widened, is_hostless) = (term.widened.is_some(), route.host.is_empty());
        let is_unbound = is_widened && is_hostless;
        let problem = self.failure.clone().or_else(|| self.unavailable.clone());
        let problem =
            problem.or_else(|| (!has_ports).then(|| "it has no supported entry point".into()));
        let problem = problem.or_else(|| term.widened.map(|why| format!("in its rule, {why}")));
        let problem =
            problem.or_else(|| route::canonicalize(&mut route).err().map(|e| e.to_string()));
        let Some(problem) = problem else {
            return (Some(Candidate { route, ports, is_unbound, is_placeholder: false }), None);
        };
        // Traefik never sends these requests to another router, unless the term includes more than the rule.
        let must_reject = match route.protocol() {
            BackendProtocol::TlsPassthrough => is_restricted && ports.https && !is_hostless,
            _ => is_restricted || (has_ports && !is_widened),
        };
        let is_placeholder = self.is_redirect && has_ports && !ports.https;
        let outcome = if must_reject { "is disabled" } else { "is not served" };
        let disabled = disable(route, &problem).filter(|_| must_reject);
        let candidate =
            disabled.map(|route| Candidate { route, ports, is_unbound, is_placeholder });
        (candidate, (!is_placeholder).then(|| format!("{outcome}: {problem}")))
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
