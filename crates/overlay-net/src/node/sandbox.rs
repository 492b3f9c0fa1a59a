//! Container network namespaces (sandboxes). Deletion runs in the background because the kernel
//! takes about 40 ms per link.
//!
//! A sandbox is *registered* once its record is saved, so that a later daemon can find it after a
//! crash. It is then *built*: it gets its namespace, links and rules, and becomes *ready*. A change
//! of its attachments or a restart of the daemon clears that flag, and the next
//! [`NodeNet::ensure_sandbox`] builds the missing parts. *Tearing down* removes it from the state
//! and the rules at once, and lists it as *deleting* until its kernel objects are gone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::Ipv4Net;
use tokio::sync::{MutexGuard, watch};
use tokio::task::spawn_blocking;

use super::namespace::{NewNamespace, ReservedIds};
use super::{NodeNet, SandboxState, State};
use crate::change::{Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::id_layout::UsernsConfig;
use crate::kernel::netns::{self, NetNs};
use crate::link_options::InterfaceName;
use crate::naming;
use crate::netfilter::conntrack::ContainerFlows;
use crate::netlink::link::{Link, Links};
use crate::network::LocalEndpointLink;
use crate::network::veth::VethLink;
use crate::policy::table::Member;
use crate::port_range::PortRange;
use crate::record::SandboxRecord;
use crate::table::{Attachment, HostPort, Sandbox, require_ipv4, validate_id};

/// Maximum number of concurrent link deletions. Each needs a thread, and concurrent deletions share
/// RCU grace periods.
pub(super) const MAX_CONCURRENT_DELETIONS: usize = 4;

/// Configuration of one sandbox.
#[derive(Debug, Clone, Default)]
pub struct SandboxConfig {
    /// Networks and addresses, in interface order.
    pub attachments: Vec<Attachment>,
    /// Host ports to publish. The ports of an existing sandbox are not changed.
    pub ports: Vec<PortRange>,
    /// The user namespace that owns a new sandbox, if not the host's. Root in that namespace can
    /// reconfigure the network.
    pub userns: Option<UsernsConfig>,
    /// The service of a task, whose network policy applies.
    pub member: Option<Member>,
    /// Whether the sandbox is confined regardless of any policy, as if by
    /// [`swarm_network_policy::Policy::confined`].
    pub confined: bool,
}

impl NodeNet {
    /// Like [`NodeNet::ensure_sandbox`], for fixed host ports in the host's user namespace.
    pub async fn create_sandbox(
        &self,
        id: &str,
        attachments: Vec<Attachment>,
        ports: Vec<HostPort>,
    ) -> Result<Sandbox> {
        let ports = ports.into_iter().map(PortRange::from).collect();
        self.ensure_sandbox(id, SandboxConfig { attachments, ports, ..SandboxConfig::default() })
            .await
    }

    /// Creates a container's network namespace with `lo` and one link per attachment (`eth0`,
    /// `eth1`, …). The default route and host ports use the ingress network, unless its
    /// attachment is missing or `dynamic`, and otherwise the first non-internal network with the
    /// highest gateway priority. The networks must already be applied.
    ///
    /// If the sandbox exists, it is verified, repaired and updated to match the attachments.
    pub async fn ensure_sandbox(&self, id: &str, config: SandboxConfig) -> Result<Sandbox> {
        validate_id("sandbox", id)?;

        // A new namespace is created without the lock, so that other changes can proceed.
        let mut created: Option<(NewNamespace, Option<Arc<ReservedIds>>)> = None;
        let mut state = self.lock_after_deletion(id).await;
        if !state.sandboxes.contains_key(id) {
            let ids = match config.userns.clone() {
                Some(userns) => Some(state.reserve_ids(id, userns)?),
                None => None,
            };
            drop(state);

            let userns = ids.as_deref().map(ReservedIds::userns);
            created = Some((self.inner.namespaces.create(userns).await?, ids));
            state = self.lock_after_deletion(id).await;
        }
        // A concurrent call may have created the sandbox in the meantime.
        if state.sandboxes.contains_key(id) {
            created = None;
        }

        let is_new = created.is_some();
        let added_lans = state.added_lans(id, &config.attachments);
        let namespace = if let Some((namespace, ids)) = created {
            self.register_sandbox(&mut state, id, config, ids).await?;
            Some(namespace)
        } else {
            state.sandbox_mut(id)?.set_owner(config.member, config.confined);
            self.update_attachments(&mut state, id, config.attachments).await?;
            None
        };

        if !state.sandbox_mut(id)?.ready {
            let mut result = self.build_sandbox(&mut state, id, namespace).await;
            if result.is_ok() {
                result = self.connect_lan_links(&state, id, &added_lans).await;
            }
            if let Err(error) = result {
                if is_new {
                    self.tear_down_sandbox(&mut state, id).await;
                }
                return Err(error);
            }
            state.sandbox_mut(id)?.ready = true;
        }

        Ok(self.to_sandbox(&state.sandbox_mut(id)?.record))
    }

    /// Deletes a container's namespace, links and conntrack entries, if they exist. Returns once no
    /// rule forwards to the container. The remaining cleanup runs in the background.
    pub async fn delete_sandbox(&self, id: &str) -> Result<()> {
        validate_id("sandbox", id)?;
        let mut state = self.inner.state.lock().await;
        if state.sandboxes.contains_key(id) {
            self.tear_down_sandbox(&mut state, id).await;
        }
        Ok(())
    }

    /// Returns the IDs of the sandboxes on this node, excluding any pending deletion.
    pub async fn sandbox_ids(&self) -> Vec<String> {
        self.inner.state.lock().await.sandboxes.keys().cloned().collect()
    }

    /// Returns the path of a container's namespace file, which may not exist yet.
    pub fn sandbox_path(&self, id: &str) -> PathBuf {
        self.inner.records.sandbox_pin(id)
    }

    pub(super) fn to_sandbox(&self, record: &SandboxRecord) -> Sandbox {
        Sandbox {
            netns: self.inner.records.sandbox_pin(&record.id),
            id_mappings: record.userns().map(|userns| userns.mappings),
            host_ports: record.ports.iter().map(|bound| bound.port).collect(),
        }
    }

    /// Validates the configuration, reserves its ports and saves the record that is used for crash
    /// recovery.
    async fn register_sandbox(
        &self,
        state: &mut State,
        id: &str,
        config: SandboxConfig,
        ids: Option<Arc<ReservedIds>>,
    ) -> Result<()> {
        let record = SandboxRecord {
            id: id.to_owned(),
            ids: ids.as_ref().map(|ids| ids.owner),
            id_layout: ids.as_ref().map(|ids| ids.layout.clone()),
            member: config.member,
            confined: config.confined,
            ..SandboxRecord::default()
        };
        drop(ids);
        let mut sandbox = SandboxState::new(record);

        // Collect the interface names that attachments request explicitly, so that an earlier
        // attachment is not given one of them as its generated name.
        let mut reserved = Vec::new();
        for attachment in &config.attachments {
            if let InterfaceName::Exact(name) = &attachment.interface.name {
                reserved.push(name.clone());
            }
        }
        for attachment in config.attachments {
            state.attach(&mut sandbox, attachment, &reserved)?;
        }

        state.policy.check_present(&sandbox.record)?;
        self.publish(state, &mut sandbox, config.ports).await?;
        self.inner.records.save_sandbox(&sandbox.record).await?;
        state.sandboxes.insert(sandbox.record.id.clone(), sandbox);
        Ok(())
    }

    /// Pins a new namespace as that of a registered sandbox.
    async fn adopt_namespace(&self, record: &SandboxRecord, new: NewNamespace) -> Result<NetNs> {
        let NewNamespace { ns, resolver_sockets } = new;
        let pin = self.inner.records.sandbox_pin(&record.id);
        let pin_namespace = move || -> Result<NetNs> {
            // A failed deletion may have left the namespace of an earlier sandbox with this ID.
            netns::delete(&pin)?;
            ns.pin(&pin)?;
            Ok(ns)
        };
        let ns = spawn_blocking(pin_namespace).await??;

        // Keep the DNS sockets for the resolver, unless the sandbox has no network and may never
        // get one. If it does later, `open_resolver_sockets` binds new sockets.
        if record.attachments().next().is_some() {
            self.inner.resolver_sockets.lock().insert(record.id.clone(), resolver_sockets);
        }
        Ok(ns)
    }

    /// Creates the missing namespace, links and rules of a registered sandbox. `new` is the
    /// namespace of a new sandbox.
    async fn build_sandbox(
        &self,
        state: &mut State,
        id: &str,
        mut new: Option<NewNamespace>,
    ) -> Result<()> {
        let pin = self.inner.records.sandbox_pin(id);
        let record = &state.sandbox_mut(id)?.record;
        if new.is_none() && !netns::is_pinned(&pin) {
            new = Some(self.inner.namespaces.create(record.userns()).await?);
        }

        let is_new = new.is_some();
        let ns = match new {
            Some(new) => self.adopt_namespace(record, new).await?,
            None => NetNs::open(&pin)?,
        };

        self.restrict_sandbox(state, id).await?;

        // The ingress network's rules control whether the container may open outbound connections.
        // The container may be running, so the rules must precede the link.
        let mut changes = Changes::default();
        if let Some(ingress) = state.ingress_network_id()
            && state.sandbox_mut(id)?.record.is_attached_to(&ingress)
        {
            state.set_network_rules(&ingress, &mut changes).await?;
        }

        let mut created = Vec::new();
        for veth in state.veths(id)? {
            let router = &state.network(&veth.network.id)?.links;
            if is_new || !veth.exists(router, &ns).await? {
                state.check_restrictable(id, &veth.network.id)?;
                let link = veth.create(router, &ns).await?;
                let local_link = LocalEndpointLink::new(veth.attachment, veth.address, link);
                created.push((veth.network.id.clone(), veth.address, local_link));
            }
        }
        for (network, address, local_link) in created {
            state.network_mut(&network)?.record_attached(address, local_link);
        }

        let sandbox = state.sandbox_mut(id)?;
        sandbox.ns = Some(ns);
        let record = sandbox.record.clone();

        let networks: BTreeSet<_> =
            record.ports.iter().map(|port| port.network_id.clone()).collect();
        for network in networks {
            state.set_network_rules(&network, &mut changes).await?;
        }
        if !record.ports.is_empty() {
            self.set_host_rules(state, &mut changes).await?;
        }
        Ok(())
    }

    /// Repairs the network's container links that are missing, down or have the wrong MTU.
    pub(super) async fn repair_veths(
        &self,
        state: &State,
        network: &str,
        links: &[Link],
        changes: &mut Changes,
    ) -> Result<()> {
        let router = &state.network(network)?.links;
        let by_name: BTreeMap<_, _> = links.iter().map(|link| (link.name.as_str(), link)).collect();

        for record in state.sandboxes.values().map(|sandbox| &sandbox.record) {
            if !record.is_attached_to(network) {
                continue;
            }
            let veths = state.veths(&record.id)?;
            let Some(veth) = veths.iter().find(|veth| veth.network.id == network) else { continue };

            let existing = by_name.get(veth.name().as_str());
            if existing.is_some_and(|link| link.up && link.mtu == veth.network.container_mtu()) {
                continue;
            }

            let pin = self.inner.records.sandbox_pin(&record.id);
            let container = Links::open(&NetNs::open(&pin)?).await?;
            match existing {
                Some(link) if link.up => veth.set_mtu(router, &container).await?,
                Some(link) => router.set_up(&link.name).await?,
                None => drop(veth.create(router, container.ns()).await?),
            }
            changes.record(ObjectKind::Link, veth.name());
        }
        Ok(())
    }

    /// Adds container routes for subnets that were added to the network later, and completes links
    /// that a previous daemon left partially configured. A failure in one container does not fail
    /// the network.
    pub(super) async fn update_container_routes(
        &self,
        state: &mut State,
        network: &str,
        changes: &mut Changes,
    ) -> Result<()> {
        let subnets: Vec<Ipv4Net> = state.network(network)?.record.subnets().collect();
        let outdated: Vec<String> = state
            .sandboxes
            .values()
            .filter(|sandbox| sandbox.record.is_attached_to(network))
            .filter(|sandbox| sandbox.routed_subnets.get(network) != Some(&subnets))
            .map(|sandbox| sandbox.record.id.clone())
            .collect();

        for id in outdated {
            let pin = self.inner.records.sandbox_pin(&id);
            state.sandbox_mut(&id)?.watch.invalidate();
            for veth in state.veths(&id)?.iter().filter(|veth| veth.network.id == network) {
                if let Err(error) = veth.repair(&pin, changes).await {
                    // The next sandbox repair retries.
                    tracing::warn!(sandbox = id, %error, "failed to set sandbox routes");
                }
            }

            let routed = &mut state.sandbox_mut(&id)?.routed_subnets;
            routed.insert(network.to_owned(), subnets.clone());
        }
        Ok(())
    }

    /// Removes a sandbox from the state and the rules, then deletes it in the background.
    async fn tear_down_sandbox(&self, state: &mut State, id: &str) {
        let Some(sandbox) = state.sandboxes.remove(id) else { return };
        let record = sandbox.record;
        self.inner.resolver_sockets.lock().remove(id);
        state.disconnect_restricted(&record).await;

        let deleted = Self::delete_lan_links(&state.lan_links(&record), sandbox.ns.as_ref()).await;
        if let Err(error) = deleted {
            // The links disappear together with the namespace.
            tracing::warn!(sandbox = id, %error, "failed to delete LAN links of sandbox");
        }

        if !record.ports.is_empty()
            && let Err(error) = self.remove_port_rules(state, &record).await
        {
            // The next apply recomputes all rules.
            tracing::warn!(sandbox = id, %error, "failed to remove rules of deleted sandbox");
        }

        let (done_tx, done_rx) = watch::channel(());
        state.deleting.insert(id.to_owned(), done_rx);
        let mut attachments = Vec::new();
        for attachment in record.attachments() {
            if let Ok(network) = state.network_mut(&attachment.network_id) {
                if let Ok(address) = require_ipv4("address", attachment.address) {
                    network.record_detached(address);
                }
                attachments.push((
                    network.links.clone(),
                    network.container_flows(),
                    attachment.clone(),
                ));
            }
        }

        let node = self.clone();
        self.inner.deletion_tasks.spawn(async move {
            if let Err(error) = node.delete_sandbox_resources(&record.id, attachments).await {
                // The record is retained, so the next daemon deletes the sandbox.
                tracing::warn!(sandbox = record.id, %error, "failed to delete sandbox");
            }
            node.inner.state.lock().await.deleting.remove(&record.id);
            drop(done_tx);
        });
    }

    /// Updates the rules after a sandbox with host ports was removed from the state. Attempts every
    /// update, and returns the first error.
    async fn remove_port_rules(&self, state: &mut State, record: &SandboxRecord) -> Result<()> {
        let mut changes = Changes::default();
        let mut result = self.set_host_rules(state, &mut changes).await;

        let networks: BTreeSet<_> = record.ports.iter().map(|port| &port.network_id).collect();
        for network in networks {
            let updated = state.set_network_rules(network, &mut changes).await;
            result = result.and(updated);
        }
        result
    }

    /// Deletes a container's links and conntrack entries in each network, then its namespace.
    async fn delete_sandbox_resources(
        &self,
        id: &str,
        attachments: Vec<(Links, ContainerFlows, Attachment)>,
    ) -> Result<()> {
        for (links, flows, attachment) in attachments {
            let network = &attachment.network_id;
            let address = attachment.address;

            // A new sandbox may have taken the address in the meantime. Its flows must not be
            // deleted.
            let is_reused = self.inner.state.lock().await.address_owner(network, address).is_some();
            if !is_reused {
                let address = require_ipv4("address", address)?;
                flows.delete(vec![address]).await?;
            }

            let _slot = self.inner.deletion_slots.acquire().await;
            links.delete(&naming::veth(network, id)).await?;
        }

        let pin = self.inner.records.sandbox_pin(id);
        spawn_blocking(move || netns::delete(&pin)).await??;
        self.inner.records.delete_sandbox(id).await
    }

    /// Locks the state once no deletion of the sandbox is pending.
    async fn lock_after_deletion(&self, id: &str) -> MutexGuard<'_, State> {
        loop {
            let state = self.inner.state.lock().await;
            // The channel is closed, and `has_changed` fails, once the deletion's task has ended.
            let Some(done) = state.deleting.get(id) else { return state };
            if done.has_changed().is_err() {
                return state;
            }

            let mut done = done.clone();
            drop(state);
            // No values are sent on the channel. `changed` fails once it is closed.
            while done.changed().await.is_ok() {}
        }
    }

    /// Waits for the pending deletions of sandboxes that may still be attached to `network`.
    pub(super) async fn wait_for_network_deletions(&self, network: &str) {
        if self.inner.state.lock().await.networks.contains_key(network) {
            self.wait_for_deletions().await;
        }
    }
}

