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
const CATCH_UP: Duration = Duration::from_secs(1);
/// How long it counts what the leader said of the managers.
const FRESH: Duration = Duration::from_secs(1);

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
    seen: Arc<AtomicU64>,
    managers: Arc<Mutex<Option<Statuses>>>,
}

/// The managers' statuses as a leader gave them.
struct Statuses {
    leader: Member,
    heard: Instant,
    statuses: Arc<BTreeMap<String, ManagerStatus>>,
}

impl ReplicaReads {
    /// Of the copy `store`; the leader is asked through `peers`.
    pub fn new(store: Store, peers: Peers) -> Self {
        Self { store, peers, seen: Arc::default(), managers: Arc::default() }
    }

    /// Says in the leader's answer which version of the store it has.
    pub fn sign<B>(&self, answer: &mut Response<B>) {
        let version = HeaderValue::from(self.store.view().version());
        answer.headers_mut().insert(VERSION, version);
    }

    /// Takes note of a leader's answer: later reads here show what it shows.
    pub fn note<B>(&self, answer: &Response<B>) {
        let version =
            answer.headers().get(VERSION).and_then(|value| value.to_str().ok()?.parse().ok());
        self.seen.fetch_max(version.unwrap_or(0), Ordering::AcqRel);
    }

    /// How to answer a read here; `None` if the leader is to answer it.
    pub async fn admit(&self, read: Read, leader: &Member) -> Option<ReplicaRead> {
        timeout(CATCH_UP, self.catch_up()).await.ok()?;
        let statuses = match read {
            Read::Nodes => {
                // In a task of its own: a throttled caller must not hold the lock that other callers wait for.
                let (reads, leader) = (self.clone(), leader.clone());
                let statuses = tokio::spawn(async move { reads.statuses(&leader).await });
                AbortOnDropHandle::new(statuses).await.ok()??
            }
            Read::Others => Arc::default(),
        };
        Some(ReplicaRead { statuses })
    }

    async fn catch_up(&self) {
        let wanted = self.seen.load(Ordering::Acquire);
        if self.store.view().version() >= wanted {
            return;
        }
        let mut commits = self.store.subscribe();
        while self.store.view().version() < wanted {
            if commits.next().await.is_err() {
                commits.resync();
            }
        }
    }

    /// The managers as `leader` sees them, asked for at most once in a while.
    async fn statuses(&self, leader: &Member) -> Option<Arc<BTreeMap<String, ManagerStatus>>> {
        let mut managers = self.managers.lock().await;
        if let Some(known) = &*managers
            && known.leader == *leader
            && known.heard.elapsed() < FRESH
        {
            return Some(known.statuses.clone());
        }
        let members = managers::members_at(&self.peers, leader).await?;
        let statuses = Arc::new(managers::statuses(members));
        let heard = Instant::now();
        *managers = Some(Statuses { leader: leader.clone(), heard, statuses: statuses.clone() });
        Some(statuses)
    }
}

/// The objects that a call reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Read {
    /// Nodes: which managers answer is known to the leader alone.
    Nodes,
    /// Objects that the store has in full.
    Others,
}

impl Read {
    /// What `request` shows, if it only shows something and its client takes that from any manager.
    pub fn of<B>(request: &Request<B>) -> Option<Self> {
        request.headers().contains_key(HEADER).then(|| Self::at(request.uri().path()))?
    }

    fn at(path: &str) -> Option<Self> {
        match path.strip_prefix("/swarm.v1.")?.split_once('/')? {
            ("Control", "GetNode" | "ListNodes") => Some(Self::Nodes),
            ("Control", call) if call.starts_with("Get") || call.starts_with("List") => {
                Some(Self::Others)
            }
            ("Watch", "Watch") => Some(Self::Others),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_show_objects_are_reads() {
        assert_eq!(Read::at("/swarm.v1.Control/ListServices"), Some(Read::Others));
        assert_eq!(Read::at("/swarm.v1.Watch/Watch"), Some(Read::Others));
        assert_eq!(Read::at("/swarm.v1.Control/GetNode"), Some(Read::Nodes));
        for path in ["/swarm.v1.Control/CreateService", "/swarm.v1.Logs/SubscribeLogs", "/x"] {
            assert_eq!(Read::at(path), None, "{path}");
        }
    }
}
