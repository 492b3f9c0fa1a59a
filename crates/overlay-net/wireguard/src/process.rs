//! State and request handling of the `swarmd-wireguard` process. It runs packet workers, a timer
//! thread, a control socket listener and one thread per control connection. The threads share an
//! immutable configuration that requests replace atomically.

mod backlog;
mod buffer_pool;
mod fair_queue;
mod listen;
mod paths;
mod receive;
mod send;
mod startup;
mod tap;
mod timers;
mod worker;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, Read};
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, Thread};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use self::buffer_pool::BufferPool;
use self::paths::SharedPaths;
pub use self::startup::{Resources, confine};
use self::tap::Tap;
use self::timers::Timers;
use self::worker::Workers;
use crate::counters::DropCounters;
use crate::mesh::route::PREFERRED_RELAYS;
use crate::mesh::{Mesh, Peer};
use crate::network::Network;
use crate::protocol::{self, NetworkStatus, Request, Status};

/// Errors that prevent the process from starting.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// Another instance is already using the directory.
    #[error("another swarmd-wireguard instance is already running in {0}")]
    AlreadyRunning(String),
    /// A system call failed.
    #[error("failed to {operation}: {source}")]
    System {
        /// The operation that failed and its target.
        operation: String,
        source: io::Error,
    },
}

impl ProcessError {
    fn system(operation: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System { operation: operation.into(), source }
    }
}

/// The reason why a daemon request is rejected.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("request is missing the sockets for UDP port {0}")]
    MissingSockets(u16),
    #[error("request is missing the TAP file descriptor")]
    MissingTapFile,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Process state shared by all threads.
pub(crate) struct Process {
    config: ArcSwap<Config>,
    /// TAP devices by VNI.
    taps: ArcSwap<HashMap<u32, Arc<Tap>>>,
    /// The UDP sockets, which share one port. Empty until the mesh is configured.
    sockets: ArcSwap<Vec<Arc<UdpSocket>>>,
    workers: Workers,
    buffers: BufferPool,
    pub drops: DropCounters,
    paths: SharedPaths,
    timer_thread: OnceLock<Thread>,
    /// Most recently allocated tunnel index.
    last_tunnel_index: Mutex<u32>,
    // Serializes configuration changes.
    update_lock: Mutex<()>,
    stopped: AtomicBool,
}

/// Configuration received from the daemon.
#[derive(Default)]
pub(crate) struct Config {
    pub mesh: Arc<Mesh>,
    pub networks: HashMap<u32, Arc<Network>>,
}

/// Serves daemon requests. Blocks until a stop request is received or the control socket is
/// removed.
pub fn run(resources: Resources) -> Result<(), ProcessError> {
    let Resources { control, lock: _lock, cpu_count } = resources;

    let process = Process::new(cpu_count).map_err(ProcessError::system("initialize workers"))?;
    let process = Arc::new(process);
    Workers::start(&process).map_err(ProcessError::system("start workers"))?;

    let timer_process = process.clone();
    spawn_thread("timers", move || timers::run(&timer_process))
        .map_err(ProcessError::system("start timers"))?;

    listen::serve(control, &process).map_err(ProcessError::system("serve the control socket"))
}

pub(crate) fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

/// Serves a [`Request::Hold`].
fn hold(mut files: Vec<OwnedFd>) {
    let Some(socket) = files.pop() else { return };
    // The daemon sends nothing, so this fails when its end is closed.
    let _ = UnixStream::from(socket).read_exact(&mut [0]);
    thread::sleep(protocol::HOLD_TIME);
}

impl Process {
    fn new(cpu_count: usize) -> io::Result<Self> {
        Ok(Self {
            config: ArcSwap::default(),
            taps: ArcSwap::default(),
            sockets: ArcSwap::default(),
            workers: Workers::new(cpu_count)?,
            buffers: BufferPool::default(),
            drops: DropCounters::default(),
            paths: SharedPaths::default(),
            timer_thread: OnceLock::new(),
            // Start at a random index, because peers may still send to the tunnels of a previous
            // process.
            last_tunnel_index: Mutex::new(rand::random()),
            update_lock: Mutex::new(()),
            stopped: AtomicBool::new(false),
        })
    }

