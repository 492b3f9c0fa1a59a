//! The process `swarmd-dns`: the names of a node's networks, and the resolvers and proxies of all its containers. It goes on
//! while no daemon runs, and ends only when one requests it.

mod listen;

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::thread;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cache::Cache;
use crate::catalog::Catalog;
use crate::protocol::{BinaryId, Request, Response, Status, WorkerSpec};
use crate::proxy_protocol::relay;
use crate::resolver::{query_count, serve};
use crate::zone::{Zone, ZoneChange};

/// Most threads. One gives about a hundred thousand answers a second, and containers need the other processors.
const MAX_THREADS: usize = 4;

/// The state of the process, which all threads share.
pub(crate) struct Process {
    binary_id: BinaryId,
    catalog: Catalog,
    cache: Cache,
    zone_versions: Mutex<BTreeMap<String, u64>>,
    workers: Mutex<BTreeMap<String, Worker>>,
    connections: Mutex<Connections>,
    runtime: Handle,
    tasks: TaskTracker,
    /// Ends the process when the queries in progress are answered.
    stop: CancellationToken,
    /// Ends the process at once.
    abort: CancellationToken,
}

/// Work that is being done.
struct Worker {
    spec: WorkerSpec,
    /// Copies for the next process.
    fds: [OwnedFd; 2],
    /// Ends the work when the queries in progress are answered.
    stop: CancellationToken,
    /// Ends the work at once.
    abort: CancellationToken,
}

/// The agent's connections, by numbers that are never used again.
#[derive(Default)]
struct Connections {
    last_id: u64,
    open: HashMap<u64, UnixStream>,
}

type WorkerFuture = Pin<Box<dyn Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send>>;

/// Serves the daemon, whose requests come by the socket `path`, until it requests the end. Blocks.
pub fn run(path: &Path) -> io::Result<()> {
    raise_file_limit()?;
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let runtime = Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    let process = Arc::new(Process {
        binary_id: BinaryId::from_path(Path::new("/proc/self/exe"))?,
        catalog: Catalog::default(),
        cache: Cache::default(),
        zone_versions: Mutex::default(),
        workers: Mutex::default(),
        connections: Mutex::default(),
        runtime: runtime.handle().clone(),
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
        abort: CancellationToken::new(),
    });
    let listener = swarm_supervisor::listen(path)?;
    let server = process.clone();
    thread::Builder::new().name("listen".to_owned()).spawn(move || {
        listen::listen(&listener, &server);
    })?;
    runtime.block_on(process.stop.cancelled());
    // No daemon may connect any more.
    std::fs::remove_file(path)?;
    runtime.block_on(process.abort.run_until_cancelled(process.tasks.wait()));
    runtime.shutdown_background();
    Ok(())
}

/// Raises the limit of open files to what the system allows. The usual limit is a thousand, and each container and each
/// connection of a proxy need two files.
fn raise_file_limit() -> io::Result<()> {
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?)
}

impl Process {
    /// Handles a request of the agent. `files` came with it, and the returned files go with the answer.
    pub fn handle(
        self: &Arc<Self>,
        request: Request,
        fds: Vec<OwnedFd>,
    ) -> (Response, Vec<OwnedFd>) {
        let mut response = Response::default();
        let result = match request {
            Request::Status => {
                response.status = Some(self.status());
                Ok(Vec::new())
            }
            Request::Zone { network, version, zone } => {
                self.catalog.set(&network, zone);
                self.zone_versions.lock().insert(network, version);
                Ok(Vec::new())
            }
            Request::Change { network, base_version, version, change } => {
                self.update_zone(network, (base_version, version), change).map(|()| Vec::new())
            }
            Request::Remove { network } => {
                self.catalog.remove(&network);
                self.zone_versions.lock().remove(&network);
                Ok(Vec::new())
            }
            Request::Serve { task, spec } => self.serve(task, spec, fds).map(|()| Vec::new()),
            Request::Sockets { task } => self.sockets(&task),
            Request::StopWorker { task, now } => {
                if let Some(worker) = self.workers.lock().remove(&task) {
                    worker.stop(now);
                }
                Ok(Vec::new())
            }
            Request::Stop { now } => {
                self.stop(now);
                Ok(Vec::new())
            }
        };
        let fds = result.unwrap_or_else(|error| {
            response.error = Some(error.to_string());
            Vec::new()
        });
        (response, fds)
    }

