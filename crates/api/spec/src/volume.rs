//! Managed volumes in specs. See `docs/design/volumes.md`.
//!
//! - [`accept`]: the names with which a user accepts the effects of a change on data.
//! - [`claim`]: the volumes that a service's tasks use, and which of them are managed.
//! - [`command_scope`]: the tasks in which the commands of a backup or restore may run.
//! - [`policy`]: the volume labels that configure backups and the behavior on node loss.
//! - [`standby`]: the volume labels that configure a standby copy.
//! - [`tmpfs`]: the memory that a tmpfs volume can hold.

pub mod accept;
pub mod claim;
pub mod command_scope;
pub mod policy;
pub mod standby;
pub mod tmpfs;

pub use swarm_api::volume::*;
