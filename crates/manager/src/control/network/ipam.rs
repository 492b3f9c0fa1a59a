//! The subnets that users ask for: whether they are valid, whether they only grow, and with which others they may overlap.
//!
//! Subnets of two networks may overlap unless one container could be in both: no other subnet may overlap with the ingress
//! network's, and the networks of one service may not overlap with each other.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use swarm_api::object::Stored;
use swarm_api::subnet::{LONGEST_SIX, overlap};
use swarm_api::{Driver, IpamConfig, Network, NetworkSpec, Node, Service, name};
use swarm_raft_store::View;

use crate::control::users;
use crate::error::ApiError;
use crate::reconcile::host_routes;

/// Maximum number of subnets in a spec. They are compared pairwise.
const MAX_SUBNETS: usize = 256;
/// The smallest subnet has room for a gateway, a service, a node and three tasks.
const LONGEST: u8 = 29;

/// The ingress network identifies nodes by 16 bits of their addresses.
const WIDEST_INGRESS: u8 = 16;
/// Two of these 65,536 numbers are reserved.
const INGRESS_MAX: u64 = (1 << 16) - 2;

/// Refuses subnets that cannot be right, naming the value.
pub fn check(name: &str, spec: &NetworkSpec) -> Result<(), ApiError> {
    let bad = |text: String| ApiError::Invalid(format!("network {name}: {text}"));
    if spec.ipam.len() > MAX_SUBNETS {
        let count = spec.ipam.len();
        return Err(bad(format!("{count} subnets are more than the {MAX_SUBNETS} allowed")));
    }
    let mut fours: Vec<Ipv4Net> = Vec::new();
    let mut sixes = 0;
    for config in &spec.ipam {
        if config.subnet.is_empty() {
            return Err(bad("every ip-range or gateway must have a corresponding subnet".into()));
        }
        match config.subnet.parse::<IpNet>() {
            Ok(IpNet::V4(subnet)) => {
                four(config, subnet, fours.first()).map_err(bad)?;
                if fours.iter().any(|other| overlap(other, &subnet)) {
                    let text = "multiple overlapping subnet configuration is not supported";
                    return Err(bad(text.into()));
                }
                fours.push(subnet);
            }
            Ok(IpNet::V6(subnet)) if spec.ipv6 => {
                six(config, subnet).map_err(bad)?;
                sixes += 1;
            }
            Ok(IpNet::V6(subnet)) => {
                return Err(bad(format!("subnet {subnet} needs IPv6: make it with --ipv6")));
            }
            Err(_) => return Err(bad(format!("subnet {} is not valid", config.subnet))),
        }
    }
    let wide = fours.iter().find(|net| spec.ingress && net.prefix_len() < WIDEST_INGRESS);
    if let Some(net) = wide {
        return Err(bad(format!("subnet {net} is too large, /{WIDEST_INGRESS} is the largest")));
    }
    let sizes = fours.iter().map(|net| 1_u64 << (32 - net.prefix_len()));
    if spec.ingress && fours.len() > 1 && sizes.sum::<u64>() > INGRESS_MAX {
        let text = format!("its subnets have more than {INGRESS_MAX} addresses together");
        return Err(bad(text));
    }
    match sixes {
        0 | 1 => Ok(()),
        n => Err(bad(format!("only one IPv6 subnet is supported, {n} are given"))),
    }
}

fn four(config: &IpamConfig, subnet: Ipv4Net, first: Option<&Ipv4Net>) -> Result<(), String> {
    if subnet.prefix_len() > LONGEST {
        return Err(format!("subnet {subnet} is too small, /{LONGEST} is the smallest"));
    }
    if subnet.addr() != subnet.network() {
        return Err(format!("{subnet} has host bits set, did you mean {}", subnet.trunc()));
    }
    let inside = |text: &str| text.parse::<Ipv4Addr>().is_ok_and(|a| subnet.contains(&a));
    member("gateway", &config.gateway, subnet.into(), inside)?;
    if let Some(first) = first.filter(|_| !config.gateway.is_empty()) {
        let gateway = &config.gateway;
        return Err(format!("gateway {gateway}: the network's one gateway is in subnet {first}"));
    }
    member("ip-range", &config.ip_range, subnet.into(), |text| {
        text.parse::<Ipv4Net>().is_ok_and(|range| subnet.contains(&range))
    })?;
    config.reserved.values().try_for_each(|a| member("aux-address", a, subnet.into(), inside))
}

