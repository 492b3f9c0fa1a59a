//! State that survives a daemon crash: one small file per network and sandbox, stored in the run
//! directory next to the namespace pins. A reboot removes the records together with the resources
//! that they describe. Only the *durable* records, which describe no kernel resource, are stored in
//! the state directory.
//!
//! Methods named `save_*` fail if the file cannot be written, and are used before a resource is
//! created. Methods named `update_*` succeed regardless, and the write is retried later.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::Ipv4Net;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swarm_network_policy::Policy;
use swarm_wireguard::keyring::Keyring;
use tokio::fs;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use crate::error::{Context, NetError, Result};
use crate::id_layout::IdLayout;
use crate::kernel::sysctl::Family;
use crate::kernel::user_namespace::NewUserns;
use crate::link_options::{Egress, InterfaceName, UplinkOptions};
use crate::naming;
use crate::node::KeptPort;
use crate::node::PeerClaim;
use crate::policy::table::{Member, NodeServices, Policies};
use crate::port_owner::{PortHandover, PortOwner};
use crate::table::{Attachment, HostPort, IngressPort, Ipv6Subnet, NetworkTable};
use crate::uplink::Slot;

const NETWORK_KIND: &str = "network";
const SANDBOX_KIND: &str = "sandbox";
const INGRESS_KIND: &str = "ingress";
const TUNNEL_KIND: &str = "tunnel";
const NODES_KIND: &str = "nodes";
const HOST_KIND: &str = "host";

/// Durable copy of the ports of the routing mesh.
const PORTS_FILE: &str = "published-ports.json";
/// Durable record of the peers' addresses that need a confirmation.
const PEER_CLAIMS_FILE: &str = "peer-addresses.json";
/// Durable record of the ports that the host's input rules do not apply to.
pub(crate) const KEPT_PORTS_FILE: &str = "kept-ports.json";
const KEPT_OUTBOUND_FILE: &str = "kept-outbound";

/// Persistent state of a network on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NetworkRecord {
    pub id: String,
    pub name: String,
    pub vni: u32,
    pub subnet: Ipv4Net,
    pub extra_subnets: Vec<Ipv4Net>,
    pub ipv6: Option<Ipv6Subnet>,
    pub gateway: Ipv4Addr,
    pub node_address: Ipv4Addr,
    pub mtu: u32,
    /// MTU of the host's path to external networks, if it limits the container interfaces.
    #[serde(default)]
    pub egress_mtu: Option<u32>,
    pub internal: bool,
    /// Whether the host has routes to the network's containers.
    pub reachable: bool,
    /// Whether the uplink has the [host alias](crate::host_alias).
    #[serde(default)]
    pub has_host_alias: bool,
    pub ingress: bool,
    pub encrypted: bool,
    /// Uplink slot number.
    pub slot: Slot,
    #[serde(default)]
    pub uplink: UplinkOptions,
}

/// Persistent state of a container's network namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    pub id: String,
    /// Attachment of each link (`eth0`, `eth1`, …), or `None` if that link was disconnected.
    pub links: Vec<Option<Attachment>>,
    /// Interface names by position. A link without an entry is named after its position.
    pub names: BTreeMap<usize, String>,
    pub ports: Vec<BoundPort>,
    /// The handover that is in force for `ports`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<PortHandover>,
    /// First host ID of the range that is reserved for the container's user namespace, if it has
    /// one. The host user with this ID owns the namespace.
    pub ids: Option<u32>,
    /// Layout of the user namespace. Set together with `ids`.
    pub id_layout: Option<IdLayout>,
    /// The service of a task. `None` for a standalone container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
    /// See [`crate::SandboxConfig::confined`].
    #[serde(default)]
    pub confined: bool,
}

impl SandboxRecord {
    /// Returns the parameters of the container's user namespace, if it has one.
    pub fn userns(&self) -> Option<NewUserns> {
        let owner = self.ids?;
        let mappings = self.id_layout.as_ref()?.mappings();
        Some(NewUserns { owner, mappings })
    }

    /// Returns the attachments in the order they were added.
    pub fn attachments(&self) -> impl Iterator<Item = &Attachment> + Clone {
        self.links.iter().flatten()
    }

    pub fn is_attached_to(&self, network: &str) -> bool {
        self.attachments().any(|attachment| attachment.network_id == network)
    }

