//! Lab network: a bridge with veth links to each host and to the machine. The bridge has a
//! dedicated network namespace so that the machine's firewall does not filter its traffic.
//! Partitions are kernel state only and are not stored in the lab record.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::Deserialize;

use crate::error::LabError;
use crate::layout::Layout;
use crate::mounts::is_pinned_namespace;
use crate::process::wait_until;
use crate::record::HostRecord;
use crate::subnet;
use crate::tool::run;

/// Interface names of the bridge and of the port that connects to the machine.
const BRIDGE: &str = "br0";
const MACHINE_PORT: &str = "machine";

/// Timeout for a bridge port to enter the forwarding state, which usually takes a second.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of hosts up to which a lab uses at most a quarter of the kernel's default limit of 1024
/// ARP entries.
const MAX_HOSTS_WITHIN_ARP_LIMIT: usize = 16;

/// Script that disables iptables processing of bridged frames to avoid its overhead.
const DISABLE_BRIDGE_NETFILTER: &str = "for file in /proc/sys/net/bridge/bridge-nf-call-*; do \
    [ ! -e $file ] || echo 0 > $file; done";

/// A link in the output of `ip -j`.
#[derive(Deserialize)]
struct Link {
    ifname: String,
    #[serde(default)]
    flags: Vec<String>,
    linkinfo: Option<LinkInfo>,
}

#[derive(Deserialize)]
struct LinkInfo {
    info_slave_data: Option<BridgePortInfo>,
}

#[derive(Deserialize)]
struct BridgePortInfo {
    state: Option<String>,
}

impl Link {
    fn is_up(&self) -> bool {
        self.flags.iter().any(|flag| flag == "UP")
    }

    fn is_forwarding(&self) -> bool {
        let port = self.linkinfo.as_ref().and_then(|info| info.info_slave_data.as_ref());
        port.and_then(|port| port.state.as_deref()) == Some("forwarding")
    }
}

/// A route in the output of `ip -j`.
#[derive(Deserialize)]
struct Route {
    dst: String,
}

/// Returns the destinations of the machine's IPv4 routes, excluding the default route.
pub(crate) fn routes() -> Result<Vec<Ipv4Net>, LabError> {
    let text = run(Command::new("ip").args(["-4", "-j", "route", "show", "table", "all"]), "")?;
    let routes: Vec<Route> = parse_ip_json(&text)?;
    Ok(routes.iter().filter_map(|route| parse_destination(&route.dst)).collect())
}

/// Parses a route destination. `ip` prints a host route as an address without a prefix length.
fn parse_destination(text: &str) -> Option<Ipv4Net> {
    if let Ok(net) = text.parse() {
        return Some(net);
    }
    text.parse::<std::net::Ipv4Addr>().ok().map(Ipv4Net::from)
}

/// Creates the bridge and the machine's link if they do not exist.
pub(crate) fn create(layout: &Layout, net: &Ipv4Net) -> Result<(), LabError> {
    let pin = layout.bridge_pin();
    if !is_pinned_namespace(&pin) {
        create_pinned_netns(&pin)?;
    }

    let links = bridge_links(layout)?;
    if !contains_link(&links, BRIDGE) {
        run(netns_command(&pin, "sh").args(["-c", DISABLE_BRIDGE_NETFILTER]), "")?;
        let batch = format!(
            "link set lo up\n\
             link add {BRIDGE} type bridge stp_state 0 forward_delay 0 mcast_snooping 0\n\
             link set {BRIDGE} up\n"
        );
        run(netns_command(&pin, "ip").args(["-batch", "-"]), &batch)?;
    }

    let link = layout.machine_link();
    if !contains_link(&links, MACHINE_PORT) {
        remove_machine_link(layout)?;
        run(
            Command::new("ip")
                .args(["link", "add", &link, "type", "veth", "peer", "name", MACHINE_PORT, "netns"])
                .arg(&pin),
            "",
        )?;
    }

    // Always run these steps, because a previous attempt may have been interrupted.
    run(netns_command(&pin, "ip").args(["link", "set", MACHINE_PORT, "master", BRIDGE, "up"]), "")?;
    let address = format!("{}/{}", subnet::machine_address(net), net.prefix_len());
    let batch = format!("address replace {address} dev {link}\nlink set {link} up\n");
    run(Command::new("ip").args(["-batch", "-"]), &batch).map(drop)
}

