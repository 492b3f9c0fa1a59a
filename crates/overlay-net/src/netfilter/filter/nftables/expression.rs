//! Converts the expressions of an nftables rule to conditions and a verdict.
//!
//! A rule is a small program: one expression loads a packet field into a register, another may mask
//! it, and a third compares it. Each such sequence becomes one [`Condition`].

use std::collections::BTreeMap;

use libc::c_int;

use super::find_u32;
use crate::netfilter::filter::{ByteRange, Condition, Field, Operand, Rule, Verdict, extension};
use crate::netfilter::inventory::string_attribute;
use crate::netfilter::uapi::*;
use crate::netlink::message::{attributes, find_attribute};

// Byte offsets in the IPv4 header and in the TCP or UDP header.
const PROTOCOL_OFFSET: c_int = 9;
const SOURCE_ADDRESS_OFFSET: c_int = 12;
const DESTINATION_ADDRESS_OFFSET: c_int = 16;
const SOURCE_PORT_OFFSET: c_int = 0;
const DESTINATION_PORT_OFFSET: c_int = 2;
const TCP_FLAGS_OFFSET: c_int = 13;

/// The elements of each set, sorted by key.
pub(super) type Sets = BTreeMap<String, Vec<Element>>;

/// An element of a set or verdict map.
pub(super) struct Element {
    pub key: Vec<u8>,
    /// Whether the key is the exclusive end of the interval that starts at the previous element.
    pub is_interval_end: bool,
    verdict: Option<Verdict>,
}

impl Element {
    pub fn parse(element: &[u8]) -> Option<Self> {
        let flags = find_u32(element, NFTA_SET_ELEM_FLAGS).unwrap_or(0);
        Some(Self {
            key: value(element, NFTA_SET_ELEM_KEY)?,
            is_interval_end: flags & NFT_SET_ELEM_INTERVAL_END != 0,
            verdict: find_attribute(element, NFTA_SET_ELEM_DATA).and_then(parse_verdict),
        })
    }
}

/// Returns the names of the sets that a rule refers to.
pub(super) fn set_names(rule: &[u8]) -> Vec<String> {
    let lookups = expressions(rule).filter(|(name, _)| name == "lookup");
    lookups.filter_map(|(_, data)| string_attribute(data, NFTA_LOOKUP_SET)).collect()
}

/// Converts a rule. A verdict map becomes one rule per element.
pub(super) fn parse_rule(rule: &[u8], sets: &Sets) -> Vec<Rule> {
    let handle = find_attribute(rule, NFTA_RULE_HANDLE).and_then(|handle| handle.try_into().ok());
    let handle = handle.map_or(0, u64::from_be_bytes);

    let mut conditions = Vec::new();
    let mut verdict = None;
    // The value in the first register, if it is a known field. Other registers hold parts of
    // concatenations.
    let mut loaded: Option<Operand> = None;

    for (name, data) in expressions(rule) {
        match name.as_str() {
            "meta" | "payload" | "ct" => loaded = load(&name, data),
            "bitwise" => loaded = loaded.and_then(|operand| apply_mask(operand, data)),
            "cmp" => conditions.push(condition(&loaded, compare(data))),
            "range" => conditions.push(condition(&loaded, range(data))),
            // A lookup that yields a verdict (`vmap`) ends the rule.
            "lookup" if find_u32(data, NFTA_LOOKUP_DREG) == Some(libc::NFT_REG_VERDICT as u32) => {
                let prefix = Rule { handle, conditions, verdict: None };
                return expand_verdict_map(&prefix, &loaded, find_set(data, sets));
            }
            "lookup" => conditions.push(condition(&loaded.take(), lookup(data, sets))),
            "match" => conditions.extend(extension_conditions(data)),
            "immediate" => {
                verdict = find_attribute(data, NFTA_IMMEDIATE_DATA).and_then(parse_verdict)
            }
            "reject" => verdict = Some(Verdict::Drop),
            "target" if string_attribute(data, NFTA_TARGET_NAME).as_deref() == Some("REJECT") => {
                verdict = Some(Verdict::Drop);
            }
            "counter" | "log" | "target" => {}
            _ => {
                loaded = None;
                conditions.push(Condition::Unknown);
            }
        }
    }

    vec![Rule { handle, conditions, verdict }]
}

