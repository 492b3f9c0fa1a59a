//! Admission of network policies and of the `allow` lists of published ports. A policy that a node
//! could not enforce is rejected, so that the stored one stays in force.

use swarm_access::error::ApiError;
use swarm_api::ingress::route::effective_routes;
use swarm_api::network::port;
use swarm_api::text::warning::{Code, Warning};
use swarm_api::{Network, NetworkRules, PortConfig, Service, ServiceSpec};
use swarm_network_policy::{
    Direction, MAX_RULES, Policy, PolicyError, Port, Protocol, Rule, Selector,
};
use swarm_raft_store::View;

use super::validate::invalid;

/// Maximum sum of the allowed subnets of all published ports of a service. Every node stores them
/// for each port.
const MAX_PUBLISHED_SUBNETS: usize = 20_000;

const CLOSED_PORT: Code = Code("policy-closes-port");
const CLOSED_ROUTE: Code = Code("policy-closes-route");
const UNKNOWN_SERVICES: Code = Code("policy-names-unknown-services");

/// Maximum number of unknown services that a warning names.
const MAX_REPORTED_NAMES: usize = 5;

/// Validates the policy and the `allow` lists of `spec`, and rewrites them in their canonical form,
/// so that equivalent input is not a change.
pub(super) fn canonicalize(spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let policy = parse(spec).map_err(|error| invalid(format!("network policy: {error}")))?;
    if let Some(stored) = &mut spec.network_policy {
        stored.ingress = policy.ingress.as_deref().map(to_texts);
        stored.egress = policy.egress.as_deref().map(to_texts);
    }
    if !spec.has_network_policy() {
        spec.network_policy = None;
    }

    let mut subnet_count = 0;
    for port in spec.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports) {
        if port.allow.len() > MAX_RULES {
            let target = port.target;
            return Err(invalid(format!("port {target} allows more than {MAX_RULES} subnets")));
        }
        let allowed = port.allowed_clients().map_err(invalid)?;
        port.allow = allowed.iter().map(ToString::to_string).collect();

        let by_rules = target_of(port).and_then(|target| policy.published_clients(target, &[]));
        subnet_count += allowed.len() + by_rules.map_or(0, |subnets| subnets.len());
        if subnet_count > MAX_PUBLISHED_SUBNETS {
            return Err(invalid(format!(
                "the published ports allow more than {MAX_PUBLISHED_SUBNETS} subnets in total: \
                 combine subnets, or publish fewer ports"
            )));
        }
    }
    Ok(())
}

fn parse(spec: &ServiceSpec) -> Result<Policy, PolicyError> {
    Policy::parse(spec.ingress_rules(), spec.egress_rules())
}

fn to_texts(rules: &[Rule]) -> NetworkRules {
    NetworkRules { rules: rules.iter().map(ToString::to_string).collect() }
}

/// Returns the container port of a published port, or `None` if the port is invalid.
fn target_of(port: &PortConfig) -> Option<Port> {
    let protocol = match port.protocol() {
        swarm_api::Protocol::Tcp => Protocol::Tcp,
        swarm_api::Protocol::Udp => Protocol::Udp,
        swarm_api::Protocol::Sctp => return None,
    };
    Some(Port { protocol, number: port.target.try_into().ok()? })
}

/// Rejects restrictions for tasks whose packets would bypass the node's rules. The networks of
/// `spec` must be resolved to IDs.
pub(super) fn check_enforceable(view: &View, spec: &ServiceSpec) -> Result<(), ApiError> {
    let has_restricted_port = spec.ports().iter().any(|port| !port.allow.is_empty());
    if !spec.has_network_policy() && !has_restricted_port {
        return Ok(());
    }

    let Some(bypass) = find_bypass(view, spec) else { return Ok(()) };
    Err(invalid(format!(
        "service {}: a network policy or a port's allow list cannot be enforced {bypass}: use \
         overlay or bridge networks, or remove the restriction",
        spec.name()
    )))
}

fn find_bypass(view: &View, spec: &ServiceSpec) -> Option<String> {
    let access = spec.container().and_then(|container| container.host_access.as_ref());
    if let Some(access) = access.filter(|access| !access.network_service.is_empty()) {
        return Some(format!("in the network of service {}", access.network_service));
    }

    for attachment in spec.networks() {
        if attachment.target == "host" {
            return Some("in the host network".to_owned());
        }
        if let Some(network) = view.get::<Network>(attachment.network_id())
            && network.driver().is_lan()
        {
            return Some(format!("on {} network {}", network.driver().name(), network.spec_name()));
        }
    }
    None
}

/// Warns about the ports and routes that the policy makes useless, and about rules for services
/// that do not exist. Neither is an error: both deny connections, and may be intended or temporary.
pub(super) fn warnings(view: &View, service: &Service) -> Vec<Warning> {
    let Some(Ok(policy)) = service.spec.as_ref().map(parse) else { return Vec::new() };

    let mut warnings = Vec::new();
    warnings.extend(closed_port(&policy, service));
    warnings.extend(closed_route(&policy, service));
    warnings.extend(unknown_services(view, &policy));
    warnings
}

