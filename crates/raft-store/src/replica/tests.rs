use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::pin::Pin;

use parking_lot::Mutex;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_api::{Annotations, Secret, SecretSpec};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::*;
use crate::{ChunkStream, RaftRpc, TransportError};

mod bit_flips;
mod connections;
mod crash;
mod disk;
mod full_disk;
mod group;
mod idle;
mod limits;
mod memory_disk;
mod newer_version;
mod power;
mod recovery;
mod reverted;
mod rotation;
#[cfg(feature = "simulation")]
mod timing;

const KEY: [u8; 32] = [9; 32];

/// In-memory network of replicas, which can be partitioned.
#[derive(Default)]
struct TestNetwork {
    replicas: Mutex<HashMap<u64, Replica>>,
    partitioned: Mutex<HashSet<u64>>,
    /// Sources and targets between which only the existing connections work.
    firewalled: Mutex<HashSet<(u64, u64)>>,
    /// Snapshots do not arrive while a test holds this lock.
    snapshot_lock: tokio::sync::Mutex<()>,
}

struct TestTransport {
    network: Arc<TestNetwork>,
    from: u64,
}

impl TestTransport {
    fn connect(&self, target: &Member) -> Result<Replica, TransportError> {
        let partitioned = self.network.partitioned.lock();
        let replica = self.network.replicas.lock().get(&target.raft_id).cloned();
        let is_connected =
            !partitioned.contains(&self.from) && !partitioned.contains(&target.raft_id);
        replica.filter(|_| is_connected).ok_or_else(|| TransportError::Unreachable {
            addr: target.addr.clone(),
            reason: "network partition".into(),
        })
    }
}

fn transport_error(target: &Member, error: &StoreError) -> TransportError {
    TransportError::Failed { addr: target.addr.clone(), reason: error.to_string() }
}

type ResponseFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Vec<u8>, TransportError>> + Send + 'a>>;

impl Transport for TestTransport {
    fn call<'a>(&'a self, target: &'a Member, rpc: RaftRpc, body: Vec<u8>) -> ResponseFuture<'a> {
        Box::pin(async move {
            let replica = self.connect(target)?;
            replica.handle_rpc(rpc, &body).await.map_err(|e| transport_error(target, &e))
        })
    }

    fn can_connect<'a>(
        &'a self,
        target: &'a Member,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        let is_blocked = self.network.firewalled.lock().contains(&(self.from, target.raft_id));
        Box::pin(std::future::ready(!is_blocked && self.connect(target).is_ok()))
    }

    fn install_snapshot<'a>(
        &'a self,
        target: &'a Member,
        chunks: ChunkStream,
    ) -> ResponseFuture<'a> {
        Box::pin(async move {
            let replica = self.connect(target)?;
            drop(self.network.snapshot_lock.lock().await);
            replica.handle_snapshot(chunks).await.map_err(|e| transport_error(target, &e))
        })
    }
}

/// Raft group under test. Its directories are removed on drop.
struct TestCluster {
    network: Arc<TestNetwork>,
    dir: TempDir,
    snapshot_interval: u64,
    /// Whether to use the production heartbeat and election timeouts.
    default_timeouts: bool,
    /// Overrides the minimum and maximum election timeout.
    election_range: Option<(Duration, Duration)>,
}

fn member(id: u64) -> Member {
    Member { raft_id: id, node_id: IdBuf::new(format!("m{id}")), addr: format!("m{id}:2377") }
}

fn test_config(dir: &Path, id: u64) -> ReplicaConfig {
    let node = format!("m{id}");
    let mut config =
        ReplicaConfig::new(dir.join(&node), Id::new(&node), format!("{node}:2377"), KEY);
    config.heartbeat_interval = Duration::from_millis(50);
    config.election_range = (Duration::from_millis(600), Duration::from_millis(1200));
    config.commit_timeout = Duration::from_secs(3);
    config
}

impl TestCluster {
    fn new() -> Self {
        Self::with_snapshots_every(10_000)
    }

    fn with_snapshots_every(snapshot_interval: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            network: Arc::default(),
            dir,
            snapshot_interval,
            default_timeouts: false,
            election_range: None,
        }
    }

    fn with_default_timeouts() -> Self {
        let mut cluster = Self::new();
        cluster.default_timeouts = true;
        cluster
    }

    async fn open(&self, id: u64) -> Replica {
        let transport = Arc::new(TestTransport { network: Arc::clone(&self.network), from: id });
        let mut config = test_config(self.dir.path(), id);
        config.snapshot_interval = self.snapshot_interval;
        config.retained_entries = 5;
        if self.default_timeouts {
            let defaults = ReplicaConfig::new("", Id::new(""), "", KEY);
            (config.heartbeat_interval, config.election_range) =
                (defaults.heartbeat_interval, defaults.election_range);
        }
        if let Some(range) = self.election_range {
            config.election_range = range;
        }
        let replica = Replica::open(config, transport).await.unwrap();
        self.network.replicas.lock().insert(id, replica.clone());
        replica
    }

    /// Starts a group of `n` voters with the first replica as the leader.
    async fn start_group(&self, n: u64) -> Vec<Replica> {
        let first = self.open(1).await;
        first.bootstrap(1).await.unwrap();
        let mut group = vec![first];
        for id in 2..=n {
            let replica = self.open(id).await;
            replica.prepare_join(id).await.unwrap();
            group[0].add_member(member(id)).await.unwrap();
            group.push(replica);
        }
        group
    }

    async fn stop(&self, replica: &Replica) {
        let id = replica.raft_id().unwrap();
        self.network.replicas.lock().remove(&id);
        replica.shutdown().await;
    }

    fn partition(&self, id: u64) {
        self.network.partitioned.lock().insert(id);
    }

    fn heal(&self, id: u64) {
        self.network.partitioned.lock().remove(&id);
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // Break the reference cycle between the replicas and the network.
        self.network.replicas.lock().clear();
    }
}

/// Waits up to 10 s for a condition.
async fn wait_until(description: &str, condition: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        sleep(Duration::from_millis(10)).await;
    }
}

/// Waits for a leader to be elected and returns it.
async fn wait_for_leader(group: &[Replica]) -> Replica {
    let deadline = Instant::now() + Duration::from_secs(10);
    loop {
        if let Some(replica) = group.iter().find(|r| r.watch_leadership().borrow().is_leader) {
            return replica.clone();
        }
        assert!(Instant::now() < deadline, "timed out waiting for a leader");
        sleep(Duration::from_millis(10)).await;
    }
}

fn secret(name: &str) -> Secret {
    let annotations = Some(Annotations { name: name.to_owned(), ..Annotations::default() });
    let spec = Some(SecretSpec {
        annotations,
        data: b"correct horse battery staple".to_vec(),
        ..Default::default()
    });
    Secret { id: format!("id-{name}"), spec, ..Secret::default() }
}

async fn write_secret(replica: &Replica, name: &str) -> Result<(), StoreError> {
    replica.store().transact(UnixTime::from_nanos(1), |tx| tx.create(secret(name))).await
}

fn has_secret(replica: &Replica, name: &str) -> bool {
    replica.store().view().by_name::<Secret>(name).is_some()
}
