//! The policy rules in a network's namespace. Every packet of a task passes it, and reverse path
//! filtering has verified the source address by then.
//!
//! ```text
//! policy ─▶ policy-check ─▶ policy-confine        source is confined
//!                        ─▶ policy-egress-ID      by source address, for the service with that ID
//!                        ─▶ policy-ingress-ID     by destination address
//! ```
//!
//! A chain of a service returns if a rule matches, and otherwise drops the packet. A connection
//! that has passed gets a mark that identifies these rules. Its packets then skip the checks, until
//! the rules change. Replies without the mark pass the mirror images of the services' chains.
//!
//! The chains exist for remote tasks too, so both nodes check a connection. A node that has lost
//! its managers may take a reused address for its previous owner, but the node that started the
//! new task does not.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::LazyLock;

use ipnet::IpNet;
use swarm_network_policy::{Denial, Direction, Identity, METADATA_RANGES, Selector};

use super::host::CONFINED_TTL;
use super::matcher::Matcher;
use super::table::Policies;
use super::two_way::{TwoWay, add_allow_list};
use super::{FORWARD, INPUT, OUTPUT, PolicyRules, deny};
use crate::kernel::sysctl::Family;
use crate::naming::{UPLINK_PEER, VETH_PREFIX};
use crate::netfilter::batch::Hook;
use crate::netfilter::objects::Objects;
use crate::netfilter::rule::Rule;
use crate::netfilter::rule::key::{KeyShape, Side, address_bytes};
use crate::record::NetworkRecord;
use crate::table::{NODE_LOCAL_PREFIX, NetworkTable};
use crate::uplink;

const CHECK_CHAIN: &str = "policy-check";
const REPLY_CHAIN: &str = "policy-check-replies";
const CONFINE_CHAIN: &str = "policy-confine";
const MARK_CHAIN: &str = "policy-mark";
/// Set of the addresses of the confined sandboxes.
const CONFINED_SET: &str = "policy-confined";
/// Set of the addresses from which the HTTP proxies connect. Ingress network only.
const PROXIES_SET: &str = "policy-proxies";

/// Runs before the network's own source translation, which then leaves the connection unchanged.
const SNAT_HOOK: Hook = Hook {
    kind: "nat",
    hook_number: libc::NF_INET_POST_ROUTING,
    priority: libc::NF_IP_PRI_NAT_SRC - 1,
};

/// Derives connection marks from rules. Its key is random, so that nobody can write a stricter
/// policy that has the mark of the previous one.
static MARK_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The owner of an address in the network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Task<'a> {
    pub service_id: &'a str,
    pub identity: &'a Identity,
    /// Whether its sandbox is on this node.
    pub is_local: bool,
}

/// Everything that the policy rules of a network depend on.
pub(crate) struct NetworkInputs<'a> {
    pub record: &'a NetworkRecord,
    pub table: &'a NetworkTable,
    pub policies: &'a Policies,
    /// The tasks, under each of their IPv4 and IPv6 addresses.
    pub tasks: BTreeMap<IpAddr, Task<'a>>,
    /// The addresses of the local sandboxes that are confined.
    pub confined: BTreeSet<IpAddr>,
}

impl NetworkInputs<'_> {
    /// Returns the rules, which are empty if nothing in the network is restricted.
    pub fn compile(&self) -> PolicyRules {
        PolicyRules {
            ipv4: Compiler::new(self, Family::Ipv4).compile(),
            ipv6: match self.record.ipv6 {
                Some(_) => Compiler::new(self, Family::Ipv6).compile(),
                None => Objects::default(),
            },
        }
    }
}

/// The tasks of one service, in one IP version.
#[derive(Default)]
struct Service {
    addresses: Vec<IpAddr>,
    has_local_task: bool,
}

/// Builds the objects of one IP version.
struct Compiler<'a> {
    inputs: &'a NetworkInputs<'a>,
    family: Family,
    /// The services by ID.
    services: BTreeMap<&'a str, Service>,
    /// The addresses of the tasks that each `service=` and `stack=` selector matches.
    selected: BTreeMap<Selector, Vec<IpAddr>>,
    objects: Objects,
}

