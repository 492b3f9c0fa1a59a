//! `iptables` match extensions. The constants are sizes and offsets of the structs in
//! `linux/netfilter/xt_*.h`.

use super::{ByteRange, Condition, Field, Operand};

/// State bit of the `conntrack` match for connections with destination NAT.
pub(crate) const XT_STATE_DNAT: u16 = 1 << 7;

/// Type bit of the `addrtype` match for the host's own addresses.
pub(super) const XT_ADDRTYPE_LOCAL: u16 = 1 << 2;

// `struct xt_addrtype_info_v1`.
const ADDRTYPE_SOURCE: usize = 0;
const ADDRTYPE_DESTINATION: usize = 2;
const ADDRTYPE_FLAGS: std::ops::Range<usize> = 4..8;

/// Aligned size of `struct xt_conntrack_mtinfo3`. The following offsets also apply to revision 2.
const CONNTRACK_LEN: usize = 168;
const CONNTRACK_MATCH_FLAGS: usize = 146;
const CONNTRACK_INVERT_FLAGS: usize = 148;
const CONNTRACK_STATE_MASK: usize = 150;
const XT_CONNTRACK_STATE: u16 = 1;
/// Marks a rule that was written as `-m state`.
const XT_CONNTRACK_STATE_ALIAS: u16 = 1 << 13;

// `struct xt_tcp` and `struct xt_udp`. Both start with two port ranges, each of which is its first
// and its last port.
const SOURCE_PORTS: PortMatch =
    PortMatch { field: Field::SourcePort, offset: 0, invert_flag: 0x01 };
const DESTINATION_PORTS: PortMatch =
    PortMatch { field: Field::DestinationPort, offset: 4, invert_flag: 0x02 };
const TCP_FLAGS_MASK: usize = 9;
const TCP_INVERT_FLAGS: usize = 11;
const XT_TCP_INV_FLAGS: u8 = 0x04;
const UDP_INVERT_FLAGS: usize = 8;
const PORT_LEN: usize = size_of::<u16>();

// `struct xt_multiport_v1`.
const MULTIPORT_DIRECTION: usize = 0;
const MULTIPORT_COUNT: usize = 1;
/// The direction of a match on destination ports.
const MULTIPORT_DESTINATION: u8 = 1;
const MULTIPORT_MAX_PORTS: usize = 15;
const MULTIPORT_PORTS: usize = 2;
const MULTIPORT_RANGE_FLAGS: usize = 32;
const MULTIPORT_INVERT: usize = 47;

/// The location of one port range in a `tcp` or `udp` match.
struct PortMatch {
    field: Field,
    offset: usize,
    /// The bit in the inversion flags that negates this range.
    invert_flag: u8,
}

/// Encodes revision 3 of the `conntrack` match for `--ctstate`.
pub(crate) fn conntrack_match_info(states: u16) -> Vec<u8> {
    let mut info = vec![0; CONNTRACK_LEN];
    info[CONNTRACK_MATCH_FLAGS..][..2].copy_from_slice(&XT_CONNTRACK_STATE.to_ne_bytes());
    info[CONNTRACK_STATE_MASK..][..2].copy_from_slice(&states.to_ne_bytes());
    info
}

/// Returns the conditions of a match, given its name and its struct (`info`).
pub(super) fn conditions(name: &[u8], revision: u32, info: &[u8]) -> Vec<Condition> {
    let conditions = match (name, revision) {
        (b"comment", _) => Some(Vec::new()),
        (b"addrtype", 1) => address_type(info),
        (b"tcp", _) => tcp(info),
        (b"udp", _) => ports(info, UDP_INVERT_FLAGS),
        (b"multiport", 1) => multiport(info),
        (b"conntrack", 2 | 3) => conntrack(info),
        _ => None,
    };
    conditions.unwrap_or_else(|| vec![Condition::Unknown])
}

/// Converts the ports and flags of a `tcp` match.
fn tcp(info: &[u8]) -> Option<Vec<Condition>> {
    let mut conditions = ports(info, TCP_INVERT_FLAGS)?;
    if let &[mask, flags, invert_flags] = info.get(TCP_FLAGS_MASK..=TCP_INVERT_FLAGS)?
        && mask != 0
    {
        let is_inverted = invert_flags & XT_TCP_INV_FLAGS != 0;
        conditions.push(Condition::masked(Field::TcpFlags, &[mask], &[flags], is_inverted));
    }
    Some(conditions)
}

