//! Detects and corrects drift between the kernel and the last applied state. Drift can be caused by
//! a crash, an operator or another process. Only the affected objects are modified, and periodic
//! repairs read only the namespaces that changed.

use std::time::Duration;

use super::{Baseline, NodeNet, State};
use crate::change::{Change, Changes, ObjectKind};
use crate::error::{NetError, Result};
use crate::kernel::{netns, sysctl};
use crate::naming;
use crate::netlink::link::Links;
use crate::netlink::watch::Groups;

/// Interval between repairs of an unchanged network or host. The kernel does not notify changes to
/// most sysctls and to path MTUs.
const NETWORK_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between repairs of an unchanged sandbox.
const SANDBOX_INTERVAL: Duration = Duration::from_secs(300);

/// The namespaces that may differ from the applied state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DueRepairs {
    pub host: bool,
    /// Network IDs.
    pub networks: Vec<String>,
    /// Sandbox IDs.
    pub sandboxes: Vec<String>,
}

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
        if outcome.as_ref().is_ok_and(Vec::is_empty) {
            return None;
        }
        Some(Self { resource, outcome })
    }
}

impl NodeNet {
    /// Undoes external modifications to this node's networks, containers and rules. Returns an
    /// entry for each resource that needed repair. Networks that have not been applied since
    /// startup are skipped.
    pub async fn repair(&self) -> Vec<Repair> {
        let mut repairs = self.repair_networks().await;
        for id in self.sandbox_ids().await {
            repairs.extend(self.repair_sandbox(&id).await);
        }
        repairs
    }

    /// Like [`NodeNet::repair`], but skips containers, so it is fast regardless of their number.
    pub async fn repair_networks(&self) -> Vec<Repair> {
        let networks = self.network_ids().await;
        self.repair_due_networks(&DueRepairs { host: true, networks, sandboxes: vec![] }).await
    }

    /// Returns the namespaces that have changed since their last successful repair, or whose repair
    /// interval has elapsed. Takes a few system calls per namespace, regardless of its contents.
    pub async fn due_repairs(&self) -> DueRepairs {
        let mut state = self.inner.state.lock().await;
        let records = &self.inner.records;
        let mut due = DueRepairs::default();

        for (id, sandbox) in state.sandboxes.iter_mut().filter(|(_, sandbox)| sandbox.ready) {
            let is_current = sandbox.watch.is_current(SANDBOX_INTERVAL);
            if !is_current || !netns::is_pinned(&records.sandbox_pin(id)) {
                due.sandboxes.push(id.clone());
            }
        }

        // The uplink and the MTU of every network depend on the host.
        let is_host_current = state.watch.is_current(NETWORK_INTERVAL);
        for (id, network) in &mut state.networks {
            let is_current = network.watch.is_current(NETWORK_INTERVAL) && is_host_current;
            if !is_current || !network.is_applied() || !netns::is_pinned(&records.network_pin(id)) {
                due.networks.push(id.clone());
            }
        }

        due.host = !is_host_current || !state.nftables.is_unchanged();
        due
    }

    /// Like [`NodeNet::repair_networks`], but only for the namespaces in `due`. Always checks the
    /// host's firewall.
    pub async fn repair_due_networks(&self, due: &DueRepairs) -> Vec<Repair> {
        let mut repairs = Vec::new();
        for id in &due.networks {
            let name = self.network_name(id).await;
            let outcome = self.reconcile_network(id).await;
            repairs.extend(Repair::new(format!("network {name}"), outcome));
        }

        self.inner.records.write_pending().await;
        repairs.extend(Repair::new("published ports".to_owned(), self.review_ports().await));
        if due.host {
            repairs.extend(Repair::new("host".to_owned(), self.reconcile_host().await));
        }
        repairs.extend(Repair::new("host firewall".to_owned(), self.reconcile_firewall().await));
        repairs
    }

    /// Like [`NodeNet::repair`], but for a single container namespace. Takes less than a
    /// millisecond if no repair is needed.
    pub async fn repair_sandbox(&self, id: &str) -> Option<Repair> {
        Repair::new(format!("sandbox {id}"), self.reconcile_sandbox(id).await)
    }

    async fn network_name(&self, id: &str) -> String {
        let state = self.inner.state.lock().await;
        state.networks.get(id).map_or(id, |network| &network.record.name).to_owned()
    }

    async fn reconcile_network(&self, id: &str) -> Result<Changes> {
        let mut state = self.inner.state.lock().await;
        let mut changes = Changes::default();

        // The network may have been removed since it was listed, or may not have been applied yet.
        let Some(table) = state.networks.get(id).and_then(|network| network.table.clone()) else {
            return Ok(changes);
        };

        let network = state.network_mut(id)?;
        network.watch.begin_read(network.links.ns(), Groups::ALL).await?;
        self.reconcile(&mut state, &table, Baseline::Kernel, &mut changes).await?;

        // Restore sysctls after links, because some sysctls are per link.
        for path in state.network(id)?.restore_sysctls().await? {
            changes.record(ObjectKind::Sysctl, path);
        }

        let State { fast_path, networks, .. } = &mut *state;
        if let Some(network) = networks.get(id) {
            fast_path.forget_if_broken(&self.inner.host, network).await;
        }
        self.update_fast_path(&mut state).await;

        let network = state.network_mut(id)?;
        network.snapshot_rules().await?;
        network.watch.finish_read();
        Ok(changes)
    }

    async fn reconcile_sandbox(&self, id: &str) -> Result<Changes> {
        let mut state = self.inner.state.lock().await;
        let Some(sandbox) = state.sandboxes.get_mut(id).filter(|sandbox| sandbox.ready) else {
            return Ok(Changes::default());
        };

        if let Some(ns) = &sandbox.ns {
            sandbox.watch.begin_read(ns, Groups::ALL).await?;
        }
        let changes = self.restore_sandbox(&state, id).await?;
        state.sandbox_mut(id)?.watch.finish_read();
        Ok(changes)
    }

    async fn restore_sandbox(&self, state: &State, id: &str) -> Result<Changes> {
        let mut changes = Changes::default();
        let Some(sandbox) = state.sandboxes.get(id) else { return Ok(changes) };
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

        self.repair_lan_links(state, &sandbox.record, ns, &observed, &mut changes).await?;
        Ok(changes)
    }

    async fn reconcile_host(&self) -> Result<Changes> {
        let mut state = self.inner.state.lock().await;
        let mut changes = Changes::default();
        state.watch.begin_read(self.inner.host.links.ns(), Groups::HOST).await?;

        self.repair_forwarding(&state, &mut changes).await?;
        self.update_lan_bridges(&mut state).await?;

        let mut settings = Vec::new();
        for network in state.networks.values() {
            // A network that was only restored has no table, and may not have its uplink yet.
            if !network.record.internal && network.table.is_some() {
                let name = naming::uplink(&network.record.id);
                settings
                    .extend(sysctl::host_uplink_settings(&name, network.record.has_ipv6_egress()));
            }
        }
        for path in sysctl::restore(self.inner.host.links.ns(), settings).await? {
            changes.record(ObjectKind::Sysctl, path);
        }

        self.set_host_rules(&mut state, &mut changes).await?;
        state.nftables.capture_inventory().await?;
        state.watch.finish_read();
        Ok(changes)
    }
}
