//! One member of the Raft group: opens what is on disk, answers the other members, and changes the
//! group.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use openraft::{Config, RaftState, SnapshotPolicy};
use swarm_disk::InsufficientSpace;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::backend::Backend;
use crate::disk::keys::DataKeys;
use crate::disk::platform::Platform;
use crate::disk::seal::Sealer;
use crate::erased_arc::ErasedArc;
use crate::error::StoreError;
use crate::member::{Leadership, Member, MemberState, ReplicaMetrics};
use crate::offline::archive::ArchiveMeta;
use crate::raft::admission::Admission;
use crate::raft::consensus::Consensus;
use crate::raft::election_timer::ElectionTimer;
use crate::raft::election_timer::timeouts::Timeouts;
use crate::raft::log::Log;
use crate::raft::network::PeerFactory;
use crate::raft::runtime::RaftRuntime;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::state_machine::StateMachine;
use crate::raft::wire::Identity;
use crate::raft::{NodeAddress, Raft, Types};
use crate::store::Store;
use crate::tables::apply::PrecomputedCell;
use crate::tables::subscription::Publisher;
use crate::tables::view::View;
use crate::transport::Transport;
use removed_members::RemovedMembers;

mod compaction;
#[cfg(feature = "simulation")]
mod inspect;
mod monitor;
mod removed_members;
mod rotate;
mod rpc;

pub use compaction::LogLimits;
#[cfg(feature = "simulation")]
pub use inspect::{Entry, ReplicaStatus};

/// How a replica is set up. Times must be ordered: 4 `heartbeat` < `election.0` < `election.1`.
#[derive(Clone)]
pub struct ReplicaConfig {
    /// Folder of its own, made if missing; holds the log and the snapshot.
    pub dir: PathBuf,
    /// Id of the node it runs on.
    pub node_id: String,
    /// `host:port` where the other managers reach it.
    pub addr: String,
    /// Seal all that lies in `dir`; kept by the caller in a file that only root can read. More than
    /// one if [`Replica::reseal`] did not end a rotation.
    pub data_keys: DataKeys,
    /// Time between a leader's heartbeats.
    pub heartbeat: Duration,
    /// A follower that hears nothing for a random time in this range calls an election, unless the leader has
    /// asked for more patience.
    pub election: (Duration, Duration),
    /// Entries after which a snapshot is made.
    pub snapshot_every: u64,
    /// Bytes of entries after which a snapshot is made however few they are, unless the last one was
    /// larger: then as many as that. The log never keeps more than about three times as much.
    pub snapshot_bytes: u64,
    /// Entries kept in the log behind a snapshot, for followers that lag a little.
    pub retained_entries: u64,
    /// How long a write or a linearizable read waits for a majority.
    pub commit_timeout: Duration,
    /// The database of the log.
    pub backend: Backend,
    pub(crate) platform: Platform,
}

impl ReplicaConfig {
    /// As short as a write needs that is to be accepted again within 2 s of the leader's death.
    pub const ELECTION_TIMEOUT: (Duration, Duration) =
        (Duration::from_millis(1000), Duration::from_millis(1500));

    /// Heartbeat 150 ms, election 1–1.5 s, a snapshot every 10,000 entries or 64 MiB, 500 kept.
    pub fn new(
        dir: impl Into<PathBuf>,
        node_id: impl Into<String>,
        addr: impl Into<String>,
        data_keys: impl Into<DataKeys>,
    ) -> Self {
        Self {
            dir: dir.into(),
            node_id: node_id.into(),
            addr: addr.into(),
            data_keys: data_keys.into(),
            heartbeat: Duration::from_millis(150),
            election: Self::ELECTION_TIMEOUT,
            snapshot_every: 10_000,
            snapshot_bytes: 64 << 20,
            retained_entries: 500,
            commit_timeout: Duration::from_secs(10),
            backend: Backend::default(),
            platform: Platform::Host,
        }
    }