    /// Returns the interface name of the link at `position`.
    pub fn interface_name(&self, position: usize) -> String {
        self.names.get(&position).cloned().unwrap_or_else(|| naming::eth(position))
    }

    /// Adds an attachment at the next position. A generated interface name avoids the names in
    /// `reserved`. Fails if the requested name is in use.
    pub fn attach(&mut self, attachment: Attachment, reserved: &[String]) -> Result<()> {
        // New links are appended so that the default route does not change.
        let position = self.links.len();
        let mut used = BTreeSet::from(["lo".to_owned()]);
        for (index, link) in self.links.iter().enumerate() {
            if link.is_some() {
                used.insert(self.interface_name(index));
            }
        }

        let is_free = |name: &String| !used.contains(name) && !reserved.contains(name);
        let name = match &attachment.interface.name {
            InterfaceName::Default => generate_name(naming::ETH_PREFIX, position, is_free),
            InterfaceName::Prefix(prefix) => {
                let preferred_number = 0;
                generate_name(prefix, preferred_number, is_free)
            }
            InterfaceName::Exact(name) if used.contains(name) => {
                let message = format!("error renaming interface to {name}: file exists");
                return Err(NetError::Invalid(message));
            }
            InterfaceName::Exact(name) => name.clone(),
        };

        self.links.push(Some(attachment));
        self.names.insert(position, name);
        Ok(())
    }

    /// Removes an attachment. The remaining links keep their positions.
    pub fn detach(&mut self, attachment: &Attachment) {
        for link in &mut self.links {
            if link.as_ref() == Some(attachment) {
                *link = None;
            }
        }

        // Trailing positions become available again.
        while self.links.last().is_some_and(Option::is_none) {
            self.links.pop();
        }
    }
}

/// Returns `prefix` followed by the `preferred` number if that name is free. Otherwise uses the
/// lowest number that yields a free name.
fn generate_name(prefix: &str, preferred: usize, is_free: impl Fn(&String) -> bool) -> String {
    let numbers = std::iter::once(preferred).chain(0..);
    numbers.map(|number| format!("{prefix}{number}")).find(is_free).unwrap_or_default()
}

/// Mapping from a host port to a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BoundPort {
    /// The requested port, with the assigned port number filled in.
    pub port: HostPort,
    /// ID of the network that carries the traffic.
    pub network_id: String,
    /// The container's address in that network.
    pub address: Ipv4Addr,
    /// Corresponding port on the network-side end of the uplink.
    pub inner: u16,
    /// Host address that stands for the requested address, if that is the gateway of a node-local
    /// network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_alias: Option<Ipv4Addr>,
}

/// A port of the routing mesh, and the owners that claimed it first.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IngressRecord {
    pub port: IngressPort,
    pub earlier: Vec<PortOwner>,
}

/// Store for records and namespace pins.
#[derive(Clone)]
pub(crate) struct RecordStore {
    dir: PathBuf,
    /// Directory of the durable records.
    state_dir: PathBuf,
    /// Directory of the durable records that do not belong to a cluster.
    host_state_dir: PathBuf,
    /// Contents of files that could not be written yet.
    pending_writes: Arc<Mutex<BTreeMap<PathBuf, Zeroizing<Vec<u8>>>>>,
}

impl fmt::Debug for RecordStore {
    /// Omits pending writes, which may contain keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordStore").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl NetworkRecord {
    /// Returns the MTU of the container interfaces.
    pub fn container_mtu(&self) -> u32 {
        self.egress_mtu.unwrap_or(self.mtu)
    }

    /// Returns whether the containers reach external networks over IPv6, which is always
    /// masqueraded.
    pub fn has_ipv6_egress(&self) -> bool {
        let is_masqueraded = self.uplink.egress != Egress::Routed;
        self.ipv6.is_some() && !self.internal && !self.ingress && is_masqueraded
    }

    pub fn new(table: &NetworkTable, mtu: u32, slot: Slot) -> Self {
        Self {
            id: table.id.clone(),
            name: table.name.clone(),
            vni: table.vni,
            subnet: table.subnet,
            extra_subnets: table.extra_subnets.clone(),
            ipv6: table.ipv6,
            gateway: table.gateway,
            node_address: table.node_address,
            mtu,
            egress_mtu: None,
            internal: table.internal,
            reachable: table.host_reachable,
            has_host_alias: false,
            ingress: table.ingress,
            encrypted: table.encrypted,
            slot,
            uplink: table.uplink.clone(),
        }
    }

