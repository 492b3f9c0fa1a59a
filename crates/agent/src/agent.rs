//! Agent startup and shutdown. [`Agent::start`] restores the node's networks and tasks from disk,
//! connects the components with channels and spawns them. Stopping the agent leaves the containers
//! running.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use swarm_api::id::IdBuf;
use swarm_api::{DiskPressure, Node, PeerAssignment, Task};
use swarm_ca::Credentials;
use swarm_engine::spec::{Owner, RemoveVolumes};
use swarm_engine::{Engine, EngineError};
use swarm_overlay_net::{KeptPort, NodeNet};
use swarm_sandbox::Sandboxes;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::assignment::Assignments;
use crate::attachments::{AgentHandle, Attachments};
use crate::describe::NodeInfo;
use crate::disk_survey;
use crate::doctor::path_monitor::PathMonitor;
use crate::doctor::{self, Doctor, HostChecks};
use crate::host_shutdown::HostShutdown;
use crate::http_proxy::{self, HttpProxy, HttpProxyConfig};
use crate::images::fetch::Fetcher;
use crate::local_state::LocalState;
use crate::logs;
use crate::machine::LocalMachine;
use crate::networks::assignment_cache::AssignmentCache;
use crate::networks::drain::DrainWaiter;
use crate::networks::inline_encryption;
use crate::networks::{Networks, NetworksConfig};
use crate::session::{self, SessionConfig};
use crate::session_state::SessionState;
use crate::sites::Sites;
use crate::task_label::task_id_of;
use crate::tasks::container::{DockerSockets, NodeContext, NodeExecutor, host_ports};
use crate::tasks::lease::Lease;
use crate::tasks::limit::ConcurrencyLimit;
use crate::tasks::status_queue::StatusQueue;
use crate::tasks::store::TaskStore;
use crate::tasks::worker::Worker;
use crate::usage::{UsageFeed, UsageSampler};
use crate::volumes::{Volumes, VolumesConfig};

/// Configuration for an [`Agent`].
pub struct AgentConfig {
    pub credentials: Credentials,
    pub engine: Engine,
    pub net: NodeNet,
    pub node_info: NodeInfo,
    /// Directory for task and network state.
    pub state_dir: PathBuf,
    /// Directory that a reboot empties.
    pub run_dir: PathBuf,
    /// Current manager addresses.
    pub managers: watch::Receiver<Vec<String>>,
    /// Addresses at which this node reached a manager when it joined, if no manager advertises them.
    pub join_addresses: Vec<IpAddr>,
    /// The node's sandboxes, which are shared with standalone containers.
    pub sandboxes: Sandboxes,
    /// Disk pressure of the node.
    pub disk_pressure: watch::Receiver<DiskPressure>,
    /// Standalone containers attached to cluster networks.
    pub attachments: Attachments,
    /// Docker API sockets for tasks.
    pub docker_sockets: DockerSockets,
    /// Path to the `swarmd-volume` binary.
    pub volume_program: PathBuf,
    /// Returns the time by which backups expire, which must ignore a recent forward step of the clock.
    pub retention_time: fn() -> SystemTime,
    pub http_proxy: HttpProxyConfig,
    pub host_checks: HostChecks,
}

impl AgentConfig {
    /// Returns the ID in this node's certificate.
    fn node_id(&self) -> IdBuf<Node> {
        IdBuf::new(&self.credentials.identity().node_id)
    }
}

/// Agent startup error.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("{}: {source}", path.display())]
    State { path: PathBuf, source: std::io::Error },
    #[error("failed to prepare the HTTP proxy: {0}")]
    HttpProxy(#[source] std::io::Error),
}

fn state_error(path: &Path) -> impl FnOnce(std::io::Error) -> AgentError + use<> {
    let path = path.to_owned();
    move |source| AgentError::State { path, source }
}

/// Subdirectory of the task store.
const TASK_DIR: &str = "tasks";

