//! Reconciles `swarmd-wireguard` with the desired state by comparing digests and sending the
//! differences. All calls block.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use swarm_supervisor::Instance;
use swarm_wireguard::protocol::{self, Request, Status, VERSION, digest};

use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::kernel::tap;
use crate::naming;

/// Maximum time to keep a process of a different version running while some of its networks have
/// not been applied yet. The replacement only receives applied networks, and some networks may
/// never be applied.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between replacements. The successor has another version too while a package is
/// installed whose daemon has not started yet, and each restart loses all sessions.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(300);
/// Time for which a new process also tries the endpoints of its predecessor.
const HINT_LIFETIME: Duration = Duration::from_secs(30);

/// The tunnel process and its desired state.
#[derive(Debug)]
pub(crate) struct Process {
    instance: Instance<Request>,
    /// The namespace of the process's UDP sockets.
    host_ns: NetNs,
    started_at: Instant,
    /// Desired mesh, or `None` until a manager has sent the peers.
    mesh: Option<DesiredMesh>,
    /// Desired networks by VNI. `None` marks a network left by a previous daemon that has not been
    /// applied yet.
    networks: BTreeMap<u32, Option<Network>>,
    /// Whether the last reconciliation succeeded, with a process of the current version.
    is_synchronized: bool,
    /// When a process was last stopped because of its version.
    replaced_at: Option<Instant>,
    /// The addresses at which the process last had direct sessions, by node ID.
    last_endpoints: BTreeMap<String, SocketAddr>,
    hints: Option<EndpointHints>,
}

/// The endpoints through which a new process finds the peers behind NAT, whose ports the managers do
/// not know. An idle peer would make contact only when its session expires, after minutes.
#[derive(Debug)]
struct EndpointHints {
    endpoints: BTreeMap<String, SocketAddr>,
    created_at: Instant,
}

#[derive(Debug)]
struct DesiredMesh {
    config: protocol::Mesh,
    digest: u64,
}

#[derive(Debug)]
struct Network {
    table: protocol::Network,
    digest: u64,
    /// Interface index of the TAP device.
    tap_index: u32,
    /// The namespace that contains the TAP device.
    ns: NetNs,
}

impl Process {
    /// Creates the reconciler. `restored_vnis` identifies the networks left by a previous daemon.
    pub fn new(instance: Instance<Request>, host_ns: NetNs, restored_vnis: Vec<u32>) -> Self {
        let networks = restored_vnis.into_iter().map(|vni| (vni, None)).collect();
        Self {
            instance,
            host_ns,
            started_at: Instant::now(),
            mesh: None,
            networks,
            is_synchronized: false,
            replaced_at: None,
            last_endpoints: BTreeMap::new(),
            hints: None,
        }
    }

    pub fn set_mesh(&mut self, mesh: protocol::Mesh) -> Result<()> {
        self.mesh = Some(DesiredMesh { digest: digest(&mesh), config: mesh });
        self.reconcile().map(drop)
    }

    pub fn set_address(&mut self, address: IpAddr) -> Result<()> {
        let Some(mesh) = self.mesh.take() else { return Ok(()) };
        self.set_mesh(protocol::Mesh { address, ..mesh.config })
    }

    pub fn check_relays(&mut self) -> Result<()> {
        // A process of another version would not understand the request.
        if self.reconcile()?.is_some_and(|status| status.version == VERSION) {
            request(&mut self.instance, &Request::CheckRelays)?;
        }
        Ok(())
    }

    /// Sets a network. `device` is the interface index and the namespace of its TAP device.
    pub fn set_network(&mut self, table: protocol::Network, device: (u32, NetNs)) -> Result<()> {
        let (tap_index, ns) = device;
        let digest = digest(&table);
        let network = Network { table, digest, tap_index, ns };

        let is_applied = self.try_update(&network);
        self.networks.insert(network.table.vni, Some(network));
        if is_applied { Ok(()) } else { self.reconcile().map(drop) }
    }

    /// Sends only `network`, without requesting the status of all networks and peers. Returns whether
    /// that was sufficient, which it is not for a new device or after a restart of the process.
    fn try_update(&mut self, network: &Network) -> bool {
        if !self.is_synchronized || !self.instance.is_connected() {
            return false;
        }

        // After an error, the reconciliation tries again and reports it.
        let update = Request::Network(network.table.clone());
        let Ok(status) = request(&mut self.instance, &update) else { return false };
        let reported = status.networks.get(&network.table.vni);
        reported.is_some_and(|reported| reported.device == network.tap_index)
    }

    pub fn remove_network(&mut self, vni: u32) -> Result<()> {
        self.networks.remove(&vni);
        self.reconcile().map(drop)
    }

