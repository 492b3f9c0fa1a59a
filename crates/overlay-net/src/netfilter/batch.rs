//! Atomic transactions on this crate's nftables table. Only [`third_party`] modifies other tables.

pub(crate) mod third_party;

use std::io;
use std::net::Ipv4Addr;

use netlink_packet_core::{NLM_F_APPEND, NLM_F_CREATE};
use nix::sys::socket::SockProtocol;

use super::rule::{self, Rule};
use super::uapi::*;
use super::{BOOT_TABLE, GATEWAY_LINK_TABLE, TABLE, TEMPORARY_TABLE};
use crate::netlink::message::{Buffer, NO_FLAGS, Socket, no_attributes};

const NEW_TABLE: u16 = nftables_message_type(libc::NFT_MSG_NEWTABLE);
const DELETE_TABLE: u16 = nftables_message_type(libc::NFT_MSG_DELTABLE);
const NEW_CHAIN: u16 = nftables_message_type(libc::NFT_MSG_NEWCHAIN);
const DELETE_CHAIN: u16 = nftables_message_type(libc::NFT_MSG_DELCHAIN);
const NEW_RULE: u16 = nftables_message_type(libc::NFT_MSG_NEWRULE);
const DELETE_RULE: u16 = nftables_message_type(libc::NFT_MSG_DELRULE);
const NEW_SET: u16 = nftables_message_type(libc::NFT_MSG_NEWSET);
const DELETE_SET: u16 = nftables_message_type(libc::NFT_MSG_DELSET);
const NEW_ELEMENTS: u16 = nftables_message_type(libc::NFT_MSG_NEWSETELEM);
const DELETE_ELEMENTS: u16 = nftables_message_type(libc::NFT_MSG_DELSETELEM);
const NEW_OBJECT: u16 = nftables_message_type(libc::NFT_MSG_NEWOBJ);
const DELETE_OBJECT: u16 = nftables_message_type(libc::NFT_MSG_DELOBJ);

/// Maximum set elements per message, well below the limit of the 16-bit attribute length.
const ELEMENTS_PER_MESSAGE: usize = 400;
/// User data that makes `nft list` read a set's keys in host byte order. It is in libnftnl's
/// type-length-value format: type 0 (key byte order), length 4, and value 1 (host order).
const HOST_BYTE_ORDER: [u8; 6] = [0, 4, 1, 0, 0, 0];
/// Number of bits that nft(8) gives each scalar type in the ID of a concatenation.
const TYPE_ID_BITS: u32 = 6;
/// The flags of a named set, whose elements can be changed.
const NAMED_SET_FLAGS: libc::c_int = 0;

/// Attachment point of a base chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Hook {
    /// `filter` or `nat`.
    pub kind: &'static str,
    pub hook_number: libc::c_int,
    pub priority: libc::c_int,
}

/// Type of a set's keys or values. `nft list` uses `id` to format them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DataType {
    id: u32,
    /// Value length in bytes.
    length: u32,
}

// Scalar types, named as in nft(8).
pub(crate) const INTEGER: DataType = DataType { id: 4, length: 4 };
pub(crate) const IPV4_ADDR: DataType = DataType { id: 7, length: 4 };
pub(crate) const IPV6_ADDR: DataType = DataType { id: 8, length: 16 };
pub(crate) const ETHER_ADDR: DataType = DataType { id: 9, length: 6 };
pub(crate) const INET_PROTO: DataType = DataType { id: 12, length: 4 };
pub(crate) const INET_SERVICE: DataType = DataType { id: 13, length: 4 };
pub(crate) const VERDICT: DataType = DataType { id: libc::NFT_DATA_VERDICT, length: 16 };
/// A connection tracking zone, in host byte order.
pub(crate) const CT_ZONE: DataType = DataType { id: 4, length: 2 };
/// A VXLAN network identifier in wire format, followed by one padding byte.
pub(crate) const VNI: DataType = DataType { id: 0, length: 4 };

