//! Leadership state shared by the components of a manager.
//!
//! Only the `term` module updates the state. The state includes a token that is canceled at the end
//! of the term, which stops all work started under that leader.

use std::sync::Arc;

use swarm_dispatcher::Dispatcher;
use swarm_dispatcher::logs::Broker;
use swarm_raft_store::Member;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Leader-only services, recreated for each term.
pub struct LeaderServices {
    /// Agent sessions and assignments.
    pub dispatcher: Dispatcher,
    /// Log subscriptions.
    pub log_broker: Broker,
}

/// The current leader, from this manager's perspective.
#[derive(Clone)]
pub enum LeaderState {
    /// There is no known leader, or this manager was elected but is not ready yet.
    Unknown,
    /// Another manager is the leader.
    Remote {
        /// The leader's Raft member.
        leader: Member,
        /// Canceled at the end of the leader's term.
        term_ended: CancellationToken,
    },
    /// This manager is the leader.
    Local {
        /// Services started for this term.
        services: Arc<LeaderServices>,
        /// Canceled at the end of the term.
        term_ended: CancellationToken,
    },
}

impl LeaderState {
    /// Returns whether there is a leader.
    pub fn is_known(&self) -> bool {
        !matches!(self, Self::Unknown)
    }

    /// Returns the current term's services if this manager is the leader.
    pub fn services(&self) -> Option<&Arc<LeaderServices>> {
        match self {
            Self::Local { services, .. } => Some(services),
            _ => None,
        }
    }
}

/// Receiver for leadership changes.
pub type LeaderWatch = watch::Receiver<LeaderState>;
