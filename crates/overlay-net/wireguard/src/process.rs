//! State and request handling of the `swarmd-wireguard` process. It runs packet workers, a timer thread, a control
//! socket listener and one thread per control connection. The threads share an immutable configuration that requests
//! replace atomically.

mod listen;
mod receive;
mod tap;
mod timers;
mod worker;

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io;
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;

use self::tap::Tap;
use self::worker::Workers;
use crate::counters::DropCounters;
use crate::mesh::Mesh;
use crate::network::Network;
use crate::protocol::{self, NetworkStatus, Request, Status};
use crate::udp;

/// Lock file, held for the lifetime of the process to ensure a single instance.
const LOCK_FILE: &str = "lock";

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

/// Process state shared by all threads.
pub(crate) struct Process {
    config: ArcSwap<Config>,
    /// TAP devices by VNI.
    taps: ArcSwap<HashMap<u32, Arc<Tap>>>,
    socket: ArcSwapOption<UdpSocket>,
    workers: Workers,
    pub drops: DropCounters,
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

/// Serves daemon requests on the control socket at `socket`. Blocks until a stop request is received.
pub fn run(socket: &Path) -> Result<(), ProcessError> {
    let dir = socket.parent().unwrap_or(socket);
    let system_error = |operation: &str| {
        let operation = format!("{operation} {}", dir.display());
        move |source| ProcessError::System { operation, source }
    };
    std::fs::create_dir_all(dir).map_err(system_error("create"))?;
    let _lock = acquire_lock_file(dir)?;
    let listener = listen::listen(socket).map_err(system_error("listen in"))?;
    let process = Process::new().map_err(system_error("initialize workers for"))?;
    let process = Arc::new(process);
    Workers::start(&process).map_err(system_error("start workers for"))?;
    let timer_process = process.clone();
    spawn_thread("timers", move || timers::run(&timer_process))
        .map_err(system_error("start timers for"))?;
    listen::serve(socket, listener, &process).map_err(system_error("listen in"))?;
    Ok(())
}

fn acquire_lock_file(dir: &Path) -> Result<File, ProcessError> {
    let path = dir.join(LOCK_FILE);
    let result =
        OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path);
    let operation = || format!("lock {}", path.display());
    let file = result.map_err(|source| ProcessError::System { operation: operation(), source })?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(ProcessError::AlreadyRunning(dir.display().to_string()))
        }
        Err(std::fs::TryLockError::Error(source)) => {
            Err(ProcessError::System { operation: operation(), source })
        }
    }
}

pub(crate) fn spawn_thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}

impl Process {
    fn new() -> io::Result<Self> {
        Ok(Self {
            config: ArcSwap::default(),
            taps: ArcSwap::default(),
            socket: ArcSwapOption::empty(),
            workers: Workers::new()?,
            drops: DropCounters::default(),
            // Start at a random index, because peers may still send to the tunnels of a previous process.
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

    pub fn socket(&self) -> Option<Arc<UdpSocket>> {
        self.socket.load_full()
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Removes a TAP device that was deleted from the kernel.
    fn remove_deleted_tap(&self, tap: &Tap) {
        let _guard = self.update_lock.lock();
        self.workers.remove_tap(tap.vni, &tap.file);
        let current = self.taps.load();
        if current.get(&tap.vni).is_some_and(|existing| std::ptr::eq(&**existing, tap)) {
            let mut taps = HashMap::clone(&current);
            taps.remove(&tap.vni);
            self.taps.store(Arc::new(taps));
        }
    }

    /// Handles a daemon request and the file descriptor that accompanied it.
    pub fn handle(&self, request: Request, file: Option<OwnedFd>) -> Status {
        let error = match request {
            Request::Status => None,
            Request::Mesh(mesh) => self.set_mesh(&mesh).err().map(|e| e.to_string()),
            Request::Network(network) => {
                self.set_network(network);
                None
            }
            Request::RemoveNetwork { vni } => {
                self.remove_network(vni);
                None
            }
            Request::Tap { vni, device } => match file {
                Some(file) => self.set_tap((vni, device), file).err().map(|e| e.to_string()),
                None => Some("request is missing the TAP file descriptor".to_owned()),
            },
            Request::Stop => {
                self.stopped.store(true, Ordering::Relaxed);
                let taps = self.taps.swap(Arc::default());
                taps.values().for_each(|tap| self.workers.remove_tap(tap.vni, &tap.file));
                self.socket.store(None);
                None
            }
        };
        Status { error, ..self.status() }
    }

    fn status(&self) -> Status {
        let (config, taps) = (self.config(), self.taps.load());
        let mut networks: BTreeMap<u32, NetworkStatus> = BTreeMap::new();
        for network in config.networks.values() {
            networks.entry(network.vni).or_default().digest = network.digest;
        }
        for tap in taps.values() {
            networks.entry(tap.vni).or_default().device = tap.ifindex;
        }
        Status {
            version: protocol::VERSION,
            mesh: config.mesh.digest,
            networks,
            peers: config.mesh.peers().map(|peer| (peer.id.clone(), peer.status())).collect(),
            dropped: self.drops.read(),
            error: None,
        }
    }

    fn set_mesh(&self, desired: &protocol::Mesh) -> io::Result<()> {
        let _guard = self.update_lock.lock();
        let config = self.config.load_full();
        if self.socket().is_none() || config.mesh.port != desired.port {
            let add_port_to_error = |e: io::Error| {
                io::Error::new(
                    e.kind(),
                    format!("failed to bind UDP port {} for encrypted networks: {e}", desired.port),
                )
            };
            let socket = Arc::new(udp::bind(desired.port).map_err(add_port_to_error)?);
            self.workers.add_socket(&*socket)?;
            if let Some(old) = self.socket.swap(Some(socket)) {
                self.workers.remove_socket(&*old);
            }
        }
        let mut index = self.last_tunnel_index.lock();
        let mesh = config.mesh.reconfigured(desired, || {
            *index = index.wrapping_add(1);
            *index
        });
        drop(index);
        let (mesh, networks) = (Arc::new(mesh), config.networks.clone());
        self.config.store(Arc::new(Config { mesh: mesh.clone(), networks }));
        mesh.peers().for_each(|peer| timers::start_handshakes(self, peer));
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

    fn set_tap(&self, (vni, device): (u32, u32), file: OwnedFd) -> io::Result<()> {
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