impl SandboxState {
    /// Records the service and the confinement of an existing sandbox. If they have changed, it is
    /// saved and built again.
    fn set_owner(&mut self, member: Option<Member>, confined: bool) {
        if self.record.member != member || self.record.confined != confined {
            self.record.member = member;
            self.record.confined = confined;
            self.ready = false;
        }
    }
}

impl State {
    pub(super) fn sandbox_mut(&mut self, id: &str) -> Result<&mut SandboxState> {
        self.sandboxes.get_mut(id).ok_or_else(|| NetError::UnknownSandbox(id.to_owned()))
    }

    /// Validates an attachment and adds it to the sandbox record. `reserved` are the interface
    /// names of later attachments.
    pub(super) fn attach(
        &self,
        sandbox: &mut SandboxState,
        attachment: Attachment,
        reserved: &[String],
    ) -> Result<()> {
        let id = &sandbox.record.id;
        let network = attachment.network_id.clone();
        self.check_attachment(id, &attachment)?;

        if sandbox.record.is_attached_to(&network) {
            return Err(NetError::Invalid(format!(
                "sandbox {id} is already attached to network {network}"
            )));
        }

        if attachment.lan.is_some() {
            self.policy.check_lan_link(&sandbox.record)?;
            return sandbox.record.attach(attachment, reserved);
        }

        let subnets = self.network(&network)?.record.subnets().collect();
        sandbox.record.attach(attachment, reserved)?;
        sandbox.routed_subnets.insert(network, subnets);
        Ok(())
    }

