//! The exit of a process, which the shim records even while the daemon is down.

use serde::{Deserialize, Serialize};

/// Exit status of a container's main process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitStatus {
    /// The exit code, or 128 plus the number of the signal that killed the process.
    pub code: i32,
    /// The signal that killed the process, if any.
    pub signal: Option<i32>,
    /// Whether the OOM killer killed a process in the container.
    pub oom_killed: bool,
    /// Number of processes that the OOM killer killed.
    pub oom_kills: u64,
    /// Exit time in nanoseconds since the Unix epoch.
    pub finished_at: u64,
    /// Reason that the engine terminated the container or could not observe its exit, such as a
    /// reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Whether the shim has received `SIGTERM`, which an init system sends to all remaining
    /// processes at the end of a shutdown.
    #[serde(default)]
    pub shim_received_sigterm: bool,
    /// Whether the shim killed the container because its lease expired.
    #[serde(default)]
    pub lease_expired: bool,
    /// Whether the node rebooted before the engine observed the exit. If so, the shutdown may have
    /// stopped the container.
    #[serde(skip)]
    pub node_restarted: bool,
}

/// Returns the current time in nanoseconds since the Unix epoch.
pub fn now_nanos() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}
