//! Backups in restic's repository format.
//!
//! `rustic_core` chunks, packs, indexes and prunes. The rest is implemented here, because the
//! library skips the files that it cannot read, restores without verifying contents, and ignores
//! restic's locks.
//!
//! - `store`: files in a directory or on an S3 server. `backend`: their adapter for `rustic_core`.
//! - `repository`, `key`, `cipher` and `lock`: opening, creating and locking a repository.
//! - `source` and `node`: reading a volume. `tree`, `contents`, `blob` and `pack`: reading a
//!   snapshot. `writer`: writing a volume.
//! - `change_time`: recognizing unchanged files. `shrink`: recognizing suspiciously small backups.
//! - `share`: recognizing a share that is not mounted. `dump`: recognizing a failed dump.
//! - `damage`: recognizing a damaged repository. `repair`: making it usable again.
//! - `owner`: recognizing the snapshots of other clusters.
//! - `retention`: selecting the expired snapshots. `prune`: deleting their data.
//! - `create`, `forget`, `restore` and `snapshot`: the jobs.

mod backend;
mod blob;
mod change_time;
mod cipher;
mod contents;
mod create;
mod damage;
pub mod dump;
mod error;
mod forget;
mod key;
mod lock;
mod node;
mod order;
mod owner;
mod pack;
mod progress;
mod prune;
mod repair;
mod repository;
mod restore;
mod retention;
pub mod share;
mod shrink;
mod snapshot;
mod source;
mod store;
mod tree;
mod writer;

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

pub use create::{CreateOptions, create, prepare};
pub use damage::request_repair;
pub use forget::forget;
pub use restore::restore;
pub use snapshot::list;

/// Maximum number of CPUs that a job uses.
const MAX_CPUS: usize = 4;

/// Restricts the process to `MAX_CPUS` CPUs, which bounds its memory: `rustic_core` sizes its
/// thread pools and queues by the number of available CPUs, and has no option for it.
pub fn limit_cpus() {
    let Ok(allowed) = sched_getaffinity(None) else { return };

    // Starting at the current CPU spreads concurrent jobs.
    let current = sched_getcpu();
    let cpus = (0..CpuSet::MAX_CPU).map(|offset| (current + offset) % CpuSet::MAX_CPU);
    let mut selected = CpuSet::new();
    for cpu in cpus.filter(|cpu| allowed.is_set(*cpu)).take(MAX_CPUS) {
        selected.set(cpu);
    }

    // The job also works without the limit.
    let _ = sched_setaffinity(None, &selected);
}
