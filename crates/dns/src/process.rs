//! The `swarmd-dns` server process. Holds the zones for a node's networks and runs the resolvers
//! and proxies for all of its containers. The process keeps running while the daemon is down and
//! exits only on request.

mod listen;
mod startup;

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::io;
use std::net::Shutdown;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::Arc;
use std::thread;

use nix::sys::socket;
use parking_lot::Mutex;
use swarm_proxy_protocol::{serve_ipv6_relay, serve_relay};
use swarm_supervisor::BinaryId;
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::startup::{Resources, confine};
use crate::broker::{Broker, Namespace, SocketKind};
use crate::cache::Cache;
use crate::catalog::Catalog;
use crate::forward::Origin;
use crate::protocol::{Request, Response, Status, WorkerSpec};
use crate::resolver::{Scope, query_count, serve};
use crate::unknown_names::UnknownNames;
use crate::zone::{Zone, ZoneChange};

/// Maximum number of worker threads. Each handles about 100,000 queries per second; the remaining
/// CPUs are reserved for containers.
const MAX_THREADS: usize = 4;

/// Server state shared by all threads.
pub(crate) struct Process {
    binary_id: BinaryId,
    broker: Arc<Broker>,
    catalog: Catalog,
    cache: Cache,
    zone_versions: Mutex<BTreeMap<String, u64>>,
    /// Running resolvers and proxies, keyed by the name passed to [`Request::Serve`].
    workers: Mutex<BTreeMap<String, Worker>>,
    connections: Mutex<Connections>,
    runtime: Handle,
    tasks: TaskTracker,
    /// Triggers a graceful shutdown that waits for in-flight queries.
    stop_token: CancellationToken,
    /// Triggers an immediate shutdown.
    abort_token: CancellationToken,
}

/// A running resolver or proxy.
struct Worker {
    spec: WorkerSpec,
    /// Duplicated file descriptors for handover to a replacement process.
    fds: Vec<OwnedFd>,
    /// Always empty for a proxy.
    unknown_names: UnknownNames,
    /// Stops the worker after in-flight queries complete.
    stop_token: CancellationToken,
    /// Stops the worker immediately.
    abort_token: CancellationToken,
}

/// Open control connections, keyed by a monotonically increasing ID.
#[derive(Default)]
struct Connections {
    last_id: u64,
    open: HashMap<u64, UnixStream>,
}

type WorkerFuture = Pin<Box<dyn Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send>>;

/// Runs the server. Blocks until the daemon requests a shutdown, and fails if the broker exits.
pub fn run(Resources { listener, broker, binary_id, cpu_count }: Resources) -> io::Result<()> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(cpu_count.min(MAX_THREADS))
        // The only blocking work is a call to the broker, which serves one at a time.
        .max_blocking_threads(1)
        .enable_all()
        .build()?;
    let process = Arc::new(Process {
        binary_id,
        broker: Arc::new(broker),
        catalog: Catalog::default(),
        cache: Cache::default(),
        zone_versions: Mutex::default(),
        workers: Mutex::default(),
        connections: Mutex::default(),
        runtime: runtime.handle().clone(),
        tasks: TaskTracker::new(),
        stop_token: CancellationToken::new(),
        abort_token: CancellationToken::new(),
    });

    let server = process.clone();
    let accepting = listener.try_clone()?;
    thread::Builder::new().name("listen".to_owned()).spawn(move || {
        listen::listen(&accepting, &server);
    })?;

    let broker = process.broker.clone();
    let broker_exited = CancellationToken::new();
    let on_exit = broker_exited.clone();
    thread::Builder::new().name("broker-watch".to_owned()).spawn(move || {
        broker.wait_for_exit();
        on_exit.cancel();
    })?;

    // Only a new process can start another broker. The daemon passes the sockets to it.
    let stopped = process.stop_token.cancelled();
    if runtime.block_on(broker_exited.run_until_cancelled(stopped)).is_none() {
        runtime.shutdown_background();
        return Err(io::Error::other("the socket broker has exited"));
    }

    // Refuse new control connections. The daemon removes the socket's file.
    socket::shutdown(listener.as_raw_fd(), socket::Shutdown::Both)?;
    runtime.block_on(process.abort_token.run_until_cancelled(process.tasks.wait()));
    runtime.shutdown_background();
    Ok(())
}