/// Returns the host-mode ports of the tasks in an agent's state directory, or `None` if it has no
/// tasks. The agent must not be running. Blocking.
pub fn stored_host_ports(state_dir: &Path) -> std::io::Result<Option<Vec<KeptPort>>> {
    // Opening the store would create the directory, which marks the node as a member.
    let dir = state_dir.join(TASK_DIR);
    let tasks = if dir.exists() { TaskStore::open(&dir)?.load_tasks()? } else { Vec::new() };

    let mut kept = Vec::new();
    for task in &tasks {
        for port in task.endpoint.iter().flat_map(|endpoint| &endpoint.ports) {
            // The node cannot publish a port for which it has no address.
            let requested = host_ports::requested(std::slice::from_ref(port)).unwrap_or_default();
            kept.extend(
                requested.into_iter().map(|port| KeptPort::of_service(&task.service_id, port)),
            );
        }
    }
    Ok((!tasks.is_empty()).then_some(kept))
}

/// Opens the task store and returns it with the IDs of the stored tasks.
fn open_task_store(dir: &Path) -> Result<(TaskStore, BTreeSet<IdBuf<Task>>), AgentError> {
    let task_store = TaskStore::open(dir).map_err(state_error(dir))?;
    let tasks = task_store.load_tasks().map_err(state_error(dir))?;
    Ok((task_store, tasks.iter().map(|task| task.id().to_owned()).collect()))
}

/// A running agent.
pub struct Agent {
    cancel: CancellationToken,
    tracker: TaskTracker,
    session: watch::Receiver<SessionState>,
    fetcher: Fetcher,
    volumes: Volumes,
    doctor: Doctor,
    path_monitor: PathMonitor,
    assignments: watch::Receiver<Option<Arc<Assignments>>>,
    /// The peers from before the daemon's start, until the managers send assignments.
    cached_peers: Arc<Assignments>,
    local_state: LocalState,
    host_shutdown: HostShutdown,
    fatal_error: watch::Sender<Option<String>>,
}