impl<'a> Compiler<'a> {
    fn new(inputs: &'a NetworkInputs<'a>, family: Family) -> Self {
        let mut services: BTreeMap<&str, Service> = BTreeMap::new();
        let mut by_identity: BTreeMap<&Identity, Vec<IpAddr>> = BTreeMap::new();
        for (&address, task) in &inputs.tasks {
            if Family::of(address) == family {
                let service = services.entry(task.service_id).or_default();
                service.addresses.push(address);
                service.has_local_task |= task.is_local;
                by_identity.entry(task.identity).or_default().push(address);
            }
        }

        let mut selected: BTreeMap<Selector, Vec<IpAddr>> = BTreeMap::new();
        for (Identity { service, stack }, addresses) in by_identity {
            for selector in [Selector::Service(service.clone()), Selector::Stack(stack.clone())] {
                selected.entry(selector).or_default().extend(&addresses);
            }
        }

        Self { inputs, family, services, selected, objects: Objects::default() }
    }

    fn compile(mut self) -> Objects {
        let mut checks: Vec<Rule> = self.add_confinement().into_iter().collect();
        let mut reply_checks = Vec::new();
        for direction in [Direction::Egress, Direction::Ingress] {
            if let Some(TwoWay { request, reply }) = self.add_direction(direction) {
                checks.push(request);
                reply_checks.push(reply);
            }
        }
        if checks.is_empty() {
            return Objects::default();
        }

        self.objects.add_chain(CHECK_CHAIN, checks);
        self.objects.add_chain(REPLY_CHAIN, reply_checks);

        // New connections have the mark 0. A reply never sets the mark, because it is not checked
        // for confinement.
        let mark = MARK_HASHER.hash_one(&self.objects) as u32 | 1;
        let skip = [Rule::new().ct_mark_is(mark).accept(), Rule::new().ct_state_related().accept()];
        let check = [Rule::new().jump(CHECK_CHAIN), Rule::new().set_ct_mark(mark)];
        let check_reply = [Rule::new().ct_direction_reply().goto(REPLY_CHAIN)];
        let forward = [&skip[..], &check_reply, &check].concat();
        self.objects.add_base_chain("policy", FORWARD, forward);

        if self.inputs.record.ingress {
            // The local HTTP proxy runs in this namespace, so its packets are not forwarded.
            let own_reply = [Rule::new().ct_direction_reply().accept()];
            let output = [&skip[..], &own_reply, &check].concat();
            self.objects.add_base_chain("policy-output", OUTPUT, output);
            self.objects.add_base_chain("policy-input", INPUT, [&skip[..], &check_reply].concat());
        }
        self.objects
    }

    /// Adds the objects for confined sandboxes, and returns the rule that leads to them.
    ///
    /// Only the host knows all of its addresses, so it protects its services itself. It recognizes
    /// these sandboxes by the source address that their connections get here.
    fn add_confinement(&mut self) -> Option<Rule> {
        let record = self.inputs.record;
        let mut addresses: Vec<IpAddr> = self.inputs.confined.iter().copied().collect();
        addresses.retain(|address| Family::of(*address) == self.family);
        if addresses.is_empty() || record.internal {
            return None;
        }

        self.add_address_set(CONFINED_SET, &addresses);
        self.mark_confined_replies();

        let leaving = Rule::new().oifname(UPLINK_PEER);
        let confined =
            leaving.load_key(Side::Source, KeyShape::address(self.family)).in_set(CONFINED_SET);
        let snat = match self.family {
            Family::Ipv4 => confined.clone().snat_to(uplink::confined_end(record.slot)),
            Family::Ipv6 => confined.clone().snat6_to(uplink::confined_end6(record.slot)),
        };
        self.objects.add_base_chain("policy-snat", SNAT_HOOK, vec![snat]);

        // An invalid packet is not translated, so the host would not recognize it.
        let mut rules = vec![Rule::new().ct_state_invalid().drop()];
        if self.family == Family::Ipv4 {
            // The host's end of the uplink is link-local, but is not a metadata address.
            let host = uplink::host_end(record.slot);
            rules.push(Rule::new().daddr_in_subnet(host.into()).leave_chain());
        }
        for range in METADATA_RANGES {
            if Family::of(range.addr()) == self.family {
                let to_metadata = Rule::new().address_in(Side::Destination, range);
                rules.push(deny(&mut self.objects, to_metadata, Denial::Metadata));
            }
        }
        self.objects.add_chain(CONFINE_CHAIN, rules);

        Some(confined.jump(CONFINE_CHAIN))
    }