    fn raft_config(&self) -> Result<Config, StoreError> {
        let millis = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let sticky_period = Timeouts::sticky_period(self.election.0);
        let config = Config {
            cluster_name: "swarm".into(),
            // The pacemaker says when to send heartbeats and to call elections. To the library these are the longest waits
            // for the answers to a heartbeat and to a vote, and for how long a follower votes for nobody but its leader.
            enable_tick: false,
            heartbeat_interval: millis(sticky_period * 4 / 5),
            election_timeout_min: millis(sticky_period * 9 / 10),
            election_timeout_max: millis(sticky_period),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            // Those beyond `keep` are purged as the limits say that are in force.
            max_in_snapshot_log_to_keep: self.retained_entries.max(LogLimits::MAX_RETAINED),
            // A follower this far behind gets a snapshot instead of entries.
            replication_lag_threshold: self.snapshot_every.saturating_mul(2),
            install_snapshot_timeout: SNAPSHOT_TIMEOUT_MS,
            // What was committed last may not be on disk as such: a restarted leader is elected
            // anew.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map_err(|e| StoreError::Rejected(format!("raft settings: {e}")))
    }
}

/// Sending and installing a snapshot: 100 MB over a slow link.
const SNAPSHOT_TIMEOUT_MS: u64 = 120_000;

/// A member of the group. Copies share it. Call [`Replica::shutdown`] before the last one goes.
#[derive(Clone)]
pub struct Replica(ErasedArc<Inner>);

struct Inner {
    config: ReplicaConfig,
    transport: Arc<dyn Transport>,
    log: Log,
    admission: Admission,
    snapshot: SnapshotFile,
    sealer: Arc<Sealer>,
    // Taken when the core starts.
    machine: parking_lot::Mutex<Option<StateMachine>>,
    // Settled once this replica has a Raft id: at once, if it has one on disk.
    consensus: Arc<OnceLock<ErasedArc<Consensus>>>,
    store: Store,
    leadership: watch::Sender<Leadership>,
    // Ordered by Raft id.
    group: watch::Sender<Vec<Member>>,
    removed: RemovedMembers,
    limits: watch::Sender<LogLimits>,
    fatal: watch::Sender<Option<String>>,
    // Membership changes, and the start, take turns.
    membership_lock: Mutex<()>,
    // Held by one rotation of the data key at a time.
    rotation_lock: Mutex<()>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    runtime: RaftRuntime,
}

impl Replica {
    /// Opens the folder and goes on where it left off: log, vote, snapshot. Damage fails with
    /// [`StoreError::Damaged`], which names the file.
    pub async fn open(
        mut config: ReplicaConfig,
        transport: Arc<dyn Transport>,
    ) -> Result<Replica, StoreError> {
        let fatal = watch::Sender::new(None);
        let publisher = Publisher::new();
        let precomputed = PrecomputedCell::default();
        let sinks = (Arc::clone(&publisher), precomputed.clone());
        let opening = open_storage(config.clone(), fatal.clone(), sinks);
        let opened = opening.await.map_err(open_error)?;
        // The sealer has them now, and forgets what is rotated away.
        config.data_keys.wipe();
        let runtime = RaftRuntime::start(&config.platform).map_err(fatal_error)?;
        let consensus = Arc::default();
        let (dir, platform) = (config.dir.clone(), config.platform.clone());
        let limits = LogLimits {
            snapshot_every: config.snapshot_every,
            retained_entries: config.retained_entries,
        };
        let replica = Replica(ErasedArc::new(Inner {
            limits: watch::Sender::new(limits),
            admission: Admission { dir, platform, log: opened.log.clone() },
            store: Store::replicated(publisher, Arc::clone(&consensus), precomputed),
            config,
            transport,
            log: opened.log,
            snapshot: opened.snapshot,
            sealer: opened.sealer,
            machine: parking_lot::Mutex::new(Some(opened.machine)),
            consensus,
            leadership: watch::Sender::new(Leadership::default()),
            group: watch::Sender::new(Vec::new()),
            removed: RemovedMembers::default(),
            fatal,
            membership_lock: Mutex::new(()),
            rotation_lock: Mutex::new(()),
            cancel: CancellationToken::new(),
            tasks: TaskTracker::new(),
            runtime,
        }));
        if let Some(identity) = opened.identity {
            let resumed = replica.resume(identity).await;
            if let Err(error) = resumed {
                replica.shutdown().await;
                return Err(error);
            }
        }
        Ok(replica)
    }

    async fn resume(&self, identity: Identity) -> Result<(), StoreError> {
        let (local_id, stored_id) = (&self.0.config.node_id, &identity.node_id);
        if local_id != stored_id {
            let dir = self.0.config.dir.display();
            let message = format!("{dir} belongs to node {stored_id}, but this is node {local_id}");
            return Err(StoreError::Fatal(message));
        }
        self.start(identity.raft_id).await?;
        let consensus = self.consensus()?;
        let voters = |state: &RaftState<Types>| -> Vec<u64> {
            state.membership_state.effective().voter_ids().collect()
        };
        let voters = consensus.raft.with_raft_state(voters).await.map_err(fatal_error)?;
        // Alone, there is nobody to wait for.
        if voters == [identity.raft_id] {
            consensus.raft.trigger().elect(false).await.map_err(fatal_error)?;
        }
        Ok(())
    }

