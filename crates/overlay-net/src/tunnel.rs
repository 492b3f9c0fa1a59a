//! Supervises `swarmd-wireguard` and configures it with the peers and this node's encrypted
//! networks. Either process can outlive the other, so the tunnel's state is reconciled every time a
//! network is applied.
//!
//! The managers periodically issue a new cluster secret, numbered by its *epoch*. A node then
//! generates a key for that epoch, and keeps its older keys while peers may still use them.

mod plan;
mod process;
mod route_checks;

use std::ffi::OsString;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use swarm_supervisor::{Instance, Supervisor, ipc};
use swarm_wireguard::key::KEY_LEN;
pub use swarm_wireguard::keyring::NodeKey as TunnelKey;
use swarm_wireguard::keyring::{Epochs, Keyring, KeyringEntry, Secret};
use swarm_wireguard::protocol::{Paths, Request, SOCKET_NAME, Status};
use tokio::sync::Notify;

use self::process::Process;
pub(crate) use self::route_checks::RouteChecks;
use crate::error::Result;
use crate::kernel::netns::NetNs;
use crate::record::RecordStore;
use crate::table::NetworkTable;

/// Cluster-wide configuration for encrypted networks.
#[derive(Clone, Debug, Default)]
pub struct Mesh {
    /// Shared cluster secrets, one per epoch.
    pub secrets: Vec<Secret>,
    /// The other nodes, starting with the best relays.
    pub peers: Vec<MeshPeer>,
}

/// A peer in the WireGuard mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshPeer {
    /// Node ID.
    pub id: String,
    /// Addresses at which the node may be reachable, best first. The first is its local address.
    pub endpoints: Vec<IpAddr>,
    /// Public keys.
    pub keys: Vec<TunnelKey>,
}

/// Returns the UDP port for encrypted networks. It is the VXLAN port plus one, so a single setting
/// covers both.
pub fn encrypted_port(vxlan_port: u16) -> u16 {
    vxlan_port.saturating_add(1)
}

/// Launch configuration of the tunnel process.
#[derive(Debug)]
pub(crate) struct Launcher {
    /// Binary and arguments.
    pub command: Vec<OsString>,
    /// Directory that contains the control socket.
    pub dir: PathBuf,
    /// Network namespace to run the process in.
    pub host_ns: NetNs,
}

/// Manages this node's encrypted networks.
#[derive(Debug)]
pub(crate) struct Tunnel {
    keyring: tokio::sync::Mutex<Keyring>,
    // Only locked on threads that are allowed to block.
    process: Arc<Mutex<Process>>,
    exited: Arc<Notify>,
    socket_path: PathBuf,
    /// Notified after every reconciliation, which may have started the process.
    reconciled: Notify,
}

/// Makes the tunnel process keep files open, until `HOLD_TIME` after this value is dropped.
#[derive(Debug)]
pub(crate) struct Hold(UnixStream);

impl Hold {
    /// Returns whether the files are still held. They are not after the process was replaced.
    pub fn is_active(&self) -> bool {
        (&self.0).read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }
}

/// This node's local address, and the port on which it receives unencrypted overlay traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalEndpoint {
    pub address: IpAddr,
    pub vxlan_port: u16,
}

impl LocalEndpoint {
    /// Returns the address for unencrypted networks, which is unspecified on an IPv6 underlay.
    pub fn ipv4(self) -> Ipv4Addr {
        match self.address {
            IpAddr::V4(address) => address,
            IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        }
    }
}

impl Tunnel {
    /// Creates the tunnel supervisor. `keyring` and `restored_vnis` are the keys and encrypted
    /// network VNIs left by a previous daemon.
    pub fn new(launcher: Launcher, keyring: Keyring, restored_vnis: Vec<u32>) -> Self {
        let Launcher { command, dir, host_ns } = launcher;

        let exited = Arc::new(Notify::new());
        let notify = exited.clone();
        let spawn_ns = host_ns.clone();
        let supervisor = Supervisor::new(command)
            .with_spawn(move |mut command| {
                spawn_ns.run_blocking(move || command.spawn()).map_err(io::Error::other)?
            })
            .on_exit(move || notify.notify_one());

        let socket_path = dir.join(SOCKET_NAME);
        let instance = Instance::new(supervisor, socket_path.clone());
        let process = Arc::new(Mutex::new(Process::new(instance, host_ns, restored_vnis)));
        let keyring = tokio::sync::Mutex::new(keyring);
        Self { keyring, process, exited, socket_path, reconciled: Notify::new() }
    }

