//! Reads the legacy `iptables` `filter` table. The kernel returns a list of entries, each with
//! match criteria and a target. The constants below are byte sizes and offsets of the structs in
//! `linux/netfilter_ipv4/ip_tables.h`.

use std::collections::BTreeMap;
use std::ffi::c_void;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

use super::extension::{self, read_u16};
use super::{Backend, Chain, Condition, Field, Rule, Table, Verdict};

/// List of the tables in the namespace. Checked first because querying a missing table would create
/// it.
const TABLE_NAMES: &str = "/proc/thread-self/net/ip_tables_names";
const TABLE: &str = "filter";
const IPT_SO_GET_INFO: i32 = 64;
const IPT_SO_GET_ENTRIES: i32 = 65;
/// Size of `struct ipt_getinfo`.
const GETINFO_LEN: usize = 84;
/// Offset of the array of first-entry offsets, one per chain.
const GETINFO_HOOK_ENTRY: usize = 36;
/// Offset of the field that contains the total size of the entries.
const GETINFO_SIZE: usize = 80;
/// Size of `struct ipt_get_entries` without its entries.
const GET_ENTRIES_LEN: usize = 40;
/// Offset of the `size` field in `struct ipt_get_entries`.
const GET_ENTRIES_SIZE: usize = 32;
/// Size of `struct ipt_entry` without its matches and its target.
const ENTRY_LEN: usize = 112;
/// The masked criteria in `struct ipt_ip`.
const ENTRY_CRITERIA: [Criterion; 4] = [
    Criterion { field: Field::SourceAddress, value: 0..4, mask: 8..12, invert_flag: 0x08 },
    Criterion { field: Field::DestinationAddress, value: 4..8, mask: 12..16, invert_flag: 0x10 },
    Criterion { field: Field::InputName, value: 16..32, mask: 48..64, invert_flag: 0x01 },
    Criterion { field: Field::OutputName, value: 32..48, mask: 64..80, invert_flag: 0x02 },
];
const ENTRY_PROTOCOL: usize = 80;
const ENTRY_FLAGS: usize = 82;
const ENTRY_INVERT_FLAGS: usize = 83;
const IPT_F_FRAG: u8 = 0x01;
const IPT_F_GOTO: u8 = 0x02;
const IPT_INV_PROTO: u8 = 0x40;
const ENTRY_TARGET_OFFSET: usize = 88;
const ENTRY_NEXT_OFFSET: usize = 90;
/// Name field of `struct xt_entry_match` and `struct xt_entry_target`.
const EXTENSION_NAME: Range<usize> = 2..31;
const EXTENSION_REVISION: usize = 31;
/// Offset of the data that follows the header of a match or target.
const EXTENSION_DATA: usize = 32;
/// Verdicts of the standard target, which has an empty name. They are encoded as `-VERDICT - 1`,
/// because a value that is not negative is the offset of the entry to jump to.
const DROP: i32 = -libc::NF_DROP - 1;
const ACCEPT: i32 = -libc::NF_ACCEPT - 1;
const RETURN: i32 = -libc::NF_REPEAT - 1;
const BUILT_IN_CHAINS: [(&str, libc::c_int); 3] = [
    ("INPUT", libc::NF_INET_LOCAL_IN),
    ("FORWARD", libc::NF_INET_FORWARD),
    ("OUTPUT", libc::NF_INET_LOCAL_OUT),
];

/// The position of a field's value and mask in an entry.
struct Criterion {
    field: Field,
    value: Range<usize>,
    mask: Range<usize>,
    invert_flag: u8,
}

/// Reads the table of the calling thread's namespace, if it exists.
pub(crate) fn read_table() -> io::Result<Option<Table>> {
    // The file does not exist if the kernel has no legacy iptables support.
    let Ok(names) = std::fs::File::open(TABLE_NAMES) else { return Ok(None) };
    if !io::read_to_string(names)?.lines().any(|name| name == TABLE) {
        return Ok(None);
    }

    let socket =
        socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw)?;
    let mut info = new_request(GETINFO_LEN);
    get_socket_option(&socket, IPT_SO_GET_INFO, &mut info)?;

    // `IPT_SO_GET_INFO` has reported the size of the entries. The request for the entries must
    // state the same size.
    let size = read_u32(&info, GETINFO_SIZE);
    let mut entries = new_request(GET_ENTRIES_LEN + size as usize);
    entries[GET_ENTRIES_SIZE..GET_ENTRIES_SIZE + 4].copy_from_slice(&size.to_ne_bytes());
    get_socket_option(&socket, IPT_SO_GET_ENTRIES, &mut entries)?;

    let chains = parse_chains(&info, &entries[GET_ENTRIES_LEN..]);
    Ok(Some(Table { backend: Backend::Legacy, name: TABLE.to_owned(), chains }))
}

fn get_socket_option(socket: &OwnedFd, option: i32, buffer: &mut [u8]) -> io::Result<()> {
    let mut length = buffer.len() as libc::socklen_t;
    let buffer_ptr = buffer.as_mut_ptr().cast::<c_void>();
    // SAFETY: the kernel writes at most `length` bytes to `buffer_ptr`, which points to a buffer of
    // that length that is borrowed for the duration of the call.
    let code = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, option, buffer_ptr, &mut length)
    };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Creates a request buffer of `length` bytes that starts with the table name.
fn new_request(length: usize) -> Vec<u8> {
    let mut request = TABLE.as_bytes().to_vec();
    request.resize(length, 0);
    request
}

