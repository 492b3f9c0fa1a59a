//! Encodes a rule as a sequence of nftables expressions that pass values through 4-byte registers.
//! Method names follow nft(8).
//!
//! A method named `load_*` or `select_*` puts a value into the first register, where the next
//! method finds it: `load_saddr().in_set(name)` tests the source address. The parts of a
//! concatenated key go into consecutive registers.

mod conntrack;
mod expression;
mod ipv6;
pub(crate) mod key;
mod log;
mod mss;
mod operand;
mod ttl;

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use self::expression::{
    DESTINATION_ADDRESS, DESTINATION_PORT, FIRST_REGISTER, NO_USER, NatTarget, SECOND,
    SOURCE_ADDRESS, TCP_ACK, TCP_FLAGS, TCP_RST, TCP_SEQUENCE, TCP_SYN, THIRD, VERDICT_REGISTER,
    VNI,
};
use super::uapi::*;
use crate::netlink::message::{Buffer, no_attributes};

/// Name template for anonymous maps. The kernel substitutes the number.
pub(super) const ANONYMOUS_MAP: &str = "__map%d";

const ICMP_PORT_UNREACHABLE: u8 = 3;

/// A rule under construction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Rule(Buffer);

impl Rule {
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    /// Matches packets received on the named interface.
    pub fn iifname(self, name: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME).equals(&pad_ifname(name))
    }

    /// Matches packets received on any interface except `name`.
    pub fn iifname_is_not(self, name: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME).not_equals(&pad_ifname(name))
    }

    /// Matches packets received on an interface with the given name prefix.
    pub fn iifname_prefix(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME).equals(prefix.as_bytes())
    }

    /// Matches packets received on an interface without the given name prefix.
    pub fn iifname_prefix_is_not(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_IIFNAME).not_equals(prefix.as_bytes())
    }

    /// Matches packets received on an interface of a kind, such as `bridge`.
    pub fn iifkind(self, kind: &str) -> Self {
        self.meta(NFT_META_IIFKIND).equals(&pad_ifname(kind))
    }

    /// Matches packets leaving through the named interface.
    pub fn oifname(self, name: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME).equals(&pad_ifname(name))
    }

    /// Matches packets leaving through any interface except `name`.
    pub fn oifname_is_not(self, name: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME).not_equals(&pad_ifname(name))
    }

    /// Matches packets leaving through an interface with the given name prefix.
    pub fn oifname_prefix(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME).equals(prefix.as_bytes())
    }

    /// Matches packets leaving through an interface without the given name prefix.
    pub fn oifname_prefix_is_not(self, prefix: &str) -> Self {
        self.meta(libc::NFT_META_OIFNAME).not_equals(prefix.as_bytes())
    }

    pub fn saddr_in_subnet(self, subnet: Ipv4Net) -> Self {
        self.load_saddr().in_subnet(subnet)
    }

    pub fn daddr_in_subnet(self, subnet: Ipv4Net) -> Self {
        self.load_daddr().in_subnet(subnet)
    }

    pub fn daddr_is_not(self, address: Ipv4Addr) -> Self {
        self.load_daddr().not_equals(&address.octets())
    }

    /// Matches packets of the IP protocol with this number to `port`.
    pub fn protocol_dport(self, protocol: u8, port: u16) -> Self {
        self.protocol(protocol.into()).dport(port)
    }

    /// Matches UDP packets to `port`.
    pub fn udp_dport(self, port: u16) -> Self {
        self.protocol(libc::IPPROTO_UDP).dport(port)
    }

    /// Matches UDP packets to `address` and `port`.
    pub fn udp_to(self, address: Ipv4Addr, port: u16) -> Self {
        self.load_daddr().equals(&address.octets()).udp_dport(port)
    }

    /// Matches TCP packets to `address` and `port`.
    pub fn tcp_to(self, address: Ipv4Addr, port: u16) -> Self {
        self.load_daddr().equals(&address.octets()).tcp().dport(port)
    }

    pub fn tcp(self) -> Self {
        self.protocol(libc::IPPROTO_TCP)
    }

    /// Matches TCP packets without the SYN flag.
    pub fn tcp_without_syn(self) -> Self {
        self.tcp().payload(TCP_FLAGS).mask(&[TCP_SYN]).equals(&[0])
    }

    /// Matches the packet that opens a TCP connection, but not the response to it.
    pub fn tcp_initial_syn(self) -> Self {
        self.tcp().payload(TCP_FLAGS).mask(&[TCP_SYN | TCP_ACK]).equals(&[TCP_SYN])
    }

    /// Matches the reset that rejects a connection to a closed port. Unlike the reset of an open
    /// connection, it has the sequence number 0 (RFC 9293, section 3.10.7.1).
    pub fn tcp_closed_port_reset(self) -> Self {
        let reset = self.tcp().payload(TCP_FLAGS).mask(&[TCP_RST]).equals(&[TCP_RST]);
        reset.payload(TCP_SEQUENCE).equals(&[0; 4])
    }

    /// Matches packets destined for a socket in this namespace.
    pub fn has_socket(self) -> Self {
        self.expression("socket", |body| {
            // The loaded value is irrelevant; the expression fails to match if no socket exists.
            body.be32(NFTA_SOCKET_KEY, NFT_SOCKET_TRANSPARENT);
            body.be32(NFTA_SOCKET_DREG, FIRST_REGISTER);
        })
    }

    /// Matches packets sent by a process in this namespace. Kernel-generated packets have no user
    /// ID.
    pub fn sent_by_process(self) -> Self {
        self.meta(libc::NFT_META_SKUID).not_equals(&NO_USER.to_ne_bytes())
    }

    /// Matches packets addressed to the local host.
    pub fn daddr_is_local(self) -> Self {
        self.load_daddr_type().equals(&u32::from(libc::RTN_LOCAL).to_ne_bytes())
    }

    /// Matches packets that are not forwarded to another host: local, broadcast and multicast.
    pub fn daddr_is_not_unicast(self) -> Self {
        self.load_daddr_type().not_equals(&u32::from(libc::RTN_UNICAST).to_ne_bytes())
    }

    /// Matches IPv4 or IPv6 packets with no route back to the source through the input interface.
    pub fn saddr_has_no_reverse_path(self) -> Self {
        let route = self.expression("fib", |body| {
            body.be32(NFTA_FIB_DREG, FIRST_REGISTER);
            body.be32(NFTA_FIB_RESULT, NFT_FIB_RESULT_OIF);
            body.be32(NFTA_FIB_FLAGS, NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF);
        });
        // The result is the index of the output interface, which is zero if there is no route.
        route.equals(&[0; 4])
    }

    /// Loads the source address as a lookup key.
    pub fn load_saddr(self) -> Self {
        self.payload(SOURCE_ADDRESS)
    }

    /// Loads the destination address as a lookup key.
    pub fn load_daddr(self) -> Self {
        self.payload(DESTINATION_ADDRESS)
    }

    /// Loads the source and destination addresses as a lookup key.
    pub fn load_saddr_daddr(self) -> Self {
        self.payload(SOURCE_ADDRESS).payload_at(SECOND, DESTINATION_ADDRESS)
    }

    /// Loads the protocol and destination port as a lookup key.
    pub fn load_protocol_dport(self) -> Self {
        self.meta(libc::NFT_META_L4PROTO).payload_at(SECOND, DESTINATION_PORT)
    }

    /// Loads the destination address, protocol and destination port as a lookup key.
    pub fn load_daddr_protocol_dport(self) -> Self {
        self.load_daddr()
            .meta_at(SECOND, libc::NFT_META_L4PROTO)
            .payload_at(THIRD, DESTINATION_PORT)
    }

    /// Loads the VXLAN network identifier as a lookup key.
    pub fn load_vni(self) -> Self {
        self.payload(VNI)
    }

    /// Matches if `set` contains the loaded key.
    pub fn in_set(self, set: &str) -> Self {
        self.lookup(set, no_attributes)
    }

    /// Matches if `set` does not contain the loaded key.
    pub fn not_in_set(self, set: &str) -> Self {
        self.expression("lookup", |body| {
            body.string(NFTA_LOOKUP_SET, set);
            body.be32(NFTA_LOOKUP_SREG, FIRST_REGISTER);
            body.be32(NFTA_LOOKUP_FLAGS, libc::NFT_LOOKUP_F_INV as u32);
        })
    }

    /// Applies the verdict mapped to the loaded key. Evaluation continues if the key is not found.
    pub fn vmap(self, map: &str) -> Self {
        self.lookup(map, |body| body.be32(NFTA_LOOKUP_DREG, VERDICT_REGISTER))
    }

    /// Translates the destination to the address and port mapped to the loaded key.
    pub fn dnat_to_map(self, map: &str) -> Self {
        self.load_from_map(map).dnat_to_loaded_with_port()
    }

    /// Loads the value mapped to the loaded key.
    pub fn load_from_map(self, map: &str) -> Self {
        self.lookup(map, |body| body.be32(NFTA_LOOKUP_DREG, FIRST_REGISTER))
    }

    /// Translates the destination to the loaded address and the port in the next register.
    pub fn dnat_to_loaded_with_port(self) -> Self {
        self.nat(libc::NFT_NAT_DNAT, NatTarget::AddressAndPort)
    }

    /// Translates the destination address and keeps the port.
    pub fn dnat_to_address(self, address: Ipv4Addr) -> Self {
        self.load_constant(&address.octets()).nat(libc::NFT_NAT_DNAT, NatTarget::Address)
    }

    /// Translates the destination address and, optionally, the port.
    pub fn dnat_to(self, address: Ipv4Addr, port: Option<u16>) -> Self {
        self.load_constant(&address.octets()).dnat_to_port(port)
    }

    /// Translates the destination to the address at the selected index of an anonymous map.
    pub fn dnat_to_indexed(self, map_id: u32, port: Option<u16>) -> Self {
        self.load_from_anonymous_map(map_id).dnat_to_port(port)
    }

    /// Selects an index below `count` in round-robin order.
    pub fn select_round_robin(self, count: usize) -> Self {
        self.numgen(libc::NFT_NG_INCREMENTAL, count)
    }

    /// Selects a random index below `count`.
    pub fn select_random(self, count: usize) -> Self {
        self.numgen(libc::NFT_NG_RANDOM, count)
    }

    /// Selects an index below `count` by hashing the source address.
    pub fn select_by_saddr(self, count: usize) -> Self {
        self.load_saddr().hash(SOURCE_ADDRESS.length, count)
    }

    pub fn snat_to(self, address: Ipv4Addr) -> Self {
        self.load_constant(&address.octets()).nat(libc::NFT_NAT_SNAT, NatTarget::Address)
    }

    /// Translates the source to the address of the output interface.
    pub fn masquerade(self) -> Self {
        self.expression("masq", no_attributes)
    }

    pub fn reject_with_tcp_reset(self) -> Self {
        self.reject_with(libc::NFT_REJECT_TCP_RST, ICMP_PORT_UNREACHABLE)
    }

    /// Rejects the packet with ICMP "port unreachable".
    pub fn reject(self) -> Self {
        self.reject_with(libc::NFT_REJECT_ICMP_UNREACH, ICMP_PORT_UNREACHABLE)
    }

    pub fn counter(self) -> Self {
        self.expression("counter", no_attributes)
    }

    pub fn jump(self, chain: &str) -> Self {
        self.expression("immediate", |body| {
            body.be32(NFTA_IMMEDIATE_DREG, VERDICT_REGISTER);
            body.nested(NFTA_IMMEDIATE_DATA, |data| jump(data, chain));
        })
    }

    /// Continues in `chain`, and does not return to this one.
    pub fn goto(self, chain: &str) -> Self {
        self.expression("immediate", |body| {
            body.be32(NFTA_IMMEDIATE_DREG, VERDICT_REGISTER);
            body.nested(NFTA_IMMEDIATE_DATA, |data| chain_verdict(data, libc::NFT_GOTO, chain));
        })
    }

    /// Continues after the jump to this chain, like `return` in nft(8).
    pub fn leave_chain(self) -> Self {
        self.verdict(libc::NFT_RETURN)
    }

    pub fn drop(self) -> Self {
        self.verdict(libc::NF_DROP)
    }

    /// Accepts the packet and stops evaluating the chain.
    pub fn accept(self) -> Self {
        self.verdict(libc::NF_ACCEPT)
    }
}

/// Writes a `jump` verdict to `chain` as the value of a map element.
pub(super) fn jump(data: &mut Buffer, chain: &str) {
    chain_verdict(data, libc::NFT_JUMP, chain);
}

fn chain_verdict(data: &mut Buffer, code: libc::c_int, chain: &str) {
    data.nested(NFTA_DATA_VERDICT, |verdict| {
        verdict.be32(NFTA_VERDICT_CODE, code as u32);
        verdict.string(NFTA_VERDICT_CHAIN, chain);
    });
}

/// Pads an interface name with zeros to `IFNAMSIZ` for an exact comparison.
fn pad_ifname(name: &str) -> [u8; libc::IFNAMSIZ] {
    let mut bytes = [0; libc::IFNAMSIZ];
    for (to, from) in bytes.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    bytes
}
