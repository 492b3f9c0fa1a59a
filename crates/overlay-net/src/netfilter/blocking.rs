//! Finds chains of other programs that block the traffic of containers or of nodes: chains that drop or reject whatever no rule
//! of theirs lets through. Another container daemon or a firewall usually makes one. They are only named here, never changed.
//! Those of the older `iptables` are not among nftables: [`iptables`] reads them.

pub(crate) mod iptables;

use std::io;

use netlink_packet_core::{NLA_HEADER_SIZE, NLM_F_DUMP};

use super::TABLE;
use super::inventory::string_attribute;
use super::uapi::*;
use crate::netlink::message::{Buffer, Socket, attributes, netfilter_payload};

const GET_CHAIN: u16 = nftables(libc::NFT_MSG_GETCHAIN);
const GET_RULE: u16 = nftables(libc::NFT_MSG_GETRULE);
/// The families whose chains IPv4 packets pass, with their names in nft(8).
const FAMILIES: [(u8, &str); 2] =
    [(libc::NFPROTO_INET as u8, "inet"), (libc::NFPROTO_IPV4 as u8, "ip")];
/// Attributes that lead from the data of an `immediate` expression to the code of its verdict.
const IMMEDIATE_VERDICT: [u16; 3] = [NFTA_IMMEDIATE_DATA, NFTA_DATA_VERDICT, NFTA_VERDICT_CODE];

/// Traffic that chains may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Forwarded packets that come in or go out by interfaces whose name begins so.
    Forwarded(&'static str),
    /// Datagrams to a port of this host.
    ToPort(u16),
}

impl Traffic {
    fn hook(self) -> libc::c_int {
        match self {
            Self::Forwarded(_) => libc::NF_INET_FORWARD,
            Self::ToPort(_) => libc::NF_INET_LOCAL_IN,
        }
    }

    /// Whether a rule mentions it. The interface prefix or port that a rule compares with is in its encoding as an attribute of
    /// exactly that length.
    fn is_referenced(self, rule: &[u8]) -> bool {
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

/// A base chain of another program.
struct Chain {
    family: (u8, &'static str),
    table: String,
    name: String,
    /// Drops what no rule decides about.
    drops: bool,
}

/// Chains that block the traffic, as `ip filter FORWARD`. A table with a rule that mentions it is left out: whoever wrote that
/// rule has decided about it.
pub(super) fn blocking_chains(socket: &Socket, traffic: Traffic) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for Chain { family, table, name, drops } in chains(socket, traffic.hook())? {
        let (mut is_referenced, mut blocks) = (false, drops);
        dump(socket, GET_RULE, (family.0, Some(&table)), |_, rule| {
            if string_attribute(rule, NFTA_RULE_TABLE).as_ref() == Some(&table) {
                is_referenced |= traffic.is_referenced(rule);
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

/// Base chains of other programs at one hook.
fn chains(socket: &Socket, hook: libc::c_int) -> io::Result<Vec<Chain>> {
    let mut chains = Vec::new();
    dump(socket, GET_CHAIN, (libc::NFPROTO_UNSPEC as u8, None), |family, chain| {
        let point = find_attribute(chain, NFTA_CHAIN_HOOK)
            .and_then(|h| find_attribute(h, NFTA_HOOK_HOOKNUM));
        let family = FAMILIES.iter().find(|(number, _)| *number == family);
        if let (Some(family), Some(table), Some(name)) = (
            family,
            string_attribute(chain, NFTA_CHAIN_TABLE),
            string_attribute(chain, NFTA_CHAIN_NAME),
        ) && point.and_then(parse_u32) == Some(hook as u32)
            && table != TABLE
        {
            let policy = find_attribute(chain, NFTA_CHAIN_POLICY).and_then(parse_u32);
            let drops = policy == Some(libc::NF_DROP as u32);
            chains.push(Chain { family: *family, table, name, drops });
        }
    })?;
    Ok(chains)
}

/// Whether the rule drops or rejects every packet that reaches it.
fn blocks_all(rule: &[u8]) -> bool {
    let expressions = find_attribute(rule, NFTA_RULE_EXPRESSIONS).into_iter().flat_map(attributes);
    let mut blocks = false;
    for (_, expression) in expressions {
        let data = find_attribute(expression, NFTA_EXPR_DATA).unwrap_or_default();
        match string_attribute(expression, NFTA_EXPR_NAME).as_deref() {
            Some("counter" | "log") => {}
            Some("reject") => blocks = true,
            // A target of `iptables`, whose first attribute is its name.
            Some("target") if string_attribute(data, 1).as_deref() == Some("REJECT") => {
                blocks = true
            }
            Some("immediate") => {
                let code = IMMEDIATE_VERDICT
                    .iter()
                    .try_fold(data, |data, kind| find_attribute(data, *kind));
                blocks = code.and_then(parse_u32) == Some(libc::NF_DROP as u32);
            }
            // Any other expression is a condition: the rule is for some packets only.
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

/// Gives the family and the attributes of each object to `each`.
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
