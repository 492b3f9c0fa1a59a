//! The kernel's network settings of each kind of namespace and link.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;

use rustix::fs::{Mode, OFlags, openat};

use crate::error::{Context, NetError, Result};
use crate::kernel::mount;
use crate::kernel::netns::NetNs;

/// Largest send buffer of a container's TCP connection. With Linux's default of 4 MiB a program sometimes waits while its
/// encrypted network has nothing to send: a stream is 5 % faster with this size (ADR 13). With 16 MiB it is another 2 % faster,
/// but other streams wait up to twice as long behind it.
const SEND_BUFFER_MAX: u64 = 8 << 20;
/// The smallest, the initial and the largest size of a send buffer (Linux, networking/ip-sysctl).
const SEND_BUFFERS: &str = "ipv4/tcp_wmem";

/// One setting: path below `/proc/sys/net`, value, and whether a kernel without it will do.
pub(crate) type Setting = (String, &'static str, Requirement);

/// Whether a kernel may be without a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    Required,
    Optional,
}

/// The host's namespace must forward between its uplinks and the world.
pub(crate) fn host() -> Vec<Setting> {
    vec![required("ipv4/ip_forward", "1")]
}

/// The host's end of an uplink carries connections of the host to published ports of its own loopback address.
pub(crate) fn host_uplink(link: &str) -> Vec<Setting> {
    let conf = format!("ipv4/conf/{link}");
    vec![
        required(format!("{conf}/route_localnet"), "1"),
        required(format!("{conf}/rp_filter"), "0"),
        optional(format!("ipv6/conf/{link}/disable_ipv6"), "1"),
    ]
}

/// A network's namespace is a router that answers ARP requests for every address of its network.
pub(crate) fn network(ipv6: bool) -> Vec<Setting> {
    let mut settings = vec![
        required("ipv4/ip_forward", "1"),
        // Forwarded packets have no socket here that could be looked up early (Linux, networking/ip-sysctl).
        optional("ipv4/ip_early_demux", "0"),
        required("ipv4/conf/all/rp_filter", "0"),
        // Links that are made later are containers'. Packets with a source address that is not theirs are dropped.
        required("ipv4/conf/default/rp_filter", "1"),
        required("ipv4/conf/all/send_redirects", "0"),
        required("ipv4/conf/default/send_redirects", "0"),
        required("ipv4/conf/all/proxy_arp", "1"),
        // All rejected connections get an answer, not only the first few in a second.
        required("ipv4/icmp_ratelimit", "0"),
        // A reset for a connection whose backend is gone does not fit its window.
        optional("netfilter/nf_conntrack_tcp_be_liberal", "1"),
        // Silent connections last five days ([`crate::table::IDLE_MAX`]), unless a service sets another timeout.
        optional("netfilter/nf_conntrack_tcp_timeout_established", "432000"),
    ];
    if ipv6 {
        settings.extend(network_ipv6());
    } else {
        let off = ["ipv6/conf/all/disable_ipv6", "ipv6/conf/default/disable_ipv6"];
        settings.extend(off.map(|path| optional(path, "1")));
    }
    settings
}

/// All neighbours and addresses are known beforehand. So there are no link-local addresses, no duplicate address detection and no
/// router advertisements.
fn network_ipv6() -> Vec<Setting> {
    vec![
        required("ipv6/conf/default/addr_gen_mode", "1"),
        required("ipv6/conf/default/accept_dad", "0"),
        required("ipv6/conf/default/accept_ra", "0"),
        required("ipv6/conf/default/disable_ipv6", "0"),
        required("ipv6/conf/all/accept_ra", "0"),
        required("ipv6/conf/all/disable_ipv6", "0"),
        required("ipv6/conf/all/forwarding", "1"),
        required("ipv6/icmp/ratelimit", "0"),
    ]
}

/// A container's link into a network that has IPv6 makes no address by itself.
pub(crate) fn sandbox_link_ipv6(link: &str) -> Vec<Setting> {
    let conf = format!("ipv6/conf/{link}");
    vec![
        required(format!("{conf}/addr_gen_mode"), "1"),
        required(format!("{conf}/accept_dad"), "0"),
        required(format!("{conf}/accept_ra"), "0"),
        required(format!("{conf}/disable_ipv6"), "0"),
    ]
}

/// Links to other nodes and to the host carry packets with any source address.
pub(crate) fn trunk(link: &str) -> Vec<Setting> {
    vec![required(format!("ipv4/conf/{link}/rp_filter"), "0")]
}

