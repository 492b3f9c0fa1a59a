//! A model of the host's third-party filter tables, which belong to a firewall or another container
//! daemon.
//!
//! - [`nftables`], [`legacy`]: read the tables of the two kernel backends.
//! - `extension`: `iptables` match extensions, which occur in both backends.
//! - [`verdict`]: predicts whether a chain drops a packet.

mod extension;
pub(crate) mod legacy;
pub(crate) mod nftables;
pub(crate) mod verdict;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use libc::c_int;

pub(crate) use self::extension::{XT_STATE_DNAT, conntrack_match_info};

/// A table and its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub backend: Backend,
    pub name: String,
    pub chains: BTreeMap<String, Chain>,
}

/// The kernel subsystem that holds a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backend {
    /// The nftables family `ip`.
    Ip,
    /// The nftables family `ip6`. Its conditions on addresses are unknown.
    Ip6,
    /// The nftables family `inet`.
    Inet,
    /// Legacy `iptables`.
    Legacy,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chain {
    /// Hook number of a base chain.
    pub hook: Option<c_int>,
    pub has_drop_policy: bool,
    pub rules: Vec<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// The nftables handle, or the legacy rule number.
    pub handle: u64,
    pub conditions: Vec<Condition>,
    /// `None` if evaluation continues with the next rule.
    pub verdict: Option<Verdict>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accept,
    /// Drops or rejects the packet.
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// Tests whether the leading bytes of an operand are in one of the ranges.
    InRanges { operand: Operand, ranges: Vec<ByteRange>, is_inverted: bool },
    /// A match that this model does not cover.
    Unknown,
}

/// A range of byte strings of equal length, in lexicographic order.
pub(crate) type ByteRange = RangeInclusive<Vec<u8>>;

/// A packet field with an optional bit mask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Operand {
    pub field: Field,
    pub mask: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Family,
    Protocol,
    SourceAddress,
    DestinationAddress,
    /// The source port. The destination port follows it, as in the packet, because nftables can
    /// compare both at once. A condition on the source port alone tests only the leading two bytes.
    SourcePort,
    DestinationPort,
    TcpFlags,
    InputName,
    InputIndex,
    OutputName,
    OutputIndex,
    /// The bit of the destination's route type, in the encoding of the `addrtype` match.
    DestinationType,
    /// Connection state bits in the nftables encoding.
    State,
    /// Connection state bits in the `iptables` encoding, which includes the NAT status.
    ExtensionState,
    Status,
}

impl Backend {
    /// Returns the nftables family number and name, or `None` for the legacy backend.
    pub fn family(self) -> Option<(u8, &'static str)> {
        match self {
            Self::Ip => Some((libc::NFPROTO_IPV4 as u8, "ip")),
            Self::Ip6 => Some((libc::NFPROTO_IPV6 as u8, "ip6")),
            Self::Inet => Some((libc::NFPROTO_INET as u8, "inet")),
            Self::Legacy => None,
        }
    }
}

impl Table {
    /// Returns the names of the base chains on `hook`.
    pub fn base_chains(&self, hook: c_int) -> impl Iterator<Item = &str> {
        let chains = self.chains.iter().filter(move |(_, chain)| chain.hook == Some(hook));
        chains.map(|(name, _)| name.as_str())
    }

    /// Returns the rules of a chain, or no rules if the chain does not exist.
    pub fn rules(&self, chain: &str) -> &[Rule] {
        self.chains.get(chain).map_or(&[], |chain| &chain.rules)
    }
}

impl Rule {
    /// Returns the chain that this rule jumps to.
    pub fn jump_target(&self) -> Option<&str> {
        match &self.verdict {
            Some(Verdict::Jump(chain)) => Some(chain),
            _ => None,
        }
    }
}

impl Condition {
    /// Compares the bits of `field` that are set in `mask` with `value`.
    fn masked(field: Field, mask: &[u8], value: &[u8], is_inverted: bool) -> Self {
        let value: Vec<u8> = value.iter().zip(mask).map(|(value, mask)| value & mask).collect();
        let operand = Operand { field, mask: Some(mask.to_vec()) };
        Self::InRanges { operand, ranges: vec![value.clone()..=value], is_inverted }
    }
}
