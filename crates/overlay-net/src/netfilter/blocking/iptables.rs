//! Reads the legacy `iptables` `filter` table. The kernel returns a list of entries, each with match criteria and a
//! target. The constants below are byte sizes and offsets of the structs in `linux/netfilter_ipv4/ip_tables.h`.

use std::ffi::c_void;
use std::io;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use rustix::fs::{Mode, OFlags, openat};

use super::Traffic;
use crate::kernel::mount;

/// List of the tables in the namespace. Checked first because querying a missing table would create it.
const TABLE_NAMES: &str = "thread-self/net/ip_tables_names";
const TABLE: &str = "filter";
const IPT_SO_GET_INFO: i32 = 64;
const IPT_SO_GET_ENTRIES: i32 = 65;
/// Size of `struct ipt_getinfo`.
const GETINFO_LEN: usize = 84;
/// Offset of the array of first-entry offsets, one per chain.
const GETINFO_HOOK_ENTRY: usize = 36;
/// Offset of the array of last-entry (policy) offsets, one per chain.
const GETINFO_UNDERFLOW: usize = 56;
/// Offset of the field that contains the total size of the entries.
const GETINFO_SIZE: usize = 80;
/// Size of `struct ipt_get_entries` without its entries.
const GET_ENTRIES_LEN: usize = 40;
/// Offset of the `size` field in `struct ipt_get_entries`.
const GET_ENTRIES_SIZE: usize = 32;
/// Size of `struct ipt_entry` without its matches and its target.
const ENTRY_LEN: usize = 112;
const ENTRY_IIFNAME: usize = 16;
const ENTRY_OIFNAME: usize = 32;
/// End offset of the match criteria (`struct ipt_ip`).
const ENTRY_IP_END: usize = 84;
const ENTRY_TARGET_OFFSET: usize = 88;
const ENTRY_NEXT_OFFSET: usize = 90;
/// Name field of `struct xt_entry_match` and `struct xt_entry_target`.
const EXTENSION_NAME: std::ops::Range<usize> = 2..31;
/// Offset of the data that follows the header of a match or target.
const EXTENSION_DATA: usize = 32;
/// Verdicts of the standard target, which has an empty name.
const DROP: i32 = -libc::NF_DROP - 1;
const ACCEPT: i32 = -libc::NF_ACCEPT - 1;
/// Offset of the destination port range in the `udp` match.
const UDP_DPORTS: usize = EXTENSION_DATA + 4;

