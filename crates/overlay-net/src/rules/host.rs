//! Host namespace rules. Published ports are forwarded to their network's uplink, and container egress is masqueraded to
//! the host address. The filter rules are in `guard`.

mod guard;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

pub(crate) use self::guard::DataPath;
use super::{ADDRESS_PORT, PROTOCOL_PORT, address_port, protocol_port};
use crate::naming::UPLINK_PREFIX;
use crate::netfilter::batch::{
    Batch, Data, DataType, Element, Hook, INET_PROTO, INET_SERVICE, IPV4_ADDR,
};
use crate::netfilter::rule::Rule;
use crate::table::{IDLE_MAX, Protocol};
use crate::uplink;

/// Map of ports published on all host addresses.
const PORTS: &str = "ports";
/// Map of ports published on a specific host address.
const ADDRESS_PORTS: &str = "address-ports";
/// Timeout policy with the maximum idle timeout, so that the host never expires a connection earlier than the network
/// namespace does.
const MAX_IDLE_POLICY: &str = "max-idle";

const ADDRESS_PROTOCOL_PORT: DataType = IPV4_ADDR.concat(INET_PROTO).concat(INET_SERVICE);

const PREROUTING: Hook =
    Hook { kind: "nat", point: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_NAT_DST };
const OUTPUT: Hook =
    Hook { kind: "nat", point: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_NAT_DST };
const POSTROUTING: Hook =
    Hook { kind: "nat", point: libc::NF_INET_POST_ROUTING, priority: libc::NF_IP_PRI_NAT_SRC };

/// Host address (`None` for all addresses), protocol and port number.
pub(crate) type PortKey = (Option<Ipv4Addr>, Protocol, u16);

/// Inputs to the host rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostRules {
    /// Whether any network exists. If not, the table is deleted.
    pub active: bool,
    /// Maps each published port to an address and port on the network-side end of an uplink.
    pub ports: BTreeMap<PortKey, (Ipv4Addr, u16)>,
    /// Underlay configuration, or `None` until the node list is received.
    pub data_path: Option<DataPath>,
}

impl HostRules {
    /// Returns a batch that replaces the entire table.
    pub fn replace(&self) -> Batch {
        let mut batch = Batch::new();
        if !self.active {
            batch.delete_table();
            return batch;
        }
        batch.reset_table();
        batch.timeout(MAX_IDLE_POLICY, IDLE_MAX);
        batch.set(PORTS, PROTOCOL_PORT, Some(ADDRESS_PORT));
        batch.set(ADDRESS_PORTS, ADDRESS_PROTOCOL_PORT, Some(ADDRESS_PORT));
        let (specific, wildcard): (Vec<_>, Vec<_>) =
            self.ports.iter().partition(|(key, _)| key.0.is_some());
        batch.add_elements(PORTS, &wildcard.into_iter().map(element).collect::<Vec<_>>());
        batch.add_elements(ADDRESS_PORTS, &specific.into_iter().map(element).collect::<Vec<_>>());
        for (chain, hook) in [("prerouting", PREROUTING), ("output", OUTPUT)] {
            batch.chain(chain, Some(hook));
            let to_host = || Rule::new().daddr_is_local();
            let published = |rule: Rule, map| {
                rule.load_from(map).ct_timeout(MAX_IDLE_POLICY).dnat_to_loaded(true)
            };
            let key = to_host().load_daddr_protocol_dport();
            batch.rule(chain, &published(key, ADDRESS_PORTS));
            // Do not intercept traffic to a host resolver such as 127.0.0.53.
            let other = Rule::new().daddr_in(uplink::LOOPBACK);
            batch.rule(chain, &other.daddr_is_not(Ipv4Addr::LOCALHOST).accept());
            batch.rule(chain, &published(to_host().load_protocol_dport(), PORTS));
        }
        guard::add_filter_chains(&mut batch, self.data_path.as_ref());
        add_masquerade_rules(&mut batch);
        batch
    }
}

fn add_masquerade_rules(batch: &mut Batch) {
    batch.chain("postrouting", Some(POSTROUTING));
    // Host connections to a loopback address that were redirected to a container.
    let loopback = Rule::new().saddr_in(uplink::LOOPBACK).oifname_prefix(UPLINK_PREFIX);
    batch.rule("postrouting", &loopback.masquerade());
    // Container connections to a published port. The reply must return through the host.
    let between_uplinks = Rule::new().iifname_prefix(UPLINK_PREFIX).oifname_prefix(UPLINK_PREFIX);
    batch.rule("postrouting", &between_uplinks.masquerade());
    let egress = Rule::new().saddr_in(uplink::RANGE).oifname_prefix_is_not(UPLINK_PREFIX);
    batch.rule("postrouting", &egress.masquerade());
}

fn element((key, to): (&PortKey, &(Ipv4Addr, u16))) -> Element {
    let (address, protocol, port) = *key;
    let mut bytes = Vec::with_capacity(12);
    if let Some(address) = address {
        bytes.extend(address.octets());
    }
    bytes.extend(protocol_port(protocol, port));
    (bytes, Data::Value(address_port(to.0, to.1)))
}
