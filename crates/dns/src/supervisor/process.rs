//! Discovery, startup and control of a single `swarmd-dns` process. All functions are blocking.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use super::DnsProcessConfig;
use crate::client::Client;
use crate::protocol::{BinaryId, Request, Status, WorkerSpec};
use crate::{Zone, ZoneChange};

/// File extension of control sockets.
const SOCKET_EXTENSION: &str = "sock";
/// Timeout for a process to start or exit.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between connection attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// File descriptors for a worker: the UDP and TCP sockets of a resolver, or the listener and network namespace of a relay.
pub type Sockets = [OwnedFd; 2];

/// A zone with its version and most recent update.
pub(super) struct VersionedZone {
    pub zone: Zone,
    /// Random identifier for the current contents of the zone.
    pub version: u64,
    /// Most recent update and its base version. A server at that version only needs the update.
    pub last_change: Option<(u64, ZoneChange)>,
}

/// Connection to a running `swarmd-dns` process, with its last known zone versions and workers.
pub(super) struct Process {
    socket_path: PathBuf,
    client: Client,
    /// Second connection, used by a background thread to detect process exit.
    exit_watch: Client,
    /// Set when the daemon closes `exit_watch` intentionally.
    is_closing: Arc<AtomicBool>,
    pub binary_id: BinaryId,
    /// Version of each loaded zone, by network ID.
    pub zone_versions: BTreeMap<String, u64>,
    /// Running workers by name.
    pub workers: BTreeMap<String, WorkerSpec>,
}

/// Connects to all servers with a control socket in `dir`. There is normally one, or two during an upgrade.
pub(super) fn find_processes(dir: &Path, exited: &Arc<Notify>) -> io::Result<Vec<Process>> {
    let mut processes = Vec::new();
    for path in socket_paths(dir)? {
        match Process::connect(path.clone(), exited) {
            Ok(process) => processes.push(process),
            Err(error) if is_disconnected(&error) => remove_socket(&path)?,
            Err(error) => return Err(with_context("failed to communicate with swarmd-dns", error)),
        }
    }
    Ok(processes)
}

/// Stops all servers with a control socket in `dir` and waits for them to exit.
pub(super) fn stop_all(dir: &Path) -> io::Result<()> {
    for path in socket_paths(dir)? {
        match Client::connect(&path) {
            Ok(mut client) => {
                // The server may exit before responding.
                let _ = client.call(&Request::Stop { now: true }, &[]);
                wait_for_exit(&path)?;
            }
            Err(error) if is_disconnected(&error) => remove_socket(&path)?,
            Err(error) => return Err(with_context("failed to stop swarmd-dns", error)),
        }
    }
    Ok(())
}

