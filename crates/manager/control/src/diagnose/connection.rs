//! Names the settings that block a connection. The verdicts come from the model against which the
//! data plane is tested, applied to the stored specs.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv6Net};
use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::stack::policy::{PermissionKind, grant_command};
use swarm_api::stack::stack_of;
use swarm_api::{Network, Node, PortConfig, Service};
use swarm_network_policy::{
    Denial, Direction, Flow, Identity, ObservedFlow, Party, Peer, Policy, Port, Protocol, Rule,
    Selector, Verdict, evaluate,
};
use swarm_orchestrator::one_off::source_service;
use swarm_raft_store::View;
use swarm_rpc::{BlockingRule, ExplainConnectionRequest, ExplainConnectionResponse};

/// Maximum number of a service's rules that an explanation quotes.
const MAX_QUOTED_RULES: usize = 5;

/// One end of a connection.
enum End<'v> {
    Service(&'v Service, Identity, Policy),
    Proxy,
    Address(IpAddr),
    NodeService(IpAddr),
}

impl<'v> End<'v> {
    fn of(view: &View, service: &'v Service) -> Self {
        let name = source_service(view, service).unwrap_or(service.name());
        let identity = Identity { service: name.to_owned(), stack: stack_of(service).to_owned() };
        let spec = service.spec.as_ref();
        let ingress = spec.and_then(|spec| spec.ingress_rules());
        let egress = spec.and_then(|spec| spec.egress_rules());

        // Stored rules are valid. Should they not be, nothing must appear to be allowed.
        let closed =
            Policy { ingress: Some(Vec::new()), egress: Some(Vec::new()), confined: false };
        let policy = Policy::parse(ingress, egress).unwrap_or(closed);
        let confined = !service.may_reach_node_network();
        Self::Service(service, identity, Policy { confined, ..policy })
    }

    fn peer(&self) -> Peer<'_> {
        match self {
            Self::Service(_, identity, policy) => Peer::Task { identity, policy },
            Self::Proxy => Peer::Proxy,
            Self::Address(address) => Peer::Address(*address),
            Self::NodeService(address) => Peer::NodeService(*address),
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Service(service, ..) => service.name().to_owned(),
            Self::Proxy => "the HTTP proxy".to_owned(),
            Self::Address(address) | Self::NodeService(address) => address.to_string(),
        }
    }

    fn selector(&self) -> Selector {
        match self {
            Self::Service(_, identity, _) => Selector::Service(identity.service.clone()),
            Self::Proxy => Selector::Proxy,
            Self::Address(address) | Self::NodeService(address) => {
                Selector::Cidr((*address).into())
            }
        }
    }

    fn policy_mut(&mut self) -> Option<&mut Policy> {
        match self {
            Self::Service(_, _, policy) => Some(policy),
            _ => None,
        }
    }
}

/// A connection to a container port or to an outside address.
struct Connection<'v> {
    client: End<'v>,
    server: End<'v>,
    port: Port,
    /// The `allow` list of the published port that the connection uses.
    port_allow: Vec<IpNet>,
}

impl Connection<'_> {
    fn verdict(&self) -> Verdict<'_> {
        let (client, server) = (self.client.peer(), self.server.peer());
        evaluate(&Flow { client, server, port: Some(self.port), port_allow: &self.port_allow })
    }

    /// Returns every setting that blocks the connection, in the order of the path. A packet stops
    /// at the first, but the user has to change them all.
    fn blocking_rules(mut self) -> Vec<BlockingRule> {
        let mut rules = Vec::new();
        while let Verdict::Denied(denial) = self.verdict() {
            rules.push(self.describe(denial));

            // Each step removes the restriction that has denied, so the loop ends.
            match (denial, self.client.policy_mut()) {
                (Denial::Metadata | Denial::NodeService, Some(client)) => client.confined = false,
                (Denial::Egress, Some(client)) => client.egress = None,
                (Denial::PublishedPort, _) => self.port_allow.clear(),
                _ => break,
            }
        }
        rules
    }

    fn describe(&self, denial: Denial) -> BlockingRule {
        let (client, server) = (self.client.name(), self.server.name());
        let stack = match &self.client {
            End::Service(service, ..) => stack_of(service),
            _ => "",
        };
        let grant = grant_command(stack, &[PermissionKind::NodeNetwork.into()]);

        let (cause, remedy) = match denial {
            Denial::Egress => return self.describe_rules(Direction::Egress),
            Denial::Ingress => return self.describe_rules(Direction::Ingress),
            Denial::PublishedPort => (
                format!(
                    "the published port of {server} allows only {}",
                    quote(self.port_allow.iter())
                ),
                format!("add {client} to the port's x-allow or allow="),
            ),
            Denial::Metadata => (
                format!("{server} is a metadata address, which the policy of stack {stack} denies"),
                format!("have an admin run '{grant}'"),
            ),
            Denial::NodeService => (
                format!(
                    "{server} is a node, of which the policy of stack {stack} allows only \
                     published ports and routes"
                ),
                format!("have an admin run '{grant}'"),
            ),
        };
        BlockingRule { cause, remedy }
    }

    fn describe_rules(&self, direction: Direction) -> BlockingRule {
        let (owner, other) = match direction {
            Direction::Ingress => (&self.server, &self.client),
            Direction::Egress => (&self.client, &self.server),
        };
        let rules = match owner {
            End::Service(_, _, policy) => policy.rules(direction).unwrap_or_default(),
            _ => &[],
        };

        let setting = rules_setting(direction, &owner.name());
        let cause = match rules {
            [] => format!("{setting} allows nothing"),
            _ => format!("{setting} allows only {}", quote(rules.iter())),
        };
        let missing = Rule { peer: other.selector(), ports: vec![self.port.into()] };
        BlockingRule { cause, remedy: format!("add \"{missing}\" to {setting}") }
    }

    /// Describes why each end allows the connection.
    fn reasons(&self) -> Vec<String> {
        let Verdict::Allowed { egress, ingress } = self.verdict() else { return Vec::new() };

        let mut reasons = Vec::new();
        for (direction, end, rule) in
            [(Direction::Egress, &self.client, egress), (Direction::Ingress, &self.server, ingress)]
        {
            let setting = rules_setting(direction, &end.name());
            match (end, rule) {
                (_, Some(rule)) => reasons.push(format!("{setting} has \"{rule}\"")),
                (End::Service(..), None) => reasons.push(format!("{setting} is not set")),
                _ => {}
            }
        }
        reasons
    }
}