    /// Gives the replies of confined sandboxes the TTL by which every node recognizes them.
    ///
    /// A reply from a published port has the uplink's ordinary address. Suppose that a task connects
    /// to its own published port from port 22, so that the client appears to be port 22 of the node.
    /// The task waits until the host's conntrack entry has expired, and keeps the one in this
    /// namespace alive. Its next reply is then a new connection to the node's SSH server.
    fn mark_confined_replies(&mut self) {
        // A packet that cannot be marked must not leave.
        let mark =
            vec![Rule::new().set_ttl(self.family, CONFINED_TTL).accept(), Rule::new().drop()];
        self.objects.add_chain(MARK_CHAIN, mark);

        let source = KeyShape::address(self.family);
        let reply = Rule::new().ct_direction_reply().load_key(Side::Source, source);
        let rules = vec![reply.in_set(CONFINED_SET).goto(MARK_CHAIN)];
        self.objects.add_base_chain("policy-confined-replies", FORWARD, rules);
    }

    /// Adds a chain for each service that restricts `direction`, and returns the rule that selects
    /// among them.
    fn add_direction(&mut self, direction: Direction) -> Option<TwoWay> {
        let policies = self.inputs.policies;
        let services = std::mem::take(&mut self.services);

        let mut jumps = BTreeMap::new();
        for (&id, service) in &services {
            let Some(rules) = policies.get(id).and_then(|policy| policy.rules(direction)) else {
                continue;
            };
            let chain = format!("policy-{direction}-{id}");
            self.add_service_chain(&chain, direction, rules, service.has_local_task);
            for &address in &service.addresses {
                jumps.insert(address_bytes(address), chain.clone());
            }
        }
        self.services = services;
        if jumps.is_empty() {
            return None;
        }

        // An external client may have the address of a task, so the interface must match too.
        let side = peer_side(direction).opposite();
        let is_task = if direction == Direction::Egress && self.inputs.record.ingress {
            TwoWay::link_has_prefix(side, VETH_PREFIX)
        } else {
            TwoWay::link_is_not(side, UPLINK_PEER)
        };

        let key = (side, KeyShape::address(self.family));
        Some(is_task.jump_by_key(&mut self.objects, &format!("policy-{direction}"), key, jumps))
    }

    fn add_service_chain(
        &mut self,
        chain: &str,
        direction: Direction,
        policy: &[swarm_network_policy::Rule],
        has_local_task: bool,
    ) {
        let mut any = Matcher::new(self.family);
        let mut subnets = Matcher::new(self.family);
        let mut named: BTreeMap<&Selector, Matcher> = BTreeMap::new();
        for rule in policy {
            match &rule.peer {
                Selector::Any => any.allow(None, &rule.ports),
                // The external connections of a remote task do not pass this node.
                Selector::Cidr(_) if !has_local_task => {}
                Selector::Cidr(subnet) => {
                    subnets.allow(Some(*subnet), &rule.ports);
                    if let Some(host) = self.gateway_alias(*subnet, direction) {
                        subnets.allow(Some(host), &rule.ports);
                    }
                }
                selector => {
                    let matcher =
                        named.entry(selector).or_insert_with(|| Matcher::new(self.family));
                    matcher.allow(None, &rule.ports);
                }
            }
        }

        let side = peer_side(direction);
        let name = format!("{chain}/any");
        let mut allowed = any.into_conditions(&mut self.objects, &name, &TwoWay::default(), side);
        for (selector, matcher) in named {
            if let Some((name, condition)) = self.match_selector(selector, direction) {
                let name = format!("{chain}/{name}");
                allowed.extend(matcher.into_conditions(&mut self.objects, &name, &condition, side));
            }
        }

        let external = self.match_external(direction);
        let name = format!("{chain}/cidr");
        allowed.extend(subnets.into_conditions(&mut self.objects, &name, &external, side));
        if direction == Direction::Ingress && self.family == Family::Ipv4 {
            // A node has replaced the source of an IPv6 client, or of a client on that node, after
            // checking the original one. See `super::host`.
            allowed.push(external.address_in(Side::Source, uplink::ADDRESS_RANGE.into()));
        }

        add_allow_list(&mut self.objects, chain, allowed, direction.into());
    }

