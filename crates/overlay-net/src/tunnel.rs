//! Encrypted networks: makes sure that `swarmd-wireguard` runs, and that it knows the other nodes and this node's networks. That
//! process may outlive this one and the other way round, so whenever a network is applied, what it has is compared with what it
//! should have.

mod connection;
mod plan;
mod process;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use swarm_wireguard::key::LENGTH;
pub use swarm_wireguard::keyring::NodeKey as TunnelKey;
use swarm_wireguard::keyring::{Epochs, Keyring, OwnKey, Secret};
use swarm_wireguard::protocol::Status;
use tokio::sync::Notify;

pub(crate) use self::connection::Launcher;
use self::process::Process;
use crate::error::{Context, NetError, Result};
use crate::kernel::netns::NetNs;
use crate::record::Records;
use crate::table::NetworkTable;

/// What encrypted networks need to know of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Mesh {
    /// The secrets that all nodes share, one for each epoch.
    pub secrets: Vec<Secret>,
    /// The other nodes.
    pub peers: Vec<MeshPeer>,
}

/// Another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshPeer {
    /// Id of the node.
    pub id: String,
    /// Its data-path address.
    pub underlay: Ipv4Addr,
    /// Its keys.
    pub keys: Vec<TunnelKey>,
}

/// The port of encrypted networks. It follows the one of other networks, so that one setting is enough for both.
pub fn mesh_port(vxlan_port: u16) -> u16 {
    vxlan_port.saturating_add(1)
}

/// The encrypted networks of this node.
#[derive(Debug)]
pub(crate) struct Tunnel {
    keyring: tokio::sync::Mutex<Keyring>,
    // Only locked on threads that may block.
    process: Arc<Mutex<Process>>,
    exited: Arc<Notify>,
}

/// The address and port at which this node receives packets of networks that are not encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalEndpoint {
    pub address: Ipv4Addr,
    pub vxlan_port: u16,
}

impl Tunnel {
    /// `ring` has the keys of an earlier daemon, and `adopted` the VNIs of its encrypted networks.
    pub fn new(launcher: Launcher, keyring: Keyring, restored: Vec<u32>) -> Self {
        let exited = launcher.exited.clone();
        let process = Arc::new(Mutex::new(Process::new(launcher, restored)));
        Self { keyring: tokio::sync::Mutex::new(keyring), process, exited }
    }

    /// Makes this node a new key if there is a new secret, and tells the process of the other nodes. Returns the keys that the
    /// other nodes must know.
    pub async fn set_mesh(
        &self,
        local: LocalEndpoint,
        mesh: &Mesh,
        records: &Records,
    ) -> Result<Vec<TunnelKey>> {
        let mut keyring = self.keyring.lock().await;
        if let Some(epoch) = mesh.secrets.iter().map(|secret| secret.epoch).max() {
            let newest = mesh.peers.iter().filter_map(|p| p.keys.iter().map(|key| key.epoch).max());
            let epochs = Epochs { newest: epoch, slowest_node: newest.min().unwrap_or(epoch) };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            if keyring.rotate(epochs, now, rand::random::<[u8; LENGTH]>) {
                records.update_keyring(&keyring).await?;
            }
            let desired = plan::mesh(local, mesh, &keyring, now);
            self.with_process(move |process| process.set_mesh(desired)).await?;
        }
        Ok(keyring.keys.iter().map(OwnKey::node_key).collect())
    }

    /// Forgets this node's keys. The next secret makes new ones.
    pub async fn delete_keys(&self, records: &Records) -> Result<()> {
        let mut keyring = self.keyring.lock().await;
        *keyring = Keyring::default();
        records.delete_keyring().await
    }

    /// Tells the process of a network and of its device, which is given by its index and its namespace.
    pub async fn set_network(&self, table: &NetworkTable, device: (u32, NetNs)) -> Result<()> {
        if self.keyring.lock().await.keys.is_empty() {
            return Err(NetError::SecretUnavailable(table.name.clone()));
        }
        let desired = plan::network(table);
        self.with_process(move |process| process.set_network(desired, device)).await
    }

    /// Removes a network of this node. The process ends with the last one.
    pub async fn remove_network(&self, vni: u32) -> Result<()> {
        self.with_process(move |process| process.remove_network(vni)).await
    }

    /// The status of the process; none if there are no encrypted networks.
    pub async fn status(&self) -> Result<Option<Status>> {
        self.with_process(Process::reconcile).await
    }

    /// Waits until the process has ended, for whatever reason.
    pub async fn wait_exit(&self) {
        self.exited.notified().await;
    }

    async fn with_process<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Process) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let process = self.process.clone();
        let result = tokio::task::spawn_blocking(move || work(&mut process.lock())).await;
        result.map_err(std::io::Error::other).context(|| "talk to swarmd-wireguard".to_owned())?
    }
}