    fn check_attachment(&self, id: &str, attachment: &Attachment) -> Result<()> {
        let address = require_ipv4("container address", attachment.address)?;
        if attachment.lan.is_some() {
            return Ok(());
        }

        let network = &self.network(&attachment.network_id)?.record;
        if !network.subnets().any(|subnet| subnet.contains(&address)) {
            let name = &network.name;
            let subnet = network.subnet;
            return Err(NetError::Invalid(format!(
                "address {address} of sandbox {id} is not in subnet {subnet} of network {name}"
            )));
        }

        if let Some(owner) = self.address_owner(&network.id, attachment.address) {
            return Err(NetError::Invalid(format!(
                "address {address} of sandbox {id} is already used by sandbox {owner}"
            )));
        }
        Ok(())
    }

    /// Returns the ID of the sandbox that uses `address` in `network`.
    fn address_owner(&self, network: &str, address: IpAddr) -> Option<&str> {
        let owner = self.sandboxes.values().find(|sandbox| {
            sandbox
                .record
                .attachments()
                .any(|attachment| attachment.network_id == network && attachment.address == address)
        })?;
        Some(&owner.record.id)
    }

    /// Returns the attachment that carries the default route and host ports. The ingress network
    /// takes precedence, because replies must leave through the link that received the request,
    /// regardless of their source address. A `dynamic` link to it serves only the HTTP proxy, whose
    /// TCP replies are routed by their source address, so it never has the default route.
    pub(super) fn default_attachment<'a>(
        &self,
        sandbox: &'a SandboxRecord,
    ) -> Option<&'a Attachment> {
        let ingress = sandbox.attachments().find(|attachment| self.is_ingress(attachment));
        if ingress.is_some_and(|attachment| !attachment.dynamic) {
            return ingress;
        }

        // Unlike `max_by_key`, `min_by_key` returns the first of equal elements.
        sandbox
            .attachments()
            .filter(|attachment| self.is_external(attachment) && !self.is_ingress(attachment))
            .min_by_key(|attachment| Reverse(attachment.interface.gateway_priority))
    }

    /// Returns the attachment that carries the container's IPv6 default route.
    fn default_attachment6<'a>(&self, sandbox: &'a SandboxRecord) -> Option<&'a Attachment> {
        let default = self.default_attachment(sandbox);
        let lan = default.and_then(|attachment| attachment.lan.as_ref());
        if lan.is_some_and(|lan| lan.ipv6.is_some()) {
            return default;
        }

        sandbox
            .attachments()
            .filter(|attachment| self.has_ipv6_egress(attachment))
            .min_by_key(|attachment| Reverse(attachment.interface.gateway_priority))
    }

    /// Returns whether a sandbox exists, and is attached to a network with an IPv6 subnet.
    pub(super) fn has_ipv6_network(&self, id: &str) -> bool {
        let Some(sandbox) = self.sandboxes.get(id) else { return false };
        sandbox.record.attachments().any(|attachment| {
            let network = self.networks.get(&attachment.network_id);
            network.is_some_and(|network| network.record.ipv6.is_some())
        })
    }

    fn has_ipv6_egress(&self, attachment: &Attachment) -> bool {
        let network = self.networks.get(&attachment.network_id);
        network.is_some_and(|network| network.record.has_ipv6_egress())
    }

    fn is_ingress(&self, attachment: &Attachment) -> bool {
        self.networks.get(&attachment.network_id).is_some_and(|network| network.record.ingress)
    }

    fn is_external(&self, attachment: &Attachment) -> bool {
        match &attachment.lan {
            Some(lan) => lan.is_external(),
            None => self
                .networks
                .get(&attachment.network_id)
                .is_some_and(|network| !network.record.internal),
        }
    }

    /// Returns the ingress addresses of the containers whose other networks are all internal. These
    /// containers may not open outbound connections.
    pub(super) fn internal_containers(&self) -> BTreeSet<Ipv4Addr> {
        let mut internal = BTreeSet::new();
        if !self.networks.values().any(|network| network.record.internal) {
            return internal;
        }

        for sandbox in self.sandboxes.values() {
            let (ingress, others): (Vec<_>, Vec<_>) =
                sandbox.record.attachments().partition(|attachment| self.is_ingress(attachment));
            let is_isolated =
                !others.is_empty() && !others.iter().any(|attachment| self.is_external(attachment));
            if !is_isolated {
                continue;
            }

            for attachment in ingress {
                internal.extend(require_ipv4("address", attachment.address).ok());
            }
        }
        internal
    }

    /// Returns the veth links of a sandbox.
    pub(super) fn veths(&self, id: &str) -> Result<Vec<VethLink<'_>>> {
        let Some(SandboxState { record, .. }) = self.sandboxes.get(id) else {
            return Err(NetError::UnknownSandbox(id.to_owned()));
        };
        let default = self.default_attachment(record);
        let default6 = self.default_attachment6(record);

        let mut veths = Vec::new();
        for (position, attachment) in record.links.iter().enumerate() {
            let Some(attachment @ Attachment { lan: None, .. }) = attachment else { continue };
            veths.push(VethLink {
                network: &self.network(&attachment.network_id)?.record,
                sandbox_id: &record.id,
                interface: record.interface_name(position),
                attachment,
                address: require_ipv4("address", attachment.address)?,
                has_default_route: default == Some(attachment),
                has_default_route6: default6 == Some(attachment),
            });
        }
        Ok(veths)
    }
}
