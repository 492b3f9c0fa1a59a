//! Reads served from a follower's local replica. Clients that poll frequently opt in; see
//! [`swarm_rpc::replica_read`].
//!
//! They are linearizable: a read waits until the replica has applied the leader's read index. The
//! leader is spared the work of selecting and encoding the objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use swarm_api::id::IdBuf;
use swarm_api::{ManagerStatus, Node};
use swarm_raft_store::{Member, Replica};
use swarm_rpc::replica_read::OPT_IN_HEADER;
use swarm_rpc::schema::ReadKind;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::managers;
use crate::managers::peers::PeerChannels;

/// Maximum wait for the replica to catch up before the read is forwarded to the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Lifetime of cached manager statuses.
const STATUS_TTL: Duration = Duration::from_secs(1);

/// Request extension that marks a read for which the local replica has caught up with the leader.
#[derive(Clone)]
pub struct ReplicaRead {
    /// Recent manager statuses from the leader, by node ID. Empty unless the request reads nodes.
    pub statuses: Arc<BTreeMap<IdBuf<Node>, ManagerStatus>>,
}

/// Admission of reads to the local replica. Clones share the same state.
#[derive(Clone)]
pub struct ReplicaReadGate {
    replica: Replica,
    peers: PeerChannels,
    cached_statuses: Arc<Mutex<Option<CachedStatuses>>>,
}

/// Manager statuses fetched from a leader.
struct CachedStatuses {
    leader: Member,
    fetched_at: Instant,
    statuses: Arc<BTreeMap<IdBuf<Node>, ManagerStatus>>,
}

impl ReplicaReadGate {
    /// Creates an instance for the local `replica`. `peers` is used to query the leader.
    pub fn new(replica: Replica, peers: PeerChannels) -> Self {
        Self { replica, peers, cached_statuses: Arc::default() }
    }

    /// Prepares a local read. Returns `None` if the request must be forwarded to the leader.
    pub async fn admit(&self, kind: ReadKind, leader: &Member) -> Option<ReplicaRead> {
        timeout(CATCH_UP_TIMEOUT, self.replica.catch_up()).await.ok()?.ok()?;

        let statuses = match kind {
            ReadKind::ManagerStatuses => {
                // Spawn a task, so that a throttled caller does not hold the lock that other
                // callers need.
                let reads = self.clone();
                let leader = leader.clone();
                let statuses = tokio::spawn(async move { reads.statuses(&leader).await });
                AbortOnDropHandle::new(statuses).await.ok()??
            }
            ReadKind::Objects => Arc::default(),
        };
        Some(ReplicaRead { statuses })
    }

    /// Returns the manager statuses from `leader`, cached for `STATUS_TTL`.
    async fn statuses(&self, leader: &Member) -> Option<Arc<BTreeMap<IdBuf<Node>, ManagerStatus>>> {
        let mut cache = self.cached_statuses.lock().await;
        if let Some(cached) = &*cache
            && cached.leader == *leader
            && cached.fetched_at.elapsed() < STATUS_TTL
        {
            return Some(cached.statuses.clone());
        }

        let members = managers::fetch_members(&self.peers, leader).await?;
        let statuses = Arc::new(managers::statuses(members));
        let fetched_at = Instant::now();
        *cache =
            Some(CachedStatuses { leader: leader.clone(), fetched_at, statuses: statuses.clone() });
        Some(statuses)
    }
}

/// Returns what `request` reads, if both its RPC and the client allow replica reads.
pub fn read_kind<B>(request: &Request<B>) -> Option<ReadKind> {
    if !request.headers().contains_key(OPT_IN_HEADER) {
        return None;
    }
    swarm_rpc::schema::method(request.uri().path())?.replica_read
}
