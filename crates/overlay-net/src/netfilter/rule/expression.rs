//! Primitive expressions used to build rule matches and actions.

use ipnet::Ipv4Net;
use libc::c_int;

use super::super::uapi::*;
use super::{ANONYMOUS_MAP, Rule};
use crate::netlink::message::Buffer;

/// The first 4-byte register. Longer values and concatenations continue in the following registers.
pub(super) const FIRST_REGISTER: u32 = libc::NFT_REG32_00 as u32;
pub(super) const VERDICT_REGISTER: u32 = libc::NFT_REG_VERDICT as u32;
// Positions of the second and third part of a concatenation, counted from [`FIRST_REGISTER`].
pub(super) const SECOND: u32 = 1;
pub(super) const THIRD: u32 = 2;

/// User ID of packets that were not sent by a process.
pub(super) const NO_USER: u32 = u32::MAX;
/// Seed for client address hashes. Identical on all nodes, so a client reaches the same backend
/// regardless of the ingress node.
pub(super) const HASH_SEED: u32 = 0x5357_4152;

/// The loaded values that a NAT expression translates to.
#[derive(PartialEq, Eq)]
pub(super) enum NatTarget {
    /// The address in the first register.
    Address,
    /// That address, and the port in the second register.
    AddressAndPort,
}

/// A packet header field.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub base: c_int,
    pub offset: u32,
    pub length: u32,
}

pub(super) const fn network_field(offset: u32, length: u32) -> Field {
    Field { base: libc::NFT_PAYLOAD_NETWORK_HEADER, offset, length }
}

pub(super) const fn transport_field(offset: u32, length: u32) -> Field {
    Field { base: libc::NFT_PAYLOAD_TRANSPORT_HEADER, offset, length }
}

pub(super) const SOURCE_ADDRESS: Field = network_field(12, 4);
pub(super) const DESTINATION_ADDRESS: Field = network_field(16, 4);
/// Source port in TCP, UDP and SCTP headers.
pub(super) const SOURCE_PORT: Field = transport_field(0, 2);
/// Destination port in TCP, UDP and SCTP headers.
pub(super) const DESTINATION_PORT: Field = transport_field(2, 2);
pub(super) const TCP_SEQUENCE: Field = transport_field(4, 4);
pub(super) const TCP_FLAGS: Field = transport_field(13, 1);
/// VXLAN network identifier, following the UDP header and the VXLAN flags (RFC 7348).
pub(super) const VNI: Field = transport_field(12, 3);

pub(super) const TCP_SYN: u8 = 0x02;
pub(super) const TCP_RST: u8 = 0x04;
pub(super) const TCP_ACK: u8 = 0x10;

impl Rule {
    pub(super) fn protocol(self, number: c_int) -> Self {
        self.meta(libc::NFT_META_L4PROTO).equals(&[number as u8])
    }

    pub(super) fn dport(self, port: u16) -> Self {
        self.payload(DESTINATION_PORT).equals(&port.to_be_bytes())
    }

    pub(super) fn load_daddr_type(self) -> Self {
        self.expression("fib", |body| {
            body.be32(NFTA_FIB_DREG, FIRST_REGISTER);
            body.be32(NFTA_FIB_RESULT, NFT_FIB_RESULT_ADDRTYPE);
            body.be32(NFTA_FIB_FLAGS, NFTA_FIB_F_DADDR);
        })
    }

    pub(super) fn in_subnet(self, subnet: Ipv4Net) -> Self {
        self.mask(&subnet.netmask().octets()).equals(&subnet.network().octets())
    }

    /// Translates the destination to the loaded address and, optionally, to `port`.
    pub(super) fn dnat_to_port(self, port: Option<u16>) -> Self {
        match port {
            Some(port) => {
                self.load_constant_at(SECOND, &port.to_be_bytes()).dnat_to_loaded_with_port()
            }
            None => self.nat(libc::NFT_NAT_DNAT, NatTarget::Address),
        }
    }

    /// Loads a generated number below `count`. `kind` selects round-robin or random generation.
    pub(super) fn numgen(self, kind: c_int, count: usize) -> Self {
        self.expression("numgen", |body| {
            body.be32(NFTA_NG_DREG, FIRST_REGISTER);
            body.be32(NFTA_NG_MODULUS, count as u32);
            body.be32(NFTA_NG_TYPE, kind as u32);
        })
    }

    /// Replaces the loaded bytes with their hash modulo `count`.
    pub(super) fn hash(self, length: u32, count: usize) -> Self {
        self.expression("hash", |body| {
            body.be32(NFTA_HASH_SREG, FIRST_REGISTER);
            body.be32(NFTA_HASH_DREG, FIRST_REGISTER);
            body.be32(NFTA_HASH_LEN, length);
            body.be32(NFTA_HASH_MODULUS, count as u32);
            body.be32(NFTA_HASH_SEED, HASH_SEED);
            body.be32(NFTA_HASH_TYPE, NFT_HASH_JENKINS);
        })
    }

    pub(super) fn verdict(self, code: c_int) -> Self {
        self.expression("immediate", |body| {
            body.be32(NFTA_IMMEDIATE_DREG, VERDICT_REGISTER);
            body.nested(NFTA_IMMEDIATE_DATA, |data| {
                data.nested(NFTA_DATA_VERDICT, |verdict| {
                    verdict.be32(NFTA_VERDICT_CODE, code as u32);
                });
            });
        })
    }

