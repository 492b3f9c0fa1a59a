//! Translation of one router, with its service and middleware.

use std::collections::BTreeSet;

use swarm_api::{BackendProtocol, HttpMiddleware, HttpRoute, Service};
use swarm_spec::route::{self, RouteError};

use super::Translator;
use super::entry_points::{self, Binding, Selection};
use super::labels::{LabelError, Labels, Name, Options, Protocol, unsupported};
use super::merge::{Candidate, Ports};
use super::middleware::{MiddlewareError, Steps};
use super::rule;
use super::term::Term;

/// Traefik's service without a backend, for routers that redirect or block requests.
const NO_SERVICE: &str = "noop@internal";

/// The reason that a router is disabled or not served.
#[derive(Debug, Clone, thiserror::Error)]
enum RouterError {
    #[error(transparent)]
    Label(#[from] LabelError),
    #[error(transparent)]
    Middleware(#[from] MiddlewareError),
    #[error(transparent)]
    Route(#[from] RouteError),
    #[error("it has no rule")]
    NoRule,
    #[error("in its rule, {0}")]
    UnsupportedRule(String),
    #[error("it has no supported entry point")]
    NoEntryPoint,
    #[error("the TLS options of its entry point are not supported")]
    EntryPointTlsOptions,
    #[error("TCP routers require tls.passthrough=true")]
    NoPassthrough,
    #[error("{NO_SERVICE} serves no request")]
    NoService,
    #[error("the labels of this service do not define {0}")]
    UndefinedService(String),
    #[error("it must select one of the services")]
    AmbiguousService,
    #[error("no label sets loadbalancer.server.port")]
    NoPort,
}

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
    unavailable: Option<RouterError>,
    /// Why serving the router would be unsafe.
    failure: Option<RouterError>,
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
    let references = options.list("middlewares");
    let backend = options.text("service");
    if let Some(internal) = backend
        && internal.ends_with("@internal")
        && internal != NO_SERVICE
    {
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
        // The middleware of the entry point runs first, and is looked up from the Traefik service.
        if name.protocol == Protocol::Http {
            let owner = instance.map_or(service, |instance| instance.service);
            for reference in binding.middlewares {
                steps.add(owner, reference);
            }
        }
        for reference in &references {
            steps.add(service, reference);
        }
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
        let has_tls_sibling = labels
            .routers
            .values()
            .any(|other| other.clone().take_group("tls").is_enabled() == Ok(true));
        let mut router = Self { has_tls_sibling, ..Default::default() };

        router.unavailable = router.read_service(labels, protocol, backend).err();
        router.failure = router.read_options(protocol, &mut options).err();
        if backend == Some(NO_SERVICE) {
            router.failure.get_or_insert(RouterError::NoService);
        }
        router
    }

    /// Returns a copy of the router with the middleware and TLS options of one binding.
    fn with_steps(&self, steps: Steps<'_, '_>, binding: Binding<'_>) -> Self {
        let mut router = self.clone();
        let sticky_cookie = router.template.middleware.take().unwrap_or_default().sticky_cookie;
        router.template.middleware = Some(HttpMiddleware { sticky_cookie, ..steps.spec });
        router.is_redirect |= steps.redirects_to_https;

        if let Some(failure) = steps.failure {
            router.failure = Some(failure.into());
        } else if binding.has_tls_options {
            router.failure.get_or_insert(RouterError::EntryPointTlsOptions);
        }
        router
    }

    /// Reads the router's own options. Fails if ignoring one could allow more requests.
    fn read_options(
        &mut self,
        protocol: Protocol,
        options: &mut Options<'a>,
    ) -> Result<(), RouterError> {
        self.rule = options.text("rule").unwrap_or_default();
        if self.rule.is_empty() {
            self.unavailable = Some(RouterError::NoRule);
        }

        // The two syntaxes do not overlap where they are supported.
        options.text("rulesyntax");
        self.selection.names = options.list("entrypoints");
        // As in Traefik, the default priority is the length of the rule.
        self.template.priority = i32::try_from(self.rule.len()).unwrap_or(i32::MAX);

        let mut tls = options.take_group("tls");
        // An invalid value counts as TLS, which selects the ports on which the router is disabled.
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
                self.unavailable = Some(RouterError::NoPassthrough);
            }
        }

        // Named TLS options may require client certificates.
        let tls_options = tls.take_group("options");
        if tls_options.iter().any(|(_, label)| label.value != "default") {
            tls_options.expect_empty()?;
        }
        self.warnings.extend(tls.warnings());

        // A parent router or a misspelled list of middleware may restrict access.
        for (option, label) in options.iter() {
            if option.starts_with("mid") || option.starts_with("parent") {
                return Err(unsupported(label.key).into());
            }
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
    ) -> Result<(), RouterError> {
        let mut defined = labels.services.iter().filter(|(name, _)| name.protocol == protocol);
        let (name, options) = match reference {
            Some(reference) => labels
                .services
                .get_key_value(&Name::from_reference(protocol, reference))
                .ok_or_else(|| RouterError::UndefinedService(reference.to_owned()))?,
            None => match (defined.next(), defined.next()) {
                (Some(only), None) => only,
                (None, _) => return Err(RouterError::NoPort),
                (Some(_), Some(_)) => return Err(RouterError::AmbiguousService),
            },
        };

        let mut rest = options.clone();
        let mut options = rest.take_group("loadbalancer");
        rest.expect_empty()?;
        let port = options.number::<std::num::NonZeroU16>("server.port")?;
        self.template.port = port.ok_or(RouterError::NoPort)?.get().into();

        let backend =
            options.parse("server.scheme", "http, https or h2c", |scheme| match scheme {
                "http" => Some(BackendProtocol::Http),
                "https" => Some(BackendProtocol::Https),
                "h2c" => Some(BackendProtocol::H2c),
                _ => None,
            })?;
        self.template.set_protocol(backend.unwrap_or_default());
        options.accept_true("passhostheader");

        let mut sticky = options.take_group("sticky");
        let mut cookie = sticky.take_group("cookie");
        let has_cookie = cookie.is_enabled()?;
        let is_sticky = sticky.is_enabled()?;
        if has_cookie || is_sticky {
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

    /// Returns the route for one alternative of the rule, and the rest of a warning if it is not
    /// served.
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
        let is_widened = term.widened.is_some();
        let is_hostless = route.host.is_empty();
        let is_unbound = is_widened && is_hostless;

        // A restriction applies on every port that Traefik might serve. An open router gets these
        // ports only if it cannot take HTTPS requests from a router that is meant for them.
        let is_only_router = has_ports && !self.has_tls_sibling && !is_hostless;
        let ports = if is_restricted || is_only_router {
            binding.ports.union(binding.possible_ports)
        } else {
            binding.ports
        };

        let Err(problem) = self.canonicalize(&mut route, has_ports, term.widened) else {
            return (Some(Candidate { route, ports, is_unbound, is_placeholder: false }), None);
        };

        // Without a disabled route, the requests would reach a less specific route, to which
        // Traefik never sends them. A widened term also includes requests that are meant for other
        // routers, so it is disabled only for the sake of a restriction.
        let must_reject = match route.protocol() {
            BackendProtocol::TlsPassthrough => is_restricted && ports.https && !is_hostless,
            _ => is_restricted || (has_ports && !is_widened),
        };
        let is_placeholder = self.is_redirect && has_ports && !ports.https;

        let mut candidate = None;
        if must_reject && let Some(route) = disable(route, &problem.to_string()) {
            candidate = Some(Candidate { route, ports, is_unbound, is_placeholder });
        }
        let outcome = if must_reject { "is disabled" } else { "is not served" };
        (candidate, (!is_placeholder).then(|| format!("{outcome}: {problem}")))
    }

    /// Canonicalizes a route of this router, or returns the first reason why it cannot be served.
    fn canonicalize(
        &self,
        route: &mut HttpRoute,
        has_ports: bool,
        widened: Option<String>,
    ) -> Result<(), RouterError> {
        if let Some(problem) = self.failure.as_ref().or(self.unavailable.as_ref()) {
            return Err(problem.clone());
        }
        if !has_ports {
            return Err(RouterError::NoEntryPoint);
        }
        if let Some(reason) = widened {
            return Err(RouterError::UnsupportedRule(reason));
        }
        Ok(route::canonicalize(route)?)
    }
}

/// Returns a route that rejects the requests of `route`, so that they do not reach a less specific
/// one.
fn disable(mut route: HttpRoute, reason: &str) -> Option<HttpRoute> {
    let mut disabled_reason = reason.replace(char::is_control, " ");
    swarm_api::text::sanitize::truncate_middle(&mut disabled_reason, 400);
    route.middleware = Some(HttpMiddleware { disabled_reason, ..Default::default() });
    route.set_protocol(BackendProtocol::Http);

    if route::canonicalize(&mut route).is_err() {
        // The host and path are canonical, so a header is invalid.
        route.headers.clear();
        route::canonicalize(&mut route).ok()?;
    }
    Some(route)
}
