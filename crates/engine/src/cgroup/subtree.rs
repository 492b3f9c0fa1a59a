//! Enables controllers for the containers' groups in a version 2 hierarchy.
//!
//! All groups above must enable the controllers in `cgroup.subtree_control`, and a group that does this cannot hold processes. If
//! the daemon itself runs in such a group, because it is the first process of a container or the group was delegated to it, it
//! moves all of the group's processes into a new group below.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The controllers that limits of containers need.
const REQUIRED_CONTROLLERS: &[&str] = &["cpu", "cpuset", "io", "memory", "pids"];
/// The name of the new group for the daemon. No container has this name.
const DAEMON_LEAF: &str = "daemon";
/// Attempts to move all processes of a group, because they may start others meanwhile.
const MAX_MOVE_ATTEMPTS: usize = 100;

/// Why containers cannot have groups below a parent.
#[derive(Debug, thiserror::Error)]
pub enum SubtreeError {
    /// The parent has processes that do not belong to the daemon.
    #[error(
        "cgroup {group} has processes of its own, {process} for one, and cannot limit groups \
         below it: choose another parent for containers"
    )]
    Occupied { group: String, process: String },
    /// The hierarchy cannot be changed.
    #[error("cgroup {group}: {source}")]
    Io { group: String, source: io::Error },
}

/// Creates the group `parent` below the mount point `root`, and enables the available controllers in all groups on the way. `own`
/// is the caller's group.
pub fn prepare(root: &Path, current: &str, parent: &str) -> Result<(), SubtreeError> {
    let current = root.join(current.trim_start_matches('/'));
    let mut group = root.to_owned();
    enable_controllers(&group, &current)?;
    for part in parent.split('/').filter(|part| !part.is_empty()) {
        group.push(part);
        match fs::create_dir(&group) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(io_error(&group)(error));
            }
            _ => enable_controllers(&group, &current)?,
        }
    }
    Ok(())
}

fn enable_controllers(group: &Path, current: &Path) -> Result<(), SubtreeError> {
    let available = read_fields(&group.join("cgroup.controllers")).map_err(io_error(group))?;
    let control = group.join("cgroup.subtree_control");
    let enabled = read_fields(&control).map_err(io_error(group))?;
    let contains = |list: &[String], name: &str| list.iter().any(|item| item == name);
    let missing: Vec<&&str> = REQUIRED_CONTROLLERS
        .iter()
        .filter(|name| contains(&available, name) && !contains(&enabled, name))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    move_to_leaf(group, current)?;
    for name in missing {
        // Each controller is enabled separately, because one of them may be in use elsewhere. Containers that need a missing one
        // are refused later.
        if let Err(error) = fs::write(&control, format!("+{name}")) {
            tracing::debug!(
                group = %group.display(), controller = name, %error,
                "could not enable a controller"
            );
        }
    }
    Ok(())
}

/// Moves all processes out of a group, so that it can enable controllers.
fn move_to_leaf(group: &Path, current: &Path) -> Result<(), SubtreeError> {
    // The root of the hierarchy has no type and may hold processes.
    if !group.join("cgroup.type").exists() {
        return Ok(());
    }
    let procs = group.join("cgroup.procs");
    let leaf = group.join(DAEMON_LEAF);
    for _ in 0..MAX_MOVE_ATTEMPTS {
        let processes = read_fields(&procs).map_err(io_error(group))?;
        let Some(first) = processes.first() else { return Ok(()) };
        // 0 stands for a process outside this process's pid namespace.
        if group != current || processes.iter().any(|process| process == "0") {
            return Err(occupied(group, first));
        }
        match fs::create_dir(&leaf) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(io_error(&leaf)(error));
            }
            _ => {}
        }
        for process in processes {
            match fs::write(leaf.join("cgroup.procs"), &process) {
                // The process has ended.
                Err(error) if error.raw_os_error() == Some(libc::ESRCH) => {}
                other => other.map_err(io_error(&leaf))?,
            }
        }
    }
    Err(occupied(group, "one that keeps starting others"))
}

fn occupied(group: &Path, process: &str) -> SubtreeError {
    SubtreeError::Occupied { group: display_path(group), process: process.to_owned() }
}

fn io_error(group: &Path) -> impl FnOnce(io::Error) -> SubtreeError {
    let group = display_path(group);
    move |source| SubtreeError::Io { group, source }
}

fn display_path(group: &Path) -> String {
    group.display().to_string()
}

fn read_fields(path: &PathBuf) -> io::Result<Vec<String>> {
    Ok(fs::read_to_string(path)?.split_whitespace().map(str::to_owned).collect())
}

#[cfg(test)]
mod tests;