    fn update_zone(
        &self,
        network: String,
        (base_version, version): (u64, u64),
        change: ZoneChange,
    ) -> io::Result<()> {
        let mut zone_versions = self.zone_versions.lock();
        let existing = self.catalog.zones(std::slice::from_ref(&network)).pop();
        let existing = existing.filter(|_| zone_versions.get(&network) == Some(&base_version));
        let existing =
            existing.ok_or_else(|| io::Error::other(format!("other names of {network}")))?;
        let mut zone = Zone::clone(&existing);
        zone.apply(change);
        self.catalog.set(&network, zone);
        zone_versions.insert(network, version);
        Ok(())
    }

    fn status(&self) -> Status {
        let workers = self.workers.lock();
        let tasks = workers.iter().map(|(task, worker)| (task.clone(), worker.spec.clone()));
        let tasks = tasks.collect();
        Status {
            binary_id: self.binary_id,
            networks: self.zone_versions.lock().clone(),
            tasks,
            query_count: query_count(),
        }
    }

    /// Starts work, in place of earlier work of the same name.
    fn serve(
        self: &Arc<Self>,
        task: String,
        spec: WorkerSpec,
        fds: Vec<OwnedFd>,
    ) -> io::Result<()> {
        let Ok(fds) = <[OwnedFd; 2]>::try_from(fds) else {
            return Err(io::Error::other("want two files with the work"));
        };
        let (stop, abort) = (CancellationToken::new(), CancellationToken::new());
        let copies = (fds[0].try_clone()?, fds[1].try_clone()?);
        let future = self.worker_future(spec.clone(), copies, stop.clone());
        let (process, id, token) = (self.clone(), task.clone(), abort.clone());
        let run_worker = async move {
            if let Some(Err(error)) = token.run_until_cancelled(future).await {
                process.remove_failed(&id, &token, &*error);
            }
        };
        let mut workers = self.workers.lock();
        if let Some(previous) = workers.insert(task, Worker { spec, fds, stop, abort }) {
            previous.stop(false);
        }
        self.tasks.spawn_on(run_worker, &self.runtime);
        Ok(())
    }

    fn worker_future(
        &self,
        spec: WorkerSpec,
        fds: (OwnedFd, OwnedFd),
        stop: CancellationToken,
    ) -> WorkerFuture {
        let (catalog, cache) = (self.catalog.clone(), self.cache.clone());
        match spec {
            WorkerSpec::Resolver(scope) => Box::pin(async move {
                let (udp, tcp) = (fds.0.into(), fds.1.into());
                Ok(serve(udp, tcp, scope, catalog, cache, stop).await?)
            }),
            WorkerSpec::Relay(config) => {
                Box::pin(async move { Ok(relay(fds.0.into(), fds.1, config, stop).await?) })
            }
        }
    }

    /// Removes work that has failed, and closes the connections of the agent, which then learns of it and opens new sockets.
    fn remove_failed(&self, task: &str, abort: &CancellationToken, error: &dyn Error) {
        // Tells this work from other work that has replaced it.
        abort.cancel();
        let mut workers = self.workers.lock();
        if !workers.get(task).is_some_and(|worker| worker.abort.is_cancelled()) {
            return;
        }
        workers.remove(task);
        drop(workers);
        tracing::warn!(task, %error, "the resolver or proxy of a container has failed");
        for connection in self.connections.lock().open.values() {
            // This fails only if the agent has closed it already.
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    fn sockets(&self, task: &str) -> io::Result<Vec<OwnedFd>> {
        let workers = self.workers.lock();
        let worker =
            workers.get(task).ok_or_else(|| io::Error::other(format!("no task {task}")))?;
        worker.fds.iter().map(OwnedFd::try_clone).collect()
    }

    fn stop(&self, now: bool) {
        std::mem::take(&mut *self.workers.lock()).values().for_each(|worker| worker.stop(now));
        self.tasks.close();
        if now {
            self.abort.cancel();
        }
        self.stop.cancel();
    }

    /// Adds a connection of the agent, which is closed when work fails. Returns its number.
    pub fn add_connection(&self, stream: UnixStream) -> u64 {
        let mut connections = self.connections.lock();
        connections.last_id += 1;
        let id = connections.last_id;
        connections.open.insert(id, stream);
        id
    }

    pub fn remove_connection(&self, id: u64) {
        self.connections.lock().open.remove(&id);
    }
}

impl Worker {
    fn stop(&self, now: bool) {
        self.stop.cancel();
        if now {
            self.abort.cancel();
        }
    }
}

#[cfg(test)]
mod tests;
