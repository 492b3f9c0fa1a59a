//! Copies, backs up and restores volume data. The work runs in `swarmd-volume`, a confined process
//! that the daemon starts for each job, because volume contents and remote nodes are not trusted.
//! See `docs/design/volumes.md`.
//!
//! - [`job`]: the messages between the daemon and the process.
//! - [`worker`]: the daemon's handle to the process.
//! - [`process`]: the entry point of the process, which applies `swarm-confine`.
//! - [`copy`]: transfers between nodes, and reflink copies.
#![forbid(unsafe_code)]

mod backup;
mod control;
pub mod copy;
pub mod job;
pub mod process;
pub mod worker;

pub use backup::share;
