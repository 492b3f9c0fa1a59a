//! Notifications of out-of-memory conditions in a cgroup.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::event::{EventfdFlags, eventfd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::cgroup::{ROOT, is_unified, parse_oom_kills};

/// Out-of-memory state of a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OomState {
    /// Number of processes that the OOM killer has killed.
    pub kills: u64,
    /// Whether processes are blocked at the memory limit because the OOM killer is disabled.
    pub is_blocked: bool,
}

/// Watches one cgroup. It uses an eventfd on cgroup v1, and the change notifications of
/// `memory.events` on cgroup v2.
pub struct OomWatcher {
    notifications: AsyncFd<OwnedFd>,
    interest: Interest,
    state_file: PathBuf,
}

impl OomWatcher {
    /// Starts watching `cgroup`. Must be called from a Tokio runtime.
    pub fn open(cgroup: &str) -> io::Result<Self> {
        let relative = cgroup.trim_start_matches('/');
        let (fd, interest, state_file) = if is_unified() {
            let path = Path::new(ROOT).join(relative).join("memory.events");
            (File::open(&path)?.into(), Interest::PRIORITY, path)
        } else {
            let group = Path::new(ROOT).join("memory").join(relative);
            let path = group.join("memory.oom_control");
            let fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
            let control = File::open(&path)?;
            let registration = format!("{} {}", fd.as_raw_fd(), control.as_raw_fd());
            fs::write(group.join("cgroup.event_control"), registration)?;
            (fd, Interest::READABLE, path)
        };

        // SAFETY: the descriptor is open and remains open for the lifetime of its `OwnedFd`.
        let notifications = unsafe { AsyncFd::register_with_interest(fd, interest) }?;
        Ok(Self { notifications, interest, state_file })
    }

    /// Waits until the state may have changed. The kernel also notifies about other memory events
    /// and the cgroup's removal.
    pub async fn changed(&self) -> io::Result<()> {
        // Tokio's readiness is edge-triggered, so the descriptor does not have to be read.
        self.notifications.ready(self.interest).await?.clear_ready();
        Ok(())
    }

    /// Returns the current state, or the default if the cgroup has been removed.
    pub fn state(&self) -> OomState {
        let text = fs::read_to_string(&self.state_file).unwrap_or_default();
        OomState {
            kills: parse_oom_kills(&text).unwrap_or(0),
            is_blocked: text.contains("oom_kill_disable 1") && text.contains("under_oom 1"),
        }
    }
}
