//! Network sysctls for each type of namespace and link.

use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::OwnedFd;

use nix::net::if_::if_nameindex;
use rustix::fs::{Mode, OFlags, openat};
use serde::{Deserialize, Serialize};

use crate::error::{Context, NetError, Result};
use crate::kernel::mount;
use crate::kernel::netns::NetNs;

/// A sysctl: path under `/proc/sys/net`, value, and whether the kernel must support it.
pub(crate) type Setting = (String, &'static str, Requirement);

/// Whether a missing sysctl is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Requirement {
    Required,
    Optional,
}

/// An IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }

    /// Returns the path of the setting that enables forwarding on all interfaces.
    pub fn forwarding_path(self) -> &'static str {
        match self {
            Self::Ipv4 => "ipv4/ip_forward",
            Self::Ipv6 => "ipv6/conf/all/forwarding",
        }
    }
}

pub(crate) async fn is_forwarding(ns: &NetNs, family: Family) -> Result<bool> {
    let disabled = required(family.forwarding_path(), "0");
    ns.run(move || Ok(!is_applied(&open_proc()?, &disabled))).await?
}

pub(crate) async fn enable_forwarding(ns: &NetNs, family: Family) -> Result<()> {
    ns.run(move || {
        let proc = open_proc()?;
        if family == Family::Ipv6 {
            keep_router_advertisements(&proc)?;
        }
        write_sysctl(&proc, &required(family.forwarding_path(), "1"))
    })
    .await?
}

pub(crate) async fn disable_forwarding(ns: &NetNs, family: Family) -> Result<()> {
    write(ns, vec![required(family.forwarding_path(), "0")]).await
}

/// Keeps the default routes that the host has learned from router advertisements. When forwarding
/// is enabled, the kernel deletes them from every interface whose `accept_ra` is 1 instead of 2.
fn keep_router_advertisements(proc: &OwnedFd) -> Result<()> {
    let links = if_nameindex().context(|| "list links".to_owned())?;
    let mut names = vec!["default".to_owned()];
    names.extend(links.iter().map(|link| link.name().to_string_lossy().into_owned()));

    for name in names {
        let path = format!("ipv6/conf/{name}/accept_ra");
        if is_applied(proc, &required(&path, "1")) {
            write_sysctl(proc, &optional(path, "2"))?;
        }
    }
    Ok(())
}

/// Returns the settings for the host side of an uplink, which carries host connections to ports
/// published on the loopback address.
pub(crate) fn host_uplink_settings(link: &str, has_ipv6: bool) -> Vec<Setting> {
    let conf = format!("ipv4/conf/{link}");
    let mut settings = vec![
        required(format!("{conf}/route_localnet"), "1"),
        required(format!("{conf}/rp_filter"), "0"),
    ];

    if has_ipv6 {
        settings.extend(static_link_ipv6(link));
    } else {
        settings.push(optional(format!("ipv6/conf/{link}/disable_ipv6"), "1"));
    }
    settings
}

/// Returns the settings for a network's namespace, which acts as a router with proxy ARP for the
/// entire network.
pub(crate) fn network_settings(ipv6: bool) -> Vec<Setting> {
    let mut settings = vec![
        required("ipv4/ip_forward", "1"),
        // Forwarded packets have no local socket, so early demux has no benefit (Linux
        // `networking/ip-sysctl`).
        optional("ipv4/ip_early_demux", "0"),
        required("ipv4/conf/all/rp_filter", "0"),
        // Links created later belong to containers, so make them drop packets with spoofed source
        // addresses.
        required("ipv4/conf/default/rp_filter", "1"),
        required("ipv4/conf/all/send_redirects", "0"),
        required("ipv4/conf/default/send_redirects", "0"),
        required("ipv4/conf/all/proxy_arp", "1"),
        // Send an ICMP error for every rejected connection instead of rate limiting.
        required("ipv4/icmp_ratelimit", "0"),
        // The daemon pings its peers from this namespace, with a datagram socket.
        optional("ipv4/ping_group_range", "0 2147483647"),
        // Accept the TCP reset for a connection to a removed backend, although it is outside the
        // TCP window.
        optional("netfilter/nf_conntrack_tcp_be_liberal", "1"),
        // Idle connections expire after five days ([`crate::table::MAX_IDLE_SECS`]) unless the
        // service overrides the timeout.
        optional("netfilter/nf_conntrack_tcp_timeout_established", "432000"),
        // A retransmitted SYN follows the first one for as long as its entry lasts, by default two
        // minutes. After that it selects another backend. A shorter time would reject the replies
        // on a congested path, and end a drain before the second retransmission.
        optional("netfilter/nf_conntrack_tcp_timeout_syn_sent", "4"),
    ];

    if ipv6 {
        settings.extend(network_ipv6_settings());
    } else {
        let off = ["ipv6/conf/all/disable_ipv6", "ipv6/conf/default/disable_ipv6"];
        settings.extend(off.map(|path| optional(path, "1")));
    }
    settings
}