    /// Reconciles the process and returns its status. If there are no networks, stops the process
    /// and returns `None`.
    pub fn reconcile(&mut self) -> Result<Option<Status>> {
        self.is_synchronized = false;
        if self.networks.is_empty() {
            stop(&mut self.instance)?;
            return Ok(None);
        }

        let was_connected = self.instance.is_connected();
        let result = match self.send_differences() {
            // The process has exited since the last request. Retrying starts a new one.
            Err(_) if was_connected && !self.instance.is_connected() => self.send_differences(),
            result => result,
        };

        let status = result?;
        self.is_synchronized = status.version == VERSION;
        Ok(Some(status))
    }

    fn send_differences(&mut self) -> Result<Status> {
        let mut status = self.read_status()?;
        let is_successor = self.replaced_at.is_some_and(|at| at.elapsed() < REPLACEMENT_INTERVAL);
        if status.version != VERSION && !is_successor {
            if !self.can_replace_process() {
                return Ok(status);
            }

            tracing::info!(
                old = status.version,
                new = VERSION,
                "replacing swarmd-wireguard with a different version"
            );
            stop(&mut self.instance)?;
            self.replaced_at = Some(Instant::now());
            status = self.read_status()?;
        }

        if !status.has_mesh() {
            let endpoints = self.last_endpoints.clone();
            self.hints = Some(EndpointHints { endpoints, created_at: Instant::now() });
        }
        self.apply_hints();

        // The process reports only the digest of the mesh that it has.
        let reported_mesh_digest = status.mesh;
        if let Some(mesh) = &self.mesh
            && mesh.digest != reported_mesh_digest
        {
            let port = mesh.config.port;
            let sockets =
                if status.port == Some(port) { Vec::new() } else { self.bind_sockets(port)? };
            let files: Vec<BorrowedFd<'_>> = sockets.iter().map(AsFd::as_fd).collect();

            let update = Request::Mesh(mesh.config.clone());
            status = request_with_files(&mut self.instance, &update, &files)?;
        }

        let reported = status.networks.clone();
        for (&vni, network) in &self.networks {
            let Some(network) = network else { continue };
            let current = reported.get(&vni).cloned().unwrap_or_default();
            if current.digest != network.digest {
                let update = Request::Network(network.table.clone());
                status.networks.extend(request(&mut self.instance, &update)?.networks);
            }

            // The process does not have this TAP device open, for example because it was recreated.
            if current.device != network.tap_index {
                let name = naming::vxlan(vni);
                let operation = format!("open link {name}");
                let opened = network.ns.run_blocking(move || tap::open_or_create(&name))?;
                let file = opened.context(|| operation)?;
                let attach = Request::Tap { vni, device: network.tap_index };
                status = request_with_files(&mut self.instance, &attach, &[file.as_fd()])?;
            }
        }

        for &vni in reported.keys() {
            if !self.networks.contains_key(&vni) {
                status = request(&mut self.instance, &Request::RemoveNetwork { vni })?;
            }
        }
        Ok(status)
    }

    /// Requests the status, and remembers its endpoints. A status in an unknown format, such as that
    /// of a newer process after a rollback, has the version 0.
    fn read_status(&mut self) -> Result<Status> {
        let response = self.instance.client().and_then(|client| client.call(&Request::Status, &[]));
        let status = match response {
            Err(error) if error.kind() == ErrorKind::InvalidData => Status::default(),
            other => other.context(|| "configure encrypted networks".to_owned())?.0,
        };

        if status.has_mesh() {
            self.last_endpoints.retain(|id, _| status.peers.contains_key(id));
            self.last_endpoints.extend(direct_endpoints(&status));
        }
        Ok(status)
    }

    /// Adds the hints to the desired mesh, unless they have expired.
    fn apply_hints(&mut self) {
        self.hints.take_if(|hints| hints.created_at.elapsed() >= HINT_LIFETIME);
        let Some(hints) = &self.hints else { return };
        let Some(mesh) = &mut self.mesh else { return };

        for peer in &mut mesh.config.peers {
            if let Some(endpoint) = hints.endpoints.get(&peer.id)
                && !peer.endpoints.contains(endpoint)
            {
                peer.endpoints.push(*endpoint);
            }
        }
        mesh.digest = digest(&mesh.config);
    }

    /// Binds the UDP sockets for the process, which has no privileges to do so.
    fn bind_sockets(&self, port: u16) -> Result<Vec<UdpSocket>> {
        let bound = self.host_ns.run_blocking(move || swarm_wireguard::bind_sockets(port))?;
        bound.context(|| format!("bind UDP port {port} for encrypted networks"))
    }

