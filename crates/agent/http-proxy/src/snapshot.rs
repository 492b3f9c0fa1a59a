//! A [`Config`] in the form that requests use. It is immutable, and is replaced as a whole.

use std::collections::BTreeMap;
use std::sync::Arc;

use swarm_api::{BackendProtocol, HttpRoute, HttpServiceAssignment, HttpSettings, RouteScheme};
use swarm_spec::route::middleware::parse_network;

use crate::certificates::{CertificateLoader, Certificates, LoadError};
use crate::client::Scheme;
use crate::config::{Config, ConfigError};
use crate::metrics::{RouteCounters, RouteLabels, RouteMetrics};
use crate::middleware::{Chain, Chains, Rewrite};
use crate::protected_paths::ProtectedPaths;
use crate::request::TrustedProxies;
use crate::routing::RouteTable;
use crate::site::Gate;
use crate::upstream::{Target, Upstreams};

/// A compiled configuration.
#[derive(Default)]
pub struct Snapshot {
    pub routes: RouteTable<Arc<Route>>,
    pub protected_paths: ProtectedPaths,
    pub certificates: Certificates,
    pub trusted_proxies: TrustedProxies,
    /// The port of redirects to HTTPS, unless it is the default.
    pub https_port: Option<u16>,
    pub has_access_log: bool,
    pub gate: Arc<Gate>,
}

/// Everything that is required to serve a request after its route is selected.
pub struct Route {
    pub service_name: Box<str>,
    pub redirects_to_https: bool,
    pub is_passthrough: bool,
    pub keeps_slashes: bool,
    /// The path that the route matches.
    pub path: Box<str>,
    pub rewrite: Rewrite,
    /// The port of the tasks, or 0 if the route names none.
    pub port: u32,
    pub chain: Option<Arc<Chain>>,
    pub target: Target,
    /// The service of forward authentication.
    pub auth_target: Option<Box<Target>>,
    pub counters: Arc<RouteCounters>,
}

/// Creates snapshots, and keeps the state that they share.
pub struct Compiler {
    certificates: CertificateLoader,
    chains: Chains,
    counters: BTreeMap<RouteLabels, Arc<RouteCounters>>,
}

impl Compiler {
    pub fn new() -> Result<Self, LoadError> {
        let certificates = CertificateLoader::new()?;
        Ok(Self { certificates, chains: Chains::default(), counters: BTreeMap::new() })
    }

    /// Compiles `config`, and adds its invalid parts to `errors`.
    pub fn compile(
        &mut self,
        config: &Config,
        upstreams: &Upstreams,
        errors: &mut Vec<ConfigError>,
    ) -> Snapshot {
        let mut previous = std::mem::take(&mut self.counters);
        let mut routes = RouteTable::default();
        let mut protected_paths = ProtectedPaths::default();

        // All nodes must select the same route among those with equal precedence.
        let mut services: Vec<_> = config.services.iter().collect();
        services.sort_by(|a, b| a.service_name.cmp(&b.service_name));

        let gate = Arc::clone(self.chains.gate());
        gate.configure(services.iter().find_map(|service| service.site_authority.as_ref()));

        for service in services {
            for route in &service.routes {
                // A route that remains keeps its counters.
                let labels = (service.service_name.clone(), route.host.clone(), route.path.clone());
                let existing = previous.remove(&labels);
                let counters = self.counters.entry(labels);
                let counters = counters.or_insert_with(|| existing.unwrap_or_default()).clone();

                let compiled = self.chains.compile(&service.service_id, route);
                if let Some(error) = compiled.error {
                    errors.push(route_error(service, route, &error));
                }

                let target =
                    Arc::new(Route::new(service, route, compiled.chain, counters, upstreams));
                let inserted = routes.insert(route, Arc::clone(&target));
                if let Err(error) = inserted.and(protected_paths.insert(route, &target)) {
                    errors.push(route_error(service, route, &error));
                }
            }
        }

        let https_port = u16::try_from(config.settings.https_port).ok();
        Snapshot {
            routes,
            protected_paths,
            certificates: self.certificates.load(config, errors),
            trusted_proxies: trusted_proxies(&config.settings, errors),
            https_port: https_port.filter(|port| ![0, Scheme::Https.default_port()].contains(port)),
            has_access_log: config.settings.access_log,
            gate,
        }
    }

    /// Returns the counters of the current routes that have received a request.
    pub fn metrics(&self) -> Vec<RouteMetrics> {
        self.counters.iter().filter_map(|(labels, counters)| counters.totals(labels)).collect()
    }
}

impl Route {
    fn new(
        service: &HttpServiceAssignment,
        route: &HttpRoute,
        chain: Option<Arc<Chain>>,
        counters: Arc<RouteCounters>,
        upstreams: &Upstreams,
    ) -> Self {
        let auth_target = route.forward_auth().map(|auth| {
            let route = HttpRoute { port: auth.port, ..HttpRoute::default() };
            Box::new(upstreams.target(&auth.service_id, &route))
        });

        let middleware = route.middleware.as_ref();
        let rewrite = middleware.map(|spec| Rewrite::new(&spec.strip_prefixes, &spec.add_prefix));

        Self {
            service_name: service.service_name.as_str().into(),
            redirects_to_https: route.scheme() == RouteScheme::Redirect,
            is_passthrough: route.protocol() == BackendProtocol::TlsPassthrough,
            keeps_slashes: route.middleware.as_ref().is_some_and(|spec| spec.keep_slashes),
            path: route.path.as_str().into(),
            rewrite: rewrite.unwrap_or_default(),
            port: route.port,
            chain,
            target: upstreams.target(&service.service_id, route),
            auth_target,
            counters,
        }
    }
}

fn route_error(
    service: &HttpServiceAssignment,
    route: &HttpRoute,
    error: &dyn std::error::Error,
) -> ConfigError {
    let item = format!("route {} of service {}", route.name(), service.service_name);
    ConfigError { item, reason: error.to_string() }
}

fn trusted_proxies(settings: &HttpSettings, errors: &mut Vec<ConfigError>) -> TrustedProxies {
    let mut networks = Vec::new();
    for text in &settings.trusted_proxies {
        match parse_network(text) {
            Ok(network) => networks.push(network),
            Err(error) => {
                errors.push(ConfigError { item: "trusted proxy".into(), reason: error.to_string() })
            }
        }
    }
    TrustedProxies(networks)
}
