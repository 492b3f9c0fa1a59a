//! Encodes one rule as a chain of nftables expressions, which hand values to each other in 4-byte registers. Methods are named
//! after what nft(8) calls the same.

mod conntrack;
mod expression;
mod ipv6;
mod mss;

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use self::expression::{
    DESTINATION, DESTINATION_PORT, FIRST_REGISTER, NO_USER, SOURCE, TCP_FLAGS, TCP_SYN, VERDICT,
    VNI,
};
use super::uapi::*;
use crate::netlink::message::Buffer;

/// Name pattern of an unnamed map; the kernel fills in the number.
pub(super) const ANONYMOUS_MAP: &str = "__map%d";

const ICMP_PORT_UNREACHABLE: u8 = 3;

/// A rule under construction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rule(Buffer);

impl Rule {
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    /// Came in by the interface of this name.
    pub fn iifname(self, name: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME, 0).equals(&padded(name))
    }

    /// Came in by another interface than this.
    pub fn iifname_is_not(self, name: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME, 0).not_equals(&padded(name))
    }

    /// Came in by an interface whose name begins so.
    pub fn iifname_prefix(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME, 0).equals(prefix.as_bytes())
    }

    /// Goes out by the interface of this name.
    pub fn oifname(self, name: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME, 0).equals(&padded(name))
    }

    /// Goes out by another interface than this.
    pub fn oifname_is_not(self, name: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME, 0).not_equals(&padded(name))
    }

    /// Goes out by an interface whose name begins so.
    pub fn oifname_prefix(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME, 0).equals(prefix.as_bytes())
    }

    /// Goes out by an interface whose name does not begin so.
    pub fn oifname_prefix_is_not(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME, 0).not_equals(prefix.as_bytes())
    }

    pub fn saddr_in(self, subnet: Ipv4Net) -> Self {
        self.load_saddr().in_subnet(subnet)
    }

    pub fn daddr_in(self, subnet: Ipv4Net) -> Self {
        self.load_daddr().in_subnet(subnet)
    }

    pub fn daddr_is_not(self, address: Ipv4Addr) -> Self {
        self.load_daddr().not_equals(&address.octets())
    }

    /// UDP to this port.
    pub fn udp_dport(self, port: u16) -> Self {
        self.protocol(libc::IPPROTO_UDP).dport(port)
    }

    /// UDP to this address and port.
    pub fn udp_to(self, address: Ipv4Addr, port: u16) -> Self {
        self.load_daddr().equals(&address.octets()).udp_dport(port)
    }

    /// TCP to this address and port.
    pub fn tcp_to(self, address: Ipv4Addr, port: u16) -> Self {
        self.load_daddr().equals(&address.octets()).tcp().dport(port)
    }

    pub fn tcp(self) -> Self {
        self.protocol(libc::IPPROTO_TCP)
    }

    /// TCP that opens no connection.
    pub fn tcp_without_syn(self) -> Self {
        self.tcp().payload(TCP_FLAGS, 0).mask(&[TCP_SYN]).equals(&[0])
    }

    /// A socket of this namespace receives it.
    pub fn has_socket(self) -> Self {
        self.expression("socket", |body| {
            // Whatever the answer is: without a socket, the rule does not match.
            body.be32(NFTA_SOCKET_KEY, NFT_SOCKET_TRANSPARENT);
            body.be32(NFTA_SOCKET_DREG, FIRST_REGISTER);
        })
    }

    /// Was sent by a program of this namespace. Packets that the kernel makes itself have no user.
    pub fn sent_by_process(self) -> Self {
        self.meta(libc::NFT_META_SKUID, 0).not_equals(&NO_USER.to_ne_bytes())
    }

    /// Is addressed to this machine.
    pub fn daddr_is_local(self) -> Self {
        self.load_daddr_type().equals(&u32::from(libc::RTN_LOCAL).to_ne_bytes())
    }

    /// Is not forwarded to another machine. Besides packets to this machine that is true of broadcasts and multicasts.
    pub fn daddr_is_not_unicast(self) -> Self {
        self.load_daddr_type().not_equals(&u32::from(libc::RTN_UNICAST).to_ne_bytes())
    }

    /// Came from an address, of either family, to which no route leads back by the same interface.
    pub fn saddr_has_no_reverse_path(self) -> Self {
        let route = self.expression("fib", |body| {
            body.be32(NFTA_FIB_DREG, FIRST_REGISTER);
            body.be32(NFTA_FIB_RESULT, NFT_FIB_RESULT_OIF);
            body.be32(NFTA_FIB_FLAGS, NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF);
        });
        route.equals(&[0; 4])
    }

    /// Loads the source address as the key of a set.
    pub fn load_saddr(self) -> Self {
        self.payload(SOURCE, 0)
    }

    /// Loads the destination address as the key of a set.
    pub fn load_daddr(self) -> Self {
        self.payload(DESTINATION, 0)
    }

    /// Loads source and destination address as the key of a set.
    pub fn load_saddr_daddr(self) -> Self {
        self.payload(SOURCE, 0).payload(DESTINATION, 1)
    }

    /// Loads protocol and destination port as the key of a set.
    pub fn load_protocol_dport(self) -> Self {
        self.meta(libc::NFT_META_L4PROTO, 0).payload(DESTINATION_PORT, 1)
    }

    /// Loads destination address, protocol and destination port as the key of a set.
    pub fn load_daddr_protocol_dport(self) -> Self {
        self.load_daddr().meta(libc::NFT_META_L4PROTO, 1).payload(DESTINATION_PORT, 2)
    }

    /// Loads the network identifier of a VXLAN datagram as the key of a set.
    pub fn load_vni(self) -> Self {
        self.payload(VNI, 0)
    }

    /// The set has the key.
    pub fn in_set(self, set: &str) -> Self {
        self.lookup(set, None, None)
    }

    /// The set does not have the key.
    pub fn not_in_set(self, set: &str) -> Self {
        self.expression("lookup", |body| {
            body.string(NFTA_LOOKUP_SET, set);
            body.be32(NFTA_LOOKUP_SREG, FIRST_REGISTER);
            body.be32(NFTA_LOOKUP_FLAGS, libc::NFT_LOOKUP_F_INV as u32);
        })
    }

    /// Applies the verdict that the map has for the key; goes on when it has none.
    pub fn vmap(self, map: &str) -> Self {
        self.lookup(map, None, Some(VERDICT))
    }

    /// Rewrites the destination to the address and port that the map has for the key.
    pub fn dnat_to_map(self, map: &str) -> Self {
        self.load_from(map).dnat_to_loaded(true)
    }

    /// Loads the value that the map has for the key.
    pub fn load_from(self, map: &str) -> Self {
        self.lookup(map, None, Some(FIRST_REGISTER))
    }

    /// Rewrites the destination to the loaded address, and to the port after it where there is one.
    pub fn dnat_to_loaded(self, has_port: bool) -> Self {
        self.nat(libc::NFT_NAT_DNAT, has_port)
    }

    /// Rewrites the destination address, and the port when it is given.
    pub fn dnat_to(self, address: Ipv4Addr, port: Option<u16>) -> Self {
        self.load(0, &address.octets()).dnat_to_port(port)
    }

    /// Rewrites the destination to the address that an unnamed map has for the chosen number.
    pub fn dnat_to_indexed(self, map: u32, port: Option<u16>) -> Self {
        self.lookup(ANONYMOUS_MAP, Some(map), Some(FIRST_REGISTER)).dnat_to_port(port)
    }

    /// Chooses the next number below `count`, in turn.
    pub fn select_round_robin(self, count: usize) -> Self {
        self.numgen(libc::NFT_NG_INCREMENTAL, count)
    }

    /// Chooses any number below `count`.
    pub fn select_random(self, count: usize) -> Self {
        self.numgen(libc::NFT_NG_RANDOM, count)
    }

    /// Chooses a number below `count` that is the same for all packets of a client.
    pub fn select_by_saddr(self, count: usize) -> Self {
        self.load_saddr().hash(SOURCE.length, count)
    }

    pub fn snat_to(self, address: Ipv4Addr) -> Self {
        self.load(0, &address.octets()).nat(libc::NFT_NAT_SNAT, false)
    }

    /// Rewrites the source to the address of the interface by which the packet goes out.
    pub fn masquerade(self) -> Self {
        self.expression("masq", |_| {})
    }

    pub fn reject_with_tcp_reset(self) -> Self {
        self.reject_with(libc::NFT_REJECT_TCP_RST, ICMP_PORT_UNREACHABLE)
    }

    /// Rejects with "port unreachable".
    pub fn reject(self) -> Self {
        self.reject_with(libc::NFT_REJECT_ICMP_UNREACH, ICMP_PORT_UNREACHABLE)
    }

    pub fn drop(self) -> Self {
        self.verdict(libc::NF_DROP)
    }

    /// Ends the chain for the packet.
    pub fn accept(self) -> Self {
        self.verdict(libc::NF_ACCEPT)
    }
}

/// Writes the verdict "jump to `chain`" as the value of a map's element.
pub(super) fn jump(data: &mut Buffer, chain: &str) {
    data.nested(NFTA_DATA_VERDICT, |verdict| {
        verdict.be32(NFTA_VERDICT_CODE, libc::NFT_JUMP as u32);
        verdict.string(NFTA_VERDICT_CHAIN, chain);
    });
}

/// An interface name as long as the kernel compares whole names.
fn padded(name: &str) -> [u8; libc::IFNAMSIZ] {
    let mut bytes = [0; libc::IFNAMSIZ];
    for (to, from) in bytes.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    bytes
}
