//! Connections to the other managers, one per peer and purpose, kept open and made anew by themselves.
//!
//! It carries requests for `leader::proxy` and `raft::service`; it knows nothing of what they say.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_budget::{Caller, Pool, Tier};
use swarm_ca::{CaError, Credentials};
use swarm_raft_store::Member;
use tonic::transport::Channel;

use crate::raft::address_book::AddressBook;

/// Most cached channels. Above it, those of users are dropped; each closes when its last request ends.
const MAX_CHANNELS: usize = 256;

/// Selects one of the connections to a peer. Streams on one connection share its flow control window, so a caller who does not
/// read its responses would stall everyone else on it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Lane {
    /// This manager's own requests.
    Local,
    /// Forwarded sessions and heartbeats of nodes.
    Sessions,
    /// Other forwarded requests of nodes.
    Nodes,
    /// Forwarded requests of peers without a certificate. Their responses are small.
    Anonymous,
    /// Forwarded requests of one user.
    User(Caller),
}

impl Lane {
    /// Returns the lane for a request of `caller` to `path`.
    pub fn for_request(caller: Option<&Caller>, path: &str) -> Self {
        match caller {
            _ if path.starts_with("/swarm.v1.Dispatcher/") && caller.is_none_or(is_node) => {
                Self::Sessions
            }
            None => Self::Local,
            Some(caller) if is_node(caller) => Self::Nodes,
            Some(caller) if caller.tier == Tier::Anonymous => Self::Anonymous,
            Some(caller) => Self::User(caller.clone()),
        }
    }
}

fn is_node(caller: &Caller) -> bool {
    caller.tier.pool() == Pool::Cluster
}

/// Addresses and channels by node id and lane.
type Channels = HashMap<(String, Lane), (String, Channel)>;

/// Channels by node id. Cheap to clone; clones share the channels.
#[derive(Clone)]
pub struct Peers {
    credentials: Credentials,
    book: AddressBook,
    channels: Arc<Mutex<Channels>>,
}

impl Peers {
    /// No channel yet; `book` knows where the peers are now.
    pub fn new(credentials: Credentials, book: AddressBook) -> Self {
        Self { credentials, book, channels: Arc::default() }
    }

    /// Where `member` is now.
    pub fn address(&self, member: &Member) -> String {
        self.book.address(member)
    }

    /// The channel to `member`; the far end must prove that it is this node. A member that moved gets a new channel.
    pub fn channel(&self, member: &Member) -> Result<Channel, CaError> {
        self.lane(member, Lane::Local)
    }

    /// Like [`Self::channel`], on the connection of `lane`.
    pub fn lane(&self, member: &Member, lane: Lane) -> Result<Channel, CaError> {
        let (addr, key) = (self.address(member), (member.node_id.clone(), lane));
        let mut channels = self.channels.lock();
        if let Some((_, channel)) =
            channels.get(&key).filter(|(cached_addr, _)| *cached_addr == addr)
        {
            return Ok(channel.clone());
        }
        if channels.len() >= MAX_CHANNELS {
            channels.retain(|(_, lane), _| !matches!(lane, Lane::User(_)));
        }
        let channel = self.credentials.peer_channel(&addr, &member.node_id)?;
        channels.insert(key, (addr, channel.clone()));
        Ok(channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_get_separate_lanes() {
        let heartbeat = "/swarm.v1.Dispatcher/Heartbeat";
        let lane = |tier, name: &str, path| Lane::for_request(Some(&Caller::new(tier, name)), path);
        assert_eq!(lane(Tier::Worker, "w1", heartbeat), Lane::Sessions);
        assert_eq!(lane(Tier::Worker, "w1", "/swarm.v1.LogBroker/PublishLogs"), Lane::Nodes);
        assert_eq!(lane(Tier::Anonymous, "a", heartbeat), Lane::Anonymous);
        assert_ne!(lane(Tier::ReadOnly, "v", heartbeat), Lane::Sessions);
        assert_ne!(lane(Tier::ReadOnly, "v", "/x"), lane(Tier::ReadOnly, "w", "/x"));
    }
}
