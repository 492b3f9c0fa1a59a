//! The manager's public interface: startup, gRPC routes and shutdown.
//!
//! [`Manager`] owns the Raft replica, the leadership lifecycle and the Raft join. It does not open
//! listeners; the node does, and inserts the [`swarm_ca::Caller`] into each request.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_access::audit::Recorder;
use swarm_access::authorize::{Authorizer, RequiredRole};
use swarm_access::managers;
use swarm_access::managers::address_book::AddressBook;
use swarm_access::managers::peers::PeerChannels;
use swarm_api::id::{Id, IdBuf};
use swarm_ca::{Caller, Credentials};
use swarm_control::{ControlContext, Sops};
use swarm_controller::Statuses;
use swarm_controller::clock::Clock;
use swarm_identity::cluster_keys::{KeyStore, SavedKeys};
use swarm_raft_store::{
    Commit, DataKeys, Lagged, RemovalImpact, Replica, ReplicaConfig, Store, StoreError,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::Routes;

pub use self::storage::find_diverged_store;
use crate::feature::{Environment, FeatureList, Features};
use crate::leader::bootstrap::ClusterSeed;
use crate::leader::state::LeaderState;
use crate::leader::term::{LeadershipError, TermControllers, TermRunner};
use crate::problems::ProblemList;
use crate::raft::discovery::{AnnounceResult, AnnounceTarget, Announcer};
use crate::raft::join::{RAFT_DIR, Remotes, new_raft_id};
use crate::raft::not_ready::{NotReadyReason, PeerFailures};
use crate::raft::service::PeerTransport;

pub(crate) mod controllers;
mod handover;
mod monitoring;
mod routes;
mod storage;
#[cfg(test)]
mod tests;

/// Time allowed for the first manager to become leader. It does not depend on any peer.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

/// Configuration for a [`Manager`].
pub struct ManagerConfig {
    /// The node's identity, with a manager certificate.
    pub credentials: Credentials,
    /// Manager state directory, created if missing.
    pub state_dir: PathBuf,
    /// Address (`host:port`) advertised to other managers.
    pub advertise_addr: String,
    /// Keys for encryption at rest.
    pub data_keys: DataKeys,
    /// Wall clock.
    pub clock: Clock,
    /// Current addresses of managers that have moved. Shared with the [`crate::raft::discovery`]
    /// RPC handler.
    pub address_book: AddressBook,
    /// Key and snapshot storage. `None` disables both.
    pub storage: Option<NodeStorage>,
    /// The features of this manager.
    pub features: FeatureList,
}

/// Node-local manager storage outside the Raft store.
#[derive(Clone)]
pub struct NodeStorage {
    /// Persistent storage for keys.
    pub key_store: Arc<dyn KeyStore>,
    /// Directory for automatic snapshots.
    pub snapshot_dir: PathBuf,
    /// Decryption of SOPS files.
    pub sops: Arc<dyn Sops>,
}

/// Manager startup mode.
pub enum Mode {
    /// Start as the first manager of a new cluster.
    Bootstrap(Box<ClusterSeed>),
    /// Join through existing managers. No-op if this manager is already a member.
    Join {
        /// Manager addresses (`host:port`). One reachable address is sufficient.
        manager_addrs: Vec<String>,
    },
    /// Restart as an existing member.
    Restart {
        /// Manager addresses used to resume an interrupted join. May be empty.
        manager_addrs: Vec<String>,
    },
}

/// Manager startup error.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// The store failed to open or start.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No leader was available before the timeout.
    #[error("the manager is not ready after {} s: {reason}", waited.as_secs())]
    NotReady {
        /// Time spent waiting.
        waited: Duration,
        /// Reason the manager is not ready.
        reason: String,
    },
}

/// A failure after which the node must shut down.
#[derive(Debug, thiserror::Error)]
enum FatalError {
    #[error(transparent)]
    Leadership(LeadershipError),
    #[error(transparent)]
    Join(StoreError),
    /// The replica has stopped, and published this reason.
    #[error("{reason}")]
    Replica { reason: String },
}

/// Handle to a running manager. Clones share the same state.
#[derive(Clone)]
pub struct Manager(Arc<ManagerInner>);