    /// Returns whether a new process could take over. After a daemon upgrade, the old process keeps
    /// forwarding until the peers and networks that its replacement needs are known.
    fn can_replace_process(&self) -> bool {
        let all_applied = self.networks.values().all(Option::is_some);
        self.mesh.is_some() && (all_applied || self.started_at.elapsed() >= HANDOVER_TIMEOUT)
    }
}

/// Returns the address of each peer that has a session without a relay.
fn direct_endpoints(status: &Status) -> BTreeMap<String, SocketAddr> {
    let mut endpoints = BTreeMap::new();
    for (id, peer) in &status.peers {
        if peer.keys.is_some()
            && !status.paths.relayed.contains_key(id)
            && !status.paths.unreachable.contains(id)
            && let Ok(endpoint) = peer.endpoint.parse()
        {
            endpoints.insert(id.clone(), endpoint);
        }
    }
    endpoints
}

/// Sends a request, starting the process if necessary. Fails if the process rejects the request or
/// exits before responding.
fn request(instance: &mut Instance<Request>, request: &Request) -> Result<Status> {
    request_with_files(instance, request, &[])
}

/// Like [`request`], and passes `files` to the process.
fn request_with_files(
    instance: &mut Instance<Request>,
    request: &Request,
    files: &[BorrowedFd<'_>],
) -> Result<Status> {
    let response = instance.client().and_then(|client| client.call(request, files));
    let (status, _) = response.context(|| "configure encrypted networks".to_owned())?;
    Ok(status)
}

fn stop(instance: &mut Instance<Request>) -> Result<()> {
    instance.stop().context(|| "stop encrypted networking".to_owned())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::Ipv4Addr;
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use swarm_supervisor::Supervisor;

    use super::*;

    const PORT: u16 = 4790;

    /// Starts a fake process that answers each request with `response`. The returned flag is set when
    /// it receives a stop request.
    fn spawn_fake(dir: &Path, response: Vec<u8>) -> Arc<AtomicBool> {
        let path = dir.join(protocol::SOCKET_NAME);
        let listener = UnixListener::bind(&path).unwrap();
        let stopped = Arc::<AtomicBool>::default();
        let stop_flag = stopped.clone();
        let serve_connection = move |mut stream: UnixStream| {
            let mut length = [0; 4];
            while stream.read_exact(&mut length).is_ok() {
                let mut request = vec![0; u32::from_be_bytes(length) as usize];
                stream.read_exact(&mut request).unwrap();
                if request == b"\"Stop\"" {
                    std::fs::remove_file(&path).unwrap();
                    stop_flag.store(true, Ordering::SeqCst);
                }
                stream.write_all(&(response.len() as u32).to_be_bytes()).unwrap();
                stream.write_all(&response).unwrap();
                if stop_flag.load(Ordering::SeqCst) {
                    return;
                }
            }
        };
        std::thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                let serve_connection = serve_connection.clone();
                std::thread::spawn(move || serve_connection(stream));
            }
        });
        stopped
    }

    fn old_status() -> Vec<u8> {
        let status = Status { version: VERSION - 1, port: Some(PORT), ..Status::default() };
        serde_json::to_vec(&status).unwrap()
    }

    /// Applies two restored networks, of which only the second may stop the running process.
    fn replace(dir: &Path, response: Vec<u8>) -> Process {
        let stopped = spawn_fake(dir, response);
        let host = NetNs::current().unwrap();
        let instance = Instance::new(Supervisor::new(vec![]), dir.join(protocol::SOCKET_NAME));
        let mut process = Process::new(instance, host.clone(), vec![1, 2]);

        let address = Ipv4Addr::LOCALHOST.into();
        let mesh =
            protocol::Mesh { port: PORT, address, vxlan_port: 4789, keys: vec![], peers: vec![] };
        process.set_mesh(mesh).unwrap();
        process.set_network(network(1), (0, host.clone())).unwrap();
        assert!(!stopped.load(Ordering::SeqCst), "stopped before all networks were applied");

        // Fails because no binary is configured for the replacement.
        process.set_network(network(2), (0, host)).unwrap_err();
        assert!(stopped.load(Ordering::SeqCst));
        process
    }

    fn network(vni: u32) -> protocol::Network {
        protocol::Network { vni, gateways: vec![], transit: false, members: vec![] }
    }

    #[test]
    fn old_version_runs_until_all_networks_are_applied() {
        replace(tempfile::tempdir().unwrap().path(), old_status());
    }

    #[test]
    fn process_with_an_unknown_status_format_is_replaced() {
        replace(tempfile::tempdir().unwrap().path(), br#"{"version":"next"}"#.to_vec());
    }

    #[test]
    fn successor_of_another_version_is_not_restarted() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = replace(dir.path(), old_status());

        let stopped = spawn_fake(dir.path(), old_status());
        process.reconcile().unwrap();
        assert!(!stopped.load(Ordering::SeqCst));
    }
}
