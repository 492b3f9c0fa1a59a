//! Containers' network namespaces ("sandboxes"). They are deleted in the background, because the kernel takes about 40 ms for
//! each link.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use ipnet::Ipv4Net;
use tokio::sync::watch;

use super::sockets::configure_here;
use super::{NodeNet, SandboxState, State};
use crate::change::{Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::kernel::netns::NetNs;
use crate::kernel::{netns, user_namespace};
use crate::naming;
use crate::netfilter::conntrack::Flows;
use crate::netlink::link::{Link, Links};
use crate::network::LocalEndpointLink;
use crate::network::veth::VethLink;
use crate::record::{NetworkRecord, SandboxRecord};
use crate::table::{Attachment, HostPort, Sandbox, ipv4, validate_id};

/// The user namespace that owns a container's network namespace: its root may change the network.
#[derive(Clone, Copy, Debug)]
enum Owner {
    Host,
    Container,
}

/// What a new sandbox is to have.
struct SandboxSpec<'a> {
    attachments: Vec<Attachment>,
    ports: &'a [HostPort],
    owner: Owner,
}

impl NodeNet {
    /// Makes a container's namespace with `lo`, and `eth0`, `eth1`, … in the order of `attachments`. The default route and host
    /// ports go through the ingress network, or else through the first network that is not internal. The networks must have
    /// been applied before.
    ///
    /// If the sandbox exists, it is verified and repaired, and joins and leaves networks as `attachments` say. Its host ports
    /// stay.
    pub async fn create_sandbox(
        &self,
        id: &str,
        attachments: Vec<Attachment>,
        ports: Vec<HostPort>,
    ) -> Result<Sandbox> {
        self.ensure_sandbox(id, attachments, ports, Owner::Host).await
    }

    /// Like [`NodeNet::create_sandbox`], for a container that has a user namespace of its own, which owns its network.
    pub async fn create_private_sandbox(
        &self,
        id: &str,
        attachments: Vec<Attachment>,
        ports: Vec<HostPort>,
    ) -> Result<Sandbox> {
        self.ensure_sandbox(id, attachments, ports, Owner::Container).await
    }

    async fn ensure_sandbox(
        &self,
        id: &str,
        attachments: Vec<Attachment>,
        ports: Vec<HostPort>,
        owner: Owner,
    ) -> Result<Sandbox> {
        validate_id("sandbox", id)?;
        self.wait_for_deletion(id).await;
        let mut state = self.inner.state.lock().await;
        let is_new = !state.sandboxes.contains_key(id);
        if is_new {
            let spec = SandboxSpec { attachments, ports: &ports, owner };
            self.register(&mut state, id, spec).await?;
        } else {
            self.update_attachments(&mut state, id, attachments).await?;
        }
        if !state.sandbox_mut(id)?.ready {
            if let Err(error) = self.build(&mut state, id).await {
                if is_new {
                    self.tear_down(&mut state, id).await;
                }
                return Err(error);
            }
            state.sandbox_mut(id)?.ready = true;
        }
        Ok(self.describe(&state.sandbox_mut(id)?.record))
    }

    /// Deletes a container's namespace, links and tracked connections, if they are there. Returns when no rule leads to it; the
    /// rest is deleted in the background.
    pub async fn delete_sandbox(&self, id: &str) -> Result<()> {
        validate_id("sandbox", id)?;
        let mut state = self.inner.state.lock().await;
        if state.sandboxes.contains_key(id) {
            self.tear_down(&mut state, id).await;
        }
        Ok(())
    }

    /// Ids of the sandboxes on this node, without those that are being deleted.
    pub async fn sandboxes(&self) -> Vec<String> {
        self.inner.state.lock().await.sandboxes.keys().cloned().collect()
    }

    /// The file of a container's namespace, also before that is made.
    pub fn sandbox_path(&self, id: &str) -> PathBuf {
        self.inner.records.sandbox_pin(id)
    }

    pub(super) fn describe(&self, record: &SandboxRecord) -> Sandbox {
        Sandbox {
            netns: self.inner.records.sandbox_pin(&record.id),
            ids: record.ids,
            host_ports: record.ports.iter().map(|bound| bound.port).collect(),
        }
    }

