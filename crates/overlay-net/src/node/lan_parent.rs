//! Parent interfaces of LAN networks. VLAN subinterfaces and dummy links are created on demand.
//! Their alias marks them as managed, so an interface that the administrator created is never
//! deleted.

use std::collections::BTreeSet;

use super::{NodeNet, State};
use crate::error::{NetError, Result};
use crate::lan::{LanKind, LanOptions, parse_vlan};
use crate::netlink::link::Link;

impl NodeNet {
    /// Creates the parent interface of a LAN network if possible, and fails if it is missing
    /// otherwise.
    pub async fn ensure_parent(&self, network_id: &str, options: &LanOptions) -> Result<()> {
        let _guard = self.inner.state.lock().await;
        self.find_or_create_parent(network_id, options).await.map(drop)
    }

    /// Checks that containers could be attached to a LAN network, without creating anything.
    pub async fn check_lan(&self, options: &LanOptions) -> Result<()> {
        let host = &self.inner.host.links;
        host.check_lan_support(options.kind).await?;
        let Some(name) = &options.parent else { return Ok(()) };
        let link = match host.find(name).await? {
            Some(link) => link,
            // The parent would be created as a VLAN, so its base interface must be up.
            None => {
                let (base, _vlan_id) = self.find_vlan_base(name).await?;
                base
            }
        };
        require_up(&link)
    }

    /// Deletes the managed parent interfaces that no container uses, except those in `keep`.
    pub async fn release_parents(&self, mut keep: BTreeSet<String>) -> Result<()> {
        let state = self.inner.state.lock().await;
        let host = &self.inner.host.links;

        keep.extend(state.parent_users().into_iter().map(|user| user.parent));
        for link in host.list().await? {
            if link.is_managed && !keep.contains(&link.name) {
                host.delete(&link.name).await?;
            }
        }
        Ok(())
    }

    /// Returns the name of the parent interface once it is ready for a link of the sandbox
    /// `sandbox_id`.
    pub(super) async fn prepare_parent(
        &self,
        state: &State,
        sandbox_id: &str,
        network_id: &str,
        options: &LanOptions,
    ) -> Result<String> {
        let link = self.find_or_create_parent(network_id, options).await?;
        require_up(&link)?;

        for user in state.parent_users() {
            let is_same_link = user.sandbox_id == sandbox_id && user.network_id == network_id;
            if user.parent == link.name
                && !is_same_link
                && !options.kind.can_share_parent(user.kind)
            {
                return Err(NetError::Invalid(format!(
                    "parent interface {} is in use by a container whose {} mode does not allow \
                     sharing it with this network",
                    user.parent,
                    user.kind.driver()
                )));
            }
        }
        Ok(link.name)
    }

    async fn find_or_create_parent(&self, network_id: &str, options: &LanOptions) -> Result<Link> {
        let host = &self.inner.host.links;
        let name = options.parent_name(network_id);
        if let Some(link) = host.find(&name).await? {
            return Ok(link);
        }

        if options.parent.is_none() {
            host.add_dummy(&name).await?;
        } else {
            let (base, id) = self.find_vlan_base(&name).await?;
            require_up(&base)?;
            host.add_vlan(&name, base.index, id).await?;
        }
        host.find(&name).await?.ok_or_else(|| missing(&name))
    }

    /// Returns the base interface and the VLAN ID from which the missing interface `name` can be
    /// created.
    async fn find_vlan_base(&self, name: &str) -> Result<(Link, u16)> {
        let (base, id) = parse_vlan(name)?.ok_or_else(|| missing(name))?;
        let link = self.inner.host.links.find(base).await?.ok_or_else(|| missing(base))?;
        Ok((link, id))
    }
}

/// A LAN attachment and the parent interface that it uses.
struct ParentUser<'a> {
    parent: String,
    sandbox_id: &'a str,
    network_id: &'a str,
    kind: LanKind,
}

impl State {
    fn parent_users(&self) -> Vec<ParentUser<'_>> {
        let mut users = Vec::new();
        for (sandbox_id, sandbox) in &self.sandboxes {
            for attachment in sandbox.record.attachments() {
                let Some(lan) = &attachment.lan else { continue };
                let network_id = &attachment.network_id;
                users.push(ParentUser {
                    parent: lan.options.parent_name(network_id),
                    sandbox_id,
                    network_id,
                    kind: lan.options.kind,
                });
            }
        }
        users
    }
}

fn require_up(link: &Link) -> Result<()> {
    if link.up {
        return Ok(());
    }
    Err(NetError::Invalid(format!("parent interface {} is down on this node", link.name)))
}

fn missing(name: &str) -> NetError {
    NetError::Invalid(format!("parent interface {name} does not exist on this node"))
}