struct ManagerInner {
    replica: Replica,
    clock: Clock,
    credentials: Credentials,
    // Connections for forwarded requests. Raft uses separate connections.
    peers: PeerChannels,
    announcer: Announcer,
    remotes: Remotes,
    leader_state: watch::Receiver<LeaderState>,
    // Reason this manager has not joined the Raft group yet; `None` once it has.
    join_status: watch::Receiver<Option<String>>,
    not_ready: NotReadyReason,
    fatal_error: watch::Sender<Option<String>>,
    audit_recorder: Recorder,
    problems: ProblemList,
    features: Features,
    cancel: CancellationToken,
    controller_statuses: Statuses,
    task_tracker: TaskTracker,
}

impl Manager {
    /// Opens the store and starts the manager. When bootstrapping, returns once the cluster exists.
    /// Otherwise the caller must start serving and then call [`Manager::wait_until_ready`], because
    /// joining requires the other managers to reach this manager's listener.
    pub async fn start(config: ManagerConfig, mode: Mode) -> Result<Self, ManagerError> {
        let identity = config.credentials.identity();

        // Each user gets a separate pool, so that Raft does not queue behind forwarded requests.
        let new_peers =
            || PeerChannels::new(config.credentials.clone(), config.address_book.clone());
        let peer_failures = PeerFailures::default();
        let transport = PeerTransport::new(new_peers(), peer_failures.clone());
        let replica_config = ReplicaConfig::new(
            config.state_dir.join(RAFT_DIR),
            Id::new(&identity.node_id),
            config.advertise_addr.clone(),
            config.data_keys,
        );
        let replica = storage::open_store(replica_config, Arc::new(transport), &mode).await?;

        let leader_state = watch::Sender::new(LeaderState::Unknown);
        let needs_join = matches!(mode, Mode::Join { .. } | Mode::Restart { .. });
        let join_status =
            watch::Sender::new(needs_join.then(|| "no manager has been contacted yet".to_owned()));
        let fatal_error = watch::Sender::new(None);

        let (seed, manager_addrs) = match mode {
            Mode::Bootstrap(seed) => (Some(*seed), Vec::new()),
            Mode::Join { manager_addrs } | Mode::Restart { manager_addrs } => (None, manager_addrs),
        };

        let cancel = CancellationToken::new();
        let audit_recorder = Recorder::new(identity.node_id.clone());

        let members = managers::Managers::Replicated(replica.clone());
        let mut context = ControlContext::new(replica.store(), members, config.clock.clone());
        context.credentials = Some(config.credentials.clone());
        context.sops = config.storage.as_ref().map(|storage| storage.sops.clone());

        let saved_keys_version = watch::Sender::new(0);
        if let Some(storage) = &config.storage {
            let key_store = Arc::clone(&storage.key_store);
            context.saved_keys = Some(SavedKeys::new(key_store, saved_keys_version.subscribe()));
        }

        let environment = Environment {
            replica: replica.clone(),
            clock: config.clock.clone(),
            node_id: identity.node_id.clone(),
            state_dir: config.state_dir,
            peers: Some(new_peers()),
            audit_recorder: audit_recorder.clone(),
            cancel: cancel.clone(),
        };
        let features = Features::new(context, (config.features)(&environment));

        let problems = ProblemList::new(features.core(), leader_state.subscribe());

        let manager = Self(Arc::new(ManagerInner {
            replica: replica.clone(),
            clock: config.clock.clone(),
            features,
            problems,
            peers: new_peers(),
            announcer: Announcer {
                credentials: config.credentials.clone(),
                address_book: config.address_book.clone(),
                advertise_addr: config.advertise_addr,
            },
            remotes: Remotes::new(manager_addrs),
            credentials: config.credentials.clone(),
            leader_state: leader_state.subscribe(),
            join_status: join_status.subscribe(),
            not_ready: NotReadyReason {
                replica,
                peer_failures,
                join_status: join_status.subscribe(),
                fatal_error: fatal_error.subscribe(),
            },
            fatal_error,
            audit_recorder,
            cancel,
            controller_statuses: Statuses::default(),
            task_tracker: TaskTracker::new(),
        }));

        manager.spawn_replica_monitor();
        manager.spawn_controllers(config.storage, new_peers(), saved_keys_version);
        manager.spawn_term_runner(seed, leader_state, manager.term_controllers());
        if !needs_join {
            manager.bootstrap().await?;
        }
        manager.spawn_joiner(join_status);
        Ok(manager)
    }

