//! Manager components of a node. A spec is processed in three stages:
//!
//! 1. [`swarm_control`] validates user requests and writes them to the store.
//! 2. [`swarm_orchestrator`] compares the desired and actual state, and creates, schedules and
//!    allocates addresses for tasks.
//! 3. [`swarm_dispatcher`] sends each node its tasks and records the reported status.
//!
//! These stages run on the leader and communicate through the replicated store. The supporting
//! modules are:
//!
//! - `leader`: components that run for one term, and request forwarding to the leader;
//! - [`raft`]: this manager's membership in the Raft group;
//! - [`feature`]: the interface through which the crates in `crates/features` extend a manager;
//! - [`problems`]: the leader's list of problems;
//! - `autoscale`: scaling by load, and to and from zero;
//! - [`snapshot`]: scheduled snapshots and cluster recovery.
//!
//! Containers and kernel networking are handled by the agent. The node crate serves this crate's
//! services on its listeners.
#![forbid(unsafe_code)]

pub mod feature;
pub mod manager;
pub mod snapshot;

mod autoscale;
mod leader;
pub mod problems;
pub mod raft;
pub mod simulation;

pub use self::leader::bootstrap::ClusterSeed;
pub use manager::{Manager, ManagerConfig, ManagerError, Mode, NodeStorage};
pub use swarm_raft_store::{
    Change, Commit, DataKeys, Member as ManagerMember, RemovalImpact, StoreError, View,
    quorum as quorum_of,
};