impl Process {
    /// Handles a control request with its attached file descriptors. Returns the response and the
    /// file descriptors to send with it.
    pub fn handle_request(
        self: &Arc<Self>,
        request: Request,
        fds: Vec<OwnedFd>,
    ) -> (Response, Vec<OwnedFd>) {
        let mut response = Response::default();
        let mut response_fds = Vec::new();
        let result = match request {
            Request::Status => {
                self.wait_for_runtime();
                response.status = Some(self.status());
                Ok(())
            }
            Request::UnknownNames => {
                response.unknown_names = self.unknown_names();
                Ok(())
            }
            Request::Zone { network, version, zone } => {
                self.catalog.set_zone(&network, zone);
                self.zone_versions.lock().insert(network, version);
                Ok(())
            }
            Request::Change { network, base_version, version, change } => {
                self.update_zone(network, base_version, version, change)
            }
            Request::Remove { network } => {
                self.catalog.remove(&network);
                self.zone_versions.lock().remove(&network);
                Ok(())
            }
            Request::Serve { task, spec } => self.start_worker(task, spec, fds),
            Request::Sockets { task } => {
                self.duplicate_sockets(&task).map(|sockets| response_fds = sockets)
            }
            Request::StopWorker { task, now } => {
                if let Some(worker) = self.workers.lock().remove(&task) {
                    worker.stop(now);
                }
                Ok(())
            }
            Request::Stop { now } => {
                self.stop(now);
                Ok(())
            }
        };

        response.error = result.err().map(|error| error.to_string());
        (response, response_fds)
    }

    /// Applies `change` to a zone. Fails unless the zone exists and is at `base_version`.
    fn update_zone(
        &self,
        network: String,
        base_version: u64,
        version: u64,
        change: ZoneChange,
    ) -> io::Result<()> {
        let mut zone_versions = self.zone_versions.lock();
        let existing = match self.catalog.zones(std::slice::from_ref(&network)).pop() {
            Some(zone) if zone_versions.get(&network) == Some(&base_version) => zone,
            _ => {
                let message = format!("zone version mismatch for network {network}");
                return Err(io::Error::other(message));
            }
        };

        let mut zone = Zone::clone(&existing);
        zone.apply(change);
        self.catalog.set_zone(&network, zone);
        zone_versions.insert(network, version);
        Ok(())
    }

    /// Blocks until the threads that answer queries have run a task. The daemon's liveness check
    /// would otherwise pass while they hang.
    fn wait_for_runtime(&self) {
        let (done, finished) = std::sync::mpsc::channel::<()>();
        self.runtime.spawn(async move { drop(done) });
        // Ends with an error when the task has run, or was dropped by a shutdown.
        let _ = finished.recv();
    }

    fn status(&self) -> Status {
        let workers = self.workers.lock();
        let tasks =
            workers.iter().map(|(task, worker)| (task.clone(), worker.spec.clone())).collect();
        Status {
            binary_id: self.binary_id,
            networks: self.zone_versions.lock().clone(),
            tasks,
            query_count: query_count(),
        }
    }

    fn unknown_names(&self) -> BTreeMap<String, Vec<String>> {
        let now = std::time::Instant::now();
        let workers = self.workers.lock();
        let by_task =
            workers.iter().map(|(task, worker)| (task.clone(), worker.unknown_names.recent(now)));
        by_task.filter(|(_, names)| !names.is_empty()).collect()
    }

    /// Starts a worker, replacing any existing worker with the same name.
    fn start_worker(
        self: &Arc<Self>,
        task: String,
        spec: WorkerSpec,
        fds: Vec<OwnedFd>,
    ) -> io::Result<()> {
        let stop_token = CancellationToken::new();
        let abort_token = CancellationToken::new();
        let copies = fds.iter().map(OwnedFd::try_clone).collect::<io::Result<_>>()?;
        let unknown_names = UnknownNames::default();
        let future =
            self.worker_future(spec.clone(), copies, unknown_names.clone(), stop_token.clone())?;

        let process = self.clone();
        let id = task.clone();
        let worker_abort = abort_token.clone();
        let run_worker = async move {
            if let Some(Err(error)) = worker_abort.run_until_cancelled(future).await {
                process.remove_failed_worker(&id, &worker_abort, &*error);
            }
        };

        let worker = Worker { spec, fds, unknown_names, stop_token, abort_token };
        let mut workers = self.workers.lock();
        if let Some(previous) = workers.insert(task, worker) {
            previous.stop(false);
        }
        self.tasks.spawn_on(run_worker, &self.runtime);
        Ok(())
    }