/// Creates a network namespace and pins it to `pin`.
fn create_pinned_netns(pin: &Path) -> Result<(), LabError> {
    File::create(pin).map_err(LabError::with_path("create", pin))?;
    let mut argument = std::ffi::OsString::from("--net=");
    argument.push(pin);
    run(Command::new("unshare").arg(argument).arg("true"), "").map(drop)
}

/// Connects a host's network namespace to the bridge, replacing any stale link from a previous
/// namespace.
pub(crate) fn connect(layout: &Layout, host: &HostRecord, net: &Ipv4Net) -> Result<(), LabError> {
    let bridge_pin = layout.bridge_pin();
    let name = host.name.as_str();

    if contains_link(&bridge_links(layout)?, name) {
        let deleted = run(netns_command(&bridge_pin, "ip").args(["link", "delete", name]), "");
        // The kernel removes the previous namespace asynchronously and may delete the link first,
        // so a failure matters only if the link still exists.
        if let Err(error) = deleted
            && contains_link(&bridge_links(layout)?, name)
        {
            return Err(error);
        }
    }

    let host_pin = layout.namespace_pin(name, "net");
    run(
        netns_command(&bridge_pin, "ip")
            .args(["link", "add", name, "type", "veth", "peer", "name", "eth0", "netns"])
            .arg(&host_pin),
        "",
    )?;
    run(netns_command(&bridge_pin, "ip").args(["link", "set", name, "master", BRIDGE, "up"]), "")?;

    let address = host.address;
    let prefix_len = net.prefix_len();
    // A host keeps its MAC address across reboots, so that its neighbors' ARP entries stay valid.
    let mac = address.octets().map(|octet| format!("{octet:02x}")).join(":");
    let batch = format!(
        "link set lo up\n\
         address add {address}/{prefix_len} dev eth0\n\
         link set eth0 address 02:4c:{mac} up\n"
    );
    run(netns_command(&host_pin, "ip").args(["-batch", "-"]), &batch).map(drop)
}

/// Exempts the hosts' ARP entries for each other from `gc_thresh3`. All namespaces share that
/// limit, so 33 hosts would exceed its default and drop packets. The kernel still resolves and
/// refreshes entries with `extern_learn`.
pub(crate) fn reserve_neighbors(layout: &Layout, hosts: &[HostRecord]) -> Result<(), LabError> {
    if hosts.len() <= MAX_HOSTS_WITHIN_ARP_LIMIT {
        return Ok(());
    }

    for host in hosts {
        let batch: String = hosts
            .iter()
            .filter(|peer| peer.name != host.name)
            .map(|peer| {
                format!("neighbor replace {} dev eth0 nud none extern_learn\n", peer.address)
            })
            .collect();
        let pin = layout.namespace_pin(&host.name, "net");
        run(netns_command(&pin, "ip").args(["-batch", "-"]), &batch)?;
    }
    Ok(())
}

/// Changes the IP address of a host.
pub(crate) fn set_address(
    layout: &Layout,
    host: &HostRecord,
    to: std::net::Ipv4Addr,
    net: &Ipv4Net,
) -> Result<(), LabError> {
    let from = host.address;
    let prefix_len = net.prefix_len();
    let batch = format!(
        "address delete {from}/{prefix_len} dev eth0\n\
         address add {to}/{prefix_len} dev eth0\n"
    );

    let pin = layout.namespace_pin(&host.name, "net");
    run(netns_command(&pin, "ip").args(["-batch", "-"]), &batch).map(drop)
}

/// Enables or disables a host's link.
pub(crate) fn set_link_up(layout: &Layout, host: &str, up: bool) -> Result<(), LabError> {
    let state = if up { "up" } else { "down" };
    run(netns_command(&layout.bridge_pin(), "ip").args(["link", "set", host, state]), "").map(drop)
}

/// Waits until all enabled bridge ports are in the forwarding state.
pub(crate) fn wait_forwarding(layout: &Layout) -> Result<(), LabError> {
    let mut is_forwarding = Ok(false);
    // Polling also ends on the first error.
    wait_until(FORWARDING_TIMEOUT, || {
        is_forwarding = all_ports_forwarding(layout);
        !matches!(is_forwarding, Ok(false))
    });
    if is_forwarding? {
        return Ok(());
    }

    let description = "lab bridge did not start forwarding".to_owned();
    Err(LabError::Timeout { description, seconds: FORWARDING_TIMEOUT.as_secs() })
}

