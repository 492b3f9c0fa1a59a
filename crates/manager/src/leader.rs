//! Leader-only components, which are started for each term, and request forwarding from followers
//! to the leader.

pub(crate) mod audit_forwarder;
pub(crate) mod bootstrap;
pub(crate) mod dispatcher;
pub(crate) mod logs;
pub(crate) mod proxy;
mod release_check;
mod spare_managers;
pub(crate) mod state;
pub(crate) mod term;
mod transfer;
pub(crate) mod usage;