    /// Returns all IPv4 subnets.
    pub fn subnets(&self) -> impl Iterator<Item = Ipv4Net> {
        std::iter::once(self.subnet).chain(self.extra_subnets.iter().copied())
    }
}

impl RecordStore {
    pub async fn open(run_dir: &Path, state_dir: &Path, host_state_dir: &Path) -> Result<Self> {
        let dir = run_dir.join("net");
        for part in [NETWORK_KIND, SANDBOX_KIND, "state"] {
            let dir = dir.join(part);
            fs::create_dir_all(&dir).await.context(|| format!("create {}", dir.display()))?;
        }
        Ok(Self {
            dir,
            state_dir: state_dir.to_owned(),
            host_state_dir: host_state_dir.to_owned(),
            pending_writes: Arc::default(),
        })
    }

    pub fn network_pin(&self, id: &str) -> PathBuf {
        self.dir.join(NETWORK_KIND).join(id)
    }

    pub fn sandbox_pin(&self, id: &str) -> PathBuf {
        self.dir.join(SANDBOX_KIND).join(id)
    }

    /// Returns the directory that contains the `swarmd-wireguard` control socket.
    pub fn tunnel_dir(&self) -> PathBuf {
        self.dir.join(TUNNEL_KIND)
    }

    /// Returns the path of the file that records that the uplinks were added to a firewalld zone.
    pub fn firewall_zone_marker(&self) -> PathBuf {
        self.dir.join("firewalld-zone")
    }

    /// Returns the IDs of all networks with a pinned namespace, whether or not they have a record.
    pub async fn network_pins(&self) -> Result<Vec<String>> {
        list_file_names(&self.dir.join(NETWORK_KIND)).await
    }

    /// Returns the IDs of all sandboxes with a pinned namespace, whether or not they have a record.
    pub async fn sandbox_pins(&self) -> Result<Vec<String>> {
        list_file_names(&self.dir.join(SANDBOX_KIND)).await
    }

    pub async fn load_networks(&self) -> Result<Vec<NetworkRecord>> {
        self.load_all(NETWORK_KIND).await
    }

    pub async fn load_sandboxes(&self) -> Result<Vec<SandboxRecord>> {
        self.load_all(SANDBOX_KIND).await
    }

    /// Loads the ports of the routing mesh. Returns `None` if they have not changed since the host
    /// booted.
    pub async fn load_ingress(&self) -> Result<Option<Vec<IngressRecord>>> {
        load(&self.record_path(INGRESS_KIND, "claims")).await
    }

    /// Loads the ports of the routing mesh as they were before the host rebooted.
    pub async fn load_ingress_of_last_boot(&self) -> Vec<IngressRecord> {
        self.load_durable(PORTS_FILE).await
    }