/// Splits the entries into chains. A user-defined chain follows an `ERROR` entry with its name. The
/// last entry of every chain is its policy.
fn parse_chains(info: &[u8], table: &[u8]) -> BTreeMap<String, Chain> {
    // The name and the hook of each chain, by the offset of its first entry.
    let mut starts = BTreeMap::new();
    for (name, hook) in BUILT_IN_CHAINS {
        let offset = read_u32(info, GETINFO_HOOK_ENTRY + hook as usize * size_of::<u32>());
        starts.insert(offset as usize, (name.to_owned(), Some(hook)));
    }
    for (offset, entry) in entries(table).filter(|(_, entry)| is_header(entry)) {
        let name = c_string(target(entry).get(EXTENSION_DATA..).unwrap_or_default());
        starts.insert(offset + entry.len(), (String::from_utf8_lossy(name).into_owned(), None));
    }

    let mut chains: BTreeMap<String, Chain> = BTreeMap::new();
    for (offset, entry) in entries(table).filter(|(_, entry)| !is_header(entry)) {
        // An entry belongs to the last chain that starts at or before it.
        let Some((_, (name, hook))) = starts.range(..=offset).next_back() else { continue };
        let chain = chains.entry(name.clone()).or_default();
        chain.hook = *hook;
        let verdict =
            parse_verdict(entry, |offset| starts.get(&offset).map(|(name, _)| name.clone()));
        // Legacy rules are numbered from 1.
        let handle = chain.rules.len() as u64 + 1;
        chain.rules.push(Rule { handle, conditions: parse_conditions(entry), verdict });
    }

    // The last entry of each chain is its policy, not a rule.
    for chain in chains.values_mut() {
        let policy = chain.rules.pop().and_then(|rule| rule.verdict);
        chain.has_drop_policy = policy == Some(Verdict::Drop);
    }
    chains
}

/// Returns whether the entry only names the user-defined chain that follows it.
fn is_header(entry: &[u8]) -> bool {
    extension_name(target(entry)) == b"ERROR"
}

/// Iterates over the table entries and their offsets.
fn entries(table: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let remaining = table.get(offset..).filter(|remaining| remaining.len() >= ENTRY_LEN)?;
        let length = usize::from(read_u16(remaining, ENTRY_NEXT_OFFSET)?).max(ENTRY_LEN);
        let entry = (offset, remaining.get(..length)?);
        offset += length;
        Some(entry)
    })
}

fn parse_conditions(entry: &[u8]) -> Vec<Condition> {
    let invert_flags = entry[ENTRY_INVERT_FLAGS];
    let mut conditions = Vec::new();

    for Criterion { field, value, mask, invert_flag } in ENTRY_CRITERIA {
        let mask = &entry[mask];
        // An empty mask means that the rule does not test this field.
        if mask.iter().any(|byte| *byte != 0) {
            let is_inverted = invert_flags & invert_flag != 0;
            conditions.push(Condition::masked(field, mask, &entry[value], is_inverted));
        }
    }
    // Protocol 0 matches any protocol.
    if let Some(protocol) = read_u16(entry, ENTRY_PROTOCOL)
        && protocol != 0
    {
        let is_inverted = invert_flags & IPT_INV_PROTO != 0;
        conditions.push(Condition::masked(
            Field::Protocol,
            &[u8::MAX],
            &[protocol as u8],
            is_inverted,
        ));
    }
    if entry[ENTRY_FLAGS] & IPT_F_FRAG != 0 {
        conditions.push(Condition::Unknown);
    }

    // The matches lie between the entry's header and its target. Each starts with its size.
    let mut matches = entry.get(ENTRY_LEN..entry.len() - target(entry).len()).unwrap_or_default();
    while let Some(size) = read_u16(matches, 0).map(usize::from)
        && let Some(info) = matches.get(EXTENSION_DATA..size)
    {
        let revision = u32::from(matches[EXTENSION_REVISION]);
        conditions.extend(extension::conditions(extension_name(matches), revision, info));
        matches = &matches[size..];
    }

    conditions
}

/// Returns the verdict of an entry. `chain_at` returns the name of the chain that starts at an
/// offset.
fn parse_verdict(entry: &[u8], chain_at: impl Fn(usize) -> Option<String>) -> Option<Verdict> {
    let target = target(entry);
    match (extension_name(target), read_u32(target, EXTENSION_DATA) as i32) {
        (b"REJECT", _) | (b"", DROP) => Some(Verdict::Drop),
        (b"", ACCEPT) => Some(Verdict::Accept),
        (b"", RETURN) => Some(Verdict::Return),
        (b"", offset) => {
            let chain = chain_at(usize::try_from(offset).ok()?)?;
            let is_goto = entry[ENTRY_FLAGS] & IPT_F_GOTO != 0;
            Some(if is_goto { Verdict::Goto(chain) } else { Verdict::Jump(chain) })
        }
        _ => None,
    }
}

fn target(entry: &[u8]) -> &[u8] {
    let offset = read_u16(entry, ENTRY_TARGET_OFFSET).map(usize::from);
    offset.and_then(|offset| entry.get(offset..)).unwrap_or_default()
}

/// Returns the name of a match or target.
fn extension_name(extension: &[u8]) -> &[u8] {
    c_string(extension.get(EXTENSION_NAME).unwrap_or_default())
}

fn c_string(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn read_u32(bytes: &[u8], offset: usize) -> u32 {
    let field = bytes.get(offset..offset + 4).and_then(|slice| slice.try_into().ok());
    field.map_or(0, u32::from_ne_bytes)
}