/// Iterates over the names and attributes of a rule's expressions.
fn expressions(rule: &[u8]) -> impl Iterator<Item = (String, &[u8])> {
    attributes(find_attribute(rule, NFTA_RULE_EXPRESSIONS).unwrap_or_default()).map(
        |(_, expression)| {
            let name = string_attribute(expression, NFTA_EXPR_NAME).unwrap_or_default();
            (name, find_attribute(expression, NFTA_EXPR_DATA).unwrap_or_default())
        },
    )
}

/// Returns the field that a `meta`, `ct` or `payload` expression loads into the first register.
fn load(expression: &str, data: &[u8]) -> Option<Operand> {
    let field = match expression {
        "meta" => match find_int(data, NFTA_META_KEY)? {
            libc::NFT_META_NFPROTO => Field::Family,
            libc::NFT_META_L4PROTO => Field::Protocol,
            libc::NFT_META_IIFNAME => Field::InputName,
            libc::NFT_META_IIF => Field::InputIndex,
            libc::NFT_META_OIFNAME => Field::OutputName,
            libc::NFT_META_OIF => Field::OutputIndex,
            _ => return None,
        },
        "ct" => match find_int(data, NFTA_CT_KEY)? {
            libc::NFT_CT_STATE => Field::State,
            libc::NFT_CT_STATUS => Field::Status,
            _ => return None,
        },
        _ => match (find_int(data, NFTA_PAYLOAD_BASE)?, find_int(data, NFTA_PAYLOAD_OFFSET)?) {
            (libc::NFT_PAYLOAD_NETWORK_HEADER, PROTOCOL_OFFSET) => Field::Protocol,
            (libc::NFT_PAYLOAD_NETWORK_HEADER, SOURCE_ADDRESS_OFFSET) => Field::SourceAddress,
            (libc::NFT_PAYLOAD_NETWORK_HEADER, DESTINATION_ADDRESS_OFFSET) => {
                Field::DestinationAddress
            }
            (libc::NFT_PAYLOAD_TRANSPORT_HEADER, SOURCE_PORT_OFFSET) => Field::SourcePort,
            (libc::NFT_PAYLOAD_TRANSPORT_HEADER, DESTINATION_PORT_OFFSET) => Field::DestinationPort,
            (libc::NFT_PAYLOAD_TRANSPORT_HEADER, TCP_FLAGS_OFFSET) => Field::TcpFlags,
            _ => return None,
        },
    };

    // `NFTA_CT_DREG` and `NFTA_PAYLOAD_DREG` have the same number as `NFTA_META_DREG`.
    if find_int(data, NFTA_META_DREG)? != libc::NFT_REG_1 {
        return None;
    }
    Some(Operand { field, mask: None })
}

/// Applies a `bitwise` expression. Returns `None` unless it is the operand's only mask.
fn apply_mask(operand: Operand, data: &[u8]) -> Option<Operand> {
    let has_xor = value(data, NFTA_BITWISE_XOR)?.iter().any(|byte| *byte != 0);
    if has_xor || operand.mask.is_some() {
        return None;
    }
    Some(Operand { mask: Some(value(data, NFTA_BITWISE_MASK)?), ..operand })
}

/// A test of whether the loaded value is in one of the ranges, or in none if it is inverted.
struct Test {
    ranges: Vec<ByteRange>,
    is_inverted: bool,
}

impl Test {
    fn inside(range: ByteRange) -> Self {
        Self { ranges: vec![range], is_inverted: false }
    }

    fn outside(range: ByteRange) -> Self {
        Self { ranges: vec![range], is_inverted: true }
    }
}

fn condition(operand: &Option<Operand>, test: Option<Test>) -> Condition {
    match (operand.clone(), test) {
        (Some(operand), Some(Test { ranges, is_inverted })) => {
            Condition::InRanges { operand, ranges, is_inverted }
        }
        _ => Condition::Unknown,
    }
}

fn compare(data: &[u8]) -> Option<Test> {
    let value = value(data, NFTA_CMP_DATA)?;
    let min = vec![0; value.len()];
    let max = vec![u8::MAX; value.len()];

    match find_int(data, NFTA_CMP_OP)? {
        libc::NFT_CMP_EQ => Some(Test::inside(value.clone()..=value)),
        libc::NFT_CMP_NEQ => Some(Test::outside(value.clone()..=value)),
        libc::NFT_CMP_LTE => Some(Test::inside(min..=value)),
        libc::NFT_CMP_GT => Some(Test::outside(min..=value)),
        libc::NFT_CMP_GTE => Some(Test::inside(value..=max)),
        libc::NFT_CMP_LT => Some(Test::outside(value..=max)),
        _ => None,
    }
}