    /// Checks the request, reserves its ports and saves its record, by which it is found again after a crash.
    async fn register(&self, state: &mut State, id: &str, spec: SandboxSpec<'_>) -> Result<()> {
        let ids = match spec.owner {
            Owner::Host => None,
            Owner::Container => Some(state.allocate_id_range(id)?),
        };
        let id = id.to_owned();
        let record = SandboxRecord { id, links: vec![], ports: vec![], macvlans: vec![], ids };
        let mut sandbox = SandboxState::new(record);
        for attachment in spec.attachments {
            state.attach(&mut sandbox, attachment)?;
        }
        for port in spec.ports {
            self.publish(state, &mut sandbox, port).await?;
        }
        self.inner.records.save_sandbox(&sandbox.record).await?;
        state.sandboxes.insert(sandbox.record.id.clone(), sandbox);
        Ok(())
    }

    /// Makes the namespace, the links and the rules of a registered sandbox, as far as they are missing.
    async fn build(&self, state: &mut State, id: &str) -> Result<()> {
        let pin = self.inner.records.sandbox_pin(id);
        let is_new = !netns::is_pinned(&pin);
        let ns = if is_new {
            NetNs::create_with(&pin, state.sandbox_mut(id)?.record.ids, configure_here).await?
        } else {
            NetNs::open(&pin)?
        };
        let mut created = Vec::new();
        for veth in state.veths(id)? {
            let outer = &state.network(&veth.network.id)?.links;
            if is_new || !veth.exists(outer, &ns).await? {
                let link = veth.create(outer, &ns).await?;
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
        let mut networks: BTreeSet<_> = record.ports.iter().map(|p| p.network_id.clone()).collect();
        let has_ports = !record.ports.is_empty();
        // The rules of the ingress network say whether the container may connect to the outside.
        networks.extend(state.ingress_network().filter(|id| record.is_attached_to(id)));
        let mut changes = Changes::default();
        for network in networks {
            state.set_network_rules(&network, &mut changes).await?;
        }
        if has_ports {
            self.set_host_rules(state, &mut changes).await?;
        }
        Ok(())
    }

    /// Restores containers' links into a network that were deleted, taken down or have another MTU.
    pub(super) async fn repair_veths(
        &self,
        state: &State,
        network: &str,
        links: &[Link],
        changes: &mut Changes,
    ) -> Result<()> {
        let outer = &state.network(network)?.links;
        let by_name: BTreeMap<_, _> = links.iter().map(|link| (link.name.as_str(), link)).collect();
        for record in state.sandboxes.values().map(|sandbox| &sandbox.record) {
            if !record.is_attached_to(network) {
                continue;
            }
            let veths = state.veths(&record.id)?;
            let Some(veth) = veths.iter().find(|veth| veth.network.id == network) else { continue };
            let existing = by_name.get(veth.name().as_str());
            if existing.is_some_and(|link| link.up && link.mtu == veth.network.mtu) {
                continue;
            }
            let pin = self.inner.records.sandbox_pin(&record.id);
            let inner = Links::open(&NetNs::open(&pin)?).await?;
            match existing {
                Some(link) if link.up => veth.set_mtu(outer, &inner).await?,
                Some(link) => outer.set_up(&link.name).await?,
                None => drop(veth.create(outer, inner.ns()).await?),
            }
            changes.record(ObjectKind::Link, veth.name());
        }
        Ok(())
    }

    /// Gives the containers of a network routes to the subnets that it was given since they were made, and finishes links that
    /// an earlier daemon has left half made. What is wrong in one container is no failure of the network.
    pub(super) async fn route_veths(
        &self,
        state: &mut State,
        network: &str,
        changes: &mut Changes,
    ) -> Result<()> {
        let subnets: Vec<Ipv4Net> = state.network(network)?.record.subnets().collect();
        let is_outdated = |sandbox: &&SandboxState| {
            sandbox.record.is_attached_to(network) && sandbox.routed.get(network) != Some(&subnets)
        };
        let outdated: Vec<String> =
            state.sandboxes.values().filter(is_outdated).map(|s| s.record.id.clone()).collect();
        for id in outdated {
            let pin = self.inner.records.sandbox_pin(&id);
            for veth in state.veths(&id)?.iter().filter(|veth| veth.network.id == network) {
                if let Err(error) = veth.repair(&pin, changes).await {
                    // The next repair of the sandbox tries again.
                    tracing::warn!(sandbox = id, %error, "could not set the routes of a sandbox");
                }
            }
            let routed = &mut state.sandbox_mut(&id)?.routed;
            routed.insert(network.to_owned(), subnets.clone());
        }
        Ok(())
    }

    /// Removes a sandbox from the state and the rules, and deletes it in the background.
    async fn tear_down(&self, state: &mut State, id: &str) {
        let Some(sandbox) = state.sandboxes.remove(id) else { return };
        let record = sandbox.record;
        if !record.ports.is_empty() {
            let mut changes = Changes::default();
            let mut result = self.set_host_rules(state, &mut changes).await;
            for bound in &record.ports {
                result = result.and(state.set_network_rules(&bound.network_id, &mut changes).await);
            }
            if let Err(error) = result {
                // The next application of a table sets all rules anew.
                tracing::warn!(
                    sandbox = id, %error,
                    "could not remove the rules of a deleted sandbox"
                );
            }
        }
        let (done_tx, done_rx) = watch::channel(());
        state.deleting.insert(id.to_owned(), done_rx);
        let mut attachments = Vec::new();
        for attachment in record.attachments() {
            if let Ok(network) = state.network_mut(&attachment.network_id) {
                if let Ok(address) = ipv4("address", attachment.address) {
                    network.record_detached(address);
                }
                let (links, flows) = (network.links.clone(), network.flows.clone());
                attachments.push((links, flows, attachment.clone()));
            }
        }
        let node = self.clone();
        self.inner.background.spawn(async move {
            if let Err(error) = node.delete_links(&record.id, attachments).await {
                // Its record stays, so the next daemon finds it and deletes it.
                tracing::warn!(sandbox = record.id, %error, "could not delete a sandbox");
            }
            node.inner.state.lock().await.deleting.remove(&record.id);
            drop(done_tx);
        });
    }

    /// Deletes a container's links and connections, given those of its networks, and then its namespace.
    async fn delete_links(
        &self,
        id: &str,
        attachments: Vec<(Links, Flows, Attachment)>,
    ) -> Result<()> {
        for (links, flows, attachment) in attachments {
            let (network, address) = (&attachment.network_id, attachment.address);
            let is_reused = self.inner.state.lock().await.address_owner(network, address).is_some();
            if !is_reused {
                let address = ipv4("address", address)?;
                flows.delete(move |flow| flow.involves(address)).await?;
            }
            links.delete(&naming::veth(network, id)).await?;
        }
        netns::delete(&self.inner.records.sandbox_pin(id))?;
        self.inner.records.delete_sandbox(id).await
    }

    async fn wait_for_deletion(&self, id: &str) {
        let done = self.inner.state.lock().await.deleting.get(id).cloned();
        if let Some(mut done) = done {
            // The channel has no values: it fails when it is closed.
            while done.changed().await.is_ok() {}
        }
    }

    /// Waits for the sandboxes being deleted that may still be attached to a network.
    pub(super) async fn wait_for_network_deletions(&self, network: &str) {
        if self.inner.state.lock().await.networks.contains_key(network) {
            self.wait_deleted().await;
        }
    }
}

impl State {
    pub(super) fn sandbox_mut(&mut self, id: &str) -> Result<&mut SandboxState> {
        self.sandboxes.get_mut(id).ok_or_else(|| NetError::UnknownSandbox(id.to_owned()))
    }

    /// The first user id of a free range.
    fn allocate_id_range(&self, id: &str) -> Result<u32> {
        let used = self.sandboxes.values().filter_map(|sandbox| sandbox.record.ids).collect();
        let exhausted =
            || NetError::UserNamespace(io::Error::other("no ids are left on this node"));
        user_namespace::find_free_range(&used, id).ok_or_else(exhausted)
    }

    /// Adds an attachment to the record of a sandbox, if it is valid.
    pub(super) fn attach(&self, sandbox: &mut SandboxState, attachment: Attachment) -> Result<()> {
        let (id, network) = (&sandbox.record.id, attachment.network_id.clone());
        self.check_attachment(id, &attachment)?;
        if sandbox.record.is_attached_to(&network) {
            return Err(NetError::Invalid(format!("sandbox {id} is on {network} twice")));
        }
        let subnets = self.network(&network)?.record.subnets().collect();
        sandbox.routed.insert(network, subnets);
        sandbox.record.attach(attachment);
        Ok(())
    }

    fn check_attachment(&self, id: &str, attachment: &Attachment) -> Result<()> {
        let network = &self.network(&attachment.network_id)?.record;
        let address = ipv4("an address of a container", attachment.address)?;
        if !network.subnets().any(|subnet| subnet.contains(&address)) {
            let (name, subnet) = (&network.name, network.subnet);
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

    /// The sandbox that has an address in a network.
    fn address_owner(&self, network: &str, address: IpAddr) -> Option<&str> {
        let has_address = |sandbox: &&SandboxState| {
            let mut attachments = sandbox.record.attachments();
            attachments.any(|a| a.network_id == network && a.address == address)
        };
        self.sandboxes.values().find(has_address).map(|sandbox| sandbox.record.id.as_str())
    }

    /// The attachment that the default route and host ports go through. It is the one to the ingress network, if there is one:
    /// replies must leave where requests came in, whatever address a server replies from. None if a macvlan network came first.
    pub(super) fn default_attachment<'a>(
        &self,
        sandbox: &'a SandboxRecord,
    ) -> Option<&'a Attachment> {
        let record = |a: &&Attachment| self.networks.get(&a.network_id).map(|n| &n.record);
        let ingress = sandbox.attachments().find(|a| record(a).is_some_and(|n| n.ingress));
        let macvlans = sandbox.macvlans.iter().filter(|macvlan| macvlan.network.gateway.is_some());
        let end = macvlans.map(|veth| veth.position).min().unwrap_or(usize::MAX);
        let mut earlier = sandbox.links.iter().take(end).flatten();
        ingress.or_else(|| earlier.find(|a| record(a).is_some_and(|n| !n.internal)))
    }

    /// Addresses in the ingress network of containers whose other networks all are internal.
    pub(super) fn internal_containers(&self) -> BTreeSet<Ipv4Addr> {
        let mut internal = BTreeSet::new();
        if !self.networks.values().any(|network| network.record.internal) {
            return internal;
        }
        for sandbox in self.sandboxes.values() {
            let network_matches = |a: &Attachment, predicate: fn(&NetworkRecord) -> bool| {
                self.networks.get(&a.network_id).is_some_and(|n| predicate(&n.record))
            };
            let attachments = sandbox.record.attachments();
            let (ingress, rest): (Vec<_>, Vec<_>) =
                attachments.partition(|a| network_matches(a, |n| n.ingress));
            if !rest.is_empty() && rest.iter().all(|a| network_matches(a, |n| n.internal)) {
                internal.extend(ingress.iter().filter_map(|a| ipv4("address", a.address).ok()));
            }
        }
        internal
    }

    /// The links of a sandbox into this node's networks.
    pub(super) fn veths(&self, id: &str) -> Result<Vec<VethLink<'_>>> {
        let unknown = || NetError::UnknownSandbox(id.to_owned());
        let record = &self.sandboxes.get(id).ok_or_else(unknown)?.record;
        let default = self.default_attachment(record);
        let mut veths = Vec::new();
        for (position, attachment) in record.links.iter().enumerate() {
            let Some(attachment) = attachment else { continue };
            veths.push(VethLink {
                network: &self.network(&attachment.network_id)?.record,
                sandbox: &record.id,
                position,
                attachment,
                address: ipv4("address", attachment.address)?,
                default_route: default == Some(attachment),
            });
        }
        Ok(veths)
    }
}
