//! Attaches containers to macvlan networks. Each container gets a macvlan device on a host link, with its own address on
//! that segment. This crate's rules do not apply to its traffic, and the host cannot reach it. The device is deleted
//! together with its namespace.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;

use super::{NodeNet, State};
use crate::change::{Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::kernel::netns::NetNs;
use crate::naming;
use crate::netlink::link::{Links, MacVlanMode, NamespaceState, Route};
use crate::record::MacvlanAttachment;
use crate::table::{MacvlanMode, MacvlanNetwork};

impl NodeNet {
    /// Adds a macvlan link to a sandbox, after its existing links. This operation is idempotent. The link provides the
    /// default route unless the sandbox already has one. [`NodeNet::repair`] recreates the link if it is removed.
    pub async fn attach_macvlan(
        &self,
        sandbox: &str,
        network: &MacvlanNetwork,
        address: Ipv4Addr,
    ) -> Result<()> {
        self.check_parent(network).await?;
        let mut state = self.inner.state.lock().await;
        let record = &mut state.sandbox_mut(sandbox)?.record;
        let is_same = |other: &&MacvlanAttachment| {
            other.network.parent == network.parent && other.address == address
        };
        let attachment = match record.macvlans.iter().find(is_same) {
            Some(attachment) => attachment.clone(),
            None => {
                let (network, position) = (network.clone(), record.next_position());
                let attachment = MacvlanAttachment { network, position, address };
                record.macvlans.push(attachment.clone());
                self.inner.records.save_sandbox(record).await?;
                attachment
            }
        };
        let container =
            Links::open(&NetNs::open(&self.inner.records.sandbox_pin(sandbox))?).await?;
        self.connect_macvlan(&state, sandbox, &attachment, &container).await
    }

    /// Fails if the network's parent link is missing or down on this host.
    async fn check_parent(&self, network: &MacvlanNetwork) -> Result<()> {
        let parent = &network.parent;
        match self.inner.host.links.find(parent).await? {
            Some(link) if link.up => Ok(()),
            Some(_) => {
                Err(NetError::Invalid(format!("parent interface {parent} is down on this node")))
            }
            None => Err(NetError::Invalid(format!(
                "parent interface {parent} does not exist on this node"
            ))),
        }
    }

    /// Creates the device, its address and its route if they are missing.
    async fn connect_macvlan(
        &self,
        state: &State,
        sandbox: &str,
        MacvlanAttachment { network, position, address }: &MacvlanAttachment,
        container: &Links,
    ) -> Result<()> {
        let eth = naming::eth(*position);
        if container.find(&eth).await?.is_none() {
            let mode = match network.mode {
                MacvlanMode::Bridge => MacVlanMode::Bridge,
                MacvlanMode::Private => MacVlanMode::Private,
                MacvlanMode::Vepa => MacVlanMode::Vepa,
            };
            let (host, mac) = (&self.inner.host.links, naming::container_mac(*address));
            host.add_macvlan(&eth, (&network.parent, mode), mac, container.ns()).await?;
        }
        container.add_address(&eth, IpAddr::V4(*address), network.subnet.prefix_len()).await?;
        container.set_up(&eth).await?;
        let sandbox = state.sandboxes.get(sandbox);
        let has_default_route =
            sandbox.is_some_and(|s| state.default_attachment(&s.record).is_some());
        if let Some(gateway) = network.gateway.filter(|_| !has_default_route) {
            let link = container.index(&eth).await?;
            container.set_route(Ipv4Net::default(), Route::Via { gateway, link }).await?;
        }
        Ok(())
    }

    /// Restores a sandbox's macvlan devices that were deleted or brought down. `observed` is the current state of its
    /// namespace `ns`.
    pub(super) async fn repair_macvlans(
        &self,
        state: &State,
        sandbox: &str,
        (ns, observed): (&NetNs, &NamespaceState),
        changes: &mut Changes,
    ) -> Result<()> {
        let attachments = state.sandboxes.get(sandbox).map_or(&[][..], |s| &s.record.macvlans);
        for attachment in attachments {
            let eth = naming::eth(attachment.position);
            if observed.links.get(&eth).is_some_and(|(_, up)| *up) {
                continue;
            }
            self.check_parent(&attachment.network).await?;
            self.connect_macvlan(state, sandbox, attachment, &Links::open(ns).await?).await?;
            changes.record(ObjectKind::Link, eth);
        }
        Ok(())
    }
}
