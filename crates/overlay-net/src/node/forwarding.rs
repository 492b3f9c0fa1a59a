//! IP forwarding in the host namespace, which is enabled while a network needs it.
//!
//! The setting applies to all interfaces, so it would also let a neighbor route through this host
//! to its other networks. The daemon therefore records the families for which it has enabled
//! forwarding, and the host rules drop such packets. If forwarding was already enabled, the host is
//! meant to be a router and is left alone.

use std::collections::BTreeSet;

use super::{NodeNet, State};
use crate::change::{Changes, ObjectKind};
use crate::error::Result;
use crate::kernel::sysctl::{self, Family};
use crate::netlink::link::Link;

#[derive(Debug)]
pub(super) struct Forwarding {
    /// The families that the networks needed at the last update, or `None` before the first.
    needed: Option<BTreeSet<Family>>,
    /// The families for which the daemon has enabled forwarding since the host booted.
    enabled: BTreeSet<Family>,
    /// Whether the daemon may drop the packets of other programs.
    may_restrict: bool,
    /// Names of the bridges that other machines are connected to.
    lan_bridges: BTreeSet<String>,
}

impl Forwarding {
    pub fn new(enabled: BTreeSet<Family>, may_restrict: bool) -> Self {
        Self { needed: None, enabled, may_restrict, lan_bridges: BTreeSet::new() }
    }

    /// Returns the bridges on which neighbors can send packets, and not only this host's guests.
    pub fn lan_bridges(&self) -> BTreeSet<String> {
        self.lan_bridges.clone()
    }

    /// Returns the families in which the host must not route for its neighbors.
    pub fn restricted(&self) -> BTreeSet<Family> {
        if self.may_restrict { self.enabled.clone() } else { BTreeSet::new() }
    }
}

impl NodeNet {
    /// Enables or disables forwarding if the needs of the networks have changed.
    pub(super) async fn update_forwarding(&self, state: &mut State) -> Result<()> {
        let needed = state.forwarded_families();
        if state.forwarding.needed.as_ref() == Some(&needed) {
            return Ok(());
        }

        let host = self.inner.host.links.ns();
        for &family in &needed {
            if !sysctl::is_forwarding(host, family).await? {
                state.forwarding.enabled.insert(family);
                self.inner.records.update_forwarding(&state.forwarding.enabled).await?;
                sysctl::enable_forwarding(host, family).await?;
            }
        }

        let unused: Vec<Family> = state.forwarding.enabled.difference(&needed).copied().collect();
        for family in unused {
            // Docker may have started later and found forwarding enabled. It always has a bridge.
            if self.inner.host.links.list().await?.iter().any(|link| link.is_bridge) {
                break;
            }
            sysctl::disable_forwarding(host, family).await?;
            state.forwarding.enabled.remove(&family);
            self.inner.records.update_forwarding(&state.forwarding.enabled).await?;
        }

        self.update_lan_bridges(state).await?;
        state.forwarding.needed = Some(needed);
        Ok(())
    }

    /// Reads the host's bridges again. The caller must then commit the host rules.
    pub(super) async fn update_lan_bridges(&self, state: &mut State) -> Result<()> {
        let has_host_alias = state.networks.values().any(|network| network.record.has_host_alias);
        if has_host_alias || !state.forwarding.restricted().is_empty() {
            state.forwarding.lan_bridges = lan_bridges(&self.inner.host.links.list().await?);
        }
        Ok(())
    }

    /// Enables forwarding again if another process has disabled it.
    pub(super) async fn repair_forwarding(
        &self,
        state: &State,
        changes: &mut Changes,
    ) -> Result<()> {
        let host = self.inner.host.links.ns();
        for &family in state.forwarding.needed.iter().flatten() {
            if !sysctl::is_forwarding(host, family).await? {
                sysctl::enable_forwarding(host, family).await?;
                changes.record(ObjectKind::Sysctl, family.forwarding_path());
            }
        }
        Ok(())
    }
}

/// Returns the bridges with a port that leads to other machines, such as a NIC, a bond or a VLAN.
fn lan_bridges(links: &[Link]) -> BTreeSet<String> {
    let external_ports = links.iter().filter(|link| !link.is_host_only);
    let controllers: BTreeSet<u32> = external_ports.filter_map(|link| link.controller).collect();

    let bridges = links.iter().filter(|link| link.is_bridge && controllers.contains(&link.index));
    bridges.map(|bridge| bridge.name.clone()).collect()
}

impl State {
    /// Returns the families in which the host forwards the packets of containers.
    pub(super) fn forwarded_families(&self) -> BTreeSet<Family> {
        let mut families = BTreeSet::new();
        for network in self.networks.values() {
            families.insert(Family::Ipv4);
            if network.record.has_ipv6_egress() {
                families.insert(Family::Ipv6);
            }
        }
        families
    }
}
