//! Macvlan and ipvlan links, and the VLAN and dummy links that serve as their parents.

use netlink_packet_route::link::{IpVlanFlags, IpVlanMode, LinkMessage, MacVlanMode};
use rtnetlink::{LinkDummy, LinkIpVlan, LinkMacVlan, LinkUnspec, LinkVlan};

use super::{Links, MANAGED_ALIAS, Mac, with_mac_and_mtu};
use crate::error::{NetError, Result};
use crate::kernel::netns::NetNs;
use crate::lan::{IpvlanFlag, IpvlanMode, LanKind, MacvlanMode};

/// An interface index that no link has.
const UNUSED_INDEX: u32 = i32::MAX.unsigned_abs();

impl Links {
    /// Creates a macvlan or ipvlan link on `parent` in the `target` namespace. The link is left
    /// down. Before Linux 6.15, `name` must also be unused in this namespace.
    pub(crate) async fn add_lan_link(
        &self,
        name: &str,
        parent: &str,
        kind: LanKind,
        mac: Option<Mac>,
        target: &NetNs,
    ) -> Result<()> {
        let message = lan_message(name, self.index(parent).await?, kind, mac, target);
        let driver = kind.driver();
        let result = self
            .add_module_link(message, driver, || format!("add {driver} link on {parent}"))
            .await;
        match result {
            Err(error) if error.errno() == Some(libc::EBUSY) => Err(NetError::Invalid(format!(
                "cannot add a {driver} link on {parent}: it is a port of a bridge or bond, or has \
                 links of another type"
            ))),
            result => result,
        }
    }

    /// Fails if the kernel does not support links of this kind.
    pub(crate) async fn check_lan_support(&self, kind: LanKind) -> Result<()> {
        // Request a link on a parent that does not exist, so that nothing is created. The kernel
        // looks up the link type, and loads its module, before it rejects the parent.
        let any_mac = None;
        let message = lan_message("probe%d", UNUSED_INDEX, kind, any_mac, &self.ns);
        // Only `KernelFeature` is returned, and its message does not name the operation, so the
        // description can be empty.
        let no_description = String::new;
        match self.add_module_link(message, kind.driver(), no_description).await {
            Err(error @ NetError::KernelFeature { .. }) => Err(error),
            _ => Ok(()),
        }
    }

    /// Creates an 802.1Q subinterface of the link `base`, marks it as managed and brings it up.
    pub(crate) async fn add_vlan(&self, name: &str, base: u32, id: u16) -> Result<()> {
        let message = LinkVlan::new(name, base, id).up().build();
        self.add_module_link(message, "8021q", || format!("add VLAN link {name}")).await?;
        self.mark_managed(name).await
    }

    /// Creates a dummy link, marks it as managed and brings it up.
    pub(crate) async fn add_dummy(&self, name: &str) -> Result<()> {
        let message = LinkDummy::new(name).up().build();
        self.add_module_link(message, "dummy", || format!("add dummy link {name}")).await?;
        self.mark_managed(name).await
    }

    /// Renames a link that is down.
    pub(crate) async fn rename(&self, name: &str, new_name: &str) -> Result<()> {
        let message = LinkUnspec::new_with_ifindex(self.index(name).await?).name(new_name).build();
        self.modify(message, || format!("rename link {name} to {new_name}")).await
    }

    async fn mark_managed(&self, name: &str) -> Result<()> {
        let message = LinkUnspec::new_with_name(name).alias(MANAGED_ALIAS).build();
        self.modify(message, || format!("set alias of link {name}")).await
    }

    /// Creates a link whose type is provided by the kernel module `module`. Fails with
    /// [`NetError::KernelFeature`] if the kernel lacks that module.
    async fn add_module_link(
        &self,
        message: LinkMessage,
        module: &'static str,
        operation: impl Fn() -> String,
    ) -> Result<()> {
        match self.add(message, operation).await {
            Err(error) if error.errno() == Some(libc::EOPNOTSUPP) => {
                // The kernel's build option is named after the module, except for VLANs.
                let option = if module == "8021q" { "VLAN_8021Q" } else { module };
                Err(NetError::KernelFeature { module, option: option.to_uppercase() })
            }
            result => result,
        }
    }
}

fn lan_message(
    name: &str,
    parent: u32,
    kind: LanKind,
    mac: Option<Mac>,
    target: &NetNs,
) -> LinkMessage {
    match kind {
        LanKind::Macvlan(mode) => {
            let mode = match mode {
                MacvlanMode::Bridge => MacVlanMode::Bridge,
                MacvlanMode::Private => MacVlanMode::Private,
                MacvlanMode::Vepa => MacVlanMode::Vepa,
                MacvlanMode::Passthru => MacVlanMode::Passthrough,
            };
            let mtu_of_parent = None;
            let link = with_mac_and_mtu(LinkMacVlan::new(name, parent, mode), mac, mtu_of_parent);
            link.setns_by_fd(target.raw_fd()).build()
        }
        LanKind::Ipvlan(mode, flag) => {
            let mode = match mode {
                IpvlanMode::L2 => IpVlanMode::L2,
                IpvlanMode::L3 => IpVlanMode::L3,
                IpvlanMode::L3s => IpVlanMode::L3S,
            };
            let flag = match flag {
                IpvlanFlag::Bridge => IpVlanFlags::empty(),
                IpvlanFlag::Private => IpVlanFlags::Private,
                IpvlanFlag::Vepa => IpVlanFlags::Vepa,
            };
            LinkIpVlan::new(name, parent, mode).flag(flag).setns_by_fd(target.raw_fd()).build()
        }
    }
}
