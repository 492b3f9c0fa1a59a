//! The rules of a container's namespace.
//!
//! The resolver listens on a port of its own, and queries get there by their rules, because a program of the container may serve
//! names itself: port 53 is free for it. Queries to the resolver are dropped while nobody listens there. The kernel would reject
//! them, and programs would give up at once if the resolver has just died; so they repeat the query and are answered a little
//! later. Clients of ports with the PROXY protocol are redirected to the process that writes its headers.

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::naming::ETH_PREFIX;
use crate::netfilter::batch::{Batch, Hook};
use crate::netfilter::rule::Rule;

const RESOLVER: &str = "resolver";
const TRANSLATION: &str = "resolver-port";
const INPUT: Hook =
    Hook { kind: "filter", point: libc::NF_INET_LOCAL_IN, priority: libc::NF_IP_PRI_FILTER };
const OUTPUT: Hook =
    Hook { kind: "nat", point: libc::NF_INET_LOCAL_OUT, priority: libc::NF_IP_PRI_NAT_DST };
const PREROUTING: Hook =
    Hook { kind: "nat", point: libc::NF_INET_PRE_ROUTING, priority: libc::NF_IP_PRI_NAT_DST };

/// The resolver of a namespace.
#[derive(Clone, Copy)]
pub(crate) struct Resolver {
    pub address: Ipv4Addr,
    /// The port where programs ask.
    pub query_port: u16,
    /// The port where it listens.
    pub port: u16,
}

/// What a namespace has for its resolver. Nothing else is in the table of a new one.
pub(crate) fn table(Resolver { address, query_port, port }: Resolver) -> Batch {
    let mut batch = Batch::new();
    batch.new_table();
    for (chain, hook) in [(RESOLVER, INPUT), (TRANSLATION, OUTPUT)] {
        batch.chain(chain, Some(hook));
        batch.flush_chain(chain);
    }
    // Rules that write into packets would do without tracking, but a user namespace may not have them.
    for matcher in
        [Rule::new().udp_to(address, query_port), Rule::new().tcp_to(address, query_port)]
    {
        batch.rule(TRANSLATION, &matcher.dnat_to(address, Some(port)));
    }
    let query = || Rule::new().udp_to(address, port);
    batch.rule(RESOLVER, &query().has_socket().accept());
    batch.rule(RESOLVER, &query().drop());
    batch
}

/// Redirects connections from outside to `target` to port `proxy` of the same address.
pub(crate) fn redirect(target: SocketAddrV4, proxy: u16) -> Batch {
    let (mut batch, chain) = (Batch::new(), format!("port-{}", target.port()));
    batch.new_table();
    batch.chain(&chain, Some(PREROUTING));
    batch.flush_chain(&chain);
    let client = Rule::new().iifname_prefix(ETH_PREFIX).tcp_to(*target.ip(), target.port());
    batch.rule(&chain, &client.dnat_to(*target.ip(), Some(proxy)));
    batch
}
