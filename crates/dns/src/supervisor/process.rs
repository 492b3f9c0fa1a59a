//! One process of `swarmd-dns`: how it is found or started, and what it has. All calls block.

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

/// Suffix of the sockets' names.
const SOCKET_EXTENSION: &str = "sock";
/// Longest wait for a process to start or to end.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts to reach a process.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The sockets for one piece of work: UDP and TCP for names, or the two ends of a relay.
pub type Sockets = [OwnedFd; 2];

/// The names of a network.
pub(super) struct VersionedZone {
    pub zone: Zone,
    /// Random number that tells this state of the zone from others.
    pub version: u64,
    /// The last change, with the edition that it applies to. A process that has this edition needs no more than the change.
    pub change: Option<(u64, ZoneChange)>,
}

pub(super) struct Process {
    path: PathBuf,
    client: Client,
    /// A second connection, on which a thread waits for the end of the process.
    watch: Client,
    /// Set when this daemon closes the second connection itself.
    is_closing: Arc<AtomicBool>,
    pub binary_id: BinaryId,
    pub networks: BTreeMap<String, u64>,
    pub tasks: BTreeMap<String, WorkerSpec>,
}

/// Finds the processes whose sockets are in `dir`: usually one, and two while a new one takes over from an old one.
pub(super) fn find(dir: &Path, exited: &Arc<Notify>) -> io::Result<Vec<Process>> {
    let mut processes = Vec::new();
    for path in socket_paths(dir)? {
        match Process::connect(path.clone(), exited) {
            Ok(process) => processes.push(process),
            Err(error) if is_disconnected(&error) => remove(&path)?,
            Err(error) => return Err(with_context("speak with swarmd-dns", error)),
        }
    }
    Ok(processes)
}

/// Ends the processes whose sockets are in `dir`, and waits for their end.
pub(super) fn stop_all(dir: &Path) -> io::Result<()> {
    for path in socket_paths(dir)? {
        match Client::connect(&path) {
            Ok(mut client) => {
                // The process may end before its answer arrives.
                let _ = client.call(&Request::Stop { now: true }, &[]);
                wait_for_exit(&path)?;
            }
            Err(error) if is_disconnected(&error) => remove(&path)?,
            Err(error) => return Err(with_context("end swarmd-dns", error)),
        }
    }
    Ok(())
}

fn wait_for_exit(path: &Path) -> io::Result<()> {
    let start = Instant::now();
    while Client::connect(path).is_ok() {
        if start.elapsed() > TIMEOUT {
            return Err(io::Error::other("swarmd-dns does not end"));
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

/// Whether the error means that there is no process behind the socket any more.
fn is_disconnected(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, NotFound, UnexpectedEof};
    matches!(
        error.kind(),
        ConnectionRefused | NotFound | UnexpectedEof | BrokenPipe | ConnectionReset
    )
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn with_context(context: &str, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}

impl Process {
    fn connect(path: PathBuf, exited: &Arc<Notify>) -> io::Result<Self> {
        let mut client = Client::connect(&path)?;
        let status = client.call(&Request::Status, &[])?.0.status;
        let Status { binary_id, networks, tasks, .. } = status.unwrap_or_default();
        let watch = Client::connect(&path)?;
        let (mut monitor, exited) = (watch.try_clone()?, exited.clone());
        let is_closing = Arc::new(AtomicBool::new(false));
        let closing = is_closing.clone();
        thread::Builder::new().name("names-watch".to_owned()).spawn(move || {
            monitor.wait_closed();
            if !closing.load(Ordering::Relaxed) {
                exited.notify_one();
            }
        })?;
        Ok(Self { path, client, watch, is_closing, binary_id, networks, tasks })
    }

    pub fn start(config: &DnsProcessConfig, exited: &Arc<Notify>) -> io::Result<Self> {
        fs::create_dir_all(&config.dir)?;
        let path = config.dir.join(format!("{:08x}.{SOCKET_EXTENSION}", rand::random::<u32>()));
        let Some((binary, args)) = config.command.split_first() else {
            return Err(io::Error::other("no program to answer for names"));
        };
        let spawn_result = Command::new(binary).args(args).arg(&path).stdin(Stdio::null()).spawn();
        let mut child = spawn_result
            .map_err(|error| with_context(&format!("start {}", binary.display()), error))?;
        let start = Instant::now();
        let process = loop {
            match Self::connect(path.clone(), exited) {
                Ok(process) => break process,
                Err(error) if start.elapsed() > TIMEOUT => {
                    child.kill()?;
                    child.wait()?;
                    return Err(with_context("reach swarmd-dns", error));
                }
                Err(_) => {}
            }
            if let Some(status) = child.try_wait()? {
                let message = format!("swarmd-dns ended at once ({status}), see the log");
                return Err(io::Error::other(message));
            }
            thread::sleep(POLL_INTERVAL);
        };
        // A thread waits for the end of the child, which would stay a zombie otherwise.
        thread::Builder::new().name("names-end".to_owned()).spawn(move || child.wait())?;
        Ok(process)
    }

    /// Questions that it was asked since it began.
    pub fn query_count(&mut self) -> io::Result<u64> {
        let status = self.client.call(&Request::Status, &[])?.0.status;
        Ok(status.map_or(0, |status| status.query_count))
    }

    pub fn is_responsive(&mut self) -> bool {
        self.client.call(&Request::Status, &[]).is_ok()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Sends the names of a network, or only the last change if the process has all others.
    pub fn set_zone(&mut self, network: &str, new: &VersionedZone) -> io::Result<()> {
        let (current, version) = (self.networks.get(network), new.version);
        let change = new.change.as_ref().filter(|(base_version, _)| current == Some(base_version));
        let network = network.to_owned();
        let request = match change.cloned() {
            Some((base_version, change)) => {
                Request::Change { network: network.clone(), base_version, version, change }
            }
            None => Request::Zone { network: network.clone(), version, zone: new.zone.clone() },
        };
        self.client.call(&request, &[])?;
        self.networks.insert(network, version);
        Ok(())
    }

    pub fn remove_zone(&mut self, network: &str) -> io::Result<()> {
        self.client.call(&Request::Remove { network: network.to_owned() }, &[])?;
        self.networks.remove(network);
        Ok(())
    }

    pub fn serve(&mut self, task: &str, spec: &WorkerSpec, sockets: &Sockets) -> io::Result<()> {
        let sockets: Vec<BorrowedFd<'_>> = sockets.iter().map(AsFd::as_fd).collect();
        let request = Request::Serve { task: task.to_owned(), spec: spec.clone() };
        self.client.call(&request, &sockets)?;
        self.tasks.insert(task.to_owned(), spec.clone());
        Ok(())
    }

    /// Copies of the sockets with which it serves a task.
    pub fn sockets(&mut self, task: &str) -> io::Result<Sockets> {
        let (_, fds) = self.client.call(&Request::Sockets { task: task.to_owned() }, &[])?;
        fds.try_into().map_err(|_| io::Error::other("swarmd-dns gave no sockets"))
    }

    /// Stops serving a task. With `now`, queries that wait are dropped; without, another process goes on with them.
    pub fn stop_worker(&mut self, task: &str, now: bool) -> io::Result<()> {
        self.client.call(&Request::StopWorker { task: task.to_owned(), now }, &[])?;
        self.tasks.remove(task);
        Ok(())
    }

    /// Has the process end when it has answered its last queries.
    pub fn retire(mut self) {
        // The process may end before its answer arrives.
        let _ = self.client.call(&Request::Stop { now: false }, &[]);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.is_closing.store(true, Ordering::Relaxed);
        self.watch.close();
    }
}