fn closed_port(policy: &Policy, service: &Service) -> Option<Warning> {
    for port in service.ports() {
        let allow = port.allowed_clients().ok()?;
        let clients = policy.published_clients(target_of(port)?, &allow);
        if clients.is_some_and(|subnets| subnets.is_empty()) {
            let target = format!("{}/{}", port.target, port::protocol_name(port.protocol()));
            let text = format!(
                "port {target} is published, but no client may connect: add the ingress rule \
                 cidr=CIDR,port={target}"
            );
            return Some(Warning::new(CLOSED_PORT, text).about(target));
        }
    }
    None
}

fn closed_route(policy: &Policy, service: &Service) -> Option<Warning> {
    let rules = policy.ingress.as_ref()?;
    for route in effective_routes(service) {
        let port = Port { protocol: Protocol::Tcp, number: route.port.try_into().ok()? };
        let is_allowed = rules.iter().any(|rule| {
            matches!(rule.peer, Selector::Any | Selector::Proxy) && rule.covers(Some(port))
        });
        if !is_allowed {
            let text = format!(
                "the HTTP proxy may not connect, so route {} will fail: add the ingress rule \
                 proxy,port={}",
                route.host, route.port
            );
            return Some(Warning::new(CLOSED_ROUTE, text).about(route.name()));
        }
    }
    None
}

fn unknown_services(view: &View, policy: &Policy) -> Option<Warning> {
    let mut names = Vec::new();
    for direction in [Direction::Ingress, Direction::Egress] {
        for rule in policy.rules(direction).unwrap_or_default() {
            if let Selector::Service(name) = &rule.peer
                && view.by_name::<Service>(name).is_none()
                && names.len() < MAX_REPORTED_NAMES
                && !names.contains(&name.as_str())
            {
                names.push(name.as_str());
            }
        }
    }

    if names.is_empty() {
        return None;
    }

    let names = names.join(", ");
    let text = format!("the network policy names services that do not exist: {names}");
    Some(Warning::new(UNKNOWN_SERVICES, text).about(names))
}

#[cfg(test)]
mod tests {
    use swarm_api::{EndpointSpec, HttpRoute, NetworkAttachmentConfig, NetworkPolicy, TaskSpec};

    use super::*;

    fn spec(ingress: &[&str], ports: &[&str]) -> ServiceSpec {
        let rules = ingress.iter().map(|rule| (*rule).to_owned()).collect();
        let ports = ports.iter().flat_map(|text| port::parse(text).unwrap()).collect();
        let policy = NetworkPolicy { ingress: Some(NetworkRules { rules }), egress: None };
        ServiceSpec {
            network_policy: Some(policy),
            endpoint: Some(EndpointSpec { ports, ..EndpointSpec::default() }),
            ..ServiceSpec::default()
        }
    }

    fn error_of(mut spec: ServiceSpec) -> String {
        canonicalize(&mut spec).unwrap_err().to_string()
    }

    #[test]
    fn stores_the_canonical_form() {
        let mut restricted = spec(&["port=80/tcp,cidr=10.1.2.3/8"], &[]);
        canonicalize(&mut restricted).unwrap();
        assert_eq!(restricted, spec(&["cidr=10.0.0.0/8,port=80"], &[]));

        let network_policy = Some(NetworkPolicy::default());
        let mut open = ServiceSpec { network_policy, ..ServiceSpec::default() };
        canonicalize(&mut open).unwrap();
        assert_eq!(open, ServiceSpec::default());
    }

    #[test]
    fn rejects_invalid_and_oversized_input() {
        assert!(error_of(spec(&["any", "service="], &[])).contains("invalid rule \"service=\""));

        let mut invalid_port = spec(&[], &["80:80"]);
        invalid_port.endpoint.as_mut().unwrap().ports[0].allow.push("lan".into());
        assert!(error_of(invalid_port).contains("invalid allow \"lan\""));

        let rules: Vec<String> = (0..100).map(|n| format!("cidr=192.0.2.{n}")).collect();
        let rules: Vec<&str> = rules.iter().map(String::as_str).collect();
        assert!(error_of(spec(&rules, &["1000-1999:1000-1999"])).contains("subnets in total"));
    }

    #[test]
    fn rejects_policy_in_the_host_network() {
        let host = NetworkAttachmentConfig { target: "host".into(), ..Default::default() };
        let task = Some(TaskSpec { networks: vec![host], ..TaskSpec::default() });
        let restricted = ServiceSpec { task, ..spec(&[], &[]) };

        let error = check_enforceable(&View::default(), &restricted).unwrap_err();
        assert!(error.to_string().contains("cannot be enforced in the host network"));
        let open = ServiceSpec { network_policy: None, ..restricted };
        check_enforceable(&View::default(), &open).unwrap();
    }

    #[test]
    fn warns_about_closed_ports_and_routes_and_unknown_services() {
        let warnings_for = |rules: &[&str]| {
            let routes = vec![HttpRoute { port: 81, ..HttpRoute::default() }];
            let spec = Some(ServiceSpec { routes, ..spec(rules, &["8080:80"]) });
            let service = Service { spec, ..Service::default() };
            swarm_api::text::warning::lines(&warnings(&View::default(), &service)).join("\n")
        };

        assert_eq!(warnings_for(&["cidr=10.0.0.0/8,port=80", "proxy"]), "");
        let text = warnings_for(&["service=wbe"]);
        for expected in ["cidr=CIDR,port=80/tcp", "proxy,port=81", "do not exist: wbe"] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
