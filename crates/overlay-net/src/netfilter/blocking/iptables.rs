//! Reads the table `filter` of the older `iptables`. The kernel gives it as a list of entries, each a description of packets with
//! a target for them (linux/netfilter_ipv4/ip_tables.h). The offsets below are those of its structs, in bytes.

use std::ffi::c_void;
use std::io;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use rustix::fs::{Mode, OFlags, openat};

use super::Traffic;
use crate::kernel::mount;

/// Lists the tables that exist in the namespace. Asking for another one would make it.
const TABLE_NAMES: &str = "thread-self/net/ip_tables_names";
const TABLE: &str = "filter";
const IPT_SO_GET_INFO: i32 = 64;
const IPT_SO_GET_ENTRIES: i32 = 65;
/// Size of `struct ipt_getinfo`.
const GETINFO: usize = 84;
/// Offset of the offsets of each chain's first entry.
const GETINFO_HOOK_ENTRY: usize = 36;
/// Offset of the offsets of each chain's last entry, which is its policy.
const GETINFO_UNDERFLOW: usize = 56;
const GETINFO_SIZE: usize = 80;
/// Size of `struct ipt_get_entries` without its entries.
const GET_ENTRIES: usize = 40;
const GET_ENTRIES_SIZE: usize = 32;
/// Size of `struct ipt_entry` without its matches and its target.
const ENTRY: usize = 112;
const ENTRY_IIFNAME: usize = 16;
const ENTRY_OIFNAME: usize = 32;
/// End of the description of packets (`struct ipt_ip`).
const ENTRY_IP_END: usize = 84;
const ENTRY_TARGET_OFFSET: usize = 88;
const ENTRY_NEXT_OFFSET: usize = 90;
/// The name in `struct xt_entry_match` and `struct xt_entry_target`.
const PART_NAME: std::ops::Range<usize> = 2..31;
const PART_DATA: usize = 32;
/// Verdicts of a target without a name.
const DROP: i32 = -libc::NF_DROP - 1;
const ACCEPT: i32 = -libc::NF_ACCEPT - 1;
/// The first and the last port that the match `udp` is for.
const UDP_DPORTS: usize = PART_DATA + 4;

/// The chain that blocks the traffic in the namespace of the calling thread, unless some rule of the table mentions the traffic.
pub(crate) fn find_blocking_chain(traffic: Traffic) -> io::Result<Option<String>> {
    let names =
        openat(mount::procfs()?, TABLE_NAMES, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty());
    // A kernel without these tables has no list of them.
    let Ok(names) = names else { return Ok(None) };
    if !io::read_to_string(std::fs::File::from(names))?.lines().any(|name| name == TABLE) {
        return Ok(None);
    }
    let (raw, cloexec) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
    let socket = socket(AddressFamily::Inet, raw, cloexec, SockProtocol::Raw)?;
    let mut info = request(GETINFO);
    get_socket_option(&socket, IPT_SO_GET_INFO, &mut info)?;
    let size = read_u32(&info, GETINFO_SIZE);
    let mut entries = request(GET_ENTRIES + size as usize);
    entries[GET_ENTRIES_SIZE..GET_ENTRIES_SIZE + 4].copy_from_slice(&size.to_ne_bytes());
    get_socket_option(&socket, IPT_SO_GET_ENTRIES, &mut entries)?;
    let hook = traffic.hook() as usize * size_of::<u32>();
    let first = read_u32(&info, GETINFO_HOOK_ENTRY + hook) as usize;
    let last = read_u32(&info, GETINFO_UNDERFLOW + hook) as usize;
    let chain = if matches!(traffic, Traffic::Forwarded(_)) { "FORWARD" } else { "INPUT" };
    let blocks = blocks(&entries[GET_ENTRIES..], first..=last, traffic);
    Ok(blocks.then(|| format!("iptables-legacy {TABLE} {chain}")))
}

fn get_socket_option(socket: &OwnedFd, option: i32, buffer: &mut [u8]) -> io::Result<()> {
    let mut length = buffer.len() as libc::socklen_t;
    let buffer_ptr = buffer.as_mut_ptr().cast::<c_void>();
    // SAFETY: the kernel writes no more than `length` bytes to `room`, which is that long and borrowed until it has returned.
    let code = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_IP, option, buffer_ptr, &mut length)
    };
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// A request about the table, with room for an answer of `length` bytes.
fn request(length: usize) -> Vec<u8> {
    let mut request = TABLE.as_bytes().to_vec();
    request.resize(length, 0);
    request
}

/// Whether the chain whose entries are at these offsets blocks the traffic.
fn blocks(table: &[u8], chain: RangeInclusive<usize>, traffic: Traffic) -> bool {
    let entries: Vec<(usize, &[u8])> = entries(table).collect();
    if entries.iter().any(|(_, entry)| references(entry, traffic)) {
        return false;
    }
    let chain = entries.iter().filter(|(offset, _)| chain.contains(offset));
    // The last one is the policy.
    chain.filter_map(|(_, entry)| blocks_all(entry)).next().unwrap_or(false)
}

/// The entries with their offsets.
fn entries(table: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let rest = table.get(offset..).filter(|rest| rest.len() >= ENTRY)?;
        let length = usize::from(read_u16(rest, ENTRY_NEXT_OFFSET)).max(ENTRY);
        let entry = (offset, rest.get(..length)?);
        offset += length;
        Some(entry)
    })
}

/// Whether the entry blocks every packet that reaches it, or accepts every one. None if some packets go on to the next entry.
fn blocks_all(entry: &[u8]) -> Option<bool> {
    let matches_all = entry[..ENTRY_IP_END].iter().all(|byte| *byte == 0);
    if !matches_all || usize::from(read_u16(entry, ENTRY_TARGET_OFFSET)) != ENTRY {
        return None;
    }
    let target = entry.get(ENTRY..)?;
    match name(target) {
        b"REJECT" => Some(true),
        b"" => match read_u32(target, PART_DATA) as i32 {
            DROP => Some(true),
            ACCEPT => Some(false),
            _ => None,
        },
        _ => None,
    }
}

fn references(entry: &[u8], traffic: Traffic) -> bool {
    match traffic {
        Traffic::Forwarded(prefix) => [ENTRY_IIFNAME, ENTRY_OIFNAME]
            .iter()
            .any(|offset| entry[*offset..].starts_with(prefix.as_bytes())),
        Traffic::ToPort(port) => {
            let target = usize::from(read_u16(entry, ENTRY_TARGET_OFFSET));
            let matches = entry.get(ENTRY..target).unwrap_or_default();
            // A range that begins with 0 has all ports, and mentions none in particular.
            let (first, last) = (read_u16(matches, UDP_DPORTS), read_u16(matches, UDP_DPORTS + 2));
            name(matches) == b"udp" && first > 0 && (first..=last).contains(&port)
        }
    }
}

/// The name of a match or a target.
fn name(part: &[u8]) -> &[u8] {
    let name = part.get(PART_NAME).unwrap_or_default();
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