fn rules_setting(direction: Direction, owner: &str) -> String {
    format!("x-allow.{} of {owner}", direction.name())
}

fn quote<T: ToString>(items: impl ExactSizeIterator<Item = T>) -> String {
    let omitted = items.len().saturating_sub(MAX_QUOTED_RULES);
    let quoted: Vec<String> =
        items.take(MAX_QUOTED_RULES).map(|item| format!("{:?}", item.to_string())).collect();
    match omitted {
        0 => quoted.join(", "),
        _ => format!("{} and {omitted} more", quoted.join(", ")),
    }
}

/// Evaluates the connection that `request` describes. Fails if it names no possible connection.
pub(super) fn explain(
    view: &View,
    request: &ExplainConnectionRequest,
) -> Result<ExplainConnectionResponse, ApiError> {
    let port = Port::parse(&request.port).ok_or_else(|| {
        let port = &request.port;
        ApiError::Invalid(format!("invalid port {port:?}: expected NUMBER[/tcp|/udp], such as 80"))
    })?;

    let client = match request.client.parse() {
        Ok(address) => End::Address(address),
        Err(_) if request.client == "proxy" && view.by_name::<Service>("proxy").is_none() => {
            End::Proxy
        }
        Err(_) => End::of(view, view.resolve::<Service>(&request.client)?),
    };
    let server = match (&client, request.server.parse()) {
        (End::Service(service, ..), Ok(address)) => find_server(view, service, address, port),
        (_, Ok(_)) => {
            return Err(ApiError::Invalid("the client or the server must be a service".to_owned()));
        }
        (_, Err(_)) => End::of(view, view.resolve::<Service>(&request.server)?),
    };

    let mut connection = Connection { client, server, port, port_allow: Vec::new() };
    let mut blocking_rules = Vec::new();
    match (&connection.client, &connection.server) {
        (End::Address(_), End::Service(service, ..)) => {
            let published = find_published(service, port).ok_or_else(|| {
                let name = service.name();
                ApiError::Invalid(format!("service {name} does not publish port {port}"))
            })?;
            connection.port.number = u16::try_from(published.target).unwrap_or_default();
            connection.port_allow = published
                .allowed_clients()
                .map_err(|error| ApiError::Internal(error.to_string()))?;
        }
        (End::Service(client, ..), End::Service(server, ..))
            if networks_of(view, client).is_disjoint(&networks_of(view, server)) =>
        {
            blocking_rules.push(BlockingRule {
                cause: format!("{} shares no network with {}", client.name(), server.name()),
                remedy: "attach both to one network".to_owned(),
            });
        }
        _ => {}
    }

    let reasons = connection.reasons();
    blocking_rules.extend(connection.blocking_rules());
    let reasons = if blocking_rules.is_empty() { reasons } else { Vec::new() };
    Ok(ExplainConnectionResponse { blocking_rules, reasons })
}

/// Names the setting that has dropped the packets of `flow`, or returns `None` if none has.
pub(super) fn blocking_setting(view: &View, flow: &ObservedFlow) -> Option<String> {
    let (client, server) = (flow.client.to_string(), flow.server.to_string());
    Some(match flow.denial? {
        Denial::Egress => rules_setting(Direction::Egress, &client),
        Denial::Ingress => rules_setting(Direction::Ingress, &server),
        // The node has one list for the port's own addresses and those of the ingress rules.
        Denial::PublishedPort => match ingress_allows(view, flow) {
            Some(true) => format!("allow= of the published port of {server}"),
            Some(false) => rules_setting(Direction::Ingress, &server),
            None => format!("allow= or {}", rules_setting(Direction::Ingress, &server)),
        },
        Denial::Metadata => "stack policy (metadata address)".to_owned(),
        Denial::NodeService => "stack policy (service of a node)".to_owned(),
    })
}