fn six(config: &IpamConfig, subnet: Ipv6Net) -> Result<(), String> {
    if subnet.prefix_len() > LONGEST_SIX {
        return Err(format!(
            "subnet {subnet} is too small, /{LONGEST_SIX} is the smallest: an IPv6 address \
             carries the IPv4 one"
        ));
    }
    if subnet.addr() != subnet.network() {
        return Err(format!("{subnet} has host bits set, did you mean {}", subnet.trunc()));
    }
    if !config.ip_range.is_empty() {
        let range = &config.ip_range;
        return Err(format!("ip-range {range}: IPv6 addresses follow the IPv4 ones"));
    }
    let inside = |text: &str| text.parse::<Ipv6Addr>().is_ok_and(|a| subnet.contains(&a));
    member("gateway", &config.gateway, subnet.into(), inside)?;
    config.reserved.values().try_for_each(|a| member("aux-address", a, subnet.into(), inside))
}

fn member(
    what: &str,
    text: &str,
    subnet: IpNet,
    inside: impl Fn(&str) -> bool,
) -> Result<(), String> {
    if text.is_empty() || inside(text) {
        Ok(())
    } else {
        Err(format!("{what} {text} is not valid or not in {subnet}"))
    }
}

/// Refuses an update after which an address of the network would lie outside of it.
pub fn refuse_shrinking(network: &Network, wanted: &NetworkSpec) -> Result<(), ApiError> {
    let name = network.name();
    let bad = |text: String| Err(ApiError::Invalid(format!("network {name}: {text}")));
    let asked = Network { spec: Some(wanted.clone()), ..Network::default() }.asked_subnets();
    if asked.is_empty() && network.asked_subnets().is_empty() {
        return Ok(());
    }
    for had in network.subnets() {
        if !asked.iter().any(|subnet| subnet.contains(&had)) {
            return bad(format!("subnet {had} can only grow, and stays: its addresses are in use"));
        }
    }
    let kept = network.gateway.parse::<Ipv4Addr>();
    let first = asked.first();
    if let (Ok(gateway), Some(first)) = (kept, first)
        && !first.contains(&gateway)
    {
        return bad(format!("its gateway {gateway} must be in the first subnet, {first} is named"));
    }
    let gateways = wanted.ipam.iter().filter_map(|c| c.gateway.parse::<IpAddr>().ok());
    let had = [&network.gateway, &network.gateway6];
    for gateway in gateways {
        if had.iter().all(|had| had.parse() != Ok(gateway)) {
            return bad(format!("gateway {gateway} cannot take the place of {}", had[0]));
        }
    }
    let six = |spec: &NetworkSpec| spec.ipam.iter().find_map(|c| c.subnet.parse::<Ipv6Net>().ok());
    if six(wanted).is_none_or(|six| network.six() == Some(six)) {
        Ok(())
    } else {
        bad("its IPv6 subnet cannot be changed".into())
    }
}

/// The first of `others` whose subnets overlap with those of `network`, with both subnets.
pub fn overlapping<'a>(
    network: &Network,
    others: impl Iterator<Item = &'a Network>,
) -> Option<(&'a Network, IpNet, IpNet)> {
    let (ours, six) = (network.claimed_subnets(), network.six());
    others.filter(|other| other.id != network.id).find_map(|other| {
        let theirs = other.claimed_subnets();
        let pairs = ours.iter().flat_map(|a| theirs.iter().map(move |b| (*a, *b)));
        let four = pairs.into_iter().find(|(a, b)| overlap(a, b));
        let both = six.zip(other.six()).filter(|(a, b)| a.contains(b) || b.contains(a));
        let four = four.map(|(a, b)| (IpNet::from(a), IpNet::from(b)));
        let (a, b) = four.or_else(|| both.map(|(a, b)| (a.into(), b.into())))?;
        Some((other, a, b))
    })
}