impl DataType {
    /// Returns the concatenation of this type and the scalar type `next`.
    pub const fn concat(self, next: Self) -> Self {
        Self { id: (self.id << TYPE_ID_BITS) | next.id, length: self.length + next.length }
    }
}

/// Value of a map element.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ElementData {
    /// No value, for set elements.
    None,
    Value(Vec<u8>),
    /// A verdict that jumps to the named chain.
    Jump(String),
}

/// An element of a set or map.
pub(crate) type Element = (Vec<u8>, ElementData);

/// A transaction under construction.
#[derive(Debug)]
pub(crate) struct Batch {
    buffer: Buffer,
    /// Sequence number of the last message, which is also the number of changes.
    sequence: u32,
    /// Buffer offset of the last message.
    last_offset: usize,
    /// Number of sets created so far, which is also the ID of the most recent set.
    set_count: u32,
    family: u8,
    table: String,
}

impl Batch {
    pub fn new() -> Self {
        let mut batch = Self {
            buffer: Buffer::default(),
            sequence: 0,
            last_offset: 0,
            set_count: 0,
            family: libc::NFPROTO_IPV4 as u8,
            table: TABLE.to_owned(),
        };
        batch.buffer.batch_delimiter(libc::NFNL_MSG_BATCH_BEGIN, batch.sequence);
        batch
    }

    /// Returns a transaction on the temporary table; see [`super::nftables::Nftables::replace`].
    pub fn for_temporary_table() -> Self {
        Self { table: TEMPORARY_TABLE.to_owned(), ..Self::new() }
    }

    /// Returns a transaction on the table of [`crate::boot`].
    pub fn for_boot_table() -> Self {
        Self { table: BOOT_TABLE.to_owned(), ..Self::new() }
    }

    /// Returns a transaction on the table of [`crate::gateway_link`].
    pub fn for_gateway_link_table() -> Self {
        Self { table: GATEWAY_LINK_TABLE.to_owned(), ..Self::new() }
    }

    /// Calls `build` with the IPv6 table as the target of all added messages.
    pub fn with_ipv6_table(&mut self, build: impl FnOnce(&mut Self)) {
        self.family = libc::NFPROTO_IPV6 as u8;
        build(self);
        self.family = libc::NFPROTO_IPV4 as u8;
    }

    pub fn is_empty(&self) -> bool {
        self.sequence == 0
    }

    /// Replaces the table with an empty one, creating it if necessary.
    pub fn reset_table(&mut self) {
        self.delete_table();
        self.new_table();
    }

    /// Creates the table if it does not exist. Cheaper than [`Batch::reset_table`]: after a
    /// deletion, closing a socket in the namespace blocks until no CPU uses the deleted rules.
    pub fn new_table(&mut self) {
        self.push(NEW_TABLE, NLM_F_CREATE, no_attributes);
    }

    /// Deletes the table if it exists.
    pub fn delete_table(&mut self) {
        // Deleting a missing table would fail the whole transaction, so create it first.
        self.new_table();
        self.push(DELETE_TABLE, NO_FLAGS, no_attributes);
    }

    /// Adds a regular chain, which packets reach only through a jump.
    pub fn add_chain(&mut self, name: &str) {
        self.push(NEW_CHAIN, NLM_F_CREATE, |body| {
            body.string(NFTA_CHAIN_NAME, name);
        });
    }

    /// Adds a base chain, which receives the packets at `hook`.
    pub fn add_base_chain(&mut self, name: &str, hook: Hook) {
        self.push(NEW_CHAIN, NLM_F_CREATE, |body| {
            body.string(NFTA_CHAIN_NAME, name);
            body.nested(NFTA_CHAIN_HOOK, |nested| {
                nested.be32(NFTA_HOOK_HOOKNUM, hook.hook_number as u32);
                nested.be32(NFTA_HOOK_PRIORITY, hook.priority as u32);
            });
            body.string(NFTA_CHAIN_TYPE, hook.kind);
        });
    }

    /// Deletes all rules in an existing chain.
    pub fn flush_chain(&mut self, name: &str) {
        self.push(DELETE_RULE, NO_FLAGS, |body| {
            body.string(NFTA_RULE_CHAIN, name);
        });
    }

