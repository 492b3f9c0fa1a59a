//! Resource limits of `swarmd-stack`.

use std::io;
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Memory limit of each process.
pub const MAX_MEMORY_BYTES: u64 = 1 << 30;
/// CPU time limit of each process, except those of a clone.
pub const MAX_CPU_SECONDS: u64 = 60;
/// Maximum size of a commit in memory: the compressed download plus the files.
pub const MAX_CHECKOUT_BYTES: u64 = 512 << 20;
/// Maximum number of files and directories in a commit.
pub const MAX_CHECKOUT_FILES: u64 = 100_000;
/// Timeout for resolving a ref.
pub const RESOLVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for fetching a commit.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout and CPU time limit of a clone, whose size only the disk limits.
pub const CLONE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout for any other response. It exceeds the CPU time limit, so that only a busy host reaches
/// it.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);

/// User and group ID of the confined processes. No distribution assigns it, unlike `nobody`, whose
/// other processes could trace them.
pub const USER_ID: u32 = 65529;

/// Returns the mount options of a tmpfs for `git` that holds up to `bytes`.
pub fn tmpfs_options(bytes: u64) -> String {
    format!("size={bytes},nr_inodes={MAX_CHECKOUT_FILES},uid={USER_ID},gid={USER_ID},mode=0700")
}

/// Limits the memory and CPU time of this process and its children, and disables core dumps.
pub fn apply(cpu_seconds: u64) -> io::Result<()> {
    for (resource, max) in [
        (Resource::RLIMIT_DATA, MAX_MEMORY_BYTES),
        (Resource::RLIMIT_CPU, cpu_seconds),
        (Resource::RLIMIT_CORE, 0),
    ] {
        let (_, hard) = getrlimit(resource)?;
        // The soft limit on CPU time sends SIGXCPU, which identifies the cause. The hard limit
        // sends SIGKILL.
        let margin = if resource == Resource::RLIMIT_CPU { 1 } else { 0 };
        setrlimit(resource, hard.min(max), hard.min(max + margin))?;
    }
    Ok(())
}