/// Returns the IPv6 settings for a network's namespace. Neighbors and addresses are static, so
/// link-local addresses, duplicate address detection and router advertisements are disabled.
fn network_ipv6_settings() -> Vec<Setting> {
    vec![
        // Mode 1 generates no link-local address.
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

/// Returns the settings that enable IPv6 on a link without address autoconfiguration.
pub(crate) fn static_link_ipv6(link: &str) -> Vec<Setting> {
    let conf = format!("ipv6/conf/{link}");
    vec![
        required(format!("{conf}/addr_gen_mode"), "1"),
        required(format!("{conf}/accept_dad"), "0"),
        required(format!("{conf}/accept_ra"), "0"),
        required(format!("{conf}/disable_ipv6"), "0"),
    ]
}

/// Returns the settings for links to other nodes and to the host, which accept any source address.
pub(crate) fn trunk_link_settings(link: &str) -> Vec<Setting> {
    vec![required(format!("ipv4/conf/{link}/rp_filter"), "0")]
}

/// Returns the settings for the network's end of an uplink that has the host alias. The host sends
/// its ARP requests and ICMP errors from the alias, because `route_localnet` lets it select a
/// host-scoped source. The default bridge's namespace has the same address as its gateway, and would
/// drop those packets as spoofed.
pub(crate) fn host_alias_settings(link: &str) -> Vec<Setting> {
    vec![required(format!("ipv4/conf/{link}/accept_local"), "1")]
}

/// Returns the settings for an end of the fast path's veth pair, which must not send IPv6 packets.
pub(crate) fn shortcut_settings(link: &str) -> Vec<Setting> {
    vec![optional(format!("ipv6/conf/{link}/disable_ipv6"), "1")]
}

/// Returns the settings for a network's namespace in which conntrack sees only a few packets of a
/// connection, because the flow cache forwards the others.
pub(crate) fn flow_cache_settings() -> Vec<Setting> {
    vec![
        // Conntrack may have missed the last acknowledgment, and would then end an idle connection
        // after five minutes. A shorter idle timeout of a service still applies.
        required("netfilter/nf_conntrack_tcp_timeout_unacknowledged", "432000"),
        required("netfilter/nf_conntrack_tcp_timeout_max_retrans", "432000"),
        // Its sequence numbers are too old to judge a reset by. The container still does that.
        required("netfilter/nf_conntrack_tcp_ignore_invalid_rst", "1"),
        // A damaged packet would skip NAT, and the cache would repeat that for the intact ones.
        required("netfilter/nf_conntrack_checksum", "0"),
    ]
}

/// Returns the settings for a gateway and its `link` to a placeholder.
pub(crate) fn gateway_link_settings(link: &str) -> Vec<Setting> {
    vec![
        required("ipv4/ip_forward", "1"),
        optional(format!("ipv6/conf/{link}/disable_ipv6"), "1"),
        // Packets outside the tracked TCP window would be dropped as invalid.
        optional("netfilter/nf_conntrack_tcp_be_liberal", "1"),
    ]
}

/// Returns the settings for a placeholder and its `link` to a gateway, on which replies arrive with
/// the placeholder's own addresses as their source.
pub(crate) fn placeholder_link_settings(link: &str) -> Vec<Setting> {
    let mut settings = gateway_link_settings(link);
    settings.extend([
        required("ipv4/conf/all/rp_filter", "0"),
        required(format!("ipv4/conf/{link}/rp_filter"), "0"),
        required(format!("ipv4/conf/{link}/accept_local"), "1"),
    ]);
    settings
}

/// Applies the container sysctls. The calling thread must be in the container's namespace.
pub(crate) fn configure_current_sandbox() -> Result<()> {
    write_all(&open_proc()?, &sandbox_settings())
}

/// Returns the container settings, which allow unprivileged ping and binding to low ports. IPv6 is
/// disabled on a link unless its network enables it.
fn sandbox_settings() -> Vec<Setting> {
    vec![
        required("ipv4/conf/all/rp_filter", "0"),
        required("ipv4/conf/default/rp_filter", "0"),
        optional("ipv4/ping_group_range", "0 2147483647"),
        optional("ipv4/ip_unprivileged_port_start", "0"),
        optional("ipv6/conf/default/disable_ipv6", "1"),
    ]
}

fn required(path: impl Into<String>, value: &'static str) -> Setting {
    (path.into(), value, Requirement::Required)
}

fn optional(path: impl Into<String>, value: &'static str) -> Setting {
    (path.into(), value, Requirement::Optional)
}

/// Writes all settings unconditionally.
pub(crate) async fn write(ns: &NetNs, settings: Vec<Setting>) -> Result<()> {
    ns.run(move || write_all(&open_proc()?, &settings)).await?
}

/// Writes user-specified values, each paired with its path under `/proc/sys/net`.
pub(crate) async fn write_values(ns: &NetNs, values: Vec<(String, String)>) -> Result<()> {
    ns.run(move || {
        let proc = open_proc()?;
        for (path, value) in values {
            write_sysctl(&proc, &(path, value.as_str(), Requirement::Required))?;
        }
        Ok(())
    })
    .await?
}

/// Rewrites the settings that differ from the expected values and returns their paths.
pub(crate) async fn restore(ns: &NetNs, settings: Vec<Setting>) -> Result<Vec<String>> {
    ns.run(move || {
        let proc = open_proc()?;
        let mismatched: Vec<Setting> =
            settings.into_iter().filter(|setting| !is_applied(&proc, setting)).collect();
        write_all(&proc, &mismatched)?;
        Ok(mismatched.into_iter().map(|(path, ..)| path).collect())
    })
    .await?
}

fn open_proc() -> Result<OwnedFd> {
    mount::procfs().context(|| "open network namespace sysctls".to_owned())
}

fn open_sysctl(proc: &OwnedFd, path: &str, access: OFlags) -> io::Result<File> {
    let path = format!("sys/net/{path}");
    Ok(openat(proc, path, access | OFlags::CLOEXEC, Mode::empty())?.into())
}

fn is_applied(proc: &OwnedFd, (path, value, requirement): &Setting) -> bool {
    match open_sysctl(proc, path, OFlags::RDONLY).and_then(io::read_to_string) {
        Ok(current) => current.split_whitespace().eq(value.split_whitespace()),
        // An optional sysctl that cannot be read needs no repair.
        Err(_) => *requirement == Requirement::Optional,
    }
}

fn write_all(proc: &OwnedFd, settings: &[Setting]) -> Result<()> {
    for setting in settings {
        write_sysctl(proc, setting)?;
    }
    Ok(())
}

fn write_sysctl(
    proc: &OwnedFd,
    (path, value, requirement): &(String, &str, Requirement),
) -> Result<()> {
    let result = open_sysctl(proc, path, OFlags::WRONLY)
        .and_then(|mut file| file.write_all(value.as_bytes()));
    match result {
        Err(error)
            if *requirement == Requirement::Optional && error.kind() == io::ErrorKind::NotFound =>
        {
            Ok(())
        }
        Err(error) => Err(NetError::kernel(format!("set net/{path} to {value}"), error)),
        Ok(()) => Ok(()),
    }
}
