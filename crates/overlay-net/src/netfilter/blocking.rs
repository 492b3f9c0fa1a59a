//! Detects third-party chains that block container or node traffic by dropping or rejecting packets by default. Such
//! chains are usually created by a firewall or another container daemon. They are only reported, never modified. Legacy
//! `iptables` chains are not visible through nftables and are read by [`iptables`].

pub(crate) mod iptables;

use std::io;

use netlink_packet_core::{NLA_HEADER_SIZE, NLM_F_DUMP};

use super::TABLE;
use super::inventory::string_attribute;
use super::uapi::*;
use crate::netlink::message::{Buffer, Socket, attributes, netfilter_payload};

const GET_CHAIN: u16 = nftables_message_type(libc::NFT_MSG_GETCHAIN);
const GET_RULE: u16 = nftables_message_type(libc::NFT_MSG_GETRULE);
/// Families that process IPv4 packets, with their nft(8) names.
const FAMILIES: [(u8, &str); 2] =
    [(libc::NFPROTO_INET as u8, "inet"), (libc::NFPROTO_IPV4 as u8, "ip")];
/// Attribute path from the data of an `immediate` expression to its verdict code.
const IMMEDIATE_VERDICT: [u16; 3] = [NFTA_IMMEDIATE_DATA, NFTA_DATA_VERDICT, NFTA_VERDICT_CODE];

/// Traffic that a chain may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Forwarded packets entering or leaving through an interface with the given name prefix.
    Forwarded(&'static str),
    /// UDP datagrams to the given local port.
    ToPort(u16),
}

impl Traffic {
    fn hook(self) -> libc::c_int {
        match self {
            Self::Forwarded(_) => libc::NF_INET_FORWARD,
            Self::ToPort(_) => libc::NF_INET_LOCAL_IN,
        }
    }

    /// Returns whether an encoded rule references this traffic. Searches the rule's bytes for a data attribute that
    /// holds exactly the interface prefix or the port.
    fn is_referenced_by(self, rule: &[u8]) -> bool {
        let value = match self {
            Self::Forwarded(prefix) => prefix.as_bytes().to_vec(),
            Self::ToPort(port) => port.to_be_bytes().to_vec(),
        };
        let mut attribute = Buffer::default();
        attribute.attribute(NFTA_DATA_VALUE, &value);
        let without_padding = &attribute.bytes()[..NLA_HEADER_SIZE + value.len()];
        rule.windows(without_padding.len()).any(|window| window == without_padding)
    }
}

/// A third-party base chain.
struct Chain {
    family: (u8, &'static str),
    table: String,
    name: String,
    /// Whether the chain's default policy is drop.
    has_drop_policy: bool,
}

/// Returns the chains that block `traffic`, formatted as `ip filter FORWARD`. Tables with a rule that references the
/// traffic are skipped, because they handle it deliberately.
pub(super) fn blocking_chains(socket: &Socket, traffic: Traffic) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for Chain { family, table, name, has_drop_policy } in
        third_party_chains(socket, traffic.hook())?
    {
        let (mut is_referenced, mut blocks) = (false, has_drop_policy);
        dump(socket, GET_RULE, (family.0, Some(&table)), |_, rule| {
            if string_attribute(rule, NFTA_RULE_TABLE).as_ref() == Some(&table) {
                is_referenced |= traffic.is_referenced_by(rule);
                blocks |= string_attribute(rule, NFTA_RULE_CHAIN).as_ref() == Some(&name)
                    && blocks_all(rule);
            }
        })?;
        if blocks && !is_referenced {
            names.push(format!("{} {table} {name}", family.1));
        }
    }
    Ok(names)
}

/// Returns the third-party base chains attached to `hook`.
fn third_party_chains(socket: &Socket, hook: libc::c_int) -> io::Result<Vec<Chain>> {
    let mut chains = Vec::new();
    dump(socket, GET_CHAIN, (libc::NFPROTO_UNSPEC as u8, None), |family, chain| {
        let hook_number = find_attribute(chain, NFTA_CHAIN_HOOK)
            .and_then(|h| find_attribute(h, NFTA_HOOK_HOOKNUM));
        let family = FAMILIES.iter().find(|(number, _)| *number == family);
        if let (Some(family), Some(table), Some(name)) = (
            family,
            string_attribute(chain, NFTA_CHAIN_TABLE),
            string_attribute(chain, NFTA_CHAIN_NAME),
        ) && hook_number.and_then(parse_u32) == Some(hook as u32)
            && table != TABLE
        {
            let policy = find_attribute(chain, NFTA_CHAIN_POLICY).and_then(parse_u32);
            let has_drop_policy = policy == Some(libc::NF_DROP as u32);
            chains.push(Chain { family: *family, table, name, has_drop_policy });
        }
    })?;
    Ok(chains)
}

/// Returns whether the rule unconditionally drops or rejects packets.
fn blocks_all(rule: &[u8]) -> bool {
    let expressions = find_attribute(rule, NFTA_RULE_EXPRESSIONS).into_iter().flat_map(attributes);
    let mut blocks = false;
    for (_, expression) in expressions {
        let data = find_attribute(expression, NFTA_EXPR_DATA).unwrap_or_default();
        match string_attribute(expression, NFTA_EXPR_NAME).as_deref() {
            Some("counter" | "log") => {}
            Some("reject") => blocks = true,
            // An `iptables` target; the first attribute is its name.
            Some("target") if string_attribute(data, 1).as_deref() == Some("REJECT") => {
                blocks = true
            }
            Some("immediate") => {
                let code = IMMEDIATE_VERDICT
                    .iter()
                    .try_fold(data, |data, kind| find_attribute(data, *kind));
                blocks = code.and_then(parse_u32) == Some(libc::NF_DROP as u32);
            }
            // Any other expression is a match condition.
            _ => return false,
        }
    }
    blocks
}

fn find_attribute(bytes: &[u8], kind: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(attribute_kind, _)| *attribute_kind == kind).map(|(_, value)| value)
}

fn parse_u32(value: &[u8]) -> Option<u32> {
    value.try_into().ok().map(u32::from_be_bytes)
}

/// Calls `callback` with the family and attributes of each object.
fn dump(
    socket: &Socket,
    kind: u16,
    (family, table): (u8, Option<&str>),
    mut callback: impl FnMut(u8, &[u8]),
) -> io::Result<()> {
    let mut request = Buffer::default();
    request.netfilter_message(kind, NLM_F_DUMP, 1, (family, 0), |body| {
        table.iter().for_each(|table| body.string(NFTA_TABLE_NAME, table));
    });
    socket.send(&request)?;
    socket.receive(1, |body| {
        callback(body.first().copied().unwrap_or_default(), netfilter_payload(body))
    })
}