    async fn start(&self, raft_id: u64) -> Result<(), StoreError> {
        let inner = &self.0;
        let machine = inner.machine.lock().take();
        let Some(machine) = machine else {
            return Err(StoreError::Rejected("this manager already has a raft id".to_owned()));
        };
        let (transport, platform) = (Arc::clone(&inner.transport), inner.config.platform.clone());
        let timeouts =
            Timeouts { heartbeat: inner.config.heartbeat, election: inner.config.election };
        let timer = ElectionTimer::new(timeouts, platform.clone());
        let network = PeerFactory { transport, platform, timer: timer.clone() };
        let config = Arc::new(inner.config.raft_config()?);
        let core = Raft::new(raft_id, config, network, inner.log.clone(), machine);
        // Whatever it spawns runs where it was made.
        let raft =
            inner.runtime.handle().spawn(core).await.map_err(fatal_error)?.map_err(fatal_error)?;
        let resumed = raft.is_initialized().await.map_err(fatal_error)?;
        let consensus = ErasedArc::new(Consensus {
            raft,
            raft_id,
            resumed,
            admission: inner.admission.clone(),
            timer: timer.clone(),
            commit_timeout: inner.config.commit_timeout,
        });
        // Whoever took the machine is the only one to come here.
        let _ = inner.consensus.set(consensus.clone());
        let timer_task = timer.run(consensus.raft.clone());
        let timer_task = inner.cancel.clone().run_until_cancelled_owned(timer_task);
        inner.tasks.spawn_on(timer_task, &inner.runtime.handle());
        self.spawn_monitor(consensus);
        Ok(())
    }

    /// Whether it is, or was, in a group. Not yet so after [`Self::prepare`], or a
    /// [`Self::bootstrap`] cut short.
    pub fn is_initialized(&self) -> bool {
        self.0.consensus.get().is_some_and(|c| c.in_group())
    }

    /// Its Raft id: set once by [`Self::bootstrap`] or [`Self::prepare`], kept on disk.
    pub fn raft_id(&self) -> Option<u64> {
        self.0.consensus.get().map(|c| c.raft_id)
    }

    /// Makes this replica the first and only member of a new group; returns once it leads. Finishes
    /// what an earlier call that was cut short has begun, under the Raft id of that one.
    pub async fn bootstrap(&self, raft_id: u64) -> Result<(), StoreError> {
        if self.raft_id().is_none() {
            self.prepare(raft_id).await?;
        }
        let consensus = self.consensus()?;
        let Inner { config, .. } = &*self.0;
        let address = NodeAddress { node_id: config.node_id.clone(), addr: config.addr.clone() };
        let members = BTreeMap::from([(consensus.raft_id, address)]);
        let started = consensus.raft.initialize(members).await;
        started.map_err(|e| StoreError::Rejected(format!("cannot start a new cluster: {e}")))?;
        consensus.wait_for_leadership().await
    }

    /// Takes the Raft id that the leader gave this replica. It then waits to be contacted: the
    /// leader's [`Replica::add_member`] completes only after this.
    pub async fn prepare(&self, raft_id: u64) -> Result<(), StoreError> {
        let _guard = self.0.membership_lock.lock().await;
        if self.raft_id().is_some() {
            return Err(StoreError::Rejected("this manager already has a raft id".to_owned()));
        }
        if raft_id == 0 {
            return Err(StoreError::Rejected("a raft id cannot be 0".to_owned()));
        }
        let identity = Identity { raft_id, node_id: self.0.config.node_id.clone() };
        let result = self.0.log.set_identity(&identity).await;
        result.map_err(fatal_error)?;
        self.start(raft_id).await
    }

    /// The replicated store.
    pub fn store(&self) -> Store {
        self.0.store.clone()
    }

    /// Who leads; changes as this replica learns of it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    /// After it, [`Store::view`] holds all that was acknowledged before it was called. Leader only.
    pub async fn read_barrier(&self) -> Result<(), StoreError> {
        self.consensus()?.read_barrier().boxed().await
    }

    /// Adds a member: learner, then, once it has caught up (at most two minutes), voter. Also gives
    /// a known member its new address. Leader only.
    pub async fn add_member(&self, member: Member) -> Result<(), StoreError> {
        let _guard = self.0.membership_lock.lock().await;
        self.consensus()?.add_member(&member).boxed().await
    }

    /// Removes the member on this node; refused if that would lose the quorum. A leader that is to
    /// remove itself hands over and answers [`StoreError::NotLeader`] with its successor: ask that
    /// one. Leader only.
    pub async fn remove_member(&self, node_id: &str) -> Result<(), StoreError> {
        let _guard = self.0.membership_lock.lock().await;
        self.consensus()?.remove_member(node_id).boxed().await
    }

    /// Hands leadership to another member that answers. Leader only.
    pub async fn transfer_leadership(&self) -> Result<(), StoreError> {
        self.transfer_leadership_to(|_| true).await
    }