    /// Loads a durable record. A damaged one counts as empty, because no reboot would remove it and
    /// the node would never have a network again.
    async fn load_durable<T: DeserializeOwned>(&self, name: &str) -> Vec<T> {
        match load(&self.state_dir.join(name)).await {
            Ok(entries) => entries.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(%error, "ignoring damaged network record");
                Vec::new()
            }
        }
    }

    async fn update_durable<T: Serialize + Sync>(&self, name: &str, entries: &[T]) -> Result<()> {
        let path = self.state_dir.join(name);
        if entries.is_empty() {
            return self.delete_record(path).await;
        }
        self.update(path, &entries).await
    }

    /// Loads the ports that the host's input rules do not apply to. Returns `None` if they have
    /// never been recorded. A damaged record counts as empty.
    pub async fn load_kept_ports(&self) -> Option<BTreeSet<KeptPort>> {
        load(&self.host_state_dir.join(KEPT_PORTS_FILE)).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring damaged network record");
            Some(BTreeSet::new())
        })
    }

    pub async fn update_kept_ports(&self, ports: &BTreeSet<KeptPort>) -> Result<()> {
        self.update(self.host_state_dir.join(KEPT_PORTS_FILE), ports).await
    }

    /// Returns whether containers may connect outward although the firewall denies that by default.
    pub async fn keeps_outbound(&self) -> bool {
        fs::try_exists(self.host_state_dir.join(KEPT_OUTBOUND_FILE)).await.unwrap_or(false)
    }

    pub async fn keep_outbound(&self) -> Result<()> {
        self.update(self.host_state_dir.join(KEPT_OUTBOUND_FILE), &true).await
    }

    /// Loads the data-path addresses of the other nodes.
    pub async fn load_nodes(&self) -> Result<Option<BTreeSet<Ipv4Addr>>> {
        load(&self.record_path(NODES_KIND, "addresses")).await
    }

    pub async fn update_nodes(&self, nodes: &BTreeSet<Ipv4Addr>) -> Result<()> {
        self.update(self.record_path(NODES_KIND, "addresses"), nodes).await
    }

    pub async fn delete_nodes(&self) -> Result<()> {
        self.delete_record(self.record_path(NODES_KIND, "addresses")).await
    }

    /// Loads the claims of peers, each with whether it is confirmed.
    pub async fn load_peer_claims(&self) -> Vec<(PeerClaim, bool)> {
        self.load_durable(PEER_CLAIMS_FILE).await
    }

    pub async fn update_peer_claims(&self, claims: &[(PeerClaim, bool)]) -> Result<()> {
        self.update_durable(PEER_CLAIMS_FILE, claims).await
    }

    /// Loads the families for which a daemon has enabled forwarding.
    pub async fn load_forwarding(&self) -> Result<BTreeSet<Family>> {
        Ok(load(&self.record_path(HOST_KIND, "forwarding")).await?.unwrap_or_default())
    }

    pub async fn update_forwarding(&self, enabled: &BTreeSet<Family>) -> Result<()> {
        let path = self.record_path(HOST_KIND, "forwarding");
        if enabled.is_empty() {
            return self.delete_record(path).await;
        }
        self.update(path, enabled).await
    }

    /// Loads the network policies by service ID, and the limits of confined sandboxes.
    pub async fn load_policies(&self) -> Result<(BTreeMap<String, Policy>, Option<NodeServices>)> {
        Ok(load(&self.record_path(HOST_KIND, "policies")).await?.unwrap_or_default())
    }

    pub async fn update_policies(
        &self,
        policies: &Policies,
        nodes: Option<&NodeServices>,
    ) -> Result<()> {
        let path = self.record_path(HOST_KIND, "policies");
        if policies.is_empty() && nodes.is_none() {
            return self.delete_record(path).await;
        }

        let policies: BTreeMap<&String, &Policy> =
            policies.iter().map(|(id, policy)| (id, policy.as_ref())).collect();
        self.update(path, &(policies, nodes)).await
    }

    /// Loads the ports on which the HTTP proxy listens.
    pub async fn load_proxy_ports(&self) -> Result<BTreeSet<u16>> {
        Ok(load(&self.record_path(HOST_KIND, "proxy-ports")).await?.unwrap_or_default())
    }

    pub async fn update_proxy_ports(&self, ports: &BTreeSet<u16>) -> Result<()> {
        let path = self.record_path(HOST_KIND, "proxy-ports");
        if ports.is_empty() {
            return self.delete_record(path).await;
        }
        self.update(path, ports).await
    }

    /// Loads this node's keys for encrypted networks.
    pub async fn load_keyring(&self) -> Result<Keyring> {
        Ok(load(&self.record_path(TUNNEL_KIND, "keys")).await?.unwrap_or_default())
    }

    pub async fn update_keyring(&self, ring: &Keyring) -> Result<()> {
        self.update(self.record_path(TUNNEL_KIND, "keys"), ring).await
    }

    pub async fn save_network(&self, record: &NetworkRecord) -> Result<()> {
        self.save(&self.record_path(NETWORK_KIND, &record.id), record).await
    }

    /// Updates the record of an existing network.
    pub async fn update_network(&self, record: &NetworkRecord) -> Result<()> {
        self.update(self.record_path(NETWORK_KIND, &record.id), record).await
    }

    pub async fn save_sandbox(&self, record: &SandboxRecord) -> Result<()> {
        self.save(&self.record_path(SANDBOX_KIND, &record.id), record).await
    }

    pub async fn update_ingress(&self, ports: &[IngressRecord]) -> Result<()> {
        self.update(self.record_path(INGRESS_KIND, "claims"), &ports).await?;
        self.update_durable(PORTS_FILE, ports).await
    }

    pub async fn delete_network(&self, id: &str) -> Result<()> {
        self.delete_record(self.record_path(NETWORK_KIND, id)).await
    }

    pub async fn delete_keyring(&self) -> Result<()> {
        self.delete_record(self.record_path(TUNNEL_KIND, "keys")).await
    }

    /// Deletes a record and cancels any pending write to it.
    async fn delete_record(&self, file: PathBuf) -> Result<()> {
        self.pending_writes.lock().await.remove(&file);
        remove_if_exists(&file).await
    }

    /// Retries pending writes, stopping at the first failure.
    pub async fn write_pending(&self) {
        let mut pending = self.pending_writes.lock().await;
        while let Some((path, bytes)) = pending.first_key_value() {
            if self.write(path, bytes.clone()).await.is_err() {
                return;
            }
            pending.pop_first();
        }
    }

    /// Updates the record of an existing resource. If the write fails, for example on a full disk,
    /// the update still succeeds and [`RecordStore::write_pending`] retries later. Do not use this
    /// for new resources: their record must be written before they are created, or a crash would
    /// orphan them.
    async fn update(&self, path: PathBuf, value: &impl Serialize) -> Result<()> {
        let bytes = encode(&path, value)?;

        let mut pending = self.pending_writes.lock().await;
        pending.remove(&path);
        if let Err(error) = self.write(&path, bytes.clone()).await {
            tracing::warn!(%error, "failed to write network record; will retry");
            pending.insert(path, bytes);
        }
        Ok(())
    }

    pub async fn delete_sandbox(&self, id: &str) -> Result<()> {
        remove_if_exists(&self.record_path(SANDBOX_KIND, id)).await
    }

    async fn save(&self, path: &Path, value: &impl Serialize) -> Result<()> {
        self.write(path, encode(path, value)?).await
    }

    /// Writes a file that only root can read, because some records contain keys.
    async fn write(&self, path: &Path, bytes: Zeroizing<Vec<u8>>) -> Result<()> {
        let file = path.to_owned();
        let is_durable = !path.starts_with(&self.dir);
        let write = move || {
            if is_durable {
                swarm_disk::write_atomic(&file, 0o600, &bytes).map(drop)
            } else {
                swarm_disk::write_atomic_nosync(&file, 0o600, &bytes)
            }
        };
        spawn_blocking(write).await?.context(|| format!("write {}", path.display()))
    }

    fn record_path(&self, kind: &str, id: &str) -> PathBuf {
        self.dir.join("state").join(format!("{kind}-{id}.json"))
    }

    async fn load_all<T: DeserializeOwned>(&self, kind: &str) -> Result<Vec<T>> {
        let dir = self.dir.join("state");
        let prefix = format!("{kind}-");

        let mut records = Vec::new();
        for name in list_file_names(&dir).await? {
            if name.starts_with(&prefix) && name.ends_with(".json") {
                records.extend(load(&dir.join(name)).await?);
            }
        }
        Ok(records)
    }
}

async fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match fs::read(path).await {
        Ok(bytes) => {
            let parsed = serde_json::from_slice(&bytes).map_err(io::Error::from);
            parsed.map(Some).context(|| format!("read {}", path.display()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NetError::kernel(format!("read {}", path.display()), error)),
    }
}

fn encode(path: &Path, value: &impl Serialize) -> Result<Zeroizing<Vec<u8>>> {
    let bytes = serde_json::to_vec(value).map_err(io::Error::from);
    bytes.map(Zeroizing::new).context(|| format!("write {}", path.display()))
}

async fn remove_if_exists(path: &Path) -> Result<()> {
    match fs::remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(NetError::kernel(format!("remove {}", path.display()), error))
        }
        _ => Ok(()),
    }
}

async fn list_file_names(dir: &Path) -> Result<Vec<String>> {
    let operation = || format!("list {}", dir.display());
    let mut entries = fs::read_dir(dir).await.context(operation)?;
    let mut names = Vec::new();
    while let Some(entry) = entries.next_entry().await.context(operation)? {
        names.extend(entry.file_name().into_string());
    }
    Ok(names)
}