fn wait_for_exit(path: &Path) -> io::Result<()> {
    let start = Instant::now();
    while Client::connect(path).is_ok() {
        if start.elapsed() > TIMEOUT {
            return Err(io::Error::other("timed out waiting for swarmd-dns to exit"));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn socket_paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    let is_socket =
        |path: &PathBuf| path.extension().is_some_and(|extension| extension == SOCKET_EXTENSION);
    paths.filter(|path| path.as_ref().map_or(true, is_socket)).collect()
}

/// Returns whether `error` indicates that the server is no longer running.
fn is_disconnected(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    matches!(
        error.kind(),
        ConnectionRefused | NotFound | UnexpectedEof | BrokenPipe | ConnectionReset
    )
}

fn remove_socket(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn with_context(context: &str, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}

impl Process {
    fn connect(socket_path: PathBuf, exited: &Arc<Notify>) -> io::Result<Self> {
        let mut client = Client::connect(&socket_path)?;
        let status = client.call(&Request::Status, &[])?.0.status;
        let Status { binary_id, networks: zone_versions, tasks: workers, .. } =
            status.unwrap_or_default();
        let exit_watch = Client::connect(&socket_path)?;
        let (mut monitor, exited) = (exit_watch.try_clone()?, exited.clone());
        let is_closing = Arc::new(AtomicBool::new(false));
        let closing = is_closing.clone();
        thread::Builder::new().name("dns-watch".to_owned()).spawn(move || {
            monitor.wait_closed();
            if !closing.load(Ordering::Relaxed) {
                exited.notify_one();
            }
        })?;
        Ok(Self { socket_path, client, exit_watch, is_closing, binary_id, zone_versions, workers })
    }

    pub fn start(config: &DnsProcessConfig, exited: &Arc<Notify>) -> io::Result<Self> {
        fs::create_dir_all(&config.dir)?;
        let path = config.dir.join(format!("{:08x}.{SOCKET_EXTENSION}", rand::random::<u32>()));
        let Some((binary, args)) = config.command.split_first() else {
            return Err(io::Error::other("no DNS server binary configured"));
        };
        let spawn_result = Command::new(binary).args(args).arg(&path).stdin(Stdio::null()).spawn();
        let mut child = spawn_result.map_err(|error| {
            with_context(&format!("failed to start {}", binary.display()), error)
        })?;
        let start = Instant::now();
        let process = loop {
            match Self::connect(path.clone(), exited) {
                Ok(process) => break process,
                Err(error) if start.elapsed() > TIMEOUT => {
                    child.kill()?;
                    child.wait()?;
                    return Err(with_context("failed to connect to swarmd-dns", error));
                }
                Err(_) => {}
            }
            if let Some(status) = child.try_wait()? {
                let message =
                    format!("swarmd-dns exited during startup ({status}); see the log for details");
                return Err(io::Error::other(message));
            }
            thread::sleep(POLL_INTERVAL);
        };
        // Reap the child in the background to avoid leaving a zombie process.
        thread::Builder::new().name("dns-reaper".to_owned()).spawn(move || child.wait())?;
        Ok(process)
    }

    /// Returns the number of queries received since the server started.
    pub fn query_count(&mut self) -> io::Result<u64> {
        let status = self.client.call(&Request::Status, &[])?.0.status;
        Ok(status.map_or(0, |status| status.query_count))
    }

    pub fn is_responsive(&mut self) -> bool {
        self.client.call(&Request::Status, &[]).is_ok()
    }

    pub fn socket_path(&self) -> &Path {
        &self.socket_path
    }

    /// Sends a zone to the server, as an incremental update if the server has the base version.
    pub fn set_zone(&mut self, network: &str, zone: &VersionedZone) -> io::Result<()> {
        let (current, version) = (self.zone_versions.get(network), zone.version);
        let change =
            zone.last_change.as_ref().filter(|(base_version, _)| current == Some(base_version));
        let network = network.to_owned();
        let request = match change.cloned() {
            Some((base_version, change)) => {
                Request::Change { network: network.clone(), base_version, version, change }
            }
            None => Request::Zone { network: network.clone(), version, zone: zone.zone.clone() },
        };
        self.client.call(&request, &[])?;
        self.zone_versions.insert(network, version);
        Ok(())
    }

    pub fn remove_zone(&mut self, network: &str) -> io::Result<()> {
        self.client.call(&Request::Remove { network: network.to_owned() }, &[])?;
        self.zone_versions.remove(network);
        Ok(())
    }

    pub fn start_worker(
        &mut self,
        name: &str,
        spec: &WorkerSpec,
        sockets: &Sockets,
    ) -> io::Result<()> {
        let sockets: Vec<BorrowedFd<'_>> = sockets.iter().map(AsFd::as_fd).collect();
        let request = Request::Serve { task: name.to_owned(), spec: spec.clone() };
        self.client.call(&request, &sockets)?;
        self.workers.insert(name.to_owned(), spec.clone());
        Ok(())
    }

    /// Returns duplicates of a worker's sockets.
    pub fn sockets(&mut self, name: &str) -> io::Result<Sockets> {
        let (_, fds) = self.client.call(&Request::Sockets { task: name.to_owned() }, &[])?;
        fds.try_into()
            .map_err(|_| io::Error::other("swarmd-dns did not return the expected sockets"))
    }

    /// Stops a worker. If `immediate` is set, its in-flight queries are dropped. Otherwise they are completed, which
    /// allows a handover to another process.
    pub fn stop_worker(&mut self, name: &str, immediate: bool) -> io::Result<()> {
        self.client.call(&Request::StopWorker { task: name.to_owned(), now: immediate }, &[])?;
        self.workers.remove(name);
        Ok(())
    }

    /// Requests a graceful shutdown after in-flight queries complete.
    pub fn stop_gracefully(mut self) {
        // The server may exit before responding.
        let _ = self.client.call(&Request::Stop { now: false }, &[]);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.is_closing.store(true, Ordering::Relaxed);
        self.exit_watch.close();
    }
}