    /// Generates a new key if there is a new secret and sends the peers to the tunnel process.
    /// Returns the keys to distribute to the other nodes.
    pub async fn set_mesh(
        &self,
        local: LocalEndpoint,
        mesh: &Mesh,
        records: &RecordStore,
    ) -> Result<Vec<TunnelKey>> {
        let mut keyring = self.keyring.lock().await;
        if let Some(newest) = mesh.secrets.iter().map(|secret| secret.epoch).max() {
            // A peer's epoch is that of its newest key. The lowest of these is the slowest node's.
            let peer_epochs =
                mesh.peers.iter().filter_map(|peer| peer.keys.iter().map(|key| key.epoch).max());
            let epochs = Epochs { newest, slowest_node: peer_epochs.min().unwrap_or(newest) };
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
            if keyring.rotate(epochs, now, rand::random::<[u8; KEY_LEN]>) {
                records.update_keyring(&keyring).await?;
            }

            let desired = plan::desired_mesh(local, mesh, &keyring, now);
            self.with_process(move |process| process.set_mesh(desired)).await?;
        }

        Ok(keyring.keys.iter().map(KeyringEntry::node_key).collect())
    }

    /// Deletes this node's keys. New keys are generated when the next secret is received.
    pub async fn delete_keys(&self, records: &RecordStore) -> Result<()> {
        let mut keyring = self.keyring.lock().await;
        *keyring = Keyring::default();
        records.delete_keyring().await
    }

    /// Changes this node's address, which makes the process contact its peers.
    pub async fn set_address(&self, address: IpAddr) -> Result<()> {
        self.with_process(move |process| process.set_address(address)).await
    }

    pub async fn check_relays(&self) -> Result<()> {
        self.with_process(Process::check_relays).await
    }

    /// Returns the paths once they differ from `known`. Without a process, all paths are direct.
    pub async fn wait_for_paths(&self, known: &Paths) -> Paths {
        loop {
            match self.request_paths(known).await {
                Ok(paths) if paths == *known => {}
                Ok(paths) => return paths,
                Err(_) if *known != Paths::default() => return Paths::default(),
                Err(_) => self.reconciled.notified().await,
            }
        }
    }

    /// Uses a separate connection, because the response can take a minute.
    async fn request_paths(&self, known: &Paths) -> io::Result<Paths> {
        let path = self.socket_path.clone();
        let request = Request::WaitForPaths(known.clone());
        let send = move || -> io::Result<UnixStream> {
            let mut stream = UnixStream::connect(path)?;
            ipc::send_message(&mut stream, &request, &[])?;
            stream.set_nonblocking(true)?;
            Ok(stream)
        };
        let stream = tokio::task::spawn_blocking(send).await??;

        // A blocking thread that waited for the response would delay the daemon's exit.
        let stream = tokio::net::UnixStream::from_std(stream)?;
        stream.readable().await?;

        let mut stream = stream.into_std()?;
        stream.set_nonblocking(false)?;
        let receive = move || ipc::receive_message::<Status>(&mut stream);
        let (status, _) = tokio::task::spawn_blocking(receive).await??;
        Ok(status.paths)
    }

    pub fn route_checks(&self) -> RouteChecks {
        RouteChecks::new(self.socket_path.clone())
    }

    /// Passes `files` to the tunnel process, so that they outlive the daemon.
    pub async fn hold(&self, files: Vec<OwnedFd>) -> io::Result<Hold> {
        let path = self.socket_path.clone();
        let send = move || {
            let (ours, theirs) = UnixStream::pair()?;
            ours.set_nonblocking(true)?;

            let mut attached: Vec<BorrowedFd<'_>> = files.iter().map(AsFd::as_fd).collect();
            attached.push(theirs.as_fd());
            ipc::send_message(&mut UnixStream::connect(path)?, &Request::Hold, &attached)?;
            Ok(Hold(ours))
        };
        tokio::task::spawn_blocking(send).await?
    }

    /// Sends a network and its device to the tunnel process. `device` is the interface index and
    /// its namespace.
    pub async fn set_network(&self, table: &NetworkTable, device: (u32, NetNs)) -> Result<()> {
        if self.keyring.lock().await.keys.is_empty() {
            // Nothing reads the device, so only local traffic flows. The caller must apply the
            // network again once there are keys.
            return Ok(());
        }

        let desired = plan::desired_network(table);
        self.with_process(move |process| process.set_network(desired, device)).await
    }

    /// Removes a network. The process is stopped when the last network is removed.
    pub async fn remove_network(&self, vni: u32) -> Result<()> {
        self.with_process(move |process| process.remove_network(vni)).await
    }

    /// Returns the process status, or `None` if there are no encrypted networks.
    pub async fn status(&self) -> Result<Option<Status>> {
        self.with_process(Process::reconcile).await
    }

    /// Waits until the process exits unexpectedly.
    pub async fn wait_exit(&self) {
        self.exited.notified().await;
    }

    async fn with_process<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Process) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let process = self.process.clone();
        let result = tokio::task::spawn_blocking(move || work(&mut process.lock())).await?;
        self.reconciled.notify_one();
        result
    }
}