impl Agent {
    /// Starts the agent from the node's on-disk and kernel state. The session is established when a
    /// manager is reachable.
    pub async fn start(config: AgentConfig) -> Result<Self, AgentError> {
        let cancel = CancellationToken::new();
        let tracker = TaskTracker::new();
        let fatal_error = watch::Sender::new(None);

        // The session writes to these channels, and the other components observe them.
        let (assignments_sender, assignments) = watch::channel(None::<Arc<Assignments>>);
        let (session_sender, session) = watch::channel(SessionState::default());
        let lease_renewals = watch::Sender::new(None);
        let lease = Lease::new(lease_renewals.subscribe());

        let task_dir = config.state_dir.join(TASK_DIR);
        let (store, task_ids) = open_task_store(&task_dir)?;
        let machine = LocalMachine::open(&config.state_dir, &config.run_dir);
        let machine = Arc::new(machine.map_err(state_error(&config.run_dir))?);

        let fetcher = Fetcher::new(
            config.engine.images().clone(),
            config.credentials.clone(),
            assignments.clone(),
            session.clone(),
        );
        let volumes_config = VolumesConfig {
            node_id: config.node_id(),
            engine: config.engine.clone(),
            credentials: config.credentials.clone(),
            program: config.volume_program.clone(),
            retention_time: config.retention_time,
            state_dir: config.state_dir.clone(),
            assignments: assignments.clone(),
        };
        let volumes = Volumes::new(volumes_config, session.clone());
        let path_monitor = PathMonitor::new(config.net.clone(), assignments.clone());

        // Restore networks first, because tasks need DNS and routes.
        let cache = AssignmentCache::new(&config.state_dir.join("networks"));
        let cached = cache.read();
        let networks = restore_networks(&config, cached.as_ref(), cancel.child_token()).await;
        let Assignments { configs, config_templates, peers, .. } = cached.unwrap_or_default();

        let status_queue = StatusQueue::new(store.clone());
        let consumer = watch::Sender::new(None);
        let doctor = Doctor {
            node_id: config.node_id(),
            http_proxy: HttpProxy::new(config.http_proxy.clone()).map_err(AgentError::HttpProxy)?,
            credentials: config.credentials.clone(),
            networks: networks.clone(),
            path_monitor: path_monitor.clone(),
            node_info: Arc::new(config.node_info.clone()),
            assignments: assignments.clone(),
            session: session.clone(),
            state_dir: config.state_dir.as_path().into(),
            disk_pressure: config.disk_pressure.clone(),
            largest_consumer: consumer.subscribe(),
            status_queue: status_queue.clone(),
            checks: doctor::checks(),
            host_checks: config.host_checks.clone(),
        };

        let executor = Arc::new(NodeExecutor::new(NodeContext {
            engine: config.engine.clone(),
            networks: networks.clone(),
            fetcher: fetcher.clone(),
            node_info: config.node_info.clone(),
            node_id: config.node_id(),
            assignments: assignments.clone(),
            cached_configs: Arc::new(Assignments {
                configs,
                config_templates,
                ..Assignments::default()
            }),
            drain: DrainWaiter::new(session.clone()),
            lease: lease.clone(),
            docker_sockets: config.docker_sockets.clone(),
            volumes: volumes.clone(),
            create_limit: ConcurrencyLimit::default(),
            remove_limit: ConcurrencyLimit::default(),
            gpu_lock: Arc::default(),
            unknown_names: Default::default(),
        }));
        let host_shutdown =
            HostShutdown::new(session.clone(), assignments.clone(), status_queue.clone());
        let gate = host_shutdown.gate.clone();
        let worker = Worker::restore(
            executor.clone(),
            &store,
            status_queue.clone(),
            gate,
            cancel.child_token(),
        )
        .map_err(state_error(&task_dir))?;

        // Find orphans before any task starts, so that new containers are not mistaken for orphans.
        let orphans = Orphans::find(&config.engine, &networks, &task_ids).await;

        let actors = ActorSupervisor { tracker: &tracker, fatal_error: &fatal_error };
        actors.spawn("orphan-cleanup", orphans.remove(config.engine.clone(), networks.clone()));
        config.attachments.set_agent(AgentHandle::new(&session, &assignments, &networks));
        actors.spawn("attachments", config.attachments.clone().run(cancel.child_token()));
        actors.spawn("networks", networks.clone().run(assignments.clone(), cache));
        actors.spawn("path monitor", path_monitor.clone().run(cancel.child_token()));
        actors.spawn_sites(&config, &doctor, &cancel);
        actors.spawn("volumes", volumes.clone().run(executor.clone(), cancel.child_token()));
        actors.spawn("worker", worker.run(assignments.clone()));
        let prefetches = fetcher.clone().run_prefetches();
        let prefetches = cancel.child_token().run_until_cancelled_owned(prefetches);
        actors.spawn("image prefetch", prefetches.map(drop));
        let spares = fetcher.clone().keep_spares(config.node_id(), config.engine.root().to_owned());
        let spares = cancel.child_token().run_until_cancelled_owned(spares);
        actors.spawn("spare builds", spares.map(drop));
        let survey =
            disk_survey::run(config.engine.clone(), config.disk_pressure.clone(), consumer);
        let survey = cancel.child_token().run_until_cancelled_owned(survey);
        actors.spawn("disk survey", survey.map(drop));
        actors.spawn("lease", lease.run(config.engine.clone(), cancel.child_token()));
        actors.spawn("seen version", machine.clone().store_seen_version(cancel.child_token()));
        let stamps = machine.clone().advance_stamp(session.clone(), status_queue.clone());
        actors
            .spawn("disk stamp", cancel.child_token().run_until_cancelled_owned(stamps).map(drop));
        let setting = inline_encryption::follow_setting(config.net.clone(), session.clone());
        let setting = cancel.child_token().run_until_cancelled_owned(setting);
        actors.spawn("inline encryption", setting.map(drop));
        actors.spawn_http_proxy(&doctor, &cancel);
        let usage = actors.spawn_monitors(&config, &session, &cancel);

        let session_config = SessionConfig {
            credentials: config.credentials,
            managers: config.managers,
            machine,
            executor,
            status_queue: status_queue.clone(),
            networks,
            http_proxy: doctor.http_proxy.clone(),
            disk_pressure: config.disk_pressure,
            engine_labels: config.node_info.engine_labels,
            plugin_changes: config.node_info.plugins.subscribe(),
            usage,
            doctor: doctor.clone(),
            state: session_sender,
            assignments: assignments_sender,
            lease_renewals,
            shutting_down: host_shutdown.announced.clone(),
            daemon_stopping: host_shutdown.daemon_stop_announced.clone(),
        };
        if let Some(reason) = session_config.machine.stored_rejection() {
            session_config.publish_rejection(reason);
        }
        let access_expiry = crate::session_state::expire_access_lists(session_config.state.clone());
        let access_expiry = cancel.child_token().run_until_cancelled_owned(access_expiry);
        actors.spawn("client expiry", async { access_expiry.await.unwrap_or_default() });
        actors.spawn("session", session::run(session_config, cancel.child_token()));
        tracker.close();

        Ok(Self {
            cancel,
            tracker,
            session,
            fetcher,
            volumes,
            doctor,
            path_monitor,
            local_state: LocalState { status_queue, assignments: assignments.clone() },
            assignments,
            cached_peers: Arc::new(Assignments { peers, ..Assignments::default() }),
            host_shutdown,
            fatal_error,
        })
    }

