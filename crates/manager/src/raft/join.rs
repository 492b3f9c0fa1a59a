//! Joining the Raft group, and rejoining after an address change. The replica picks a Raft ID,
//! announces its address, and sends join requests to the managers it discovers until one succeeds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use swarm_access::error::{PeerCallError, call_peer};
use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_raft_store::{Member, Replica, StoreError};
use swarm_rpc::raft_membership_client::RaftMembershipClient;
use swarm_rpc::{RaftJoinRequest, RaftJoinResponse};
use swarm_throttle::Backoff;
use tokio::sync::{Notify, watch};

use crate::raft::discovery::{AnnounceResult, AnnounceTarget, Announcer};

/// Timeout for a join request, which may include a snapshot transfer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(150);
/// Delays between join rounds.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// Maximum number of non-manager nodes queried for manager addresses per round.
const MAX_WORKER_QUERIES: usize = 8;

/// Suggested fix if no other manager is reachable.
const SET_MANAGERS_HINT: &str =
    "specify a running manager with 'swarmctl cluster set-managers ADDRESS'";

/// Name of the replica's subdirectory in the manager state directory.
pub const RAFT_DIR: &str = "raft";

/// Generates a random, nonzero Raft ID. IDs are never reused.
pub fn new_raft_id() -> u64 {
    rand::rng().random_range(1..=u64::MAX)
}

/// Configured manager addresses, which can be extended at runtime. Clones share the same state.
#[derive(Clone, Default)]
pub struct Remotes {
    addrs: Arc<Mutex<BTreeSet<String>>>,
    changed: Arc<Notify>,
}

impl Remotes {
    /// Creates a set from the initial addresses (`host:port`).
    pub fn new(addrs: Vec<String>) -> Self {
        let addrs = Arc::new(Mutex::new(addrs.into_iter().collect()));
        Self { addrs, changed: Arc::default() }
    }

    /// Adds addresses and triggers an immediate join attempt.
    pub fn add(&self, addrs: &[String]) {
        let mut all = self.addrs.lock();
        all.extend(addrs.iter().cloned());
        self.changed.notify_one();
    }

    fn addresses(&self) -> BTreeSet<String> {
        self.addrs.lock().clone()
    }
}

/// Background task that joins the Raft group and rejoins if the replica is removed.
pub struct Joiner {
    pub replica: Replica,
    pub announcer: Announcer,
    pub remotes: Remotes,
    pub local_node_id: IdBuf<Node>,
    /// Reason the replica has not joined yet; `None` once it has.
    pub join_status: watch::Sender<Option<String>>,
}

impl Joiner {
    /// Keeps this replica in the group with its current address. An error is fatal.
    pub async fn run(self) -> Result<(), StoreError> {
        let raft_id = match self.replica.raft_id() {
            Some(raft_id) => raft_id,
            None => {
                let raft_id = new_raft_id();
                self.replica.prepare_join(raft_id).await?;
                raft_id
            }
        };

        let mut members_watch = self.replica.watch_members();
        loop {
            self.join_with_retries(raft_id).await;
            self.join_status.send_replace(None);

            // The watched member list may lag behind the replica's own state, so check both.
            let removed = members_watch
                .wait_for(|group| !self.is_listed(group, raft_id) && !self.is_voter(raft_id));
            if removed.await.is_err() {
                return Ok(());
            }
            // A demoted node stops its manager within seconds. If it is promoted again before that,
            // the manager keeps running and must rejoin.
            tracing::info!("this node was removed from the Raft group");
        }
    }

    async fn join_with_retries(&self, raft_id: u64) {
        let mut backoff = BACKOFF.delays();
        while !self.is_voter(raft_id) {
            match self.try_join(raft_id).await {
                Ok(()) => return,
                Err(error) => {
                    let reason = error.to_string();
                    let reason_changed = self.join_status.borrow().as_ref() != Some(&reason);
                    if reason_changed {
                        tracing::info!(reason, "failed to join the Raft group; retrying");
                    }
                    self.join_status.send_replace(Some(reason));
                }
            }

            tokio::select! {
                () = tokio::time::sleep(backoff.next_delay()) => {}
                () = self.remotes.changed.notified() => backoff.reset(),
            }
        }
    }

    /// Runs one join round: announces this manager's address if it changed, then sends join
    /// requests.
    async fn try_join(&self, raft_id: u64) -> Result<(), JoinError> {
        // To the other managers, a clone looks like a manager that has moved. If it announced its
        // address, it would take the place of the original.
        if let Some(original_addr) = self.replica.clone_of().await {
            return Err(JoinError::Cloned { original_addr });
        }

        let group = self.replica.watch_members().borrow().clone();
        let committed_addr = group.iter().find(|m| m.raft_id == raft_id).map(|m| m.addr.clone());
        let moved_from = committed_addr.filter(|addr| *addr != self.announcer.advertise_addr);

        let (mut addrs, mut failures) = match moved_from {
            Some(_) => self.announce(&group).await,
            None => {
                (self.manager_targets(&group).into_iter().map(|t| t.addr).collect(), Vec::new())
            }
        };

        let has_managers = !addrs.is_empty();
        // This manager may be the only member, or may already have been elected.
        if self.replica.watch_leadership().borrow().is_leader {
            addrs.push(self.announcer.advertise_addr.clone());
        }

        for addr in addrs {
            match self.request_join(&addr, raft_id).await {
                Ok(_) => return Ok(()),
                Err(error) => failures.push(format!("{addr}: {error}")),
            }
        }

        Err(join_error(
            moved_from.as_deref(),
            &self.announcer.advertise_addr,
            &failures,
            has_managers,
        ))
    }