    pub fn delete_chain(&mut self, name: &str) {
        self.push(DELETE_CHAIN, NO_FLAGS, |body| {
            body.string(NFTA_CHAIN_NAME, name);
        });
    }

    /// Appends a rule to `chain`.
    pub fn add_rule(&mut self, chain: &str, rule: &Rule) {
        self.push(NEW_RULE, NLM_F_CREATE | NLM_F_APPEND, |body| {
            body.string(NFTA_RULE_CHAIN, chain);
            body.nested(NFTA_RULE_EXPRESSIONS, |list| list.raw(rule.bytes()));
        });
    }

    /// Adds a timeout object for idle TCP connections, in seconds.
    pub fn add_timeout(&mut self, name: &str, seconds: u32) {
        self.push(NEW_OBJECT, NLM_F_CREATE, |body| {
            body.string(NFTA_OBJ_NAME, name);
            body.be32(NFTA_OBJ_TYPE, NFT_OBJECT_CT_TIMEOUT);
            body.nested(NFTA_OBJ_DATA, |data| {
                data.attribute(NFTA_CT_TIMEOUT_L4PROTO, &[libc::IPPROTO_TCP as u8]);
                data.nested(NFTA_CT_TIMEOUT_DATA, |policy| {
                    policy.be32(CTA_TIMEOUT_TCP_ESTABLISHED, seconds);
                    // Conntrack misses the acknowledgments that the flow cache forwards. The object
                    // would otherwise keep the namespace's settings from the time of its creation.
                    policy.be32(CTA_TIMEOUT_TCP_RETRANS, seconds);
                    policy.be32(CTA_TIMEOUT_TCP_UNACK, seconds);
                });
            });
        });
    }

    /// Deletes a timeout object. No rule may still reference it.
    pub fn delete_timeout(&mut self, name: &str) {
        self.push(DELETE_OBJECT, NO_FLAGS, |body| {
            body.string(NFTA_OBJ_NAME, name);
            body.be32(NFTA_OBJ_TYPE, NFT_OBJECT_CT_TIMEOUT);
        });
    }

    /// Adds a named set.
    pub fn add_set(&mut self, name: &str, key: DataType) {
        self.new_set(name, key, None, NAMED_SET_FLAGS);
    }

    /// Adds a named map from `key` to `data`.
    pub fn add_map(&mut self, name: &str, key: DataType, data: DataType) {
        self.new_set(name, key, Some(data), NAMED_SET_FLAGS);
    }

    /// Deletes a named set or map. No rule may still reference it.
    pub fn delete_set(&mut self, name: &str) {
        self.push(DELETE_SET, NO_FLAGS, |body| {
            body.string(NFTA_SET_NAME, name);
        });
    }

    /// Adds an anonymous map from indices 0, 1, … to addresses. Returns its ID for
    /// [`Rule::dnat_to_indexed`].
    pub fn add_indexed_map(&mut self, addresses: &[Ipv4Addr]) -> u32 {
        let addresses: Vec<_> = addresses.iter().map(|address| address.octets().to_vec()).collect();
        self.add_indexed_map_with_type(IPV4_ADDR, &addresses)
    }

    /// Like [`Batch::add_indexed_map`], but with values of any type.
    pub fn add_indexed_map_with_type(&mut self, data: DataType, values: &[Vec<u8>]) -> u32 {
        let flags = libc::NFT_SET_ANONYMOUS | libc::NFT_SET_CONSTANT;
        let id = self.new_set(rule::ANONYMOUS_MAP, INTEGER, Some(data), flags);

        let elements: Vec<Element> = (0_u32..)
            .zip(values)
            .map(|(index, value)| (index.to_ne_bytes().to_vec(), ElementData::Value(value.clone())))
            .collect();
        self.change_elements(NEW_ELEMENTS, NLM_F_CREATE, rule::ANONYMOUS_MAP, Some(id), &elements);
        id
    }

