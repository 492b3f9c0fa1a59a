//! Resolves the address of forward authentication to a service and a container port.
//!
//! The proxy can reach every task on the ingress network, so an address must not give an operator
//! access to another stack, and an operator must not be able to take over the name that another
//! stack uses. The requests bypass the middleware of the target's routes, so a restricted service
//! needs a permission for every target outside its stack.

use std::collections::HashMap;

use swarm_api::stack::policy::{Permission, PermissionKind, grant_command};
use swarm_api::stack::{self, stack_of};
use swarm_api::{BackendProtocol, HttpRoute, PathMatch, Service};

use super::host::parent_domains;
use super::middleware::{AuthAddress, parse_auth_address};
use super::{DEFAULT_PORT, effective_routes, unroutable_reason};

/// The destination of authorization requests.
#[derive(Debug, Clone, Copy)]
pub struct AuthTarget<'a> {
    /// The service whose tasks receive the requests.
    pub service: &'a Service,
    /// The container port.
    pub port: u32,
}

/// Error returned for an address without a target. Requests to such a route are denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The address is not a URL.
    #[error("expected a URL such as http://auth:9091/verify")]
    Syntax,
    /// Nothing has this name.
    #[error("{0} is neither the name of a service nor the host of a route")]
    NotFound(String),
    /// Several services have this name.
    #[error("services {0} and {1} both have this name: use the full name of one of them")]
    Ambiguous(String, String),
    /// The proxy cannot reach the service.
    #[error("service {0} cannot receive requests: {1}")]
    Unroutable(String, &'static str),
    /// The address has a scheme that the proxy does not use for tasks.
    #[error("service {0} is reached without TLS over the ingress network: use http://")]
    Tls(String),
    /// The host belongs to a route whose tasks expect TLS.
    #[error(
        "the route of service {0} has the protocol https: use a port of that service without TLS"
    )]
    HttpsTasks(String),
    /// The policy of the user's stack does not allow the target.
    #[error("service {target} belongs to another stack: an admin can allow it with '{command}'")]
    Denied {
        /// Name of the target.
        target: String,
        /// The command that adds the permission.
        command: String,
    },
    /// The host belongs to a route that an operator of another stack controls.
    #[error(
        "the host is a route of service {0}, which an operator of another stack controls: use the \
         full name of a service instead"
    )]
    OperatorHost(String),
}

/// The parts of an address that select the target.
struct Address<'u> {
    is_https: bool,
    host: String,
    port: Option<u32>,
    path: &'u str,
}

impl<'u> Address<'u> {
    fn parse(url: &'u str) -> Option<Self> {
        let AuthAddress { is_https, host, port, target, .. } = parse_auth_address(url).ok()?;
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        let path = target.split('?').next().filter(|path| !path.is_empty()).unwrap_or("/");
        Some(Self { is_https, host, port: port.map(u32::from), path })
    }

    fn matches_path(&self, route: &HttpRoute) -> bool {
        self.path.strip_prefix(route.path.as_str()).is_some_and(|rest| match route.path_match() {
            PathMatch::Exact => rest.is_empty(),
            PathMatch::Prefix => route.path == "/" || rest.is_empty() || rest.starts_with('/'),
            PathMatch::StringPrefix => true,
        })
    }
}

/// The kinds of names for a service, in order of precedence. A short name is an alias, or the name
/// without the stack's prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    SameStackFullName,
    SameStackShortName,
    AdminFullName,
    AdminShortNameOnSharedNetwork,
    OperatorFullName,
}

impl Rank {
    /// Returns `None` if `user` cannot refer to `service` by `name`.
    fn of(service: &Service, name: &str, user: &Service) -> Option<Self> {
        let is_full_name = service.spec_name().eq_ignore_ascii_case(name);
        if stack_of(service) == stack_of(user) {
            return Some(if is_full_name {
                Self::SameStackFullName
            } else {
                Self::SameStackShortName
            });
        }

        let is_admin_service = !service.is_restricted();
        match (is_admin_service, is_full_name) {
            (true, true) => Some(Self::AdminFullName),
            (true, false) if shares_network(service, user) => {
                Some(Self::AdminShortNameOnSharedNetwork)
            }
            (false, true) if !stack_of(service).is_empty() => Some(Self::OperatorFullName),
            _ => None,
        }
    }
}

fn shares_network(a: &Service, b: &Service) -> bool {
    a.networks()
        .iter()
        .any(|network| b.networks().iter().any(|other| other.target == network.target))
}

fn is_http(route: &HttpRoute) -> bool {
    route.protocol() != BackendProtocol::TlsPassthrough && route.headers.is_empty()
}

/// Index of the names by which an address can refer to a service.
#[derive(Default)]
pub struct AuthResolver<'a> {
    by_name: HashMap<String, Vec<&'a Service>>,
    by_host: HashMap<&'a str, Vec<(&'a Service, &'a HttpRoute)>>,
}

