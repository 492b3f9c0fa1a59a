//! Manager components of a node. A spec is processed in three stages:
//!
//! 1. [`control`] validates user requests and writes them to the store.
//! 2. [`swarm_orchestrator`] compares the desired and actual state, and creates, schedules and allocates addresses for tasks.
//! 3. [`swarm_dispatcher`] sends each node its tasks and records the reported status.
//!
//! These stages run on the leader and communicate through the replicated store. The supporting modules are:
//!
//! - `leader`: components that run for one term, and request forwarding to the leader;
//! - [`raft`]: this manager's membership in the Raft group;
//! - `admission`: the trust policy for the images of services;
//! - `auto_update` and `notify`: automatic image updates and webhook notifications;
//! - `autoscale`: scaling by load, and to and from zero;
//! - `canary`: the comparison of the versions in a canary release;
//! - `certificate`: certificates of routes, from ACME, secrets or the cluster's CA;
//! - [`scanner`]: the interface to Syft and Grype, and the replication and update of their files;
//! - `volume_schedule`: scheduled backups and verifications of volumes;
//! - `vulnerability`: the SBOMs and vulnerabilities of the images that services use;
//! - [`backup`]: scheduled snapshots and cluster recovery.
//!
//! Containers and kernel networking are handled by the agent. The node crate serves this crate's services on its listeners.
#![forbid(unsafe_code)]

pub mod control;
pub mod manager;

mod admission;
mod auto_update;
mod autoscale;
pub mod backup;
mod canary;
mod certificate;
mod feature_gate;
mod file_replication;
mod image_query;
mod leader;
mod notify;
pub mod problems;
pub mod raft;
pub mod scanner;
pub mod simulation;
mod volume_schedule;
mod vulnerability;

pub use self::leader::bootstrap::ClusterSeed;
pub use admission::ImageVerifier;
pub use auto_update::ImageRegistry;
pub use image_query::ImageQuery;
pub use manager::{Manager, ManagerConfig, ManagerError, Mode, NodeStorage};
pub use notify::{SendError, WebhookSender};
pub use swarm_raft_store::{
    Change, Commit, DataKeys, Member as ManagerMember, RemovalImpact, View, quorum as quorum_of,
};
