//! Reads that this manager answers from its own copy of the state though another one leads. Clients allow it that ask often;
//! see [`swarm_api::replica_read`].
//!
//! What was changed through this manager is in every later answer: the leader says with each answer which version of the store
//! it has, and a read waits until this copy is as new.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::{HeaderValue, Request, Response};
use swarm_api::ManagerStatus;
use swarm_api::replica_read::{HEADER, VERSION};
use swarm_raft_store::{Member, Store};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::raft::managers;
use crate::raft::peers::Peers;

/// A copy that is not as new by then is far behind: the leader answers.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it counts what the leader said of the managers.
const STATUS_TTL: Duration = Duration::from_secs(1);

/// In the extensions of a request that is answered from this copy. Nothing needs to ask the leader for it.
#[derive(Clone)]
pub(crate) struct ReplicaRead {
    /// The managers as the leader saw them a moment ago, by node id. Empty unless nodes are read.
    pub statuses: Arc<BTreeMap<String, ManagerStatus>>,
}

/// Admits reads that this manager's copy can answer. Clones share what it knows.
#[derive(Clone)]
pub(crate) struct ReplicaReads {
    store: Store,
    peers: Peers,
    /// The newest version of which a client of this manager may know.
    min_version: Arc<AtomicU64>,
    managers: Arc<Mutex<Option<CachedStatuses>>>,
}

/// The managers' statuses as a leader gave them.
struct CachedStatuses {
    leader: Member,
    fetched_at: Instant,
    statuses: Arc<BTreeMap<String, ManagerStatus>>,
}

impl ReplicaReads {
    /// Of the copy `store`; the leader is asked through `peers`.
    pub fn new(store: Store, peers: Peers) -> Self {
        Self { store, peers, min_version: Arc::default(), managers: Arc::default() }
    }

    /// Says in the leader's answer which version of the store it has.
    pub fn set_version<B>(&self, response: &mut Response<B>) {
        let version = HeaderValue::from(self.store.view().version());
        response.headers_mut().insert(VERSION, version);
    }

    /// Takes note of a leader's answer: later reads here show what it shows.
    pub fn observe_version<B>(&self, response: &Response<B>) {
        let version =
            response.headers().get(VERSION).and_then(|value| value.to_str().ok()?.parse().ok());
        self.min_version.fetch_max(version.unwrap_or(0), Ordering::AcqRel);
    }

    /// How to answer a read here; `None` if the leader is to answer it.
    pub async fn admit(&self, read: Read, leader: &Member) -> Option<ReplicaRead> {
        timeout(CATCH_UP_TIMEOUT, self.catch_up()).await.ok()?;
        let statuses = match read {
            Read::Nodes => {
                // In a task of its own: a throttled caller must not hold the lock that other callers wait for.
                let (reads, leader) = (self.clone(), leader.clone());
                let statuses = tokio::spawn(async move { reads.statuses(&leader).await });
                AbortOnDropHandle::new(statuses).await.ok()??
            }
            Read::Objects => Arc::default(),
        };
        Some(ReplicaRead { statuses })
    }

    async fn catch_up(&self) {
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

    /// The managers as `leader` sees them, asked for at most once in a while.
    async fn statuses(&self, leader: &Member) -> Option<Arc<BTreeMap<String, ManagerStatus>>> {
        let mut managers = self.managers.lock().await;
        if let Some(cached) = &*managers
            && cached.leader == *leader
            && cached.fetched_at.elapsed() < STATUS_TTL
        {
            return Some(cached.statuses.clone());
        }
        let members = managers::fetch_members(&self.peers, leader).await?;
        let statuses = Arc::new(managers::statuses(members));
        let fetched_at = Instant::now();
        *managers =
            Some(CachedStatuses { leader: leader.clone(), fetched_at, statuses: statuses.clone() });
        Some(statuses)
    }
}

/// The objects that a call reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Read {
    /// Nodes: which managers answer is known to the leader alone.
    Nodes,
    /// Objects that the store has in full.
    Objects,
}

impl Read {
    /// What `request` shows, if it only shows something and its client takes that from any manager.
    pub fn from_request<B>(request: &Request<B>) -> Option<Self> {
        request.headers().contains_key(HEADER).then(|| Self::from_path(request.uri().path()))?
    }

    fn from_path(path: &str) -> Option<Self> {
        match path.strip_prefix("/swarm.v1.")?.split_once('/')? {
            ("Control", "GetNode" | "ListNodes") => Some(Self::Nodes),
            ("Control", method) if method.starts_with("Get") || method.starts_with("List") => {
                Some(Self::Objects)
            }
            ("Watch", "Watch") => Some(Self::Objects),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_only_read_only_rpcs() {
        assert_eq!(Read::from_path("/swarm.v1.Control/ListServices"), Some(Read::Objects));
        assert_eq!(Read::from_path("/swarm.v1.Watch/Watch"), Some(Read::Objects));
        assert_eq!(Read::from_path("/swarm.v1.Control/GetNode"), Some(Read::Nodes));
        for path in ["/swarm.v1.Control/CreateService", "/swarm.v1.Logs/SubscribeLogs", "/x"] {
            assert_eq!(Read::from_path(path), None, "{path}");
        }
    }
}
