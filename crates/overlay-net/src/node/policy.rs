//! The network policies of this node: their state, and the inputs of the rules that
//! [`crate::policy`] derives from it.
//!
//! The policies are recorded with the sandboxes that they restrict. A new daemon replaces all
//! rules, and must not open a running task because it has not heard from the managers yet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use swarm_network_policy::{Identity, Policy};

use super::{NodeNet, State};
use crate::change::Changes;
use crate::error::{NetError, Result};
use crate::link_options::Egress;
use crate::naming;
use crate::netfilter::conntrack::Flow;
use crate::policy::PolicyRules;
use crate::policy::host::{HostInputs, ServedPort};
use crate::policy::network::{NetworkInputs, Task};
use crate::policy::table::{Member, NodeServices, Policies, PolicyTable, ServiceTasks};
use crate::record::{NetworkRecord, RecordStore, SandboxRecord};
use crate::table::NetworkTable;
use crate::{host_alias, uplink};

/// The last [`PolicyTable`], with the policies that were kept from earlier ones.
#[derive(Debug, Default)]
pub(super) struct PolicyState {
    policies: Policies,
    /// Not recorded, because the caller passes them before it applies an overlay network.
    tasks: BTreeMap<String, Vec<ServiceTasks>>,
    nodes: Option<NodeServices>,
    /// The ports on which this node's HTTP proxy listens. The proxy outlives the daemon.
    proxy_ports: BTreeSet<u16>,
    /// Whether an update has failed, so that the rules of any namespace may be outdated.
    has_failed: bool,
}

impl PolicyState {
    pub async fn restore(records: &RecordStore, is_cluster_member: bool) -> Result<Self> {
        let (stored, nodes) = records.load_policies().await?;
        // A reboot has deleted the record, and the managers may be unreachable for a long time.
        let nodes = nodes.or_else(|| is_cluster_member.then(NodeServices::default));

        let policies = stored.into_iter().map(|(id, policy)| (id, Arc::new(policy))).collect();
        let proxy_ports = records.load_proxy_ports().await?;
        Ok(Self { policies, nodes, proxy_ports, ..Self::default() })
    }

    /// Returns the policy of a sandbox's service.
    pub fn policy_of(&self, sandbox: &SandboxRecord) -> Option<&Policy> {
        let policy = self.policies.get(&sandbox.member.as_ref()?.service_id)?;
        Some(policy)
    }

    fn is_confined(&self, sandbox: &SandboxRecord) -> bool {
        sandbox.confined || self.policy_of(sandbox).is_some_and(|policy| policy.confined)
    }

    fn is_restricted(&self, sandbox: &SandboxRecord) -> bool {
        sandbox.confined || self.policy_of(sandbox).is_some()
    }