    /// Translates the source or the destination, depending on `kind`, to the loaded values.
    pub(super) fn nat(self, kind: c_int, target: NatTarget) -> Self {
        self.expression("nat", |body| {
            body.be32(NFTA_NAT_TYPE, kind as u32);
            body.be32(NFTA_NAT_FAMILY, libc::NFPROTO_IPV4 as u32);
            body.be32(NFTA_NAT_REG_ADDR_MIN, FIRST_REGISTER);
            if target == NatTarget::AddressAndPort {
                body.be32(NFTA_NAT_REG_PROTO_MIN, FIRST_REGISTER + SECOND);
            }
        })
    }

    pub(super) fn reject_with(self, kind: c_int, icmp_code: u8) -> Self {
        self.expression("reject", |body| {
            body.be32(NFTA_REJECT_TYPE, kind as u32);
            body.attribute(NFTA_REJECT_ICMP_CODE, &[icmp_code]);
        })
    }

    /// Loads packet metadata into the first register.
    pub(super) fn meta(self, key: c_int) -> Self {
        self.meta_at(0, key)
    }

    /// Loads packet metadata into the register with index `register`.
    pub(super) fn meta_at(self, register: u32, key: c_int) -> Self {
        self.expression("meta", |body| {
            body.be32(NFTA_META_DREG, FIRST_REGISTER + register);
            body.be32(NFTA_META_KEY, key as u32);
        })
    }

    /// Loads a header field into the first register.
    pub(super) fn payload(self, field: Field) -> Self {
        self.payload_at(0, field)
    }

    /// Loads a header field into the register with index `register`.
    pub(super) fn payload_at(self, register: u32, field: Field) -> Self {
        self.expression("payload", |body| {
            body.be32(NFTA_PAYLOAD_DREG, FIRST_REGISTER + register);
            body.be32(NFTA_PAYLOAD_BASE, field.base as u32);
            body.be32(NFTA_PAYLOAD_OFFSET, field.offset);
            body.be32(NFTA_PAYLOAD_LEN, field.length);
        })
    }

    /// Applies a bit mask to the loaded value.
    pub(super) fn mask(self, mask: &[u8]) -> Self {
        self.mask_at(0, mask)
    }

    /// Applies a bit mask to the value in the register with index `register`.
    pub(super) fn mask_at(self, register: u32, mask: &[u8]) -> Self {
        self.bitwise_at(register, mask, &vec![0; mask.len()])
    }

    /// Like [`Rule::mask_at`], and then inverts the bits of `xor`.
    pub(super) fn bitwise_at(self, register: u32, mask: &[u8], xor: &[u8]) -> Self {
        self.expression("bitwise", |body| {
            body.be32(NFTA_BITWISE_SREG, FIRST_REGISTER + register);
            body.be32(NFTA_BITWISE_DREG, FIRST_REGISTER + register);
            body.be32(NFTA_BITWISE_LEN, mask.len() as u32);
            body.nested(NFTA_BITWISE_MASK, |value| value.attribute(NFTA_DATA_VALUE, mask));
            body.nested(NFTA_BITWISE_XOR, |value| value.attribute(NFTA_DATA_VALUE, xor));
        })
    }

    pub(super) fn equals(self, value: &[u8]) -> Self {
        self.compare(libc::NFT_CMP_EQ, value)
    }

    pub(super) fn not_equals(self, value: &[u8]) -> Self {
        self.compare(libc::NFT_CMP_NEQ, value)
    }

    pub(super) fn compare(self, operation: c_int, value: &[u8]) -> Self {
        self.expression("cmp", |body| {
            body.be32(NFTA_CMP_SREG, FIRST_REGISTER);
            body.be32(NFTA_CMP_OP, operation as u32);
            body.nested(NFTA_CMP_DATA, |data| data.attribute(NFTA_DATA_VALUE, value));
        })
    }

    /// Loads `value` into the first register.
    pub(super) fn load_constant(self, value: &[u8]) -> Self {
        self.load_constant_at(0, value)
    }

    fn load_constant_at(self, register: u32, value: &[u8]) -> Self {
        self.expression("immediate", |body| {
            body.be32(NFTA_IMMEDIATE_DREG, FIRST_REGISTER + register);
            body.nested(NFTA_IMMEDIATE_DATA, |data| data.attribute(NFTA_DATA_VALUE, value));
        })
    }

    /// Replaces the loaded key with its value in an anonymous map of the same transaction.
    pub(super) fn load_from_anonymous_map(self, map_id: u32) -> Self {
        self.lookup(ANONYMOUS_MAP, |body| {
            body.be32(NFTA_LOOKUP_DREG, FIRST_REGISTER);
            body.be32(NFTA_LOOKUP_SET_ID, map_id);
        })
    }

    /// Looks up the loaded key. `options` writes further attributes, such as the register that
    /// receives the value of a map.
    pub(super) fn lookup(self, set: &str, options: impl FnOnce(&mut Buffer)) -> Self {
        self.expression("lookup", |body| {
            body.string(NFTA_LOOKUP_SET, set);
            body.be32(NFTA_LOOKUP_SREG, FIRST_REGISTER);
            options(body);
        })
    }

    /// Appends the expression `name`. `data` writes its attributes.
    pub(super) fn expression(mut self, name: &str, data: impl FnOnce(&mut Buffer)) -> Self {
        self.0.nested(NFTA_LIST_ELEM, |element| {
            element.string(NFTA_EXPR_NAME, name);
            element.nested(NFTA_EXPR_DATA, data);
        });
        self
    }
}
