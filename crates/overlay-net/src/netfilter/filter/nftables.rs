//! Reads third-party nftables tables, including those written by `iptables-nft`.

mod expression;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use netlink_packet_core::NLM_F_DUMP;

use self::expression::{Element, Sets};
use super::{Backend, Chain, Table};
use crate::netfilter::inventory::string_attribute;
use crate::netfilter::uapi::*;
use crate::netfilter::{TABLE, TEMPORARY_TABLE};
use crate::netlink::message::{
    Buffer, SINGLE_REQUEST, Socket, attributes, find_attribute, netfilter_payload,
};

const GET_TABLE: u16 = nftables_message_type(libc::NFT_MSG_GETTABLE);
const GET_CHAIN: u16 = nftables_message_type(libc::NFT_MSG_GETCHAIN);
const GET_RULE: u16 = nftables_message_type(libc::NFT_MSG_GETRULE);
const GET_ELEMENTS: u16 = nftables_message_type(libc::NFT_MSG_GETSETELEM);
/// Maximum size of a set that is evaluated. Larger sets are usually block lists.
const MAX_SET_ELEMENTS: usize = 1024;

/// Returns the active tables that filter packets, or that contain `chain`.
pub(crate) fn read_tables(socket: &Socket, chain: &str) -> io::Result<Vec<Table>> {
    let mut tables = Vec::new();
    for backend in [Backend::Ip, Backend::Ip6, Backend::Inet] {
        let Some((family, _)) = backend.family() else { continue };
        for (name, chains) in read_chains(socket, family)? {
            let mut table = Table { backend, name, chains };
            let hooks = [libc::NF_INET_LOCAL_IN, libc::NF_INET_FORWARD, libc::NF_INET_LOCAL_OUT];
            let is_filtering =
                hooks.into_iter().any(|hook| table.base_chains(hook).next().is_some());
            if is_filtering || table.chains.contains_key(chain) {
                read_rules(socket, family, &mut table)?;
                tables.push(table);
            }
        }
    }
    Ok(tables)
}

/// Returns the chains of each active table, without their rules.
fn read_chains(
    socket: &Socket,
    family: u8,
) -> io::Result<BTreeMap<String, BTreeMap<String, Chain>>> {
    let mut tables = BTreeMap::new();
    dump(socket, GET_TABLE, family, &[], |table| {
        let is_dormant = find_u32(table, NFTA_TABLE_FLAGS).unwrap_or(0) & NFT_TABLE_F_DORMANT != 0;
        if let Some(name) = string_attribute(table, NFTA_TABLE_NAME)
            && ![TABLE, TEMPORARY_TABLE].contains(&name.as_str())
            && !is_dormant
        {
            tables.insert(name, BTreeMap::new());
        }
    })?;

    dump(socket, GET_CHAIN, family, &[], |chain| {
        let table = string_attribute(chain, NFTA_CHAIN_TABLE).unwrap_or_default();
        if let Some(chains) = tables.get_mut(&table)
            && let Some(name) = string_attribute(chain, NFTA_CHAIN_NAME)
        {
            chains.insert(name, parse_chain(chain));
        }
    })?;

    Ok(tables)
}

/// Parses a chain without its rules. Only a chain of type `filter` counts as a base chain.
fn parse_chain(chain: &[u8]) -> Chain {
    let is_filter = string_attribute(chain, NFTA_CHAIN_TYPE).as_deref() == Some("filter");
    let hook = match find_attribute(chain, NFTA_CHAIN_HOOK) {
        Some(hook) if is_filter => find_u32(hook, NFTA_HOOK_HOOKNUM),
        _ => None,
    };

    Chain {
        hook: hook.map(|hook| hook as libc::c_int),
        has_drop_policy: find_u32(chain, NFTA_CHAIN_POLICY) == Some(libc::NF_DROP as u32),
        rules: Vec::new(),
    }
}

fn read_rules(socket: &Socket, family: u8, table: &mut Table) -> io::Result<()> {
    let mut encoded = Vec::new();
    dump(socket, GET_RULE, family, &[(NFTA_RULE_TABLE, table.name.as_str())], |rule| {
        encoded.push(rule.to_vec());
    })?;

    // A rule can be converted only once the elements of its sets are known.
    let names: BTreeSet<_> = encoded.iter().flat_map(|rule| expression::set_names(rule)).collect();
    let mut sets = Sets::new();
    for name in names {
        if let Some(elements) = read_set(socket, family, &table.name, &name)? {
            sets.insert(name, elements);
        }
    }

    for rule in encoded {
        let chain = string_attribute(&rule, NFTA_RULE_CHAIN).unwrap_or_default();
        if let Some(chain) = table.chains.get_mut(&chain) {
            chain.rules.extend(expression::parse_rule(&rule, &sets));
        }
    }

    Ok(())
}

/// Returns the elements of a set, or `None` if it is too large.
fn read_set(
    socket: &Socket,
    family: u8,
    table: &str,
    set: &str,
) -> io::Result<Option<Vec<Element>>> {
    let mut elements = Vec::new();
    let filter = [(NFTA_SET_ELEM_LIST_TABLE, table), (NFTA_SET_ELEM_LIST_SET, set)];
    dump(socket, GET_ELEMENTS, family, &filter, |part| {
        if elements.len() <= MAX_SET_ELEMENTS {
            let list =
                attributes(find_attribute(part, NFTA_SET_ELEM_LIST_ELEMENTS).unwrap_or_default());
            elements.extend(list.filter_map(|(_, element)| Element::parse(element)));
        }
    })?;

    // Where two intervals touch, the end of the first sorts before the start of the second.
    elements.sort_by(|a, b| a.key.cmp(&b.key).then(b.is_interval_end.cmp(&a.is_interval_end)));

    if elements.len() > MAX_SET_ELEMENTS {
        return Ok(None);
    }
    Ok(Some(elements))
}

/// Calls `callback` with the attributes of each object that matches `filter`.
fn dump(
    socket: &Socket,
    kind: u16,
    family: u8,
    filter: &[(u16, &str)],
    mut callback: impl FnMut(&[u8]),
) -> io::Result<()> {
    let mut request = Buffer::default();
    request.netfilter_message(kind, NLM_F_DUMP, SINGLE_REQUEST, family, |body| {
        for (attribute, value) in filter {
            body.string(*attribute, value);
        }
    });
    socket.dump(&request, |body| callback(netfilter_payload(body)))
}

fn find_u32(bytes: &[u8], kind: u16) -> Option<u32> {
    find_attribute(bytes, kind)?.try_into().ok().map(u32::from_be_bytes)
}
