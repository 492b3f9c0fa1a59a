//! Snapshot of this crate's table as reported by the kernel, with one digest per object. Comparing
//! two snapshots reveals the objects changed by other processes.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

use netlink_packet_core::NLM_F_DUMP;

use super::TABLE;
use super::uapi::*;
use crate::netlink::message::{
    Buffer, SINGLE_REQUEST, Socket, attributes, find_attribute, netfilter_payload,
};

const GET_CHAIN: u16 = nftables_message_type(libc::NFT_MSG_GETCHAIN);
const GET_RULE: u16 = nftables_message_type(libc::NFT_MSG_GETRULE);
const GET_SET: u16 = nftables_message_type(libc::NFT_MSG_GETSET);
const GET_ELEMENTS: u16 = nftables_message_type(libc::NFT_MSG_GETSETELEM);
const GET_OBJECT: u16 = nftables_message_type(libc::NFT_MSG_GETOBJ);

/// Map from object name to a digest of the object's attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Inventory(BTreeMap<String, u64>);

/// An nftables object type.
struct ObjectType {
    request: u16,
    /// Type name used in messages.
    label: &'static str,
    /// Attribute that contains the object name.
    name: u16,
    /// Attribute that contains the reference count. Excluded from the digest because it changes
    /// with other objects.
    use_count: Option<u16>,
}

const OBJECT_TYPES: [ObjectType; 4] = [
    ObjectType {
        request: GET_CHAIN,
        label: "chain",
        name: NFTA_CHAIN_NAME,
        use_count: Some(NFTA_CHAIN_USE),
    },
    ObjectType {
        request: GET_RULE,
        label: "rules of chain",
        name: NFTA_RULE_CHAIN,
        use_count: None,
    },
    ObjectType { request: GET_SET, label: "set", name: NFTA_SET_NAME, use_count: None },
    ObjectType {
        request: GET_OBJECT,
        label: "timeout",
        name: NFTA_OBJ_NAME,
        use_count: Some(NFTA_OBJ_USE),
    },
];

impl Inventory {
    /// Reads the IPv4 and IPv6 tables.
    pub fn read(socket: &Socket) -> io::Result<Self> {
        let mut inventory = Self::default();
        let ipv4_suffix = "";
        inventory.read_table(socket, libc::NFPROTO_IPV4 as u8, ipv4_suffix)?;
        inventory.read_table(socket, libc::NFPROTO_IPV6 as u8, " for IPv6")?;
        Ok(inventory)
    }

    /// Adds the objects of the table in `family`, with `suffix` appended to their names.
    fn read_table(&mut self, socket: &Socket, family: u8, suffix: &str) -> io::Result<()> {
        let mut sets = Vec::new();
        for ObjectType { request, label, name, use_count } in OBJECT_TYPES {
            dump(socket, request, family, None, |object| {
                let Some(name) = string_attribute(object, name) else { return };
                if request == GET_SET {
                    // Anonymous maps are immutable and are deleted with their rules.
                    if set_flags(object) & libc::NFT_SET_ANONYMOUS as u32 != 0 {
                        return;
                    }
                    sets.push(name.clone());
                }

                let hashed = attributes(object).filter(|(kind, _)| Some(*kind) != use_count);
                update_digest(&mut self.0, format!("{label} {name}{suffix}"), hashed);
            })?;
        }

        for set in sets {
            let elements = read_elements(socket, family, &set)?;
            let hashed = elements.iter().map(|element| (NFTA_LIST_ELEM, element.as_slice()));
            update_digest(&mut self.0, format!("set {set}{suffix}"), hashed);
        }
        Ok(())
    }

    /// Returns the names of objects that were added, removed or changed.
    pub fn differences(&self, current: &Self) -> Vec<String> {
        let changed = self.0.iter().filter(|(name, digest)| current.0.get(*name) != Some(digest));
        let added = current.0.keys().filter(|name| !self.0.contains_key(*name));
        changed.map(|(name, _)| name).chain(added).cloned().collect()
    }
}

/// Returns the encoded elements of a set. They are sorted, because the kernel does not guarantee a
/// stable order.
fn read_elements(socket: &Socket, family: u8, set: &str) -> io::Result<Vec<Vec<u8>>> {
    let mut elements = Vec::new();
    dump(socket, GET_ELEMENTS, family, Some(set), |part| {
        for (kind, list) in attributes(part) {
            if kind == NFTA_SET_ELEM_LIST_ELEMENTS {
                elements.extend(attributes(list).map(|(_, element)| element.to_vec()));
            }
        }
    })?;

    elements.sort_unstable();
    Ok(elements)
}

/// Adds attributes to an object's digest. All rules of a chain are added to one digest, in order.
fn update_digest<'a>(
    digests: &mut BTreeMap<String, u64>,
    name: String,
    attributes: impl Iterator<Item = (u16, &'a [u8])>,
) {
    let digest = digests.entry(name).or_default();
    let mut hasher = DefaultHasher::new();
    digest.hash(&mut hasher);
    for attribute in attributes {
        attribute.hash(&mut hasher);
    }
    *digest = hasher.finish();
}

/// Calls `callback` with the attributes of each object in this crate's table. A request for
/// elements also names their `set`.
fn dump(
    socket: &Socket,
    kind: u16,
    family: u8,
    set: Option<&str>,
    mut callback: impl FnMut(&[u8]),
) -> io::Result<()> {
    let mut request = Buffer::default();
    request.netfilter_message(kind, NLM_F_DUMP, SINGLE_REQUEST, family, |body| {
        body.string(NFTA_TABLE_NAME, TABLE);
        if let Some(set) = set {
            body.string(NFTA_SET_ELEM_LIST_SET, set);
        }
    });

    let result = socket.dump(&request, |body| {
        let object = netfilter_payload(body);
        if string_attribute(object, NFTA_TABLE_NAME).as_deref() == Some(TABLE) {
            callback(object);
        }
    });
    match result {
        // The table does not exist.
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(()),
        result => result,
    }
}

/// Returns the value of a string attribute.
pub(super) fn string_attribute(object: &[u8], attribute_kind: u16) -> Option<String> {
    let value = find_attribute(object, attribute_kind)?;
    Some(String::from_utf8_lossy(value.strip_suffix(&[0]).unwrap_or(value)).into_owned())
}

fn set_flags(set: &[u8]) -> u32 {
    let value = find_attribute(set, NFTA_SET_FLAGS).and_then(|value| value.try_into().ok());
    value.map_or(0, u32::from_be_bytes)
}