/// No subnet may overlap with the ingress network's: any service may be attached to it later.
pub fn refuse_overlaps(view: &View, network: &Network) -> Result<(), ApiError> {
    let others = view.all::<Network>().filter(|o| o.is_ingress() || network.is_ingress());
    match overlapping(network, others) {
        None => Ok(()),
        Some((other, ours, theirs)) => Err(ApiError::Conflict(format!(
            "subnet {ours} of network {} overlaps with subnet {theirs} of network {}",
            network.name(),
            other.name()
        ))),
    }
}

/// Refuses subnets that overlap with another network of a service or task that is attached to this one.
pub fn refuse_shared_overlaps(view: &View, network: &Network) -> Result<(), ApiError> {
    for service in view.services_using_network(&network.id) {
        if let Some((other, ours, theirs)) = overlapping(network, networks_of(view, service)) {
            return Err(ApiError::Conflict(format!(
                "subnet {ours} of network {} overlaps with subnet {theirs} of network {}, and \
                 service {} is on both",
                network.name(),
                other.name(),
                service.name()
            )));
        }
    }
    for task in users::connected_tasks(view, &network.id) {
        let networks = task.networks.iter().filter_map(|a| view.get::<Network>(&a.network_id));
        if let Some((other, ours, theirs)) = overlapping(network, networks) {
            return Err(ApiError::Conflict(format!(
                "subnet {ours} of network {} overlaps with subnet {theirs} of network {}, and task \
                 {} is connected to both",
                network.name(),
                other.name(),
                task.slot_name()
            )));
        }
    }
    for (node, guest) in users::guests(view, &network.id) {
        let theirs = node.guests.iter().filter(|other| other.container_id == guest.container_id);
        let networks = theirs.filter_map(|other| view.get::<Network>(&other.network_id));
        if let Some((other, ours, theirs)) = overlapping(network, networks) {
            return Err(ApiError::Conflict(format!(
                "subnet {ours} of network {} overlaps with subnet {theirs} of network {}, and \
                 container {} on node {} is in both",
                network.name(),
                other.name(),
                guest.name,
                node.hostname()
            )));
        }
    }
    Ok(())
}

fn networks_of<'a>(view: &'a View, service: &'a Service) -> impl Iterator<Item = &'a Network> {
    let named = service.networks().iter().map(|n| n.target.as_str());
    named.filter(|id| !name::is_node_network(id)).filter_map(|id| view.get::<Network>(id))
}

/// Warns of networks that no service can combine with this one, and of hosts that its containers cannot reach.
pub fn warnings(view: &View, network: &Network) -> Vec<String> {
    let met = view.all::<Network>().filter_map(|o| overlapping(network, std::iter::once(o)));
    let met = met.map(|(other, ours, theirs)| {
        format!(
            "subnet {ours} overlaps with subnet {theirs} of network {}: no service can be on both",
            other.name()
        )
    });
    met.chain(hidden(view, network)).collect()
}

/// Warns of host routes that lead to addresses of the new network. A macvlan network has the hosts' own addresses on
/// purpose.
fn hidden(view: &View, network: &Network) -> Vec<String> {
    if network.driver() == Driver::Macvlan {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for subnet in network.asked_subnets() {
        let meets = |node: &Node| host_routes(node).find(|route| overlap(route, &subnet));
        let mut met = view.all::<Node>().filter_map(|node| Some((node, meets(node)?)));
        let Some((node, route)) = met.next() else { continue };
        let others = match met.count() {
            0 => String::new(),
            more => format!(" (and {more} more)"),
        };
        warnings.push(format!(
            "subnet {subnet} overlaps with {route}, which node {}{others} reaches by a route of \
             its own: containers of network {} cannot reach what is there",
            node.hostname(),
            network.name()
        ));
    }
    warnings
}
