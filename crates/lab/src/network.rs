//! Lab network: a bridge with veth links to the machine, the hosts and the routers of sites, and a
//! bridge for each site behind a router. The bridges have a dedicated network namespace so that the
//! machine's firewall does not filter their traffic. A host's port has the name of the host.

pub(crate) mod interface;
pub(crate) mod router;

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
use crate::record::LabRecord;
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

/// Creates the bridges, the routers and the machine's link if they do not exist.
pub(crate) fn create(layout: &Layout, record: &LabRecord) -> Result<(), LabError> {
    let pin = layout.bridge_pin();
    if !is_pinned_namespace(&pin) {
        create_pinned_netns(&pin)?;
    }

    let links = bridge_links(layout)?;
    if !contains_link(&links, BRIDGE) {
        run(netns_command(&pin, "sh").args(["-c", DISABLE_BRIDGE_NETFILTER]), "")?;
        run(netns_command(&pin, "ip").args(["link", "set", "lo", "up"]), "")?;
        add_bridge(layout, BRIDGE)?;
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
    let address = subnet::machine_address(&record.subnet);
    let mut batch = format!("address replace {address}/24 dev {link}\nlink set {link} up\n");
    if record.hosts.iter().any(|host| record.ipv6_address(host).is_some()) {
        batch += &format!("address replace {}/64 dev {link} nodad\n", subnet::to_ipv6(address));
    }
    run(Command::new("ip").args(["-batch", "-"]), &batch)?;

    for (index, site) in record.sites.iter().enumerate() {
        if site.translation.is_some() && !router::is_up(layout, index) {
            router::create(layout, record, index)?;
        }
    }
    Ok(())
}

/// Returns the name of the bridge behind the router of the site at `index`.
fn site_bridge(index: usize) -> String {
    format!("br{}", index + 1)
}

/// Creates a bridge unless it exists.
fn add_bridge(layout: &Layout, name: &str) -> Result<(), LabError> {
    if contains_link(&bridge_links(layout)?, name) {
        return Ok(());
    }

    let batch =
        format!("link add {name} up type bridge stp_state 0 forward_delay 0 mcast_snooping 0\n");
    run(netns_command(&layout.bridge_pin(), "ip").args(["-batch", "-"]), &batch).map(drop)
}

/// Creates a network namespace and pins it to `pin`.
fn create_pinned_netns(pin: &Path) -> Result<(), LabError> {
    File::create(pin).map_err(LabError::with_path("create", pin))?;
    let mut argument = std::ffi::OsString::from("--net=");
    argument.push(pin);
    run(Command::new("unshare").arg(argument).arg("true"), "").map(drop)
}

/// Connects the network namespace at `pin` to `bridge`, through the port `name` and the interface
/// `peer`. Replaces any stale port from a previous namespace.
fn add_port(
    layout: &Layout,
    bridge: &str,
    name: &str,
    pin: &Path,
    peer: &str,
) -> Result<(), LabError> {
    let bridge_pin = layout.bridge_pin();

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

    run(
        netns_command(&bridge_pin, "ip")
            .args(["link", "add", name, "type", "veth", "peer", "name", peer, "netns"])
            .arg(pin),
        "",
    )?;
    run(netns_command(&bridge_pin, "ip").args(["link", "set", name, "master", bridge, "up"]), "")
        .map(drop)
}

/// Exempts the hosts' ARP entries for each other from `gc_thresh3`. All namespaces share that
/// limit, so 33 hosts would exceed its default and drop packets. The kernel still resolves and
/// refreshes entries with `extern_learn`.
pub(crate) fn reserve_neighbors(layout: &Layout, record: &LabRecord) -> Result<(), LabError> {
    let hosts: Vec<_> = record.hosts.iter().filter(|host| record.site_of(host).is_none()).collect();
    if hosts.len() <= MAX_HOSTS_WITHIN_ARP_LIMIT {
        return Ok(());
    }

    for host in &hosts {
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
    let mut enabled_ports = links
        .iter()
        .filter(|link| link.is_up() && !link.ifname.starts_with("br") && link.ifname != "lo");
    Ok(enabled_ports.all(Link::is_forwarding))
}

/// Returns the names of the hosts with an enabled link.
pub(crate) fn connected_hosts(layout: &Layout) -> Result<BTreeSet<String>, LabError> {
    let ports = bridge_links(layout)?;
    Ok(ports.into_iter().filter(Link::is_up).map(|port| port.ifname).collect())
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
pub(crate) fn netns_command(pin: &Path, executable: &str) -> Command {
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
    fn parses_network_and_host_route_destinations() {
        assert_eq!(parse_destination("10.0.0.0/8"), "10.0.0.0/8".parse().ok());
        assert_eq!(parse_destination("192.0.2.2"), "192.0.2.2/32".parse().ok());
        assert_eq!(parse_destination("default"), None);
    }
}