    /// Fails if a new sandbox with links needs a policy that this node does not have.
    pub fn check_present(&self, sandbox: &SandboxRecord) -> Result<()> {
        match &sandbox.member {
            Some(Member { needs_policy: true, identity, .. })
                if self.policy_of(sandbox).is_none() && sandbox.attachments().next().is_some() =>
            {
                Err(NetError::MissingPolicy(identity.service.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Fails if a sandbox has rules, which a link to a macvlan or ipvlan network would bypass.
    pub fn check_lan_link(&self, sandbox: &SandboxRecord) -> Result<()> {
        let policy = self.policy_of(sandbox);
        if policy.is_some_and(|policy| policy.ingress.is_some() || policy.egress.is_some()) {
            return Err(NetError::Unsupported(
                "a macvlan or ipvlan network for a task with a network policy".to_owned(),
            ));
        }
        Ok(())
    }
}

impl NodeNet {
    /// Replaces the network policies, which apply to established connections too. Call this before
    /// applying a table with new endpoints, so that none is routed before it is restricted.
    ///
    /// Attempts to update every namespace, and returns the first error. Sandboxes that are created
    /// afterwards get the new policies in any case.
    pub async fn set_policies(&self, table: PolicyTable) -> Result<()> {
        let PolicyTable { mut policies, unrestricted, tasks, nodes } = table;
        let mut state = self.inner.state.lock().await;

        for sandbox in state.sandboxes.values() {
            if let Some(Member { service_id, .. }) = &sandbox.record.member
                && let Some(previous) = state.policy.policies.get(service_id)
                && !unrestricted.contains(service_id)
            {
                policies.entry(service_id.clone()).or_insert_with(|| Arc::clone(previous));
            }
        }

        let old = &state.policy;
        let affects_networks = old.has_failed || old.policies != policies;
        let affects_host = affects_networks || old.nodes != nodes;
        let mut networks: Vec<String> = state.networks.keys().cloned().collect();
        networks.retain(|id| affects_networks || old.tasks.get(id) != tasks.get(id));

        // The flag stays set if this future is dropped.
        let proxy_ports = std::mem::take(&mut state.policy.proxy_ports);
        state.policy = PolicyState { policies, tasks, nodes, proxy_ports, has_failed: true };
        self.publish_egress_denied(&state);

        // The host comes first, because it must recognize the sandboxes that the networks confine.
        let mut changes = Changes::default();
        let mut result = Ok(());
        if affects_host {
            let PolicyState { policies, nodes, .. } = &state.policy;
            result = self.inner.records.update_policies(policies, nodes.as_ref()).await;
            result = result.and(self.set_host_rules(&mut state, &mut changes).await);
        }
        for id in networks {
            result = result.and(state.set_network_rules(&id, &mut changes).await);
        }

        state.policy.has_failed = result.is_err();
        result
    }

    /// Opens the TCP ports on which this node's HTTP proxy listens to the confined sandboxes of all
    /// nodes. A port that the proxy has failed to bind belongs to another program, and stays closed.
    pub async fn set_proxy_ports(&self, ports: BTreeSet<u16>) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        self.inner.records.update_proxy_ports(&ports).await?;
        state.policy.proxy_ports = ports;
        self.set_host_rules(&mut state, &mut Changes::default()).await
    }

    /// Returns the IDs of the sandboxes whose policy allows no connection to external addresses.
    /// Does not wait for changes that are being applied.
    pub fn sandboxes_without_egress(&self) -> BTreeSet<String> {
        self.inner.egress_denied.lock().clone()
    }

    /// Returns whether [`NodeNet::sandboxes_without_egress`] contains a sandbox.
    pub fn is_egress_denied(&self, id: &str) -> bool {
        self.inner.egress_denied.lock().contains(id)
    }

    pub(super) fn publish_egress_denied(&self, state: &State) {
        let mut denied = BTreeSet::new();
        for (id, sandbox) in &state.sandboxes {
            if state.policy.policy_of(&sandbox.record).is_some_and(Policy::denies_external_egress) {
                denied.insert(id.clone());
            }
        }
        *self.inner.egress_denied.lock() = denied;
    }

    /// Updates the rules for the addresses of a sandbox. Must precede the creation of its links.
    ///
    /// An unrestricted sandbox needs this too, because rules may select it, or still attribute its
    /// address to the previous owner.
    pub(super) async fn restrict_sandbox(&self, state: &mut State, id: &str) -> Result<()> {
        let record = state.sandbox_mut(id)?.record.clone();
        let mut changes = Changes::default();
        if state.policy.is_confined(&record) {
            self.set_host_rules(state, &mut changes).await?;
        }
        if state.policy.is_restricted(&record) {
            self.publish_egress_denied(state);
        }

        let may_have_rules = record.confined || !state.policy.policies.is_empty();
        for attachment in record.attachments().filter(|attachment| attachment.lan.is_none()) {
            let id = &attachment.network_id;
            if may_have_rules || state.network(id)?.has_policy_rules() {
                state.set_network_rules(id, &mut changes).await?;
            }
        }
        Ok(())
    }
}

impl State {
    /// Fails if a restricted sandbox would get a link to a network whose rules cannot be updated,
    /// because this daemon has not applied its table yet.
    pub(super) fn check_restrictable(&self, sandbox_id: &str, network_id: &str) -> Result<()> {
        let sandbox = self.sandboxes.get(sandbox_id);
        let is_restricted =
            sandbox.is_some_and(|sandbox| self.policy.is_restricted(&sandbox.record));
        if is_restricted && self.network(network_id)?.table.is_none() {
            return Err(NetError::UnknownNetwork(network_id.to_owned()));
        }
        Ok(())
    }

    /// Sets the links of a removed sandbox down if it is restricted. Its rules disappear before its
    /// links do, and a container that has joined its namespace may still be running.
    pub(super) async fn disconnect_restricted(&self, sandbox: &SandboxRecord) {
        if !self.policy.is_restricted(sandbox) {
            return;
        }

        for attachment in sandbox.attachments() {
            let Ok(network) = self.network(&attachment.network_id) else { continue };
            let link = naming::veth(&attachment.network_id, &sandbox.id);
            if let Err(error) = network.links.set_down(&link).await {
                // A sandbox whose creation failed may lack the link.
                tracing::debug!(sandbox = sandbox.id, %error, "failed to disconnect sandbox");
            }
        }
    }

    /// Ends the outbound connections that the sandboxes on a network had before they were confined.
    /// Must follow the update of the network's rules.
    ///
    /// A connection keeps the source address of its first packet, by which the host would take it
    /// for that of an unrestricted sandbox. Without its conntrack entry, both ends get a reset.
    pub(super) async fn end_unconfined_connections(&mut self, network_id: &str) -> Result<()> {
        let network = self.network(network_id)?;
        let mut confined = BTreeSet::new();
        let mut newly_confined = BTreeSet::new();
        for sandbox in self.sandboxes.values().filter(|s| self.policy.is_confined(&s.record)) {
            for address in addresses_on(&network.record, &sandbox.record) {
                confined.insert(address);
                // A sandbox that is being created has no connections.
                if sandbox.ns.is_some() && !network.confined.contains(&address) {
                    newly_confined.insert(address);
                }
            }
        }

        if !newly_confined.is_empty() {
            let slot = network.record.slot;
            let unconfined_sources = [uplink::network_end(slot), host_alias::source(slot)];
            let is_routed = network.record.uplink.egress == Egress::Routed;
            let subnets: Vec<Ipv4Net> = network.record.subnets().collect();
            let is_earlier = move |flow: &Flow| {
                let is_untranslated = flow.reply.destination == flow.original.source;
                let is_external = !subnets.iter().any(|subnet| subnet.contains(&flow.reply.source));
                newly_confined.contains(&flow.client)
                    && (unconfined_sources.contains(&flow.reply.destination)
                        || (is_routed && is_untranslated && is_external))
            };
            network.conntrack.delete(is_earlier).await?;
        }

        self.network_mut(network_id)?.confined = confined;
        Ok(())
    }

    fn has_confined_sandbox(&self) -> bool {
        self.sandboxes.values().any(|sandbox| self.policy.is_confined(&sandbox.record))
    }

    /// Returns the policy rules of the host, which serves `ports`.
    pub(super) fn host_policy_rules(
        &self,
        ports: &[ServedPort],
        has_ipv6_egress: bool,
    ) -> PolicyRules {
        let inputs = HostInputs {
            ports,
            nodes: self.policy.nodes.as_ref(),
            proxy_ports: &self.policy.proxy_ports,
            has_confined_sandbox: self.has_confined_sandbox(),
            has_ipv6_egress,
        };
        inputs.compile()
    }

    /// Returns the policy rules of a network.
    pub(super) fn policy_rules(&self, record: &NetworkRecord, table: &NetworkTable) -> PolicyRules {
        if self.policy.policies.is_empty() && !self.has_confined_sandbox() {
            return PolicyRules::default();
        }

        let mut inputs = NetworkInputs {
            record,
            table,
            policies: &self.policy.policies,
            tasks: BTreeMap::new(),
            confined: BTreeSet::new(),
        };

        let mut identities: BTreeMap<&str, &Identity> = BTreeMap::new();
        for service in self.policy.tasks.get(&record.id).into_iter().flatten() {
            let ServiceTasks { service_id, identity, addresses } = service;
            identities.insert(service_id, identity);
            for address in with_derived_ipv6(record, addresses) {
                inputs.tasks.insert(address, Task { service_id, identity, is_local: false });
            }
        }

        // The sandboxes that exist here override the owners that the managers last reported.
        for sandbox in self.sandboxes.values().map(|sandbox| &sandbox.record) {
            let task = sandbox.member.as_ref().map(|Member { service_id, identity, .. }| Task {
                service_id,
                identity: identities.get(service_id.as_str()).copied().unwrap_or(identity),
                is_local: true,
            });

            for address in addresses_on(record, sandbox) {
                match task {
                    Some(task) => inputs.tasks.insert(address, task),
                    None => inputs.tasks.remove(&address),
                };
                if self.policy.is_confined(sandbox) {
                    inputs.confined.insert(address);
                }
            }
        }
        inputs.compile()
    }
}

/// Returns all addresses that a sandbox has on a network, from which it may therefore send.
fn addresses_on(network: &NetworkRecord, sandbox: &SandboxRecord) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for attachment in sandbox.attachments().filter(|link| link.network_id == network.id) {
        addresses.extend(with_derived_ipv6(network, &[attachment.address]));
        addresses.extend(&attachment.extra);
    }
    addresses
}

/// Returns `addresses`, and the IPv6 address that the network derives from each IPv4 address.
fn with_derived_ipv6(network: &NetworkRecord, addresses: &[IpAddr]) -> Vec<IpAddr> {
    let mut all = addresses.to_vec();
    for address in addresses {
        if let (IpAddr::V4(address), Some(subnet)) = (address, network.ipv6) {
            all.push(subnet.derive_address(*address).into());
        }
    }
    all
}