fn all_ports_forwarding(layout: &Layout) -> Result<bool, LabError> {
    let links = bridge_links(layout)?;
    let mut enabled_ports =
        links.iter().filter(|link| link.is_up() && link.ifname != BRIDGE && link.ifname != "lo");
    Ok(enabled_ports.all(Link::is_forwarding))
}

/// Returns the names of the hosts with an enabled link.
pub(crate) fn connected_hosts(layout: &Layout) -> Result<BTreeSet<String>, LabError> {
    let ports = bridge_links(layout)?;
    Ok(ports.into_iter().filter(Link::is_up).map(|port| port.ifname).collect())
}

/// Drops traffic between hosts in different groups, replacing any existing partition. An empty
/// `groups` removes the partition. Traffic to and from the machine is never dropped.
pub(crate) fn set_partition(layout: &Layout, groups: &[Vec<String>]) -> Result<(), LabError> {
    run(netns_command(&layout.bridge_pin(), "nft").args(["-f", "-"]), &partition_ruleset(groups))
        .map(drop)
}

/// Generates the nftables ruleset for a partition.
fn partition_ruleset(groups: &[Vec<String>]) -> String {
    let mut rules = String::new();
    for (index, group) in groups.iter().enumerate() {
        let other_hosts = [groups[..index].concat(), groups[index + 1..].concat()].concat();
        if !group.is_empty() && !other_hosts.is_empty() {
            let from = quoted_list(group);
            let to = quoted_list(&other_hosts);
            rules += &format!("    iifname {{ {from} }} oifname {{ {to} }} drop\n");
        }
    }

    // The table is declared first so that `delete` also succeeds when there is no partition yet.
    let table = "table bridge partition";
    format!(
        "{table} {{}}\ndelete {table}\n{table} {{\n  chain forward {{\n    \
         type filter hook forward priority 0; policy accept;\n{rules}  }}\n}}\n"
    )
}

/// Formats host names as the elements of an nftables set: `"m1", "w1"`.
fn quoted_list(hosts: &[String]) -> String {
    let quoted: Vec<String> = hosts.iter().map(|host| format!("{host:?}")).collect();
    quoted.join(", ")
}

/// Deletes the machine's link if it exists. The kernel removes the remaining interfaces along with
/// their namespaces.
pub(crate) fn remove_machine_link(layout: &Layout) -> Result<(), LabError> {
    let link = layout.machine_link();
    if !Path::new("/sys/class/net").join(&link).exists() {
        return Ok(());
    }
    run(Command::new("ip").args(["link", "delete", &link]), "").map(drop)
}

/// Lists all links in the bridge's network namespace, including the bridge and the loopback
/// interface.
fn bridge_links(layout: &Layout) -> Result<Vec<Link>, LabError> {
    let text =
        run(netns_command(&layout.bridge_pin(), "ip").args(["-j", "-d", "link", "show"]), "")?;
    parse_ip_json(&text)
}

fn contains_link(links: &[Link], name: &str) -> bool {
    links.iter().any(|link| link.ifname == name)
}

fn parse_ip_json<T: for<'de> Deserialize<'de>>(text: &str) -> Result<Vec<T>, LabError> {
    // Some versions of `ip` print no output instead of an empty list.
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    serde_json::from_str(text).map_err(LabError::system("parse ip output"))
}

/// Returns a command that runs in the network namespace pinned at `pin`.
fn netns_command(pin: &Path, executable: &str) -> Command {
    let mut argument = std::ffi::OsString::from("--net=");
    argument.push(pin);

    let mut command = Command::new("nsenter");
    command.arg(argument).args(["--", executable]);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_drops_only_cross_group_traffic() {
        let groups = [vec!["m1".to_owned()], vec!["m2".to_owned(), "w1".to_owned()]];
        let text = partition_ruleset(&groups);
        assert!(text.contains("iifname { \"m1\" } oifname { \"m2\", \"w1\" } drop"), "{text}");
        assert!(text.contains("iifname { \"m2\", \"w1\" } oifname { \"m1\" } drop"), "{text}");
        assert_eq!(text.matches("drop").count(), 2);
        assert!(!partition_ruleset(&[]).contains("drop"));
    }

    #[test]
    fn parses_network_and_host_route_destinations() {
        assert_eq!(parse_destination("10.0.0.0/8"), "10.0.0.0/8".parse().ok());
        assert_eq!(parse_destination("192.0.2.2"), "192.0.2.2/32".parse().ok());
        assert_eq!(parse_destination("default"), None);
    }
}
