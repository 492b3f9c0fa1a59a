//! Raft group member: opens the on-disk state, serves RPCs from other members and manages
//! membership.
//!
//! A replica passes through three states:
//!
//! 1. After [`Replica::open`] on an empty directory, it has no Raft ID and rejects all RPCs.
//! 2. [`Replica::prepare_join`] stores a Raft ID and starts the *core*, openraft's event loop.
//! 3. It is in a group once a leader has added it, or [`Replica::bootstrap`] has created one.
//!
//! A replica that is opened with a stored Raft ID starts its core immediately.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use openraft::{Config, RaftState, SnapshotPolicy};
use swarm_api::Node;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_disk::InsufficientSpace;
use tokio::sync::{Mutex, Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::backend::Backend;
use crate::disk::keys::DataKeys;
use crate::disk::platform::Platform;
use crate::disk::seal::Sealer;
use crate::erased_arc::ErasedArc;
use crate::error::StoreError;
use crate::member::{Leadership, Member, MemberFault, MemberState, ReplicaMetrics};
use crate::offline::archive::ArchiveMeta;
use crate::raft::admission::DiskAdmission;
use crate::raft::consensus::Consensus;
use crate::raft::election_timer::ElectionTimer;
use crate::raft::election_timer::timeouts::{
    DEFAULT_ELECTION_TIMEOUT, DEFAULT_HEARTBEAT, Timeouts,
};
use crate::raft::log::Log;
use crate::raft::log::divergence::Abandoned;
use crate::raft::network::PeerFactory;
use crate::raft::peers::{Peers, Startup};
use crate::raft::runtime::RaftRuntime;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::state_machine::StateMachine;
use crate::raft::wire::Identity;
use crate::raft::{NodeAddress, Raft, Types, WITHOUT_PRE_VOTE, failover, health, read_index};
use crate::store::Store;
use crate::tables::apply::PrecomputedCell;
use crate::tables::subscription::Publisher;
use crate::tables::view::View;
use crate::transport::Transport;
use removed_members::RemovedMembers;

pub(crate) mod cipher;
mod compaction;
#[cfg(feature = "simulation")]
mod inspect;
mod maintenance;
mod monitor;
mod removed_members;
mod rotate;
mod rpc;

pub use compaction::LogLimits;
#[cfg(feature = "simulation")]
pub use inspect::{EntrySummary, ReplicaStatus};

/// Replica configuration. The timeouts must satisfy `4 * heartbeat_interval <= election_range.0 <
/// election_range.1`.
#[derive(Clone)]
pub struct ReplicaConfig {
    /// Dedicated directory for the log and the snapshot. Created if missing.
    pub dir: PathBuf,
    /// ID of the local node.
    pub node_id: IdBuf<Node>,
    /// Address advertised to other managers, as `host:port`.
    pub addr: String,
    /// Keys that encrypt the contents of `dir`. The caller stores them in a root-only file.
    /// Contains multiple keys until [`Replica::reseal`] completes a rotation.
    pub data_keys: DataKeys,
    /// Interval between leader heartbeats.
    pub heartbeat_interval: Duration,
    /// Range of the randomized election timeout. The leader can request a longer timeout.
    pub election_range: (Duration, Duration),
    /// Number of entries between snapshots.
    pub snapshot_interval: u64,
    /// Total entry size in bytes that triggers a snapshot regardless of the entry count. The size
    /// of the last snapshot is used instead if it is larger. The log is bounded to about three
    /// times this threshold.
    pub snapshot_threshold_bytes: u64,
    /// Number of entries retained after a snapshot for slow followers.
    pub retained_entries: u64,
    /// Maximum time that a write or linearizable read waits for a majority.
    pub commit_timeout: Duration,
    /// Storage backend for the log.
    pub backend: Backend,
    pub(crate) platform: Platform,
}

impl ReplicaConfig {
    /// Default election timeout range.
    pub const ELECTION_TIMEOUT: (Duration, Duration) = DEFAULT_ELECTION_TIMEOUT;

    /// Creates a configuration with the defaults: a 250 ms heartbeat, a 1–1.5 s election timeout, a
    /// snapshot every 10,000 entries or 64 MiB, and 500 retained entries.
    pub fn new(
        dir: impl Into<PathBuf>,
        node_id: &Id<Node>,
        addr: impl Into<String>,
        data_keys: impl Into<DataKeys>,
    ) -> Self {
        Self {
            dir: dir.into(),
            node_id: node_id.to_owned(),
            addr: addr.into(),
            data_keys: data_keys.into(),
            heartbeat_interval: DEFAULT_HEARTBEAT,
            election_range: Self::ELECTION_TIMEOUT,
            snapshot_interval: 10_000,
            snapshot_threshold_bytes: 64 << 20,
            retained_entries: 500,
            commit_timeout: Duration::from_secs(10),
            backend: Backend::default(),
            platform: Platform::Host,
        }
    }

    fn raft_config(&self) -> Result<Config, StoreError> {
        let stickiness = Timeouts::leader_stickiness(self.election_range.0);
        let config = Config {
            cluster_name: "swarm".into(),
            // `ElectionTimer` triggers heartbeats and elections, so openraft's timers are off
            // and the next three values have other meanings than their names suggest. They are the
            // timeout of a heartbeat RPC, the timeout of a vote RPC, and the period during which a
            // follower rejects other candidates. openraft requires them to be in strictly
            // increasing order, so the first two are set to 80% and 90% of the third.
            enable_tick: false,
            enable_elect: false,
            heartbeat_interval: millis(stickiness * 4 / 5),
            election_timeout_min: millis(stickiness * 9 / 10),
            election_timeout_max: millis(stickiness),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_interval),
            // Let openraft keep the most entries that the cluster settings can ask for. `Compactor`
            // purges down to the current setting.
            max_in_snapshot_log_to_keep: self.retained_entries.max(LogLimits::MAX_RETAINED),
            // A follower that lags by this many entries receives a snapshot.
            replication_lag_threshold: self.snapshot_interval.saturating_mul(2),
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            // The persisted commit index may be stale, so a restarted leader must be re-elected.
            enable_leader_restore: Some(false),
            // Send the log again to a follower whose disk was reverted. `reversion` keeps it safe.
            allow_log_reversion: Some(true),
            ..Config::default()
        };
        config
            .validate()
            .map_err(|e| StoreError::Rejected(format!("invalid raft configuration: {e}")))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Timeout for sending and installing a snapshot, sized for 100 MB over a slow link.
const SNAPSHOT_TIMEOUT_MS: u64 = 120_000;

/// Member of the Raft group. Clones share the same state. Call [`Replica::shutdown`] before
/// dropping the last clone.
#[derive(Clone)]
pub struct Replica(ErasedArc<Inner>);

struct Inner {
    config: ReplicaConfig,
    transport: Arc<dyn Transport>,
    log: Log,
    admission: DiskAdmission,
    snapshot_file: SnapshotFile,
    sealer: Arc<Sealer>,
    /// Holds the restored state machine until `start_core` hands it to the core.
    state_machine: parking_lot::Mutex<Option<StateMachine>>,
    /// The running core. Set as soon as the replica has a Raft ID: in `open` if the ID is already
    /// stored, and otherwise in `prepare_join`.
    consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
    store: Store,
    leadership: watch::Sender<Leadership>,
    /// Ordered by Raft ID.
    group_members: watch::Sender<Vec<Member>>,
    removed_members: Arc<RemovedMembers>,
    limits: watch::Sender<LogLimits>,
    fatal_error: watch::Sender<Option<String>>,
    /// Serializes membership changes and startup.
    membership_lock: Mutex<()>,
    /// Serializes data key rotations.
    rotation_lock: Mutex<()>,
    reseal_hooks: parking_lot::Mutex<Vec<cipher::ResealHook>>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    runtime: RaftRuntime,
}

impl Replica {
    /// Opens the directory and restores the log, vote and snapshot. Returns
    /// [`StoreError::Corrupted`] with the file name if the data is corrupted.
    pub async fn open(
        mut config: ReplicaConfig,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica, StoreError> {
        let fatal = watch::Sender::new(None);
        let publisher = Publisher::new();
        let precomputed = PrecomputedCell::default();
        let opening = open_storage(
            config.clone(),
            fatal.clone(),
            Arc::clone(&publisher),
            precomputed.clone(),
        );
        let opened = opening.await.map_err(open_error)?;

        // The sealer has its own copy of the keys, from which a rotation removes the old ones. Wipe
        // this copy, so that it does not keep them in memory.
        config.data_keys.wipe();

        let runtime = RaftRuntime::start(&config.platform).map_err(fatal_error)?;
        let consensus = Arc::default();
        let limits = LogLimits {
            snapshot_interval: config.snapshot_interval,
            retained_entries: config.retained_entries,
        };
        let replica = Replica(ErasedArc::new(Inner {
            limits: watch::Sender::new(limits),
            admission: DiskAdmission {
                dir: config.dir.clone(),
                platform: config.platform.clone(),
                log: opened.log.clone(),
            },
            store: Store::replicated(publisher, Arc::clone(&consensus), precomputed),
            config,
            transport,
            log: opened.log,
            snapshot_file: opened.snapshot_file,
            sealer: opened.sealer,
            reseal_hooks: parking_lot::Mutex::default(),
            state_machine: parking_lot::Mutex::new(Some(opened.state_machine)),
            consensus,
            leadership: watch::Sender::new(Leadership::default()),
            group_members: watch::Sender::new(Vec::new()),
            removed_members: Arc::default(),
            fatal_error: fatal,
            membership_lock: Mutex::new(()),
            rotation_lock: Mutex::new(()),
            cancel: CancellationToken::new(),
            tasks: TaskTracker::new(),
            runtime,
        }));

        if let Some(identity) = opened.identity
            && let Err(error) = replica.resume(identity).await
        {
            replica.shutdown().await;
            return Err(error);
        }
        Ok(replica)
    }

    /// Starts the core with the identity that was found on disk.
    async fn resume(&self, identity: Identity) -> Result<(), StoreError> {
        let local_id = &*self.0.config.node_id;
        let stored_id = Id::<Node>::new(&identity.node_id);
        if local_id != stored_id {
            let dir = self.0.config.dir.display();
            let message = format!("{dir} belongs to node {stored_id}, but this is node {local_id}");
            return Err(StoreError::Fatal(message));
        }

        self.start_core(identity.raft_id).await?;
        let consensus = self.consensus()?;

        // A sole voter does not need to wait for the election timeout.
        let voters = consensus.raft.with_raft_state(|state: &RaftState<Types>| -> Vec<u64> {
            state.membership_state.effective().voter_ids().collect()
        });
        if voters.await.map_err(fatal_error)? == [identity.raft_id] {
            consensus.raft.trigger().elect(WITHOUT_PRE_VOTE).await.map_err(fatal_error)?;
        }
        Ok(())
    }

    async fn start_core(&self, raft_id: u64) -> Result<(), StoreError> {
        let inner = &self.0;
        let machine = inner.state_machine.lock().take();
        let Some(machine) = machine else {
            return Err(StoreError::Rejected("this manager already has a raft ID".to_owned()));
        };

        let transport = Arc::clone(&inner.transport);
        let platform = inner.config.platform.clone();
        let timeouts = Timeouts {
            heartbeat_interval: inner.config.heartbeat_interval,
            election_range: inner.config.election_range,
        };
        let timer = ElectionTimer::new(timeouts, platform.clone());
        let publisher = inner.store.publisher();
        let peers =
            Arc::new(Peers::new(raft_id, transport, inner.log.clone(), publisher, timer.clone()));
        let network = PeerFactory { peers: Arc::clone(&peers), platform, timer: timer.clone() };

        let config = Arc::new(inner.config.raft_config()?);
        let core = Raft::new(raft_id, config, network, inner.log.clone(), machine);
        // Create the core on the Raft runtime, so that its tasks are spawned there.
        let started = inner.runtime.handle().spawn(core).await.map_err(fatal_error)?;
        let raft = started.map_err(fatal_error)?;
        let was_in_group = raft.is_initialized().await.map_err(fatal_error)?;

        let (readers, read_queue) = mpsc::channel(read_index::MAX_BATCH);
        let consensus = ErasedArc::new(Consensus {
            raft,
            raft_id,
            addr: inner.config.addr.clone(),
            was_in_group,
            admission: inner.admission.clone(),
            timer: timer.clone(),
            peers,
            replication: parking_lot::Mutex::default(),
            readers,
            leader_changed: Notify::new(),
            commit_timeout: inner.config.commit_timeout,
        });

        // The cell is still empty: the state machine can be taken only once, so any other call of
        // this function has returned an error at its start.
        let _ = inner.consensus.set(consensus.clone());

        self.spawn_on_raft_runtime(timer.run(consensus.raft.clone()));
        self.spawn_on_raft_runtime(failover::run(consensus.clone(), Arc::clone(&inner.transport)));
        self.spawn_on_raft_runtime(health::run(consensus.clone()));
        self.spawn_on_raft_runtime(health::store_witnessed(consensus.clone()));
        self.spawn_on_raft_runtime(read_index::run(consensus.clone(), read_queue));
        self.spawn_monitor(consensus);
        Ok(())
    }

    /// Returns whether this replica has ever been in a group. Returns `false` after only
    /// [`Self::prepare_join`] or an interrupted [`Self::bootstrap`].
    pub fn is_initialized(&self) -> bool {
        self.0.consensus.get().is_some_and(|c| c.in_group())
    }

    /// Returns the Raft ID, which is assigned once by [`Self::bootstrap`] or [`Self::prepare_join`]
    /// and persisted.
    pub fn raft_id(&self) -> Option<u64> {
        self.0.consensus.get().map(|c| c.raft_id)
    }

    /// Creates a new group with this replica as the only member and waits until it is the leader.
    /// An interrupted bootstrap is resumed with its original Raft ID.
    pub async fn bootstrap(&self, raft_id: u64) -> Result<(), StoreError> {
        if self.raft_id().is_none() {
            self.prepare_join(raft_id).await?;
        }

        let consensus = self.consensus()?;
        let Inner { config, .. } = &*self.0;
        let address = NodeAddress { node_id: config.node_id.clone(), addr: config.addr.clone() };
        let members = BTreeMap::from([(consensus.raft_id, address)]);
        let result = consensus.raft.initialize(members).await;
        result.map_err(|e| StoreError::Rejected(format!("failed to bootstrap cluster: {e}")))?;
        consensus.wait_for_leadership().await
    }

    /// Persists the Raft ID assigned by the leader and starts accepting RPCs.
    /// [`Replica::add_member`] on the leader only completes after this call.
    pub async fn prepare_join(&self, raft_id: u64) -> Result<(), StoreError> {
        let _guard = self.0.membership_lock.lock().await;
        if self.raft_id().is_some() {
            return Err(StoreError::Rejected("this manager already has a raft ID".to_owned()));
        }
        if raft_id == 0 {
            return Err(StoreError::Rejected("raft ID must not be 0".to_owned()));
        }

        let identity = Identity { raft_id, node_id: self.0.config.node_id.to_string() };
        self.0.log.set_identity(&identity).await.map_err(fatal_error)?;
        self.start_core(raft_id).await
    }

    /// Returns the replicated store.
    pub fn store(&self) -> Store {
        self.0.store.clone()
    }

    /// Returns a receiver for leadership changes.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// Waits until [`Store::view`] contains all writes acknowledged before this call. Leader only.
    pub async fn read_barrier(&self) -> Result<(), StoreError> {
        self.consensus()?.read_barrier().boxed().await
    }

    /// Like [`Self::read_barrier`], but also works on a follower, which asks the leader how far it
    /// must apply the log. Concurrent calls share one request. Fails without a quorum, or if this
    /// replica does not receive the log.
    pub async fn catch_up(&self) -> Result<(), StoreError> {
        self.consensus()?.catch_up().boxed().await
    }

    /// Returns the address of the original if this replica is a copy of one that is running. Waits
    /// until the other members have been asked, which takes at most a few seconds after a start. A
    /// clone neither votes nor reports a leader.
    pub async fn clone_of(&self) -> Option<String> {
        let peers = &self.0.consensus.get()?.peers;
        let mut startup = peers.startup.subscribe();
        // The sender belongs to `peers`, so the wait cannot fail.
        let _ = startup.wait_for(|startup| *startup == Startup::Done).await;
        self.known_original()
    }

    /// Like [`Self::clone_of`], but does not wait.
    pub fn known_original(&self) -> Option<String> {
        self.0.consensus.get()?.peers.state().original_addr.clone()
    }

    /// Returns the faults of the voters. Empty unless this replica is the leader.
    pub fn faults(&self) -> Vec<(Member, MemberFault)> {
        self.0.consensus.get().map(|c| c.faults()).unwrap_or_default()
    }

    /// Adds a member as a learner and promotes it to voter once it has caught up, waiting at most
    /// two minutes. Updates the address of an existing member. Leader only.
    pub async fn add_member(&self, member: Member) -> Result<(), StoreError> {
        let _guard = self.0.membership_lock.lock().await;
        self.consensus()?.add_member(&member).boxed().await
    }

    /// Removes the member on the specified node. Fails if the removal would lose quorum. To remove
    /// itself, the leader transfers leadership and returns [`StoreError::NotLeader`], and the
    /// caller must retry on the successor. Leader only.
    pub async fn remove_member(&self, node_id: &Id<Node>) -> Result<(), StoreError> {
        let _guard = self.0.membership_lock.lock().await;
        self.consensus()?.remove_member(node_id).boxed().await
    }

    /// Transfers leadership to another reachable member. Leader only.
    pub async fn transfer_leadership(&self) -> Result<(), StoreError> {
        let any_member = |_: &Member| true;
        self.transfer_leadership_to(any_member).await
    }

    /// Transfers leadership to another reachable member that satisfies `is_eligible`. Leader only.
    pub async fn transfer_leadership_to(
        &self,
        is_eligible: impl Fn(&Member) -> bool + Send,
    ) -> Result<(), StoreError> {
        self.consensus()?.transfer_leadership(is_eligible).boxed().await.map(|_| ())
    }

    /// Sets the log limits, overriding the initial values from [`ReplicaConfig`].
    pub fn set_log_limits(&self, limits: LogLimits) {
        self.0.limits.send_replace(limits);
    }

    /// Fails if the disk is nearly full. Callers should then avoid adding data, so that the replica
    /// can keep operating.
    pub fn check_disk_space(&self) -> Result<(), InsufficientSpace> {
        self.0.admission.check_disk_not_full()
    }

    /// Returns all members, ordered by Raft ID. Empty until this replica joins a group.
    pub fn members(&self) -> Vec<MemberState> {
        self.0.consensus.get().map(|c| c.member_states()).unwrap_or_default()
    }

    /// Returns progress and disk usage metrics. Accesses the filesystem.
    pub fn metrics(&self) -> ReplicaMetrics {
        let metrics = self.0.consensus.get().map(|c| c.metrics());
        let applied_index =
            metrics.as_ref().and_then(|m| m.last_applied).map_or(0, |log_id| log_id.index);
        ReplicaMetrics {
            term: metrics.map_or(0, |m| m.current_term),
            applied_index,
            log_bytes: self.0.log.total_bytes(),
            snapshot_bytes: self.0.snapshot_file.size_bytes(),
        }
    }

    /// Returns the archive metadata for `view`, which must belong to this replica.
    pub fn archive_meta(&self, view: &View, saved_at: UnixTime) -> ArchiveMeta {
        let metrics = self.0.consensus.get().map(|c| c.metrics());
        let term = metrics.and_then(|m| m.last_applied).map_or(0, |log_id| log_id.leader_id.term);
        let members = self.members().into_iter().map(|m| m.member).collect();
        ArchiveMeta { index: view.version(), term, saved_at, members }
    }

    /// Returns a receiver for the member list, ordered by Raft ID. It is updated when a change
    /// reaches this replica, before the change is committed.
    pub fn watch_members(&self) -> watch::Receiver<Vec<Member>> {
        self.0.group_members.subscribe()
    }

    /// Returns a receiver that is set to `Some` on an unrecoverable storage or Raft core failure.
    /// The node must then shut down.
    pub fn watch_fatal_error(&self) -> watch::Receiver<Option<String>> {
        self.0.fatal_error.subscribe()
    }

    /// Stops the replica, flushes pending writes and closes the files. The store retains its last
    /// view.
    pub async fn shutdown(&self) {
        self.0.cancel.cancel();
        self.0.log.stop_waiting_for_space();
        self.0.snapshot_file.cancel_retries();

        if let Some(consensus) = self.0.consensus.get() {
            // An error means that the core panicked and has already stopped.
            if let Err(error) = consensus.raft.shutdown().boxed().await {
                tracing::error!(%error, "failed to shut down raft core");
            }
        }

        self.0.log.close().await;
        self.0.tasks.close();
        self.0.tasks.wait().await;
    }

    fn consensus(&self) -> Result<&ErasedArc<Consensus>, StoreError> {
        self.0.consensus.get().ok_or(StoreError::NotLeader { leader: None })
    }
}

fn fatal_error(error: impl std::fmt::Display) -> StoreError {
    StoreError::Fatal(error.to_string())
}

fn open_error(error: std::io::Error) -> StoreError {
    let abandoned = error.get_ref().and_then(|cause| cause.downcast_ref::<Abandoned>());
    if abandoned.is_some_and(|abandoned| abandoned.record.has_lost_writes) {
        return StoreError::Diverged(error.to_string());
    }

    match error.kind() {
        std::io::ErrorKind::InvalidData => StoreError::Corrupted(error.to_string()),
        _ => fatal_error(error),
    }
}

struct OpenedStorage {
    log: Log,
    snapshot_file: SnapshotFile,
    sealer: Arc<Sealer>,
    state_machine: StateMachine,
    identity: Option<Identity>,
}

async fn open_storage(
    config: ReplicaConfig,
    fatal: watch::Sender<Option<String>>,
    publisher: Arc<Publisher>,
    precomputed: PrecomputedCell,
) -> std::io::Result<OpenedStorage> {
    let file = config.dir.join(config.backend.file_name());
    let platform = config.platform.clone();
    let open = move || {
        let dir = &config.dir;
        let sealer = Arc::new(Sealer::new(&config.data_keys)?);
        let backend = config.platform.open_log(config.backend, dir)?;
        let snapshot_file =
            SnapshotFile::new(dir, Arc::clone(&sealer)).with_platform(config.platform.clone());
        let state_machine = StateMachine::open(snapshot_file.clone(), publisher, precomputed)?;

        // Open the log last, because it starts a thread that keeps the file open.
        let (log, identity) =
            Log::open(config.platform.clone(), backend, Arc::clone(&sealer), fatal)?;

        // Purged entries are lost unless the snapshot covers them.
        if log.purged_index() > state_machine.applied_index() {
            let message =
                format!("{}: snapshot for the purged log entries is missing", dir.display());
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
        }
        Ok(OpenedStorage { log, snapshot_file, sealer, state_machine, identity })
    };

    // An error of `run_blocking` means that `open` panicked, which redb does on some kinds of
    // corruption.
    platform.run_blocking(open).await.unwrap_or_else(|_| {
        let message = format!("{} is corrupted", file.display());
        Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message))
    })
}

#[cfg(test)]
mod tests;