    pub fn config(&self) -> arc_swap::Guard<Arc<Config>> {
        self.config.load()
    }

    pub fn tap(&self, vni: u32) -> Option<Arc<Tap>> {
        self.taps.load().get(&vni).cloned()
    }

    /// Returns the socket to send from.
    pub fn socket(&self) -> Option<Arc<UdpSocket>> {
        self.sockets.load().first().cloned()
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Requests a check of the route to a peer, because it is in use.
    fn check_route(&self, peer: &Peer) {
        let is_new = peer.routes().request_check();
        if is_new {
            self.wake_timers();
        }
    }

    /// Like [`Self::check_route`], but only for a peer that has been in contact.
    fn recheck_route(&self, peer: &Peer) {
        peer.routes().recheck();
        self.wake_timers();
    }

    /// Serves a [`Request::CheckRoutes`].
    fn find_doubted(&self, mut nodes: BTreeSet<String>) -> BTreeSet<String> {
        let config = self.config();
        nodes.retain(|node| {
            let Some(peer) = config.mesh.peer(node) else { return true };
            self.check_route(peer);
            peer.routes().doubts_direct_route()
        });
        nodes
    }

    fn wake_timers(&self) {
        if let Some(thread) = self.timer_thread.get() {
            thread.unpark();
        }
    }

    /// Removes a TAP device that was deleted from the kernel.
    fn remove_deleted_tap(&self, tap: &Tap) {
        let _guard = self.update_lock.lock();
        self.workers.remove_tap(tap.vni, &tap.file);

        // The daemon may already have sent a new device for this network, which must stay.
        let current = self.taps.load();
        if current.get(&tap.vni).is_some_and(|existing| std::ptr::eq(&**existing, tap)) {
            let mut taps = HashMap::clone(&current);
            taps.remove(&tap.vni);
            self.taps.store(Arc::new(taps));
        }
    }

    /// Handles a daemon request and the file descriptors that accompanied it.
    pub fn handle(&self, request: Request, files: Vec<OwnedFd>) -> Status {
        if let Request::WaitForPaths(known) = &request {
            return Status { paths: self.paths.wait_for_change(known), ..Status::default() };
        }
        if let Request::CheckRoutes(nodes) = request {
            return Status { doubted: self.find_doubted(nodes), ..Status::default() };
        }

        // A network changes with each of its tasks, and the full status grows with the cluster.
        let vni = if let Request::Network(network) = &request { Some(network.vni) } else { None };
        let error = self.apply(request, files).err().map(|error| error.to_string());
        let status = match vni {
            Some(vni) => self.network_status(|other| other == vni),
            None => self.status(),
        };
        Status { error, ..status }
    }

    fn apply(&self, request: Request, mut files: Vec<OwnedFd>) -> Result<(), RequestError> {
        match request {
            Request::Status | Request::WaitForPaths(_) | Request::CheckRoutes(_) => {}
            Request::CheckRelays => {
                for peer in self.config().mesh.peers().take(PREFERRED_RELAYS) {
                    self.recheck_route(peer);
                }
            }
            Request::Mesh(mesh) => self.set_mesh(&mesh, files)?,
            Request::Network(network) => self.set_network(network),
            Request::RemoveNetwork { vni } => self.remove_network(vni),
            Request::Tap { vni, device } => {
                let file = files.pop().ok_or(RequestError::MissingTapFile)?;
                self.set_tap(vni, device, file)?;
            }
            Request::Hold => spawn_thread("hold", move || hold(files))?,
            Request::Stop => self.stop(),
        }
        Ok(())
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);

        let taps = self.taps.swap(Arc::default());
        for tap in taps.values() {
            self.workers.remove_tap(tap.vni, &tap.file);
        }
        self.workers.remove_sockets(&self.sockets.swap(Arc::default()));
        self.workers.wake_all();
        self.wake_timers();
    }

