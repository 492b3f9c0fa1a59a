//! Manager components of a node. A spec is processed in three stages, each in its own module:
//!
//! 1. [`control`] validates user requests and writes them to the store.
//! 2. [`reconcile`] compares the desired and actual state, and creates, schedules and allocates addresses for tasks.
//! 3. [`dispatch`] sends each node its tasks and records the reported status.
//!
//! These stages run on the leader and communicate through the replicated store. The supporting modules are:
//!
//! - `leader`: components that run for one term, and request forwarding to the leader;
//! - [`raft`]: this manager's membership in the Raft group;
//! - [`identity`]: certificates, per-RPC authorization and cluster keys;
//! - `admission`: the trust policy for the images of services;
//! - `audit`: the audit log;
//! - `auto_update` and `notify`: automatic image updates and webhook notifications;
//! - `autoscale`: scaling by load, and to and from zero;
//! - `canary`: the comparison of the versions in a canary release;
//! - `certificate`: certificates of routes, from ACME, secrets or the cluster's CA;
//! - [`scanner`]: the interface to Syft and Grype, and the replication and update of their files;
//! - `usage`: resource usage reporting;
//! - [`traffic`]: HTTP traffic of services, for autoscaling and canary releases;
//! - `volume_schedule`: scheduled backups and verifications of volumes;
//! - `vulnerability`: the SBOMs and vulnerabilities of the images that services use;
//! - [`logs`]: task log streaming from nodes to clients;
//! - [`backup`]: scheduled snapshots and cluster recovery.
//!
//! Containers and kernel networking are handled by the agent. The node crate serves this crate's services on its listeners.
#![forbid(unsafe_code)]

pub mod control;
pub mod dispatch;
pub mod logs;
pub mod manager;
pub mod reconcile;

mod admission;
mod audit;
mod auto_update;
mod autoscale;
pub mod backup;
mod backup_target;
mod budget;
mod canary;
mod certificate;
pub mod error;
mod feature_gate;
mod http_settings;
pub mod identity;
mod image_query;
mod job_runner;
mod leader;
mod notify;
mod object_id;
pub mod raft;
mod route_state;
pub mod scanner;
pub mod simulation;
pub mod traffic;
mod usage;
mod volume_schedule;
mod vulnerability;

pub use self::leader::bootstrap::ClusterSeed;
pub use admission::ImageVerifier;
pub use audit::{PendingEvent, Recorder};
pub use auto_update::ImageRegistry;
pub use image_query::ImageQuery;
pub use manager::{Manager, ManagerConfig, ManagerError, Mode, NodeStorage};
pub use notify::{SendError, WebhookSender};
pub use swarm_raft_store::{
    Change, Commit, DataKeys, Member as ManagerMember, RemovalImpact, View, quorum as quorum_of,
};