impl<'a> AuthResolver<'a> {
    /// Indexes all services of the cluster.
    pub fn new(services: impl Iterator<Item = &'a Service>) -> Self {
        let mut resolver = Self::default();
        for service in services {
            let name = service.spec_name();
            let aliases = service.networks().iter().flat_map(|network| &network.aliases);
            let names = [name].into_iter().chain(stack::strip_prefix(name, stack_of(service)));
            for name in names.chain(aliases.map(String::as_str)) {
                let named = resolver.by_name.entry(name.to_ascii_lowercase()).or_default();
                if named.last().is_none_or(|last| last.id != service.id) {
                    named.push(service);
                }
            }

            for route in effective_routes(service).iter().filter(|route| is_http(route)) {
                resolver.by_host.entry(route.host.as_str()).or_default().push((service, route));
            }
        }
        resolver
    }

    /// Returns the target of `url` in a route of `service`, if the service may use it.
    pub fn resolve(&self, service: &Service, url: &str) -> Result<AuthTarget<'a>, AuthError> {
        let target = self.find(service, url)?;
        let name = target.service.spec_name();
        let stack = stack_of(service);

        let permission = Permission::new(PermissionKind::AuthTarget, name);
        if let Some(policy) = &service.restrictions
            && stack != stack_of(target.service)
            && !policy.permits(&permission)
        {
            let command = grant_command(stack, &[permission]);
            return Err(AuthError::Denied { target: name.to_owned(), command });
        }
        Ok(target)
    }

    /// Like [`Self::resolve`], regardless of permissions. The host of the URL is looked up among the
    /// services of the same stack, the services of other stacks, and the hosts of routes, in this
    /// order.
    pub fn find(&self, service: &Service, url: &str) -> Result<AuthTarget<'a>, AuthError> {
        let address = Address::parse(url).ok_or(AuthError::Syntax)?;
        let target = match self.find_service(service, &address.host)? {
            Some(named) if address.is_https => {
                return Err(AuthError::Tls(named.spec_name().to_owned()));
            }
            Some(named) => {
                AuthTarget { service: named, port: address.port.unwrap_or(DEFAULT_PORT) }
            }
            None => self.find_route(service, &address)?,
        };

        match target.service.spec.as_ref().and_then(unroutable_reason) {
            Some(reason) => {
                Err(AuthError::Unroutable(target.service.spec_name().to_owned(), reason))
            }
            None => Ok(target),
        }
    }

    /// Returns the closest service that has `name`. Fails if two are equally close.
    fn find_service(&self, user: &Service, name: &str) -> Result<Option<&'a Service>, AuthError> {
        let name = match name.strip_prefix("tasks.") {
            Some(service_name) if self.by_name.contains_key(service_name) => service_name,
            _ => name,
        };
        let Some(named) = self.by_name.get(name) else { return Ok(None) };

        let mut ranked: Vec<(Rank, &'a Service)> =
            named.iter().filter_map(|other| Some((Rank::of(other, name, user)?, *other))).collect();
        ranked.sort_by_key(|&(rank, other)| (rank, other.spec_name()));
        match ranked.as_slice() {
            [(first_rank, first), (second_rank, second), ..] if first_rank == second_rank => Err(
                AuthError::Ambiguous(first.spec_name().to_owned(), second.spec_name().to_owned()),
            ),
            ranked => Ok(ranked.first().map(|(_, other)| *other)),
        }
    }

    fn find_route(
        &self,
        user: &Service,
        address: &Address<'_>,
    ) -> Result<AuthTarget<'a>, AuthError> {
        let wildcards = parent_domains(&address.host).map(|domain| format!("*.{domain}"));
        let mut hosts = std::iter::once(address.host.clone()).chain(wildcards);
        let (service, route) = hosts
            .find_map(|host| self.best_route(&host, address))
            .ok_or_else(|| AuthError::NotFound(address.host.clone()))?;

        // An operator may be able to claim any unused host, including the name of a service that is about to
        // be redeployed.
        if service.is_restricted() && stack_of(service) != stack_of(user) {
            return Err(AuthError::OperatorHost(service.spec_name().to_owned()));
        }
        if route.protocol() == BackendProtocol::Https {
            return Err(AuthError::HttpsTasks(service.spec_name().to_owned()));
        }
        Ok(AuthTarget { service, port: route.port })
    }

    /// Returns the route for `host` that takes precedence for the path of `address`.
    fn best_route(
        &self,
        host: &str,
        address: &Address<'_>,
    ) -> Option<(&'a Service, &'a HttpRoute)> {
        let matching =
            self.by_host.get(host)?.iter().filter(|(_, route)| address.matches_path(route));
        matching.copied().max_by_key(|(_, route)| {
            let is_exact = route.path_match() == PathMatch::Exact;
            let has_scheme = route.uses_https_port() == address.is_https;
            (route.priority, is_exact, route.path.len(), has_scheme)
        })
    }
}