    pub fn add_elements(&mut self, set: &str, elements: &[Element]) {
        self.change_elements(NEW_ELEMENTS, NLM_F_CREATE, set, None, elements);
    }

    pub fn delete_elements(&mut self, set: &str, elements: &[Element]) {
        self.change_elements(DELETE_ELEMENTS, NO_FLAGS, set, None, elements);
    }

    /// Adds a set, or a map if it has a `data` type. Returns its ID within this transaction.
    fn new_set(
        &mut self,
        name: &str,
        key: DataType,
        data: Option<DataType>,
        flags: libc::c_int,
    ) -> u32 {
        self.set_count += 1;
        let id = self.set_count;
        self.push(NEW_SET, NLM_F_CREATE, |body| {
            body.string(NFTA_SET_NAME, name);
            let map = if data.is_some() { libc::NFT_SET_MAP } else { 0 };
            body.be32(NFTA_SET_FLAGS, (flags | map) as u32);
            body.be32(NFTA_SET_KEY_TYPE, key.id);
            body.be32(NFTA_SET_KEY_LEN, key.length);
            if let Some(data) = data {
                body.be32(NFTA_SET_DATA_TYPE, data.id);
                body.be32(NFTA_SET_DATA_LEN, data.length);
            }
            body.be32(NFTA_SET_ID, id);
            if key.id == INTEGER.id {
                body.attribute(NFTA_SET_USERDATA, &HOST_BYTE_ORDER);
            }
        });
        id
    }

    /// Adds or deletes elements. An anonymous set has no name yet, so it also needs its `id`.
    fn change_elements(
        &mut self,
        kind: u16,
        flags: u16,
        set: &str,
        id: Option<u32>,
        elements: &[Element],
    ) {
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE) {
            self.push(kind, flags, |body| {
                body.string(NFTA_SET_ELEM_LIST_SET, set);
                if let Some(id) = id {
                    body.be32(NFTA_SET_ELEM_LIST_SET_ID, id);
                }
                body.nested(NFTA_SET_ELEM_LIST_ELEMENTS, |list| {
                    for element in chunk {
                        write_element(list, element);
                    }
                });
            });
        }
    }

    /// Adds a message about an object of this transaction's table.
    fn push(&mut self, kind: u16, flags: u16, body: impl FnOnce(&mut Buffer)) {
        self.sequence += 1;
        self.last_offset = self.buffer.len();
        let table = &self.table;
        self.buffer.netfilter_message(kind, flags, self.sequence, self.family, |attributes| {
            // The attribute that names the table has the same number in all types of messages.
            attributes.string(NFTA_TABLE_NAME, table);
            body(attributes);
        });
    }

    /// Commits the transaction in the calling thread's namespace.
    pub fn commit_in_current_ns(self) -> io::Result<()> {
        self.commit(&Socket::open_in_current_ns(SockProtocol::NetlinkNetFilter)?)
    }

    /// Sends the transaction and waits for the acknowledgment.
    pub fn commit(mut self, socket: &Socket) -> io::Result<()> {
        if self.is_empty() {
            return Ok(());
        }

        // The kernel reports an error for any change, even without a request for an acknowledgment.
        // So it suffices to request one for the last change.
        self.buffer.request_ack(self.last_offset, self.sequence);
        self.buffer.batch_delimiter(libc::NFNL_MSG_BATCH_END, self.sequence + 1);
        socket.send(&self.buffer)?;
        socket.wait_for_ack(self.sequence)
    }
}

fn write_element(list: &mut Buffer, (key, data): &Element) {
    list.nested(NFTA_LIST_ELEM, |body| {
        body.nested(NFTA_SET_ELEM_KEY, |value| value.attribute(NFTA_DATA_VALUE, key));
        match data {
            ElementData::None => {}
            ElementData::Value(bytes) => {
                body.nested(NFTA_SET_ELEM_DATA, |value| value.attribute(NFTA_DATA_VALUE, bytes));
            }
            ElementData::Jump(chain) => {
                body.nested(NFTA_SET_ELEM_DATA, |value| rule::jump(value, chain));
            }
        }
    });
}