    fn status(&self) -> Status {
        let config = self.config();
        Status {
            peers: config.mesh.peers().map(|peer| (peer.id.clone(), peer.status())).collect(),
            paths: self.paths.get(),
            dropped: self.drops.read(),
            ..self.network_status(|_| true)
        }
    }

    /// Returns the digests of the mesh and of the networks whose VNI is selected.
    fn network_status(&self, is_selected: impl Fn(u32) -> bool) -> Status {
        let config = self.config();
        let taps = self.taps.load();

        let mut networks: BTreeMap<u32, NetworkStatus> = BTreeMap::new();
        for network in config.networks.values().filter(|network| is_selected(network.vni)) {
            networks.entry(network.vni).or_default().digest = network.digest;
        }
        for tap in taps.values().filter(|tap| is_selected(tap.vni)) {
            networks.entry(tap.vni).or_default().device = tap.ifindex;
        }

        Status {
            version: protocol::VERSION,
            mesh: config.mesh.digest,
            port: self.socket().map(|_| config.mesh.port),
            networks,
            ..Status::default()
        }
    }

    fn set_mesh(
        &self,
        desired: &protocol::Mesh,
        sockets: Vec<OwnedFd>,
    ) -> Result<(), RequestError> {
        let _guard = self.update_lock.lock();
        let config = self.config.load_full();

        let port = desired.port;
        if self.socket().is_none() || config.mesh.port != port {
            if sockets.is_empty() {
                return Err(RequestError::MissingSockets(port));
            }
            let sockets: Vec<_> = sockets.into_iter().map(UdpSocket::from).map(Arc::new).collect();
            self.workers.add_sockets(&sockets)?;
            self.workers.remove_sockets(&self.sockets.swap(Arc::new(sockets)));
        }

        let mut index = self.last_tunnel_index.lock();
        let mesh = config.mesh.reconfigured(desired, || {
            *index = index.wrapping_add(1);
            *index
        });
        drop(index);

        let mesh = Arc::new(mesh);
        let networks = config.networks.clone();
        self.config.store(Arc::new(Config { mesh: mesh.clone(), networks }));

        if mesh.address != config.mesh.address {
            mesh.recheck_routes();
        }
        if let Some(socket) = self.socket() {
            Timers::new(&mesh, &socket).start_handshakes();
        }
        self.wake_timers();
        Ok(())
    }

    fn set_network(&self, network: protocol::Network) {
        let _guard = self.update_lock.lock();
        let config = self.config.load_full();
        let mut networks = config.networks.clone();
        networks.insert(network.vni, Arc::new(Network::new(network)));
        self.config.store(Arc::new(Config { mesh: config.mesh.clone(), networks }));
    }

    fn remove_network(&self, vni: u32) {
        let _guard = self.update_lock.lock();

        let config = self.config.load_full();
        let mut networks = config.networks.clone();
        networks.remove(&vni);
        self.config.store(Arc::new(Config { mesh: config.mesh.clone(), networks }));

        let mut taps = HashMap::clone(&self.taps.load());
        if let Some(tap) = taps.remove(&vni) {
            self.workers.remove_tap(vni, &tap.file);
        }
        self.taps.store(Arc::new(taps));
    }

    fn set_tap(&self, vni: u32, device: u32, file: OwnedFd) -> io::Result<()> {
        let _guard = self.update_lock.lock();
        let tap = Arc::new(Tap::new(vni, device, file)?);
        self.workers.add_tap(vni, &tap.file)?;

        let mut taps = HashMap::clone(&self.taps.load());
        let old = taps.insert(vni, tap);
        self.taps.store(Arc::new(taps));
        if let Some(old) = old {
            self.workers.remove_tap(vni, &old.file);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
