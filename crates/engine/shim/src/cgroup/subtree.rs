//! Enables controllers for container cgroups in a cgroup v2 hierarchy.
//!
//! Every ancestor must enable the controllers in `cgroup.subtree_control`, and a cgroup that does
//! so cannot contain processes. If the daemon runs in such a cgroup, because it is PID 1 of a
//! container or the cgroup was delegated to it, all processes in that cgroup are moved to a new
//! leaf cgroup.

use std::fs;
use std::io;
use std::path::Path;

/// Controllers required for container resource limits.
const REQUIRED_CONTROLLERS: &[&str] = &["cpu", "cpuset", "io", "memory", "pids"];
/// Name of the leaf cgroup for the daemon. It cannot conflict with a container's cgroup.
const DAEMON_LEAF: &str = "daemon";
/// Maximum number of attempts to empty a cgroup, because its processes may keep forking.
const MAX_MOVE_ATTEMPTS: usize = 100;

/// Error from preparing the parent cgroup for containers.
#[derive(Debug, thiserror::Error)]
pub enum SubtreeError {
    /// The cgroup contains processes that do not belong to the daemon.
    #[error(
        "cannot enable controllers in cgroup {group} because it contains processes ({process}): \
         choose a different parent cgroup for containers"
    )]
    Occupied {
        group: String,
        /// The PID of one of the processes, or a description if they keep changing.
        process: String,
    },
    /// The hierarchy could not be read or modified.
    #[error("failed to prepare cgroup {group}: {source}")]
    Io { group: String, source: io::Error },
}

/// Creates the cgroup `parent` under the mount point `root`, and enables the available controllers
/// in every cgroup along the path. `caller_cgroup` is the calling process's cgroup below `root`,
/// and the only one whose processes may be moved.
pub fn prepare(root: &Path, caller_cgroup: &str, parent: &str) -> Result<(), SubtreeError> {
    let caller_cgroup = root.join(caller_cgroup.trim_start_matches('/'));
    let mut group = root.to_owned();
    enable_controllers(&group, &caller_cgroup)?;

    for part in parent.split('/').filter(|part| !part.is_empty()) {
        group.push(part);
        create_group(&group)?;
        enable_controllers(&group, &caller_cgroup)?;
    }
    Ok(())
}

fn create_group(group: &Path) -> Result<(), SubtreeError> {
    match fs::create_dir(group) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result.map_err(io_error(group)),
    }
}

fn enable_controllers(group: &Path, caller_cgroup: &Path) -> Result<(), SubtreeError> {
    let available = read_fields(&group.join("cgroup.controllers")).map_err(io_error(group))?;
    let control = group.join("cgroup.subtree_control");
    let enabled = read_fields(&control).map_err(io_error(group))?;

    let mut missing = REQUIRED_CONTROLLERS.to_vec();
    missing.retain(|name| available.iter().any(|controller| controller == name));
    missing.retain(|name| !enabled.iter().any(|controller| controller == name));
    if missing.is_empty() {
        return Ok(());
    }

    move_to_leaf(group, caller_cgroup)?;
    for name in missing {
        // Enable the controllers individually, because one may be bound to a v1 hierarchy and fail.
        // Containers that require a missing controller are rejected later.
        if let Err(error) = fs::write(&control, format!("+{name}")) {
            tracing::debug!(
                group = %group.display(), controller = name, %error,
                "failed to enable cgroup controller"
            );
        }
    }
    Ok(())
}

/// Moves all processes from a cgroup into a leaf so that the cgroup can enable controllers.
fn move_to_leaf(group: &Path, caller_cgroup: &Path) -> Result<(), SubtreeError> {
    // The root cgroup has no `cgroup.type` and may contain processes.
    if !group.join("cgroup.type").exists() {
        return Ok(());
    }

    let procs = group.join("cgroup.procs");
    let leaf = group.join(DAEMON_LEAF);
    for _ in 0..MAX_MOVE_ATTEMPTS {
        let processes = read_fields(&procs).map_err(io_error(group))?;
        let Some(first_pid) = processes.first() else { return Ok(()) };

        // Only the daemon's own cgroup may be emptied, because the processes of any other belong to
        // another service. PID 0 denotes a process outside the current PID namespace, which cannot
        // be moved.
        if group != caller_cgroup || processes.iter().any(|process| process == "0") {
            return Err(occupied_error(group, first_pid));
        }

        create_group(&leaf)?;
        for process in processes {
            match fs::write(leaf.join("cgroup.procs"), &process) {
                // The process has already exited.
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
                other => other.map_err(io_error(&leaf))?,
            }
        }
    }

    // Processes were forked as fast as they were moved, so no single PID can be reported.
    let description = "new processes keep appearing";
    Err(occupied_error(group, description))
}

/// `detail` describes the processes in `group`, usually by the PID of one of them.
fn occupied_error(group: &Path, detail: &str) -> SubtreeError {
    SubtreeError::Occupied { group: display_path(group), process: detail.to_owned() }
}

fn io_error(group: &Path) -> impl FnOnce(io::Error) -> SubtreeError {
    let group = display_path(group);
    move |source| SubtreeError::Io { group, source }
}

fn display_path(group: &Path) -> String {
    group.display().to_string()
}

fn read_fields(path: &Path) -> io::Result<Vec<String>> {
    Ok(fs::read_to_string(path)?.split_whitespace().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests;
