//! Rules for a container's namespace.
//!
//! The resolver listens on a separate port and queries are redirected to it, so that port 53
//! remains available to a DNS server in the container. Queries are dropped while the resolver is
//! not listening. The kernel would otherwise reject them and clients would fail immediately instead
//! of retrying until the resolver has restarted.
//!
//! Connections to ports that use the PROXY protocol are redirected to the proxy that writes the
//! headers.
//!
//! A container that is being stopped can ignore new connections; see [`SilentPorts`].

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::naming::ETH_PREFIX;
use crate::netfilter::batch::{Batch, Hook};
use crate::netfilter::rule::Rule;

const RESOLVER_CHAIN: &str = "resolver";
const RESOLVER_NAT_CHAIN: &str = "resolver-port";
const CLOSED_PORTS_CHAIN: &str = "closed-ports";
const OPEN_PORTS_CHAIN: &str = "open-ports";
const INPUT: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_LOCAL_IN, priority: libc::NF_IP_PRI_FILTER };
const OUTPUT: Hook =
    Hook { kind: "nat", hook_number: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_NAT_DST };
const OUTPUT_FILTER: Hook =
    Hook { kind: "filter", hook_number: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_FILTER };
const PREROUTING: Hook =
    Hook { kind: "nat", hook_number: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_NAT_DST };

/// DNS resolver endpoint in a namespace.
#[derive(Clone, Copy)]
pub(crate) struct Resolver {
    pub address: Ipv4Addr,
    /// Port that applications send queries to.
    pub query_port: u16,
    /// Port that the resolver listens on.
    pub listen_port: u16,
}

/// DNS resolver endpoint in every container. Applications are unlikely to bind its listen port
/// explicitly.
pub(crate) const RESOLVER: Resolver =
    Resolver { address: Ipv4Addr::new(127, 0, 0, 11), query_port: 53, listen_port: 61053 };

/// The mechanism that leads the queries to the resolver's listen port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum QueryRedirect {
    /// The program of [`crate::fast_path::resolver`].
    #[default]
    Program,
    Nat,
}

/// Returns the resolver rules, which are the only rules in a new namespace.
pub(crate) fn resolver_rules(redirect: QueryRedirect) -> Batch {
    let Resolver { address, query_port, listen_port } = RESOLVER;
    let mut batch = Batch::new();
    batch.new_table();
    batch.add_base_chain(RESOLVER_CHAIN, INPUT);
    batch.flush_chain(RESOLVER_CHAIN);

    // A rule that rewrites the port in the packet would avoid conntrack too, but the kernel does
    // not permit that in a user namespace.
    if redirect == QueryRedirect::Nat {
        batch.add_base_chain(RESOLVER_NAT_CHAIN, OUTPUT);
        batch.flush_chain(RESOLVER_NAT_CHAIN);
        let udp_query = Rule::new().udp_to(address, query_port);
        let tcp_query = Rule::new().tcp_to(address, query_port);
        batch.add_rule(RESOLVER_NAT_CHAIN, &udp_query.dnat_to(address, Some(listen_port)));
        batch.add_rule(RESOLVER_NAT_CHAIN, &tcp_query.dnat_to(address, Some(listen_port)));
    }

    // Drop a query instead of rejecting it while the resolver's socket does not exist.
    let redirected = Rule::new().udp_to(address, listen_port);
    batch.add_rule(RESOLVER_CHAIN, &redirected.clone().has_socket().accept());
    batch.add_rule(RESOLVER_CHAIN, &redirected.drop());
    batch
}

/// Returns the rules that redirect external connections for `target` to `proxy_port` on the same
/// address.
pub(crate) fn redirect_rules(target: SocketAddrV4, proxy_port: u16) -> Batch {
    let chain = format!("port-{}", target.port());
    let mut batch = Batch::new();
    batch.new_table();
    batch.add_base_chain(&chain, PREROUTING);
    batch.flush_chain(&chain);

    let client = Rule::new().iifname_prefix(ETH_PREFIX).tcp_to(*target.ip(), target.port());
    batch.add_rule(&chain, &client.dnat_to(*target.ip(), Some(proxy_port)));
    batch
}

/// The TCP ports on which a container ignores connection attempts from other hosts. Their clients
/// retransmit instead of failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SilentPorts {
    /// Every port. Established connections continue.
    All,
    /// The ports without a listener.
    Closed,
}

/// Returns the rules that silence `ports`, and replace earlier ones.
pub(crate) fn silent_port_rules(ports: SilentPorts, has_ipv6: bool) -> Batch {
    let mut batch = Batch::new();
    add_silent_port_chains(&mut batch, ports);
    if has_ipv6 {
        batch.with_ipv6_table(|batch| add_silent_port_chains(batch, ports));
    }
    batch
}

fn add_silent_port_chains(batch: &mut Batch, ports: SilentPorts) {
    batch.new_table();
    for (chain, hook) in [(CLOSED_PORTS_CHAIN, OUTPUT_FILTER), (OPEN_PORTS_CHAIN, INPUT)] {
        batch.add_base_chain(chain, hook);
        batch.flush_chain(chain);
    }

    // A stop script may connect to its own server to learn whether that has exited.
    let reset = Rule::new().oifname_is_not("lo").tcp_closed_port_reset();
    batch.add_rule(CLOSED_PORTS_CHAIN, &reset.drop());

    if ports == SilentPorts::All {
        let attempt = Rule::new().iifname_is_not("lo").tcp_initial_syn();
        batch.add_rule(OPEN_PORTS_CHAIN, &attempt.drop());
    }
}