    /// Returns the addresses of discovered managers and the errors from other targets. Non-manager
    /// nodes are queried only if no manager responds.
    async fn announce(&self, group: &[Member]) -> (Vec<String>, Vec<String>) {
        let mut results = self.announcer.announce(self.manager_targets(group), group).await;
        if !results.iter().any(AnnounceResult::is_manager) {
            results.extend(self.announcer.announce(self.worker_targets(group), group).await);
        }
        let managers = results.iter().filter(|t| t.is_manager()).map(|t| t.target.addr.clone());
        (managers.collect(), results.iter().filter_map(failure_message).collect())
    }

    /// Returns the other Raft members and the configured remotes.
    fn manager_targets(&self, group: &[Member]) -> Vec<AnnounceTarget> {
        let mut targets = Vec::new();
        for member in group.iter().filter(|member| member.node_id != self.local_node_id) {
            let addr = self.announcer.address_book.address(member);
            targets.push(AnnounceTarget::for_node(addr, member.node_id.as_str()));
        }

        for addr in self.remotes.addresses() {
            if addr != self.announcer.advertise_addr && !targets.iter().any(|t| t.addr == addr) {
                targets.push(AnnounceTarget::any_manager(addr));
            }
        }
        targets
    }

    /// Returns a few nodes outside the Raft group to ask for manager addresses, preferring nodes
    /// that are not down.
    fn worker_targets(&self, group: &[Member]) -> Vec<AnnounceTarget> {
        let view = self.replica.store().view();
        let mut nodes: Vec<&Node> = view
            .all::<Node>()
            .filter(|node| !group.iter().any(|member| member.node_id == node.id()))
            .collect();
        nodes.sort_by_key(|node| node.is_down());

        nodes.into_iter().filter_map(node_target).take(MAX_WORKER_QUERIES).collect()
    }

    /// Returns whether this replica is a voter with its current address.
    fn is_voter(&self, raft_id: u64) -> bool {
        let members = self.replica.members();
        members.iter().any(|m| {
            m.is_voter
                && m.member.raft_id == raft_id
                && m.member.addr == self.announcer.advertise_addr
        })
    }

    /// Returns whether `group` lists this replica with its current address.
    fn is_listed(&self, group: &[Member], raft_id: u64) -> bool {
        group.iter().any(|m| m.raft_id == raft_id && m.addr == self.announcer.advertise_addr)
    }

    async fn request_join(
        &self,
        remote: &str,
        raft_id: u64,
    ) -> Result<RaftJoinResponse, PeerCallError> {
        let channel = self.announcer.credentials.manager_channel(remote)?;
        let addr = self.announcer.advertise_addr.clone();
        let request = RaftJoinRequest { addr, raft_id, check_only: false };
        call_peer(JOIN_TIMEOUT, RaftMembershipClient::new(channel).join(request)).await
    }
}

/// Returns the node as a recipient of announcements, if it has reported an address.
fn node_target(node: &Node) -> Option<AnnounceTarget> {
    let addr = &node.description.as_ref()?.listen_addr;
    (!addr.is_empty()).then(|| AnnounceTarget::for_node(addr, &node.id))
}

fn failure_message(result: &AnnounceResult) -> Option<String> {
    let reason = result.response.as_ref().err()?;
    Some(format!("{}: {reason}", result.target.addr))
}

/// Why a join round failed. `attempts` lists the failed calls, as a suffix of the message.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error(
        "this manager moved from {old_addr} to {addr} and cannot reach any other \
         manager{attempts}: {SET_MANAGERS_HINT}"
    )]
    MovedAndIsolated { old_addr: String, addr: String, attempts: String },
    #[error(
        "this manager moved from {old_addr} to {addr}; no leader has committed the new address \
         yet{attempts}"
    )]
    MoveNotCommitted { old_addr: String, addr: String, attempts: String },
    #[error("this manager cannot reach any other manager to join{attempts}: {SET_MANAGERS_HINT}")]
    Isolated { attempts: String },
    #[error("this manager has not joined the Raft group yet{attempts}")]
    NotJoined { attempts: String },
    #[error("this host is a copy of the manager that runs at {original_addr}")]
    Cloned { original_addr: String },
}

/// Classifies a failed join round.
fn join_error(
    moved_from: Option<&str>,
    addr: &str,
    failures: &[String],
    has_managers: bool,
) -> JoinError {
    let attempts = match failures {
        [] => String::new(),
        failures => format!(" (tried {})", failures.join("; ")),
    };
    let addr = addr.to_owned();

    match (moved_from.map(str::to_owned), has_managers) {
        (Some(old_addr), false) => JoinError::MovedAndIsolated { old_addr, addr, attempts },
        (Some(old_addr), true) => JoinError::MoveNotCommitted { old_addr, addr, attempts },
        (None, false) => JoinError::Isolated { attempts },
        (None, true) => JoinError::NotJoined { attempts },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_error_lists_attempts_and_hint() {
        let failures = ["b:1: connection refused".to_owned(), "c:1: no route".to_owned()];
        let message = join_error(Some("a:1"), "a:2", &failures, false).to_string();
        assert_eq!(
            message,
            "this manager moved from a:1 to a:2 and cannot reach any other manager (tried b:1: \
             connection refused; c:1: no route): specify a running manager with 'swarmctl \
             cluster set-managers ADDRESS'"
        );
        let message = join_error(None, "a:2", &[], false).to_string();
        assert!(message.contains("to join: specify a running manager"), "{message}");
    }
}