    /// Returns a receiver for the session state and the latest information from the managers.
    pub fn session(&self) -> watch::Receiver<SessionState> {
        self.session.clone()
    }

    /// Returns a receiver that holds the error message once an agent component has failed. The node
    /// must then shut down.
    pub fn fatal_error(&self) -> watch::Receiver<Option<String>> {
        self.fatal_error.subscribe()
    }

    /// Returns the fetcher for cluster images.
    pub fn fetcher(&self) -> Fetcher {
        self.fetcher.clone()
    }

    /// Returns the node's managed volumes.
    pub fn volumes(&self) -> &Volumes {
        &self.volumes
    }

    /// Returns the network diagnostics handle.
    pub fn doctor(&self) -> Doctor {
        self.doctor.clone()
    }

    /// Returns the node's networks.
    pub fn networks(&self) -> &Networks {
        &self.doctor.networks
    }

    /// Returns the node's HTTP proxy.
    pub fn http_proxy(&self) -> &HttpProxy {
        &self.doctor.http_proxy
    }

    /// Describes the state of the HTTP proxy for a support bundle, without keys or credentials.
    pub fn describe_http_proxy(&self) -> String {
        self.http_proxy().describe(&self.assignments.borrow().clone().unwrap_or_default())
    }

    /// Returns the monitor that probes connectivity to other nodes.
    pub fn path_monitor(&self) -> PathMonitor {
        self.path_monitor.clone()
    }

    /// Returns the handle that stops the tasks when the host shuts down.
    pub fn host_shutdown(&self) -> HostShutdown {
        self.host_shutdown.clone()
    }

    /// Stops the agent. Containers keep running and are restored by the next agent.
    pub async fn stop(&self) {
        self.cancel.cancel();
        self.tracker.wait().await;
    }

    /// Returns a handle to the node's assigned tasks and their status.
    pub fn local_state(&self) -> LocalState {
        self.local_state.clone()
    }

    /// Returns a receiver for the latest assignments.
    pub fn assignments(&self) -> watch::Receiver<Option<Arc<Assignments>>> {
        self.assignments.clone()
    }

    /// Returns the other nodes as the managers last described them, even before a restart.
    pub fn last_known_peers(&self) -> Vec<PeerAssignment> {
        let current = self.assignments.borrow().clone();
        let assignments = current.as_ref().unwrap_or(&self.cached_peers);
        assignments.peers.values().map(|peer| PeerAssignment::clone(peer)).collect()
    }
}

/// Restores the networks from the cached assignments.
async fn restore_networks(
    config: &AgentConfig,
    cached: Option<&Assignments>,
    cancel: CancellationToken,
) -> Networks {
    let networks = Networks::new(NetworksConfig {
        net: config.net.clone(),
        node_id: config.node_id(),
        listen_addr: config.node_info.listen_addr.parse().ok(),
        join_addresses: config.join_addresses.clone(),
        attachments: config.attachments.attachment_set(),
        sandboxes: config.sandboxes.clone(),
        cancel,
    });

    if let Some(assignments) = cached {
        networks.restore(assignments).await;
    }
    networks
}

/// Removes all task containers when the node leaves its cluster. The agent must be stopped first.
/// Returns the errors for containers that could not be removed.
pub async fn remove_containers(engine: &Engine) -> Vec<EngineError> {
    let mut failures = Vec::new();
    for container in engine.list() {
        if container.owner() == Owner::Task
            && let Err(error) = remove_container(engine, &container.id).await
        {
            failures.push(error);
        }
    }
    failures
}

/// Ends the moves and restores in progress when the node leaves its cluster. Lifts the fences,
/// which keep containers from using a volume during an operation, and deletes the incomplete
/// copies. Active copies become ordinary volumes.
pub async fn end_volume_operations(engine: &Engine) -> Result<(), EngineError> {
    let copies = engine.volumes().copies().await?;
    for (name, copy) in copies.active {
        if let Some(operation_id) = copy.fence {
            engine.volumes().lift_fence(&name, &operation_id).await?;
        }
    }

    // A staged copy is sealed once it has all of its data.
    for (id, is_sealed) in copies.staged {
        if !is_sealed {
            engine.volumes().delete_copy(&id).await?;
        }
    }
    Ok(())
}

