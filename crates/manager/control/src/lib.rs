//! The control API, with one module per object kind and one function per operation.
//!
//! Handlers apply defaults, validate the request, resolve names to IDs and check for conflicts
//! inside the write transaction, so the orchestrator can assume that stored specs are valid. Reads
//! are linearizable. Mutating requests are idempotent per request ID. Handlers do not modify tasks;
//! the orchestrator's passes apply the new specs.
//!
//! Features serve their RPCs with the same [`ControlContext`], and take part in every transaction
//! through the traits in [`mod@write`]. This crate calls no feature directly.
#![forbid(unsafe_code)]

use swarm_access::managers::Managers;
use swarm_controller::clock::Clock;
use swarm_raft_store::Store;

mod age_key;
mod api_client;
pub mod attachments;
pub mod audit;
pub mod audit_resource;
pub mod cluster;
pub mod cluster_version;
mod config;
pub mod context;
pub mod daemon_port;
pub mod diagnose;
pub mod dry_run;
mod filter;
pub mod image_authorization;
pub mod image_query;
pub mod in_use;
pub mod log_access;
pub mod metrics;
pub mod network;
pub mod node;
pub mod node_call;
pub mod node_proxy;
pub mod node_volumes;
pub mod operator;
mod page;
pub mod policy;
pub mod problem_scope;
mod rebalance;
pub mod redact;
pub mod reverse;
mod rpc;
pub mod secret;
pub mod secret_config;
pub mod service;
pub mod sign_in;
mod sops;
pub mod stack;
mod status;
mod task;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod volume;
pub mod watch;
pub mod write;

pub use context::ControlContext;
pub use sops::backend::{AgeKeyPair, EncryptedFile, Sops, SopsError};
pub use status::task_counts;

/// Implementation of the core's gRPC services of the control API.
pub struct Control {
    context: ControlContext,
}

impl Control {
    /// Creates the services of a manager without features.
    pub fn new(store: Store, managers: Managers, clock: Clock) -> Self {
        Self::from(ControlContext::new(store, managers, clock))
    }
}

impl From<ControlContext> for Control {
    fn from(context: ControlContext) -> Self {
        Self { context }
    }
}