fn range(data: &[u8]) -> Option<Test> {
    let range = value(data, NFTA_RANGE_FROM_DATA)?..=value(data, NFTA_RANGE_TO_DATA)?;
    Some(Test { ranges: vec![range], is_inverted: find_u32(data, NFTA_RANGE_OP)? == NFT_RANGE_NEQ })
}

fn lookup(data: &[u8], sets: &Sets) -> Option<Test> {
    let flags = find_u32(data, NFTA_LOOKUP_FLAGS).unwrap_or(0);
    let ranges = set_ranges(find_set(data, sets)?).map(|(range, _)| range).collect();
    Some(Test { ranges, is_inverted: flags & libc::NFT_LOOKUP_F_INV as u32 != 0 })
}

fn find_set<'a>(lookup: &[u8], sets: &'a Sets) -> Option<&'a [Element]> {
    sets.get(&string_attribute(lookup, NFTA_LOOKUP_SET)?).map(Vec::as_slice)
}

/// Returns one rule per element of `map`. An unknown map may accept any packet.
fn expand_verdict_map(
    prefix: &Rule,
    operand: &Option<Operand>,
    map: Option<&[Element]>,
) -> Vec<Rule> {
    let Some(map) = map else {
        let mut rule = Rule { verdict: Some(Verdict::Accept), ..prefix.clone() };
        rule.conditions.push(Condition::Unknown);
        return vec![rule];
    };

    let mut rules = Vec::new();
    for (range, element) in set_ranges(map) {
        let mut rule = Rule { verdict: element.verdict.clone(), ..prefix.clone() };
        rule.conditions.push(condition(operand, Some(Test::inside(range))));
        rules.push(rule);
    }
    rules
}

/// Iterates over the values or intervals of a set, each with its first element.
fn set_ranges(elements: &[Element]) -> impl Iterator<Item = (ByteRange, &Element)> {
    let has_intervals = elements.iter().any(|element| element.is_interval_end);
    let starts = elements.iter().enumerate().filter(|(_, element)| !element.is_interval_end);
    starts.map(move |(index, start)| {
        let last = if !has_intervals {
            start.key.clone()
        } else if let Some(end) = elements.get(index + 1) {
            predecessor(end.key.clone())
        } else {
            // An interval that extends to the maximum has no end element.
            vec![u8::MAX; start.key.len()]
        };
        (start.key.clone()..=last, start)
    })
}

/// Subtracts one from a big-endian number.
fn predecessor(mut number: Vec<u8>) -> Vec<u8> {
    for byte in number.iter_mut().rev() {
        *byte = byte.wrapping_sub(1);
        // A byte that wrapped around borrows from the next more significant one.
        if *byte != u8::MAX {
            break;
        }
    }
    number
}

fn extension_conditions(data: &[u8]) -> Vec<Condition> {
    let name = string_attribute(data, NFTA_MATCH_NAME).unwrap_or_default();
    let revision = find_u32(data, NFTA_MATCH_REV).unwrap_or(0);
    let info = find_attribute(data, NFTA_MATCH_INFO).unwrap_or_default();
    extension::conditions(name.as_bytes(), revision, info)
}

fn parse_verdict(data: &[u8]) -> Option<Verdict> {
    let verdict = find_attribute(data, NFTA_DATA_VERDICT)?;
    match find_int(verdict, NFTA_VERDICT_CODE)? {
        libc::NF_ACCEPT => Some(Verdict::Accept),
        libc::NF_DROP => Some(Verdict::Drop),
        libc::NFT_RETURN => Some(Verdict::Return),
        libc::NFT_JUMP => string_attribute(verdict, NFTA_VERDICT_CHAIN).map(Verdict::Jump),
        libc::NFT_GOTO => string_attribute(verdict, NFTA_VERDICT_CHAIN).map(Verdict::Goto),
        _ => None,
    }
}

/// Returns a numeric attribute as the type of the constants in `libc`.
fn find_int(bytes: &[u8], kind: u16) -> Option<c_int> {
    find_u32(bytes, kind).map(|number| number as c_int)
}

/// Returns the constant in the data attribute `kind`.
fn value(bytes: &[u8], kind: u16) -> Option<Vec<u8>> {
    find_attribute(find_attribute(bytes, kind)?, NFTA_DATA_VALUE).map(<[u8]>::to_vec)
}
