//! Reads served from a follower's local replica. Clients that poll frequently opt in; see
//! [`swarm_rpc::replica_read`].
//!
//! Writes through this manager are visible to later reads: every leader response includes the store
//! version, and a read waits until the local replica reaches it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::{HeaderValue, Request, Response};
use swarm_api::id::IdBuf;
use swarm_api::{ManagerStatus, Node};
use swarm_raft_store::{Member, Store};
use swarm_rpc::replica_read::{OPT_IN_HEADER, STORE_VERSION_HEADER};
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

/// Request extension that marks a read served from the local replica, without contacting the
/// leader.
#[derive(Clone)]
pub struct ReplicaRead {
    /// Recent manager statuses from the leader, by node ID. Empty unless the request reads nodes.
    pub statuses: Arc<BTreeMap<IdBuf<Node>, ManagerStatus>>,
}

/// Admission of reads to the local replica. Clones share the same state.
#[derive(Clone)]
pub struct ReplicaReadGate {
    store: Store,
    peers: PeerChannels,
    /// Highest store version that a client of this manager may have observed.
    min_version: Arc<AtomicU64>,
    cached_statuses: Arc<Mutex<Option<CachedStatuses>>>,
}

/// Manager statuses fetched from a leader.
struct CachedStatuses {
    leader: Member,
    fetched_at: Instant,
    statuses: Arc<BTreeMap<IdBuf<Node>, ManagerStatus>>,
}

impl ReplicaReadGate {
    /// Creates an instance for the local `store`. `peers` is used to query the leader.
    pub fn new(store: Store, peers: PeerChannels) -> Self {
        Self { store, peers, min_version: Arc::default(), cached_statuses: Arc::default() }
    }

    /// Adds the store version to a leader's response.
    pub fn add_version_header<B>(&self, response: &mut Response<B>) {
        let version = HeaderValue::from(self.store.view().version());
        response.headers_mut().insert(STORE_VERSION_HEADER, version);
    }

    /// Records the version in a leader's response, so that later local reads are at least as
    /// recent.
    pub fn observe_version<B>(&self, response: &Response<B>) {
        let version = response
            .headers()
            .get(STORE_VERSION_HEADER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        self.min_version.fetch_max(version.unwrap_or(0), Ordering::AcqRel);
    }

    /// Prepares a local read. Returns `None` if the request must be forwarded to the leader.
    pub async fn admit(&self, kind: ReadKind, leader: &Member) -> Option<ReplicaRead> {
        timeout(CATCH_UP_TIMEOUT, self.wait_for_min_version()).await.ok()?;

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

    async fn wait_for_min_version(&self) {
        let target = self.min_version.load(Ordering::Acquire);
        if self.store.view().version() >= target {
            return;
        }

        let mut commits = self.store.subscribe();
        while self.store.view().version() < target {
            if commits.next().await.is_err() {
                commits.resync();
            }
        }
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
