//! The managers' half of a node. A specification passes through it in three steps, and each has a folder:
//!
//! 1. [`control`] takes what a user wants, checks it and writes it to the store.
//! 2. [`reconcile`] compares what is wanted with what there is, and writes tasks: which, where, with which addresses.
//! 3. [`dispatch`] sends each node its tasks, and writes what the node reports of them.
//!
//! These run on the leader; the store between them is replicated. Beside them are
//!
//! - `leader`: what starts and ends with a term, and how the other managers reach the leader;
//! - [`raft`]: this manager as a member of the group of managers;
//! - [`identity`]: certificates, the rule for each call, the cluster's keys;
//! - `audit`: who did what; `usage`: what it takes to run it all;
//! - [`logs`]: logs of tasks, from their nodes to whoever reads them;
//! - [`backup`]: snapshots by schedule, and a cluster made anew from one.
//!
//! Nothing here knows of containers or of networks in the kernel: that is the agents' half. The node crate puts the services of
//! this crate on its listeners.
#![forbid(unsafe_code)]

pub mod clock;
pub mod control;
pub mod dispatch;
pub mod logs;
pub mod manager;
pub mod reconcile;

mod audit;
pub mod backup;
mod budget;
pub mod error;
mod feature_gate;
pub mod identity;
mod leader;
mod object_id;
pub mod raft;
#[cfg(feature = "simulation")]
pub mod simulation;
mod usage;

pub use self::leader::bootstrap::ClusterSeed;
pub use audit::{PendingEvent, Recorder};
pub use manager::{Manager, ManagerConfig, ManagerError, Mode, NodeStorage};
pub use swarm_raft_store::{
    Change, Commit, DataKeys, Member as ManagerMember, Removal, View, quorum as quorum_of,
};
