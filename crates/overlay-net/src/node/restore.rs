//! Opens the data plane, restores the state left by a previous daemon and removes resources that
//! have no record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio_util::task::TaskTracker;

use super::forwarding::Forwarding;
use super::ingress_claim::{IngressClaim, Interruption};
use super::listeners::SocketHolders;
use super::namespace::NamespaceFactory;
use super::policy::PolicyState;
use super::port_reservation::{Reservation, reserve_bound};
use super::sandbox::MAX_CONCURRENT_DELETIONS;
use super::{Inner, NetConfig, NodeNet, SandboxState, State};
use crate::change::Changes;
use crate::error::Result;
use crate::fast_path::FastPath;
use crate::firewall::HostFirewall;
use crate::kernel::netns;
use crate::kernel::netns::NetNs;
use crate::netfilter::conntrack::ConntrackTable;
use crate::netfilter::nftables::Nftables;
use crate::netlink::link::Links;
use crate::netlink::watch::Watch;
use crate::network::underlay::Underlay;
use crate::network::{Host, Network};
use crate::record::{BoundPort, IngressRecord, RecordStore};
use crate::rules::sandbox::QueryRedirect;
use crate::tunnel::{Launcher, LocalEndpoint, Tunnel};

impl NodeNet {
    /// Opens the data plane. Namespaces, links and published ports left by a previous daemon are
    /// restored without interruption. To verify and repair them, call [`NodeNet::apply`] for each
    /// network and then [`NodeNet::create_sandbox`] for each container.
    pub async fn open(config: NetConfig) -> Result<Self> {
        let address = config.data_path_address;
        let host_ns = match &config.host_netns {
            Some(path) => NetNs::open(path)?,
            None => NetNs::current()?,
        };
        let links = Links::open(&host_ns).await?;

        let records =
            RecordStore::open(&config.run_dir, &config.state_dir, &config.host_state_dir).await?;
        let mut ingress_ports = Vec::new();
        let mut ingress_claims = BTreeMap::new();
        let (ingress, interruption) = match records.load_ingress().await? {
            Some(ingress) => (ingress, Interruption::DaemonRestart),
            None => (records.load_ingress_of_last_boot().await, Interruption::Reboot),
        };
        for IngressRecord { port, earlier } in ingress {
            let mut claim = IngressClaim::restore(port.claim(), earlier, interruption);
            claim.set_handover(port.handover);
            ingress_claims.insert(port.claim(), claim);
            ingress_ports.push(port);
        }

        // The first host rules must include the input rules, or a restart would open every port.
        let zone_marker = records.firewall_zone_marker();
        let mut firewall =
            HostFirewall::open(&host_ns, config.manage_firewall, zone_marker).await?;
        let has_firewall = match firewall.refresh().await {
            Ok(()) => !firewall.input_rules().is_empty(),
            Err(error) => {
                tracing::warn!(%error, "failed to read the host firewall");
                true
            }
        };

        // An upgrade must not take the outbound connections from what is running.
        let is_upgrade =
            config.earlier_workload.is_some() && records.load_kept_ports().await.is_none();
        let keeps_outbound = is_upgrade && firewall.denies_outbound();
        if keeps_outbound {
            records.keep_outbound().await?;
        }
        firewall.keeps_outbound = keeps_outbound || records.keeps_outbound().await;

        let state = State {
            networks: restore_networks(&records).await?,
            sandboxes: restore_sandboxes(&records, &host_ns).await?,
            deleting: BTreeMap::new(),
            reserved_ids: Vec::new(),
            ingress_ports,
            ingress_claims,
            host_port_handovers: None,
            occupied_relays: BTreeSet::new(),
            peer_addresses: records.load_nodes().await?,
            peer_claims: records.load_peer_claims().await.into_iter().collect(),
            policy: PolicyState::restore(&records, config.is_cluster_member).await?,
            input_rules: Arc::clone(firewall.input_rules()),
            kept_ports: BTreeSet::new(),
            forwarding: Forwarding::new(records.load_forwarding().await?, config.manage_firewall),
            fast_path: FastPath::new(config.fast_path),
            conntrack: ConntrackTable::open(&host_ns).await?,
            nftables: Nftables::open(&host_ns).await?,
            committed_rules: None,
            watch: Watch::default(),
            host_routes: Default::default(),
            is_host_alias_enabled: false,
        };

        let restored_vnis = state
            .networks
            .values()
            .filter(|network| network.record.encrypted)
            .map(|network| network.record.vni)
            .collect();
        let launcher =
            Launcher { command: config.tunnel_command, dir: records.tunnel_dir(), host_ns };
        let tunnel = Tunnel::new(launcher, records.load_keyring().await?, restored_vnis);

        let underlay = Underlay::open(&links, address).await?;
        let endpoint = LocalEndpoint { address, vxlan_port: config.vxlan_port };
        let redirect = if config.fast_path { QueryRedirect::Program } else { QueryRedirect::Nat };
        let inner = Inner {
            host: Host::new(links, endpoint),
            records,
            underlay,
            tunnel,
            state: Mutex::new(state),
            firewall: Mutex::new(firewall),
            deletion_tasks: TaskTracker::new(),
            deletion_slots: Semaphore::new(MAX_CONCURRENT_DELETIONS),
            namespaces: NamespaceFactory::new(redirect),
            resolver_sockets: parking_lot::Mutex::default(),
            socket_holders: SocketHolders::default(),
            port_owners_changed: Notify::new(),
            relays: watch::Sender::default(),
            egress_denied: parking_lot::Mutex::default(),
        };

        let node = Self { inner: Arc::new(inner) };
        let mut state = node.inner.state.lock().await;
        node.publish_egress_denied(&state);
        node.restore_kept_ports(&mut state, config.earlier_workload, has_firewall).await?;
        node.set_host_rules(&mut state, &mut Changes::default()).await?;
        drop(state);
        Ok(node)
    }
}

