//! Detects and corrects drift between the kernel and the last applied state. Drift can be caused by a crash, an operator
//! or another process. Only the affected objects are modified.

use super::{Baseline, NodeNet};
use crate::change::{Change, Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::kernel::sysctl;
use crate::naming;
use crate::netlink::link::Links;

/// Result of repairing one network, one sandbox or the host.
#[derive(Debug)]
pub struct Repair {
    /// The repaired resource: `network web`, `sandbox 4f…` or `host`.
    pub resource: String,
    /// The changes that were applied, or the error that prevented the repair.
    pub outcome: Result<Vec<Change>, NetError>,
}

impl Repair {
    /// Returns `None` if no repair was needed.
    fn new(resource: String, outcome: Result<Changes>) -> Option<Self> {
        let outcome = outcome.map(Changes::into_repairs);
        let is_empty = matches!(&outcome, Ok(changes) if changes.is_empty());
        (!is_empty).then_some(Self { resource, outcome })
    }
}

impl NodeNet {
    /// Reverts external modifications to this node's networks, containers and rules. Returns an entry for each resource
    /// that needed repair. Networks that have not been applied since startup are skipped.
    pub async fn repair(&self) -> Vec<Repair> {
        let mut repairs = self.repair_networks().await;
        for id in self.sandbox_ids().await {
            repairs.extend(self.repair_sandbox(&id).await);
        }
        repairs
    }

    /// Like [`NodeNet::repair`], but skips containers, so it is fast regardless of their number.
    pub async fn repair_networks(&self) -> Vec<Repair> {
        let mut repairs = Vec::new();
        for id in self.network_ids().await {
            let name = self.network_name(&id).await;
            let outcome = self.reconcile_network(&id).await;
            repairs.extend(Repair::new(format!("network {name}"), outcome));
        }
        repairs.extend(Repair::new("host".to_owned(), self.reconcile_host().await));
        repairs.extend(Repair::new("host firewall".to_owned(), self.reconcile_firewall().await));
        repairs
    }

    /// Like [`NodeNet::repair`], but for a single container namespace. Takes less than a millisecond if no repair is needed.
    pub async fn repair_sandbox(&self, id: &str) -> Option<Repair> {
        Repair::new(format!("sandbox {id}"), self.reconcile_sandbox(id).await)
    }

    async fn network_name(&self, id: &str) -> String {
        let state = self.inner.state.lock().await;
        state.networks.get(id).map_or_else(|| id.to_owned(), |n| n.record.name.clone())
    }

    async fn reconcile_network(&self, id: &str) -> Result<Changes> {
        let (mut state, mut changes) = (self.inner.state.lock().await, Changes::default());
        // The network may have been removed since it was listed, or may not have been applied yet.
        let Some(table) = state.networks.get(id).and_then(|n| n.table.clone()) else {
            return Ok(changes);
        };
        self.reconcile(&mut state, &table, Baseline::Kernel, &mut changes).await?;
        // Restore sysctls after links, because some sysctls are per link.
        for path in state.network(id)?.restore_sysctls().await? {
            changes.record(ObjectKind::Sysctl, path);
        }
        state.network_mut(id)?.snapshot_rules().await?;
        Ok(changes)
    }

    async fn reconcile_sandbox(&self, id: &str) -> Result<Changes> {
        let (state, mut changes) = (self.inner.state.lock().await, Changes::default());
        let Some(sandbox) = state.sandboxes.get(id).filter(|sandbox| sandbox.ready) else {
            return Ok(changes);
        };
        let Some(ns) = &sandbox.ns else { return Ok(changes) };
        if ns.pin(&self.inner.records.sandbox_pin(id))? {
            changes.record(ObjectKind::Namespace, id);
        }
        let observed = Links::read_namespace(ns).await?;
        let veths = state.veths(id)?;
        let damaged: Vec<_> =
            veths.iter().filter_map(|veth| Some((veth, veth.find_missing(&observed)?))).collect();
        let is_lo_down = observed.links.get("lo").is_some_and(|(_, up)| !up);
        if is_lo_down || !damaged.is_empty() {
            let container = Links::open(ns).await?;
            if is_lo_down {
                container.set_up("lo").await?;
                changes.record(ObjectKind::Link, "lo");
            }
            for (veth, missing) in damaged {
                veth.restore(&container, missing, &mut changes).await?;
            }
        }
        self.repair_lan_links((&*state, &sandbox.record), (ns, &observed), &mut changes).await?;
        Ok(changes)
    }

    async fn reconcile_host(&self) -> Result<Changes> {
        let (mut state, mut changes) = (self.inner.state.lock().await, Changes::default());
        self.inner.records.write_pending().await;
        let mut settings = sysctl::host_settings();
        for network in state.networks.values().filter(|n| !n.record.internal && n.table.is_some()) {
            settings.extend(sysctl::host_uplink_settings(&naming::uplink(&network.record.id)));
        }
        for path in sysctl::restore(self.inner.host.links.ns(), settings).await? {
            changes.record(ObjectKind::Sysctl, path);
        }
        self.set_host_rules(&mut state, &mut changes).await?;
        state.nftables.capture_inventory().await?;
        Ok(changes)
    }
}
