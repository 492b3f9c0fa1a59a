//! State that the tasks of the server share.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use swarm_budget::ConnectionLimit;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::socket::Socket;
use super::usage::{Quota, Usage};
use crate::client::ClientInfo;
use crate::handler::Handler;
use crate::limits::Limits;

/// State of all connections.
pub struct ServerContext {
    pub handler: Arc<Handler>,
    pub limits: Limits,
    pub connections: ConnectionLimit<IpAddr>,
    pub usage: Arc<Usage>,
    /// The runtime of each worker and the connections on it.
    pub workers: Vec<(Handle, TaskTracker)>,
    pub shutdown: CancellationToken,
    /// Mirrors `shutdown`, whose state cannot be read without a lock.
    pub is_shutting_down: AtomicBool,
}

/// State of one connection.
pub struct ConnectionContext {
    pub server: Arc<ServerContext>,
    pub socket: Arc<Socket>,
    /// The other end of the connection and the scheme of the listener.
    pub peer: ClientInfo,
    pub is_trusted: bool,
    pub quota: Quota,
    pub local_address: SocketAddr,
}
