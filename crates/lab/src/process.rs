//! Finds and kills the processes that belong to a lab.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::mounts::is_pinned_namespace;

/// Polling interval for [`wait_until`].
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The namespaces of a host, as named in `/proc/PID/ns`. The HTTP proxy keeps only the last one.
const NAMESPACE_KINDS: [&str; 3] = ["mnt", "net", "uts"];

/// Criteria that identify the processes in a lab.
#[derive(Debug)]
pub(crate) struct ProcessFilter {
    /// Path fragment shared by all of the lab's cgroups (`/swarm-lab/<lab>/`).
    cgroup: String,
    /// Inodes of the lab's namespaces.
    namespaces: HashSet<u64>,
}

impl ProcessFilter {
    /// Matches processes in the relative `cgroup` path or in the namespaces pinned at `pins`. The
    /// current process's namespaces are excluded because they would match every process on the
    /// machine.
    pub(crate) fn new(cgroup: &str, pins: &[PathBuf]) -> Self {
        let own_inodes: HashSet<u64> =
            NAMESPACE_KINDS.iter().filter_map(|kind| inode(&own_namespace(kind))).collect();
        let pinned =
            pins.iter().filter(|pin| is_pinned_namespace(pin)).filter_map(|pin| inode(pin));

        Self {
            cgroup: format!("/{}/", cgroup.trim_matches('/')),
            namespaces: pinned.filter(|inode| !own_inodes.contains(inode)).collect(),
        }
    }

    fn matches(&self, pid: i32) -> bool {
        NAMESPACE_KINDS.iter().any(|kind| self.matches_namespace(pid, kind))
            || self.matches_cgroup(pid)
    }

    fn matches_namespace(&self, pid: i32, kind: &str) -> bool {
        namespace_inode(pid, kind).is_some_and(|inode| self.namespaces.contains(&inode))
    }

    fn matches_cgroup(&self, pid: i32) -> bool {
        // The filter was created with an empty path, which names no lab.
        if self.cgroup == "//" {
            return false;
        }
        let Ok(cgroups) = std::fs::read_to_string(format!("/proc/{pid}/cgroup")) else {
            return false;
        };
        cgroups.lines().any(|line| line.contains(&self.cgroup))
    }
}

/// Returns the PIDs of all matching processes, excluding the current process.
pub(crate) fn find_matching(filter: &ProcessFilter) -> Vec<i32> {
    let own_pid = std::process::id();
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
        .filter(|pid| u32::try_from(*pid).is_ok_and(|pid| pid != own_pid))
        .filter(|pid| filter.matches(*pid) && is_alive(*pid))
        .collect()
}

/// Kills all matching processes, including any spawned concurrently. Returns the number of
/// processes killed and the PIDs still running after `timeout`.
pub(crate) fn kill_matching(filter: &ProcessFilter, timeout: Duration) -> (usize, Vec<i32>) {
    let mut killed = HashSet::new();
    let mut remaining = Vec::new();
    wait_until(timeout, || {
        remaining = find_matching(filter);
        for pid in &remaining {
            killed.insert(*pid);
            send_signal(*pid, Signal::SIGKILL);
        }
        remaining.is_empty()
    });
    (killed.len(), remaining)
}

/// Sends a signal, ignoring processes that have already exited.
pub(crate) fn send_signal(pid: i32, signal: Signal) {
    if let Err(errno) = kill(Pid::from_raw(pid), signal) {
        tracing::debug!(pid, %signal, %errno, "failed to send signal");
    }
}

/// Returns whether the process exists and is not a zombie.
pub(crate) fn is_alive(pid: i32) -> bool {
    state(pid).is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

/// Returns whether the process was stopped by a signal.
pub(crate) fn is_stopped(pid: i32) -> bool {
    state(pid) == Some('T')
}

fn state(pid: i32) -> Option<char> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;

    // Format: `pid (comm) state …`, where `comm` may contain any character.
    stat.rsplit_once(") ")?.1.chars().next()
}

/// Returns the name of the process, which the kernel truncates.
pub(crate) fn name(pid: i32) -> Option<String> {
    let comm = std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    Some(comm.trim_end().to_owned())
}

/// Returns the inode of a process's namespace. `kind` is an entry in `/proc/PID/ns`.
pub(crate) fn namespace_inode(pid: i32, kind: &str) -> Option<u64> {
    inode(Path::new(&format!("/proc/{pid}/ns/{kind}")))
}

fn own_namespace(kind: &str) -> PathBuf {
    format!("/proc/self/ns/{kind}").into()
}

/// Returns the inode of a file, or of the namespace pinned to it.
pub(crate) fn inode(path: &Path) -> Option<u64> {
    std::fs::metadata(path).ok().map(|metadata| metadata.ino())
}

/// Polls `condition` until it returns `true` or `timeout` expires. Returns whether the condition
/// was met.
pub(crate) fn wait_until(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    loop {
        if condition() {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