    /// Returns the address to which the gateway of a node-local network has been translated, if an
    /// egress rule for `subnet` contains that gateway.
    fn gateway_alias(&self, subnet: IpNet, direction: Direction) -> Option<IpNet> {
        let record = self.inputs.record;
        let is_translated =
            direction == Direction::Egress && record.id.starts_with(NODE_LOCAL_PREFIX);
        let host = IpAddr::V4(uplink::host_end(record.slot));
        (is_translated && subnet.contains(&IpAddr::V4(record.gateway))).then(|| host.into())
    }

    /// Returns a name for a service, stack or proxy selector, and the condition that the peer is
    /// one of its members. Returns `None` if it has none on this network.
    fn match_selector(
        &mut self,
        selector: &Selector,
        direction: Direction,
    ) -> Option<(String, TwoWay)> {
        // Tasks cannot connect to each other on the ingress network, and the proxy uses no other.
        let name = match (selector, self.inputs.record.ingress) {
            (Selector::Proxy, true) => {
                let from_proxy = self.load_proxy_source().then(|rule| rule.in_set(PROXIES_SET));
                return Some(("proxy".to_owned(), from_proxy));
            }
            (Selector::Service(name), false) => format!("service/{name}"),
            (Selector::Stack(name), false) => format!("stack/{name}"),
            _ => return None,
        };

        // All policies share the set, so a new task adds two elements, however many rules match it.
        let set = format!("policy-{name}");
        if !self.objects.has_set(&set) {
            let addresses = self.selected.get(selector)?.clone();
            self.add_address_set(&set, &addresses);
        }

        let side = peer_side(direction);
        let internal = TwoWay::link_is_not(side, UPLINK_PEER);
        let peer = internal.load_key(side, KeyShape::address(self.family));
        Some((name, peer.then(|rule| rule.in_set(&set))))
    }

    /// Returns the condition that the peer is outside the network.
    fn match_external(&mut self, direction: Direction) -> TwoWay {
        if direction == Direction::Ingress && self.inputs.record.ingress {
            // The clients of the routing mesh also arrive from the other nodes.
            return self.load_proxy_source().then(|rule| rule.not_in_set(PROXIES_SET));
        }
        TwoWay::link_is(peer_side(direction), UPLINK_PEER)
    }

    /// Adds the set of the proxies' addresses, and returns a rule that loads the key for it.
    fn load_proxy_source(&mut self) -> TwoWay {
        if !self.objects.has_set(PROXIES_SET) {
            // The local proxy still has the gateway's address when it is checked.
            let NetworkInputs { record, table, .. } = self.inputs;
            let peers = table.peers.iter().map(|peer| peer.node_address);
            let nodes = peers.chain([record.gateway, record.node_address]);

            let mut addresses: Vec<IpAddr> = nodes.map(IpAddr::V4).collect();
            addresses.retain(|address| Family::of(*address) == self.family);
            self.add_address_set(PROXIES_SET, &addresses);
        }
        TwoWay::default().load_key(Side::Source, KeyShape::address(self.family))
    }

    fn add_address_set(&mut self, name: &str, addresses: &[IpAddr]) {
        let keys = addresses.iter().copied().map(address_bytes);
        self.objects.add_set(name, KeyShape::address(self.family).data_type(), keys);
    }
}

/// Returns the side of a connection's packets that has the address of the peer.
fn peer_side(direction: Direction) -> Side {
    match direction {
        Direction::Ingress => Side::Source,
        Direction::Egress => Side::Destination,
    }
}