/// Returns the chain that blocks `traffic` in the calling thread's namespace. Returns `None` if any rule matches the
/// traffic explicitly, because the administrator has then configured the firewall for it.
pub(crate) fn find_blocking_chain(traffic: Traffic) -> io::Result<Option<String>> {
    let names =
        openat(mount::procfs()?, TABLE_NAMES, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    // The file does not exist if the kernel has no legacy iptables support.
    let Ok(names) = names else { return Ok(None) };
    if !io::read_to_string(std::fs::File::from(names))?.lines().any(|name| name == TABLE) {
        return Ok(None);
    }
    let (raw, cloexec) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
    let socket = socket(AddressFamily::Inet, raw, cloexec, SockProtocol::Raw)?;
    let mut info = new_request(GETINFO_LEN);
    get_socket_option(&socket, IPT_SO_GET_INFO, &mut info)?;
    let size = read_u32(&info, GETINFO_SIZE);
    let mut entries = new_request(GET_ENTRIES_LEN + size as usize);
    entries[GET_ENTRIES_SIZE..GET_ENTRIES_SIZE + 4].copy_from_slice(&size.to_ne_bytes());
    get_socket_option(&socket, IPT_SO_GET_ENTRIES, &mut entries)?;
    let hook = traffic.hook() as usize * size_of::<u32>();
    let first = read_u32(&info, GETINFO_HOOK_ENTRY + hook) as usize;
    let last = read_u32(&info, GETINFO_UNDERFLOW + hook) as usize;
    let chain = if matches!(traffic, Traffic::Forwarded(_)) { "FORWARD" } else { "INPUT" };
    let blocks = chain_blocks(&entries[GET_ENTRIES_LEN..], first..=last, traffic);
    Ok(blocks.then(|| format!("iptables-legacy {TABLE} {chain}")))
}

fn get_socket_option(socket: &OwnedFd, option: i32, buffer: &mut [u8]) -> io::Result<()> {
    let mut length = buffer.len() as libc::socklen_t;
    let buffer_ptr = buffer.as_mut_ptr().cast::<c_void>();
    // SAFETY: the kernel writes at most `length` bytes to `buffer_ptr`, which points to a buffer of that length that is
    // borrowed for the duration of the call.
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

/// Returns whether the chain in the given offset range blocks `traffic`.
fn chain_blocks(table: &[u8], chain: RangeInclusive<usize>, traffic: Traffic) -> bool {
    let entries: Vec<(usize, &[u8])> = entries(table).collect();
    if entries.iter().any(|(_, entry)| matches_explicitly(entry, traffic)) {
        return false;
    }
    let chain = entries.iter().filter(|(offset, _)| chain.contains(offset));
    // The last entry is the chain policy.
    chain.filter_map(|(_, entry)| unconditional_verdict(entry)).next().unwrap_or(false)
}

/// Iterates over the table entries and their offsets.
fn entries(table: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let remaining = table.get(offset..).filter(|remaining| remaining.len() >= ENTRY_LEN)?;
        let length = usize::from(read_u16(remaining, ENTRY_NEXT_OFFSET)).max(ENTRY_LEN);
        let entry = (offset, remaining.get(..length)?);
        offset += length;
        Some(entry)
    })
}

/// Returns `Some(true)` if the entry blocks all packets, `Some(false)` if it accepts all packets, and `None` if packets
/// can fall through to the next entry.
fn unconditional_verdict(entry: &[u8]) -> Option<bool> {
    let matches_all = entry[..ENTRY_IP_END].iter().all(|byte| *byte == 0);
    if !matches_all || usize::from(read_u16(entry, ENTRY_TARGET_OFFSET)) != ENTRY_LEN {
        return None;
    }
    let target = entry.get(ENTRY_LEN..)?;
    match extension_name(target) {
        b"REJECT" => Some(true),
        b"" => match read_u32(target, EXTENSION_DATA) as i32 {
            DROP => Some(true),
            ACCEPT => Some(false),
            _ => None,
        },
        _ => None,
    }
}

/// Returns whether the entry names the interface prefix or UDP port of `traffic`.
fn matches_explicitly(entry: &[u8], traffic: Traffic) -> bool {
    match traffic {
        Traffic::Forwarded(prefix) => [ENTRY_IIFNAME, ENTRY_OIFNAME]
            .iter()
            .any(|offset| entry[*offset..].starts_with(prefix.as_bytes())),
        Traffic::ToPort(port) => {
            let target = usize::from(read_u16(entry, ENTRY_TARGET_OFFSET));
            let matches = entry.get(ENTRY_LEN..target).unwrap_or_default();
            // A range starting at 0 matches all ports and is not an explicit reference.
            let (first, last) = (read_u16(matches, UDP_DPORTS), read_u16(matches, UDP_DPORTS + 2));
            extension_name(matches) == b"udp" && first > 0 && (first..=last).contains(&port)
        }
    }
}

/// Returns the name of a match or target.
fn extension_name(extension: &[u8]) -> &[u8] {
    let name = extension.get(EXTENSION_NAME).unwrap_or_default();
    name.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn read_u16(bytes: &[u8], offset: usize) -> u16 {
    let field = bytes.get(offset..offset + 2).and_then(|slice| slice.try_into().ok());
    field.map_or(0, u16::from_ne_bytes)
}

fn read_u32(bytes: &[u8], offset: usize) -> u32 {
    let field = bytes.get(offset..offset + 4).and_then(|slice| slice.try_into().ok());
    field.map_or(0, u32::from_ne_bytes)
}