    async fn bootstrap(&self) -> Result<(), ManagerError> {
        let startup = async {
            // An interrupted bootstrap may have initialized the replica already.
            if !self.0.replica.is_initialized() {
                self.0.replica.bootstrap(new_raft_id()).await?;
            }
            self.wait_until_ready(BOOTSTRAP_TIMEOUT).await
        };
        let outcome = startup.await;
        if outcome.is_err() {
            self.shutdown().await;
        }
        outcome
    }

    fn spawn_term_runner(
        &self,
        seed: Option<ClusterSeed>,
        leader_state: watch::Sender<LeaderState>,
        controllers: TermControllers,
    ) {
        let term_runner = TermRunner {
            replica: self.0.replica.clone(),
            store: self.0.replica.store(),
            clock: self.0.clock.clone(),
            local_node_id: IdBuf::new(&self.0.credentials.identity().node_id),
            credentials: Some(self.0.credentials.clone()),
            seed,
            leader_state,
            controllers,
            statuses: self.0.controller_statuses.clone(),
            cancel: self.0.cancel.child_token(),
        };
        self.spawn_supervised("leader", async {
            term_runner.run().await.map_err(FatalError::Leadership)
        });
    }

    /// Joins the Raft group in the background if this replica is not a member yet.
    fn spawn_joiner(&self, join_status: watch::Sender<Option<String>>) {
        let joiner = crate::raft::join::Joiner {
            replica: self.0.replica.clone(),
            announcer: self.0.announcer.clone(),
            remotes: self.0.remotes.clone(),
            local_node_id: IdBuf::new(&self.0.credentials.identity().node_id),
            join_status,
        };

        let cancel = self.0.cancel.clone();
        self.spawn_supervised("raft join", async move {
            match cancel.run_until_cancelled(joiner.run()).await {
                Some(result) => result.map_err(FatalError::Join),
                None => Ok(()),
            }
        });
    }

    /// Spawns an actor that turns a fatal replica error into a fatal manager error.
    fn spawn_replica_monitor(&self) {
        let mut fatal = self.0.replica.watch_fatal_error();
        let cancel = self.0.cancel.clone();

        self.spawn_supervised("replica", async move {
            match cancel.run_until_cancelled(fatal.wait_for(Option::is_some)).await {
                Some(Ok(reason)) => {
                    Err(FatalError::Replica { reason: reason.clone().unwrap_or_default() })
                }
                // The replica or the manager was shut down.
                Some(Err(_)) | None => Ok(()),
            }
        });
    }

    /// Spawns an actor. An error or panic in the actor is fatal for the manager.
    fn spawn_supervised(
        &self,
        name: &'static str,
        actor: impl Future<Output = Result<(), FatalError>> + Send + 'static,
    ) {
        let fatal = self.0.fatal_error.clone();
        let actor = tokio::spawn(actor);

        self.0.task_tracker.spawn(async move {
            let reason = match actor.await {
                Ok(Err(error)) => error.to_string(),
                Ok(Ok(())) => return,
                Err(error) => format!("{name} panicked: {error}"),
            };

            fatal.send_if_modified(|state| {
                let is_first_error = state.is_none();
                state.get_or_insert(reason);
                is_first_error
            });
        });
    }

    /// Returns the gRPC services, wrapped with authorization and leader forwarding. The node's
    /// listeners must insert the [`swarm_ca::Caller`] into each request's extensions.
    pub fn routes(&self) -> Routes {
        routes::routes(&self.0)
    }

    /// Waits until this manager is a voter, a leader is known and requests can be served. Until
    /// then, the manager does not contribute to fault tolerance. Returns [`ManagerError::NotReady`]
    /// after `timeout`.
    pub async fn wait_until_ready(&self, timeout: Duration) -> Result<(), ManagerError> {
        let mut leader_state = self.0.leader_state.clone();
        let mut join_status = self.0.join_status.clone();

        let wait_ready = async {
            let joined = join_status.wait_for(Option::is_none).await.is_ok();
            joined && leader_state.wait_for(LeaderState::is_known).await.is_ok()
        };
        match tokio::time::timeout(timeout, wait_ready).await {
            Ok(true) => Ok(()),
            _ => Err(ManagerError::NotReady { waited: timeout, reason: self.not_ready_reason() }),
        }
    }

    /// Returns the reason this manager is not ready, with a suggested fix.
    pub fn not_ready_reason(&self) -> String {
        self.0.not_ready.message()
    }