/// Converts the port ranges of a `tcp` or `udp` match.
fn ports(info: &[u8], invert_flags_offset: usize) -> Option<Vec<Condition>> {
    let invert_flags = *info.get(invert_flags_offset)?;

    let mut conditions = Vec::new();
    for PortMatch { field, offset, invert_flag } in [SOURCE_PORTS, DESTINATION_PORTS] {
        let first = read_u16(info, offset)?;
        let last = read_u16(info, offset + PORT_LEN)?;

        // A rule that does not restrict this port has the full range.
        if first == 0 && last == u16::MAX {
            continue;
        }
        conditions.push(Condition::InRanges {
            operand: Operand { field, mask: None },
            ranges: vec![port_range(first, last)],
            is_inverted: invert_flags & invert_flag != 0,
        });
    }
    Some(conditions)
}

/// Converts a `multiport` match. Only matches on the destination port are supported.
fn multiport(info: &[u8]) -> Option<Vec<Condition>> {
    if *info.get(MULTIPORT_DIRECTION)? != MULTIPORT_DESTINATION {
        return None;
    }

    // A port whose range flag is set forms a range with the port that follows it.
    let count = usize::from(*info.get(MULTIPORT_COUNT)?).min(MULTIPORT_MAX_PORTS);
    let mut ranges = Vec::new();
    let mut index = 0;
    while index < count {
        let starts_range = *info.get(MULTIPORT_RANGE_FLAGS + index)? != 0;
        let last_index = if starts_range { index + 1 } else { index };
        let first = read_u16(info, MULTIPORT_PORTS + index * PORT_LEN)?;
        let last = read_u16(info, MULTIPORT_PORTS + last_index * PORT_LEN)?;
        ranges.push(port_range(first, last));
        index = last_index + 1;
    }

    let operand = Operand { field: Field::DestinationPort, mask: None };
    let is_inverted = *info.get(MULTIPORT_INVERT)? != 0;
    Some(vec![Condition::InRanges { operand, ranges, is_inverted }])
}

/// Converts a `conntrack` match. Only matches that test nothing but the state are supported.
fn conntrack(info: &[u8]) -> Option<Vec<Condition>> {
    let criteria = read_u16(info, CONNTRACK_MATCH_FLAGS)? & !XT_CONNTRACK_STATE_ALIAS;
    if criteria != XT_CONNTRACK_STATE {
        return None;
    }

    let states = read_u16(info, CONNTRACK_STATE_MASK)?.to_ne_bytes();
    let is_negated = read_u16(info, CONNTRACK_INVERT_FLAGS)? & XT_CONNTRACK_STATE != 0;

    // A condition can only test for equality, so this one tests that none of the listed states is
    // set. That is the meaning of `! --ctstate`, and a plain `--ctstate` is its inverse.
    let no_states = 0_u16.to_ne_bytes();
    Some(vec![Condition::masked(Field::ExtensionState, &states, &no_states, !is_negated)])
}

/// Converts an `addrtype` match. Only a plain `--dst-type`, as ufw uses it, is supported.
fn address_type(info: &[u8]) -> Option<Vec<Condition>> {
    if read_u16(info, ADDRTYPE_SOURCE)? != 0 || info.get(ADDRTYPE_FLAGS)? != [0; 4] {
        return None;
    }

    let types = read_u16(info, ADDRTYPE_DESTINATION)?.to_ne_bytes();
    let no_types = 0_u16.to_ne_bytes();
    let is_inverted = true;
    Some(vec![Condition::masked(Field::DestinationType, &types, &no_types, is_inverted)])
}

fn port_range(first: u16, last: u16) -> ByteRange {
    first.to_be_bytes().to_vec()..=last.to_be_bytes().to_vec()
}

pub(super) fn read_u16(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes.get(offset..offset + 2)?.try_into().ok().map(u16::from_ne_bytes)
}
