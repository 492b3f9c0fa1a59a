//! Pool of persistent, automatically reconnecting channels to other managers, one per peer and
//! channel class.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_api::Node;
use swarm_api::id::IdBuf;
use swarm_budget::{Caller, Pool, Tier};
use swarm_ca::{CaError, Credentials};
use swarm_raft_store::Member;
use tokio::net::TcpStream;
use tonic::transport::Channel;

use crate::managers::address_book::AddressBook;
use crate::managers::peer_exit;

/// Maximum number of cached channels. At the limit, user channels are evicted; each closes after
/// its last request completes.
const MAX_CHANNELS: usize = 256;

/// HTTP/2 connection window in bytes that a manager grants to another. The `h2` crate closes a
/// connection with more than one unread small frame per 512 bytes of it, and a follower forwards a
/// few concurrent calls for each of its nodes.
pub const CONNECTION_WINDOW: u32 = 16 << 20;

/// Selects one of the connections to a peer. Streams on a connection share its flow control window,
/// so a caller that does not read its responses would stall all other streams.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ChannelClass {
    /// This manager's own requests.
    OwnRequests,
    /// Forwarded node sessions and heartbeats.
    Sessions,
    /// Forwarded assignments. Those of a large deployment would otherwise delay the responses to
    /// heartbeats until the nodes close their sessions.
    Assignments,
    /// Other forwarded node requests.
    Nodes,
    /// Forwarded requests from peers without a certificate. Their responses are small.
    Anonymous,
    /// Forwarded requests from a single user.
    User(Caller),
}

impl ChannelClass {
    /// Returns the channel class for a request from `caller` to `path`.
    pub fn for_request(caller: Option<&Caller>, path: &str) -> Self {
        if path.starts_with("/swarm.v1.Dispatcher/") && caller.is_none_or(is_node) {
            return if path.ends_with("/Assignments") { Self::Assignments } else { Self::Sessions };
        }

        match caller {
            None => Self::OwnRequests,
            Some(caller) if is_node(caller) => Self::Nodes,
            Some(caller) if caller.tier == Tier::Anonymous => Self::Anonymous,
            Some(caller) => Self::User(caller.clone()),
        }
    }
}

fn is_node(caller: &Caller) -> bool {
    caller.tier.pool() == Pool::Cluster
}

/// Addresses and channels by node ID and channel class.
type Channels = HashMap<(IdBuf<Node>, ChannelClass), (String, Channel)>;

/// Channel pool. Clones are cheap and share the channels.
#[derive(Clone)]
pub struct PeerChannels {
    credentials: Credentials,
    address_book: AddressBook,
    channels: Arc<Mutex<Channels>>,
}

impl PeerChannels {
    /// Creates an empty pool that resolves peer addresses through `address_book`.
    pub fn new(credentials: Credentials, address_book: AddressBook) -> Self {
        Self { credentials, address_book, channels: Arc::default() }
    }

    /// Returns the current address of `member`.
    pub fn address(&self, member: &Member) -> String {
        self.address_book.address(member)
    }

    /// Returns whether `member` accepts a new TCP connection, without a timeout. There is no TLS
    /// handshake, so that the result does not depend on the load of its process.
    pub async fn can_connect(&self, member: &Member) -> bool {
        TcpStream::connect(self.credentials.dial_addr(&self.address(member))).await.is_ok()
    }

    /// Resolves when the process of `member` has exited.
    pub async fn wait_for_exit(&self, member: &Member) {
        let disconnects = self.credentials.watch_disconnects(&member.node_id);
        peer_exit::wait_for_exit(disconnects, || self.address(member)).await;
    }

    /// Returns a channel to `member` that verifies its node ID. A new channel is created if the
    /// address has changed.
    pub fn channel(&self, member: &Member) -> Result<Channel, CaError> {
        self.channel_for_class(member, ChannelClass::OwnRequests)
    }

    /// Like [`Self::channel`], but uses the connection for `class`.
    pub fn channel_for_class(
        &self,
        member: &Member,
        class: ChannelClass,
    ) -> Result<Channel, CaError> {
        let addr = self.address(member);
        let key = (member.node_id.clone(), class);

        let mut channels = self.channels.lock();
        if let Some((cached_addr, channel)) = channels.get(&key)
            && *cached_addr == addr
        {
            return Ok(channel.clone());
        }

        if channels.len() >= MAX_CHANNELS {
            channels.retain(|(_, class), _| !matches!(class, ChannelClass::User(_)));
        }
        let channel = self.credentials.direct_channel(&addr, &member.node_id)?;
        channels.insert(key, (addr, channel.clone()));
        Ok(channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_get_separate_channels() {
        let heartbeat = "/swarm.v1.Dispatcher/Heartbeat";
        let class = |tier, name: &str, path| {
            ChannelClass::for_request(Some(&Caller::new(tier, name)), path)
        };
        assert_eq!(class(Tier::Worker, "w1", heartbeat), ChannelClass::Sessions);
        assert_eq!(
            class(Tier::Worker, "w1", "/swarm.v1.LogBroker/PublishLogs"),
            ChannelClass::Nodes
        );
        assert_eq!(
            class(Tier::Worker, "w1", "/swarm.v1.Dispatcher/Assignments"),
            ChannelClass::Assignments
        );
        assert_eq!(class(Tier::Anonymous, "a", heartbeat), ChannelClass::Anonymous);
        assert_ne!(class(Tier::ReadOnly, "v", heartbeat), ChannelClass::Sessions);
        assert_ne!(class(Tier::ReadOnly, "v", "/x"), class(Tier::ReadOnly, "w", "/x"));
    }
}
