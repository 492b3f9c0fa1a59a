//! Backups, which the [restic](https://restic.net) program stores and restores.
//!
//! restic also stores a snapshot if some files were unreadable, or changed while it read them. Every
//! snapshot therefore starts as a *draft*, which no job lists, restores or counts. Only a complete
//! and consistent draft is published as a backup.
//!
//! - `restic`: running the program.
//! - `create`, `forget`, `restore` and `snapshot`: the jobs.
//! - `upload`: the rounds of a backup, and the files that restic need not read again.
//! - `retention`: selecting the expired snapshots. `order`: their order despite wrong clocks.
//! - `shrink`: recognizing suspiciously small backups.
//! - `owner`: recognizing the snapshots of other clusters.
//! - `share`: recognizing a share that is not mounted.

mod create;
mod error;
mod forget;
mod order;
mod owner;
pub mod restic;
mod restore;
mod retention;
pub mod share;
mod shrink;
mod snapshot;
mod upload;

pub use create::{CreateOptions, create, prepare};
pub use forget::forget;
pub use restore::restore;
pub use snapshot::list;

/// Path of the volume after confinement. Snapshots record this path, so it must not change.
pub const DATA_DIR: &str = "/data";
