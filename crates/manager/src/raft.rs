//! Raft group membership: the transport, discovery, joining and removal.

pub mod discovery;
pub(crate) mod join;
pub(crate) mod log_limits;
pub(crate) mod membership;
pub(crate) mod not_ready;
pub(crate) mod service;