    /// Hands leadership to another member that answers and is `fit`. Leader only.
    pub async fn transfer_leadership_to(
        &self,
        is_eligible: impl Fn(&Member) -> bool + Send,
    ) -> Result<(), StoreError> {
        self.consensus()?.transfer_leadership(is_eligible).boxed().await.map(|_| ())
    }

    /// How long the log may become from now on; until then what [`ReplicaConfig`] says holds.
    pub fn set_log_limits(&self, limits: LogLimits) {
        self.0.limits.send_replace(limits);
    }

    /// An error while its disk is as good as full: then nothing new should be written, so that it can go
    /// on with what there is.
    pub fn check_disk_space(&self) -> Result<(), InsufficientSpace> {
        self.0.admission.check_disk()
    }

    /// All members, ordered by Raft id; none before this replica is in a group.
    pub fn members(&self) -> Vec<MemberState> {
        self.0.consensus.get().map(|c| c.members()).unwrap_or_default()
    }

    /// How far it is, and what it takes. Looks at the disk.
    pub fn metrics(&self) -> ReplicaMetrics {
        let metrics = self.0.consensus.get().map(|c| c.metrics());
        let applied =
            metrics.as_ref().and_then(|m| m.last_applied).map_or(0, |log_id| log_id.index);
        ReplicaMetrics {
            term: metrics.map_or(0, |m| m.current_term),
            applied,
            log_bytes: self.0.log.bytes_after(None),
            snapshot_bytes: self.0.snapshot.bytes(),
        }
    }

    /// What an archive of `view`, which is this replica's, covers.
    pub fn archive_meta(&self, view: &View, saved_at_ns: i64) -> ArchiveMeta {
        let metrics = self.0.consensus.get().map(|c| c.metrics());
        let term = metrics.and_then(|m| m.last_applied).map_or(0, |log_id| log_id.leader_id.term);
        let members = self.members().into_iter().map(|m| m.member).collect();
        ArchiveMeta { index: view.version(), term, saved_at_ns, members }
    }

    /// Who is in the group and where, ordered by Raft id; changes as this replica learns of it,
    /// which is before a change is committed.
    pub fn group(&self) -> watch::Receiver<Vec<Member>> {
        self.0.group.subscribe()
    }

    /// Becomes `Some` when this replica cannot go on (storage failed or is damaged, or the core
    /// died): the node must stop.
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.0.fatal.subscribe()
    }

    /// Stops, writes what waits and closes the files. The store keeps its last view.
    pub async fn shutdown(&self) {
        self.0.cancel.cancel();
        self.0.log.stop_waiting();
        self.0.snapshot.stop_waiting();
        if let Some(consensus) = self.0.consensus.get() {
            // An error says that the core panicked; there is nothing left to stop then.
            if let Err(error) = consensus.raft.shutdown().boxed().await {
                tracing::error!(%error, "the raft core did not stop cleanly");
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
    match error.kind() {
        std::io::ErrorKind::InvalidData => StoreError::Corrupted(error.to_string()),
        _ => fatal_error(error),
    }
}

struct OpenedStorage {
    log: Log,
    snapshot: SnapshotFile,
    sealer: Arc<Sealer>,
    machine: StateMachine,
    identity: Option<Identity>,
}

async fn open_storage(
    config: ReplicaConfig,
    fatal: watch::Sender<Option<String>>,
    (publisher, precomputed): (Arc<Publisher>, PrecomputedCell),
) -> std::io::Result<OpenedStorage> {
    let file = config.dir.join(config.backend.file_name());
    let platform = config.platform.clone();
    let open = move || {
        let dir = &config.dir;
        let sealer = Arc::new(Sealer::new(&config.data_keys)?);
        let backend = config.platform.open_log(config.backend, dir)?;
        let snapshot =
            SnapshotFile::new(dir, Arc::clone(&sealer)).with_platform(config.platform.clone());
        let machine = StateMachine::open(snapshot.clone(), publisher, precomputed)?;
        // Last, because it starts a thread that keeps the file open.
        let (log, identity) =
            Log::open(config.platform.clone(), backend, Arc::clone(&sealer), fatal)?;
        // What was purged is in the snapshot, or lost.
        if log.purged() > machine.applied() {
            let message = format!("{}: the snapshot before its log is missing", dir.display());
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
        }
        Ok(OpenedStorage { log, snapshot, sealer, machine, identity })
    };
    let opened = platform.blocking(open).await;
    // The database panics at some kinds of damage; nothing else here does.
    let panicked = |_| {
        let message = format!("{} is damaged", file.display());
        std::io::Error::new(std::io::ErrorKind::InvalidData, message)
    };
    opened.map_err(panicked)?
}

#[cfg(test)]
mod tests;
