//! Manages the lab cgroup, which holds the hosts' containers and is used to find all processes in
//! the lab. On cgroup v1, the daemon joins a single hierarchy, but its containers may appear in all
//! of them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;

use crate::error::LabError;
use crate::process::wait_until;

/// Mount point of the cgroup hierarchies.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Parent cgroup of all labs, in every hierarchy.
pub(crate) const PARENT_CGROUP: &str = "swarm-lab";

/// Timeout for a cgroup to become removable after its last process is killed.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates the cgroup at the relative `path` and returns its `cgroup.procs` file. Returns `None` if
/// cgroups are not mounted or not writable, in which case containers cannot run either.
pub(crate) fn create(path: &str) -> Option<PathBuf> {
    let dir = tracking_root()?.join(path);
    match std::fs::create_dir_all(&dir) {
        Ok(()) => Some(dir.join("cgroup.procs")),
        Err(error) => {
            tracing::debug!(dir = %dir.display(), %error, "failed to create lab cgroup");
            None
        }
    }
}

/// Limits the cgroup at the relative `path`, which contains the process `pid`, to `iops` writes per
/// second on `device` (`MAJOR:MINOR`). `None` removes the limit.
pub(crate) fn limit_writes(
    path: &str,
    pid: i32,
    device: &str,
    iops: Option<u32>,
) -> Result<(), LabError> {
    let write = |file: PathBuf, text: &str| {
        std::fs::write(&file, text).map_err(LabError::with_path("write", &file))
    };
    let mount = Path::new(CGROUP_ROOT);

    // On cgroup v1, the process is not in this hierarchy yet.
    if !mount.join("cgroup.controllers").exists() {
        let dir = mount.join("blkio").join(path);
        std::fs::create_dir_all(&dir).map_err(LabError::with_path("create", &dir))?;
        write(dir.join("cgroup.procs"), &pid.to_string())?;

        let limit = format!("{device} {}", iops.unwrap_or(0));
        return write(dir.join("blkio.throttle.write_iops_device"), &limit);
    }

    let mut dir = mount.to_owned();
    for name in path.split('/') {
        write(dir.join("cgroup.subtree_control"), "+io")?;
        dir.push(name);
    }
    let limit = iops.map_or_else(|| "max".to_owned(), |iops| iops.to_string());
    write(dir.join("io.max"), &format!("{device} wiops={limit}"))
}

/// Returns the hierarchy used for process tracking. Prefers the unified hierarchy, which processes
/// do not leave accidentally.
fn tracking_root() -> Option<PathBuf> {
    let mount = Path::new(CGROUP_ROOT);
    if mount.join("cgroup.controllers").exists() {
        return Some(mount.to_owned());
    }

    ["unified", "systemd", "pids"]
        .map(|name| mount.join(name))
        .into_iter()
        .find(|root| root.join("cgroup.procs").exists())
}

/// Recursively removes the cgroup from every hierarchy, along with the shared parent if it becomes
/// empty. Kills any remaining processes, such as a container that was still being created. Returns
/// an error message for each failure.
pub(crate) fn remove(path: &str) -> Vec<String> {
    // On cgroup v1, the processes of a paused container do not exit until they are thawed.
    thaw_tree(&v1_freezer(path));

    let mut failures = Vec::new();
    for root in hierarchies() {
        let dir = root.join(path);
        if !dir.exists() {
            continue;
        }

        let mut last_result = Ok(());
        let removed = wait_until(REMOVAL_TIMEOUT, || {
            last_result = remove_tree(&dir);
            last_result.is_ok()
        });
        if !removed && let Err(error) = last_result {
            failures.push(error.to_string());
        }

        // Removing the shared parent fails harmlessly if other labs exist.
        let _ = std::fs::remove_dir(root.join(PARENT_CGROUP));
    }

    failures
}

fn v1_freezer(path: &str) -> PathBuf {
    Path::new(CGROUP_ROOT).join("freezer").join(path)
}

/// Thaws the cgroup at `dir` and its descendants, if it exists. A failure shows in their removal.
fn thaw_tree(dir: &Path) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    let _ = std::fs::write(dir.join("freezer.state"), "THAWED");

    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            thaw_tree(&entry.path());
        }
    }
}

/// Returns the root of every cgroup hierarchy, for both cgroup v1 and v2.
fn hierarchies() -> Vec<PathBuf> {
    let mount = PathBuf::from(CGROUP_ROOT);
    let mut roots = Vec::new();
    if let Ok(entries) = std::fs::read_dir(&mount) {
        let subdirs = entries.flatten().map(|entry| entry.path());
        roots.extend(subdirs.filter(|dir| dir.join("cgroup.procs").exists()));
    }
    roots.push(mount);
    roots
}

/// Sends SIGKILL to the processes that are directly in the cgroup at `dir`.
fn kill_members(dir: &Path) {
    let members = std::fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
    for pid in members.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0) {
        // Fails if the process has already exited.
        let _ = nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGKILL);
    }
}

/// Kills the processes in the cgroup at `dir` and its descendants, and removes them bottom-up.
fn remove_tree(dir: &Path) -> Result<(), LabError> {
    let entries = std::fs::read_dir(dir).map_err(LabError::with_path("read", dir))?;
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }

    kill_members(dir);
    match std::fs::remove_dir(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(LabError::with_path("remove cgroup", dir)(error))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn remove_kills_remaining_processes() {
        let path = format!("{PARENT_CGROUP}/test-{}", std::process::id());
        let procs_file = create(&path).expect("this test requires root and writable cgroups");
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        std::fs::write(procs_file, child.id().to_string()).unwrap();
        if v1_freezer("").exists() {
            let paused = v1_freezer(&path).join("paused");
            std::fs::create_dir_all(&paused).unwrap();
            std::fs::write(paused.join("cgroup.procs"), child.id().to_string()).unwrap();
            std::fs::write(paused.join("freezer.state"), "FROZEN").unwrap();
        }

        assert_eq!(remove(&path), Vec::<String>::new());
        assert!(!child.wait().unwrap().success());
        assert!(hierarchies().iter().all(|root| !root.join(&path).exists()));
    }
}