async fn restore_networks(records: &RecordStore) -> Result<BTreeMap<String, Network>> {
    let mut networks = BTreeMap::new();
    for record in records.load_networks().await? {
        let pin = records.network_pin(&record.id);
        let id = record.id.clone();
        if netns::is_pinned(&pin) {
            networks.insert(id, Network::open(record, &pin).await?);
        } else {
            // The namespace no longer exists, for example after a reboot.
            records.delete_network(&id).await?;
        }
    }

    for id in records.network_pins().await? {
        if !networks.contains_key(&id) {
            netns::delete(&records.network_pin(&id))?;
        }
    }
    Ok(networks)
}

/// Reserves a sandbox's host ports again. While the daemon was down, another process may have bound
/// one of them. That failure is only logged, because the rules forward the port's traffic to the
/// container with or without a reservation.
fn restore_reservations(id: &str, ports: &[BoundPort]) -> Vec<Reservation> {
    let mut reservations = Vec::new();
    let mut failures = Vec::new();
    // The relay of an IPv6 port has kept its socket.
    for bound in ports.iter().filter(|bound| !bound.port.claim().is_ipv6()) {
        match reserve_bound(bound) {
            Ok(reservation) => reservations.push(reservation),
            Err(error) => failures.push(error),
        }
    }

    if let Some(error) = failures.first() {
        let count = failures.len();
        tracing::warn!(sandbox = id, count, %error, "failed to restore published port reservation");
    }
    reservations
}

async fn restore_sandboxes(
    records: &RecordStore,
    host: &NetNs,
) -> Result<BTreeMap<String, SandboxState>> {
    let mut sandboxes = BTreeMap::new();
    for record in records.load_sandboxes().await? {
        let id = record.id.clone();
        if !netns::is_pinned(&records.sandbox_pin(&id)) {
            records.delete_sandbox(&id).await?;
            continue;
        }

        let reservations = if record.ports.is_empty() || record.handover.is_some() {
            Vec::new()
        } else {
            let sandbox_id = id.clone();
            let ports = record.ports.clone();
            host.run(move || restore_reservations(&sandbox_id, &ports)).await?
        };
        let ns = Some(NetNs::open(&records.sandbox_pin(&id))?);
        sandboxes.insert(id, SandboxState { ns, reservations, ..SandboxState::new(record) });
    }

    for id in records.sandbox_pins().await? {
        if !sandboxes.contains_key(&id) {
            netns::delete(&records.sandbox_pin(&id))?;
        }
    }
    Ok(sandboxes)
}
