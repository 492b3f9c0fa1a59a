//! The router of a site: a network namespace between the lab bridge and the site's bridge.
//!
//! The machine can reach every host at its lab address, even behind a masquerading router, so that
//! users and tests can still send requests to it.

use super::{BRIDGE, add_bridge, add_port, create_pinned_netns, netns_command, site_bridge};
use crate::error::LabError;
use crate::layout::Layout;
use crate::mounts;
use crate::record::LabRecord;
use crate::site::{Site, Translation};
use crate::subnet;
use crate::tool::run;

/// A redirect would tell a host to bypass the translation for the public addresses of its site.
const SYSCTL_SCRIPT: &str = "cd /proc/sys/net/ipv4 && echo 1 > ip_forward && \
    echo 0 > conf/all/send_redirects && echo 0 > conf/lan/send_redirects";

/// Creates the router of the site at `index`. An existing router is replaced, and forgets its
/// connections.
pub(crate) fn create(layout: &Layout, record: &LabRecord, index: usize) -> Result<(), LabError> {
    let pin = layout.router_pin(index);
    let marker = pin.with_extension("ready");
    crate::daemon::remove_if_exists(&marker)?;
    if let Some(failure) = mounts::unmount_under(&pin)?.pop() {
        return Err(LabError::Invalid(failure));
    }

    create_pinned_netns(&pin)?;
    add_bridge(layout, &site_bridge(index))?;
    add_port(layout, BRIDGE, &format!("site{index}-wan"), &pin, "wan")?;
    add_port(layout, &site_bridge(index), &format!("site{index}-lan"), &pin, "lan")?;

    run(netns_command(&pin, "sh").args(["-c", SYSCTL_SCRIPT]), "")?;
    run(netns_command(&pin, "nft").args(["-f", "-"]), &ruleset(record, &record.sites[index])?)?;
    run(netns_command(&pin, "ip").args(["-batch", "-"]), &link_batch(record, index)?)?;
    std::fs::write(&marker, "").map_err(LabError::with_path("create", &marker))
}

/// Returns whether the router exists and is configured.
pub(crate) fn is_up(layout: &Layout, index: usize) -> bool {
    let pin = layout.router_pin(index);
    mounts::is_pinned_namespace(&pin) && pin.with_extension("ready").exists()
}

fn link_batch(record: &LabRecord, index: usize) -> Result<String, LabError> {
    let site = &record.sites[index];
    let private = record.private_subnet(index);

    // The MAC addresses are fixed, so that ARP entries stay valid when the router is replaced.
    let mut batch = format!(
        "link set wan address 02:4d:00:00:00:{index:02x} up\n\
         link set lan address 02:4e:00:00:00:{index:02x} up\n\
         address add {}/24 dev lan\n",
        subnet::router_address(&private)
    );
    for name in &site.hosts {
        batch += &format!("address add {}/24 dev wan\n", record.host(name)?.address);
    }

    // The internet drops packets to private addresses without an error.
    batch += "route add blackhole default\n";

    // A bridge would drop a large packet silently, whereas a route reports its MTU to the sender.
    if let Some(mtu) = site.mtu {
        batch += &format!("route replace {} dev wan mtu {mtu}\n", record.subnet);
        batch += &format!("route replace {private} dev lan mtu {mtu}\n");
    }
    Ok(batch)
}

fn ruleset(record: &LabRecord, site: &Site) -> Result<String, LabError> {
    let machine = subnet::machine_address(&record.subnet);
    let mut inbound = String::new();
    let mut outbound = String::new();

    for name in &site.hosts {
        let host = record.host(name)?;
        let own = host.address;
        let private = record.local_address(host);

        if site.is_masqueraded() {
            let shared = record.public_address(host);
            let is_symmetric = site.translation == Some(Translation::Symmetric);
            let flags = if is_symmetric { "fully-random" } else { "" };

            inbound += &format!("ip saddr {machine} ip daddr {own} dnat to {private}\n");
            outbound += &format!("ip daddr {machine} ip saddr {private} snat to {own}\n");
            outbound += &format!("ip saddr {private} snat to {shared} {flags}\n");
        } else {
            inbound += &format!("ip daddr {own} dnat to {private}\n");
            outbound += &format!("ip saddr {private} snat to {own}\n");
        }
    }

    Ok(format!(
        "table ip router {{\n\
         chain inbound {{\ntype nat hook prerouting priority -100\n{inbound}}}\n\
         chain outbound {{\ntype nat hook postrouting priority 100\n{outbound}}}\n\
         chain input {{\ntype filter hook input priority 0\niifname \"wan\" drop\n}}\n\
         }}\n"
    ))
}