    fn worker_future(
        &self,
        spec: WorkerSpec,
        fds: Vec<OwnedFd>,
        unknown_names: UnknownNames,
        stop: CancellationToken,
    ) -> io::Result<WorkerFuture> {
        let mut fds = fds.into_iter();
        let (Some(first), Some(second)) = (fds.next(), fds.next()) else {
            return Err(io::Error::other("expected two file descriptors"));
        };

        let future: WorkerFuture = match spec {
            WorkerSpec::Resolver(scope) => {
                let udp = first.into();
                let tcp = second.into();
                let catalog = self.catalog.clone();
                let origin = self.query_origin(&scope, fds.next())?;
                Box::pin(async move {
                    Ok(serve(udp, tcp, scope, catalog, origin, unknown_names, stop).await?)
                })
            }
            WorkerSpec::Relay(relay) => {
                let listener = first.into();
                let namespace = Namespace::new(self.broker.clone(), second);
                let kind = SocketKind { is_ipv6: false, is_tcp: true };
                let open_socket = move || namespace.open_socket(kind);
                Box::pin(async move { Ok(serve_relay(listener, open_socket, relay, stop).await?) })
            }
            // This process already runs in the host's namespace, so it needs only the socket.
            WorkerSpec::Ipv6Relay(relay) => {
                Box::pin(async move { Ok(serve_ipv6_relay(first, relay, stop).await?) })
            }
        };
        Ok(future)
    }

    /// Returns where a resolver's upstream queries come from. Fails if the container has its own
    /// upstreams, but `netns` is missing.
    fn query_origin(&self, scope: &Scope, netns: Option<OwnedFd>) -> io::Result<Origin> {
        if !scope.has_own_upstreams {
            return Ok(Origin::Host(self.cache.clone()));
        }

        let netns = netns.ok_or_else(|| io::Error::other("expected three file descriptors"))?;
        Ok(Origin::Container(Namespace::new(self.broker.clone(), netns)))
    }

    /// Removes a failed worker and closes the control connections, which prompts the agent to
    /// reconnect and open new sockets.
    fn remove_failed_worker(&self, task: &str, abort: &CancellationToken, error: &dyn Error) {
        // Cancel this worker's token first. If the registered worker's token is then not canceled,
        // it is a replacement with the same name and must be kept.
        abort.cancel();
        let mut workers = self.workers.lock();
        if !workers.get(task).is_some_and(|worker| worker.abort_token.is_cancelled()) {
            return;
        }
        workers.remove(task);
        drop(workers);

        tracing::warn!(task, %error, "container resolver or proxy failed");
        for connection in self.connections.lock().open.values() {
            // Fails only if the agent has already closed the connection.
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    fn duplicate_sockets(&self, task: &str) -> io::Result<Vec<OwnedFd>> {
        let workers = self.workers.lock();
        let worker =
            workers.get(task).ok_or_else(|| io::Error::other(format!("task {task} not found")))?;
        worker.fds.iter().map(OwnedFd::try_clone).collect()
    }

    fn stop(&self, immediate: bool) {
        for worker in std::mem::take(&mut *self.workers.lock()).values() {
            worker.stop(immediate);
        }

        self.tasks.close();
        if immediate {
            self.abort_token.cancel();
        }
        self.stop_token.cancel();
    }

    /// Registers a control connection, to be closed when a worker fails. Returns the connection ID.
    pub fn add_connection(&self, stream: UnixStream) -> u64 {
        let mut connections = self.connections.lock();
        connections.last_id += 1;
        let id = connections.last_id;
        connections.open.insert(id, stream);
        id
    }

    /// Unregisters a control connection.
    pub fn remove_connection(&self, id: u64) {
        self.connections.lock().open.remove(&id);
    }
}

impl Worker {
    fn stop(&self, immediate: bool) {
        self.stop_token.cancel();
        if immediate {
            self.abort_token.cancel();
        }
    }
}

#[cfg(test)]
mod tests;