/// Writes the settings of a container's namespace, which the calling thread is in.
pub(crate) fn configure_current_sandbox() -> Result<()> {
    let proc = open_proc()?;
    sandbox().iter().try_for_each(|setting| set(&proc, setting))?;
    if let Err(error) = raise_send_buffers(&proc) {
        tracing::debug!(%error, "could not enlarge the send buffers of a container");
    }
    Ok(())
}

/// Containers may ping and use low ports without privileges. Their links have no IPv6 unless their network does.
fn sandbox() -> Vec<Setting> {
    vec![
        required("ipv4/conf/all/rp_filter", "0"),
        required("ipv4/conf/default/rp_filter", "0"),
        optional("ipv4/ping_group_range", "0 2147483647"),
        optional("ipv4/ip_unprivileged_port_start", "0"),
        optional("ipv6/conf/default/disable_ipv6", "1"),
    ]
}

/// Enlarges the send buffers. A new namespace has the host's settings: larger ones are kept.
fn raise_send_buffers(proc: &OwnedFd) -> io::Result<()> {
    let current = io::read_to_string(open(proc, SEND_BUFFERS, OFlags::RDONLY)?)?;
    match raise_maximum(&current) {
        Some(sizes) => open(proc, SEND_BUFFERS, OFlags::WRONLY)?.write_all(sizes.as_bytes()),
        None => Ok(()),
    }
}

/// The sizes with [`SEND_BUFFER_MAX`] as the largest; none if the largest is no smaller.
fn raise_maximum(sizes: &str) -> Option<String> {
    let (prefix, maximum) = sizes.trim().rsplit_once(char::is_whitespace)?;
    let is_too_small = maximum.parse::<u64>().ok()? < SEND_BUFFER_MAX;
    is_too_small.then(|| format!("{prefix} {SEND_BUFFER_MAX}"))
}

fn required(path: impl Into<String>, value: &'static str) -> Setting {
    (path.into(), value, Requirement::Required)
}

fn optional(path: impl Into<String>, value: &'static str) -> Setting {
    (path.into(), value, Requirement::Optional)
}

/// Writes settings, whatever they were.
pub(crate) async fn write(ns: &NetNs, settings: Vec<Setting>) -> Result<()> {
    ns.run(move || {
        let proc = open_proc()?;
        settings.iter().try_for_each(|setting| set(&proc, setting))
    })
    .await?
}

/// Writes those settings that are not as they should be. Returns their paths.
pub(crate) async fn restore(ns: &NetNs, settings: Vec<Setting>) -> Result<Vec<String>> {
    ns.run(move || {
        let proc = open_proc()?;
        let mismatched: Vec<&Setting> =
            settings.iter().filter(|setting| !is_applied(&proc, setting)).collect();
        mismatched.iter().try_for_each(|setting| set(&proc, setting))?;
        Ok(mismatched.into_iter().map(|(path, ..)| path.clone()).collect())
    })
    .await?
}

fn open_proc() -> Result<OwnedFd> {
    mount::procfs().context(|| "open the settings of a network namespace".to_owned())
}

fn open(proc: &OwnedFd, path: &str, access: OFlags) -> io::Result<File> {
    let path = format!("sys/net/{path}");
    Ok(openat(proc, path, access | OFlags::CLOEXEC, Mode::empty())?.into())
}

fn is_applied(proc: &OwnedFd, (path, value, requirement): &Setting) -> bool {
    match open(proc, path, OFlags::RDONLY).and_then(io::read_to_string) {
        Ok(current) => current.split_whitespace().eq(value.split_whitespace()),
        Err(_) => *requirement == Requirement::Optional,
    }
}

fn set(proc: &OwnedFd, (path, value, requirement): &Setting) -> Result<()> {
    let write = |mut file: File| file.write_all(value.as_bytes());
    match open(proc, path, OFlags::WRONLY).and_then(write) {
        Err(error)
            if *requirement == Requirement::Optional && error.kind() == io::ErrorKind::NotFound =>
        {
            Ok(())
        }
        Err(error) => Err(NetError::kernel(format!("set net/{path} to {value}"), error)),
        Ok(()) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::raise_maximum;

    #[test]
    fn send_buffers_are_raised_but_never_lowered() {
        assert_eq!(raise_maximum("4096\t16384\t4194304\n").unwrap(), "4096\t16384 8388608");
        for sizes in ["4096\t16384\t8388608\n", "4096\t65536\t67108864\n"] {
            assert_eq!(raise_maximum(sizes), None);
        }
    }
}
