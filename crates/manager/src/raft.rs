//! Raft group membership: peer connections, discovery, joining, removal and quorum checks.

pub mod address_book;
pub mod discovery;
pub(crate) mod join;
pub(crate) mod log_limits;
pub mod managers;
pub(crate) mod membership;
pub(crate) mod not_ready;
mod peer_exit;
pub(crate) mod peers;
pub mod quorum;
pub(crate) mod replica_read;
pub(crate) mod service;