/// Supervisor for the agent's actors. A panic in any actor is fatal for the daemon.
struct ActorSupervisor<'a> {
    tracker: &'a TaskTracker,
    fatal_error: &'a watch::Sender<Option<String>>,
}

impl ActorSupervisor<'_> {
    /// Spawns the usage sampler and the log publisher.
    fn spawn_monitors(
        &self,
        config: &AgentConfig,
        session: &watch::Receiver<SessionState>,
        cancel: &CancellationToken,
    ) -> UsageFeed {
        let (sampler, usage) = UsageSampler::new(config.engine.clone(), config.state_dir.clone());
        self.spawn("usage-sampler", sampler.run(cancel.child_token()));

        let node_logs = logs::NodeLogs {
            engine: config.engine.clone(),
            node_id: config.node_id(),
            access_log_dir: config.http_proxy.log_dir.clone(),
        };
        self.spawn("log publisher", logs::run(node_logs, session.clone(), cancel.child_token()));

        usage
    }

    /// Spawns the actors of the HTTP proxy. `doctor` only serves as the holder of the handles that
    /// they need.
    fn spawn_http_proxy(&self, doctor: &Doctor, cancel: &CancellationToken) {
        let proxy = doctor.http_proxy.clone();
        let inputs = http_proxy::Inputs {
            assignments: doctor.assignments.clone(),
            disk_pressure: doctor.disk_pressure.clone(),
            networks: doctor.networks.clone(),
        };
        self.spawn("HTTP proxy", proxy.clone().run(inputs, cancel.child_token()));

        let session = doctor.session.clone();
        self.spawn("wake requests", proxy.forward_wake_requests(session, cancel.child_token()));
    }

    fn spawn_sites(&self, config: &AgentConfig, doctor: &Doctor, cancel: &CancellationToken) {
        let sites = Sites {
            net: config.net.clone(),
            credentials: config.credentials.clone(),
            assignments: doctor.assignments.clone(),
            session: doctor.session.clone(),
        };
        self.spawn("sites", sites.run(cancel.child_token()));
    }

    /// Spawns `actor`, and a second task that publishes a fatal error if the actor panics.
    fn spawn(&self, name: &'static str, actor: impl Future<Output = ()> + Send + 'static) {
        let actor = tokio::spawn(actor);
        let fatal = self.fatal_error.clone();
        self.tracker.spawn(async move {
            if let Err(error) = actor.await {
                fatal.send_replace(Some(format!("agent component {name} failed: {error}")));
            }
        });
    }
}

/// Containers and sandboxes of tasks that are not in the task store. They are left behind if the
/// daemon is killed while creating or removing them.
struct Orphans {
    containers: Vec<String>,
    sandboxes: Vec<IdBuf<Task>>,
}

impl Orphans {
    async fn find(engine: &Engine, networks: &Networks, task_ids: &BTreeSet<IdBuf<Task>>) -> Self {
        let mut containers = Vec::new();
        for container in engine.list() {
            if task_id_of(&container).is_some_and(|id| !task_ids.contains(id)) {
                containers.push(container.id);
            }
        }

        let mut sandboxes = networks.sandbox_ids().await;
        sandboxes.retain(|id| !task_ids.contains(id));

        Self { containers, sandboxes }
    }

    async fn remove(self, engine: Engine, networks: Networks) {
        for id in &self.containers {
            if let Err(error) = remove_container(&engine, id).await {
                tracing::warn!(
                    container = %id, %error,
                    "failed to remove orphaned task container"
                );
            }
        }

        for id in &self.sandboxes {
            if let Err(error) = networks.remove_sandbox(id).await {
                tracing::warn!(
                    sandbox = %id, %error,
                    "failed to remove orphaned task sandbox"
                );
            }
        }
    }
}

/// Kills a container without a grace period and removes it.
async fn remove_container(engine: &Engine, id: &str) -> Result<(), EngineError> {
    let default_signal = None;
    let grace_period = Some(Duration::ZERO);
    engine.stop(id, default_signal, grace_period).await?;
    engine.remove(id, RemoveVolumes::Anonymous).await
}