/// Returns whether the ingress rules allow an outside client, or `None` if its address is unknown.
fn ingress_allows(view: &View, flow: &ObservedFlow) -> Option<bool> {
    let Party::Address(address) = flow.client else { return None };
    let connection = Connection {
        client: End::Address(address),
        server: End::of(view, view.by_name::<Service>(flow.server.service()?)?),
        port: flow.port?,
        port_allow: Vec::new(),
    };
    Some(connection.verdict().is_allowed())
}

/// Returns what the tasks of `client` reach at `address`.
fn find_server<'v>(view: &'v View, client: &Service, address: IpAddr, port: Port) -> End<'v> {
    if let Some(service) = find_service_at(view, &networks_of(view, client), address) {
        return End::of(view, service);
    }

    let Some(node) = view.all::<Node>().find(|node| node.reported_addrs().contains(&address))
    else {
        return End::Address(address);
    };

    // The client's node knows the ports of the routing mesh, but only its own ports in host mode.
    // At an address that is not verified, it leaves the decision to the server's node.
    let is_own_node = view.tasks_by_service(client.id()).any(|task| task.node_id == node.id);
    let allows_host_mode = is_own_node || !node.verified_addrs().contains(&address);
    let mut published = view.all::<Service>().filter_map(|service| find_published(service, port));
    let proxy_ports = view.cluster().map(|cluster| cluster.http_settings().ports());

    let is_public = published.any(|config| config.is_ingress() || allows_host_mode)
        || proxy_ports.is_some_and(|ports| ports.contains(&u32::from(port.number)));
    if is_public { End::Address(address) } else { End::NodeService(address) }
}

/// Returns the service that has `address` as a virtual IP or as that of a task, on one of the
/// networks with these IDs. Other networks can have the same subnet.
fn find_service_at<'v>(
    view: &'v View,
    networks: &BTreeSet<&str>,
    address: IpAddr,
) -> Option<&'v Service> {
    let ipv4 = to_ipv4(view, networks, address)?.to_string();
    let is_at = |network_id: &str, other: &str| other == ipv4 && networks.contains(network_id);

    view.all::<Service>().find(|service| {
        let mut vips = service.endpoint.iter().flat_map(|endpoint| &endpoint.virtual_ips);
        let running = view.tasks_by_service(service.id()).filter(|task| !task.is_terminal());
        let mut attachments = running.flat_map(|task| &task.networks);
        vips.any(|vip| is_at(&vip.network_id, &vip.address))
            || attachments.any(|attachment| is_at(&attachment.network_id, &attachment.address))
    })
}

/// Returns an IPv4 address, or the one from which one of `networks` has derived an IPv6 address.
fn to_ipv4(view: &View, networks: &BTreeSet<&str>, address: IpAddr) -> Option<Ipv4Addr> {
    let ipv6 = match address.to_canonical() {
        IpAddr::V4(ipv4) => return Some(ipv4),
        IpAddr::V6(ipv6) => ipv6,
    };

    let stored = networks.iter().filter_map(|id| view.get::<Network>(Id::new(id)));
    let mut subnets = stored.filter_map(|network| network.subnet6.parse::<Ipv6Net>().ok());
    subnets.any(|subnet| subnet.contains(&ipv6)).then(|| Ipv4Addr::from_bits(ipv6.to_bits() as u32))
}

/// Returns the IDs of the networks on which the tasks of a service can connect to other tasks.
fn networks_of<'v>(view: &'v View, service: &'v Service) -> BTreeSet<&'v str> {
    let attachments = view.tasks_by_service(service.id()).flat_map(|task| &task.networks);
    let ingress_id = view.ingress_network().map(|network| network.id.as_str());
    let connected = attachments.filter(|attachment| {
        attachment.dynamic && Some(attachment.network_id.as_str()) != ingress_id
    });

    let mut ids: BTreeSet<&str> = connected.map(|added| added.network_id.as_str()).collect();
    ids.extend(service.networks().iter().map(|network| network.target.as_str()));
    ids
}

fn find_published(service: &Service, port: Port) -> Option<&PortConfig> {
    let protocol = match port.protocol {
        Protocol::Tcp => swarm_api::Protocol::Tcp,
        Protocol::Udp => swarm_api::Protocol::Udp,
    };

    // The endpoint has the numbers that the cluster has allocated.
    let allocated = service.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let mut configs = service.ports().iter().chain(allocated);
    configs
        .find(|config| config.protocol() == protocol && config.published == u32::from(port.number))
}