    /// Announces this manager to `addrs`, and adds them to the addresses that it retries until it
    /// has joined the Raft group.
    pub async fn set_managers(&self, addrs: &[String]) -> Vec<AnnounceResult> {
        if self.is_clone() {
            return Vec::new();
        }

        let group = self.0.replica.watch_members().borrow().clone();
        let targets = addrs.iter().map(AnnounceTarget::any_manager).collect();
        let results = self.0.announcer.announce(targets, &group).await;
        self.0.remotes.add(addrs);
        results
    }

    /// Records an address announced by another manager. Fails unless the caller is authenticated as
    /// a manager; announcements from non-members are ignored.
    pub fn handle_announcement(&self, caller: &Caller, addr: &str) -> Result<(), tonic::Status> {
        let cluster_id = self.0.credentials.identity().cluster_id.clone();
        Authorizer::new(self.store(), cluster_id).authorize(caller, RequiredRole::RaftPeers)?;
        let Caller::Node { node_id, .. } = caller else {
            return Err(tonic::Status::permission_denied("only managers can announce an address"));
        };

        let is_member =
            self.0.replica.watch_members().borrow().iter().any(|m| m.node_id == Id::new(node_id));
        if is_member && self.0.announcer.address_book.record_announcement(Id::new(node_id), addr) {
            tracing::info!(manager = node_id, addr, "manager address changed");
        }
        Ok(())
    }

    /// Returns whether this manager is a voter, a leader is known and requests can be served.
    pub fn is_ready(&self) -> bool {
        self.0.join_status.borrow().is_none() && self.0.leader_state.borrow().is_known()
    }

    /// Returns whether this manager is a copy of one that runs on another host. It must not act in
    /// the name of that node.
    pub fn is_clone(&self) -> bool {
        self.0.replica.known_original().is_some()
    }

    /// Returns the leader's node ID and address, if there is a leader.
    pub fn leader(&self) -> Option<(String, String)> {
        let leader = self.0.replica.watch_leadership().borrow().leader.clone()?;
        Some((leader.node_id.into(), leader.addr))
    }

    /// Returns the node IDs and addresses of all managers, including this one.
    pub fn managers(&self) -> Vec<(String, String)> {
        let group = self.0.replica.watch_members().borrow().clone();
        let mut managers = Vec::new();
        for member in group {
            let addr = self.0.announcer.address_book.address(&member);
            managers.push((member.node_id.into(), addr));
        }
        managers
    }

    /// Calls `on_commit` for each commit while this manager is the leader, until shutdown. Commits
    /// are skipped if the subscription falls behind.
    pub async fn watch_leader_commits(&self, mut on_commit: impl FnMut(&Commit)) {
        let mut events = self.store().subscribe();
        let cancel = self.0.cancel.clone();

        while let Some(next) = cancel.run_until_cancelled(events.next()).await {
            match next {
                Ok(commit) if self.0.leader_state.borrow().services().is_some() => {
                    on_commit(&commit)
                }
                Ok(_) => {}
                Err(Lagged) => drop(events.resync()),
            }
        }
    }

    /// Returns the effect of removing this manager on the quorum. Uses the leader's view of the
    /// members if available, otherwise the local view.
    pub async fn removal_impact(&self) -> RemovalImpact {
        let local_node_id = IdBuf::new(&self.0.credentials.identity().node_id);
        let state = self.0.leader_state.borrow().clone();
        let members = match &state {
            LeaderState::Remote { leader, .. } => {
                managers::fetch_members(&self.0.peers, leader).await
            }
            LeaderState::Local { .. } | LeaderState::Unknown => None,
        };

        let members = members.unwrap_or_else(|| self.0.replica.members());
        RemovalImpact::new(&members, |m| m.member.node_id == local_node_id)
    }

    /// Returns the local store replica, which may lag behind the leader.
    pub fn store(&self) -> Store {
        self.0.replica.store()
    }

    /// Returns a receiver that is set to the reason for a fatal error. The node must then shut
    /// down.
    pub fn watch_fatal_error(&self) -> watch::Receiver<Option<String>> {
        self.0.fatal_error.subscribe()
    }

    /// Transfers leadership if possible, stops all requests and actors, and closes the store.
    pub async fn shutdown(&self) {
        self.hand_over_leadership().await;
        self.0.cancel.cancel();
        self.0.task_tracker.close();
        self.0.task_tracker.wait().await;
        self.0.replica.shutdown().await;
    }
}
