//! Container cgroups for cgroup v1 and v2.
//!
//! - [`driver`]: selects the cgroupfs or the systemd driver.
//! - [`scope`]: the systemd driver.
//! - [`subtree`]: enables controllers for container cgroups (v2).
//! - [`path`]: the location of a container's cgroup.
//! - [`block_io`]: per-device block I/O limits.
//! - [`device`]: device access control.
//! - [`freezer`]: pauses and resumes a container.
//! - `limits`: resource limits.
//! - [`memory_group`]: a memory limit that several containers share.
//! - [`running`]: creates a container's cgroup and updates its limits.
//! - [`usage`]: resource usage statistics.
//! - `v1`: the hierarchies and control files of cgroup v1.
//! - `v2`: the control files of cgroup v2.

pub mod block_io;
mod control_file;
pub mod device;
pub mod driver;
pub mod freezer;
mod limits;
pub mod memory_group;
pub mod path;
pub mod running;
pub mod scope;
pub mod subtree;
pub mod usage;
mod v1;
mod v2;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::statfs::{CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC, statfs};
use scope::{Scope, ScopeError};
use subtree::SubtreeError;

use crate::profile::device::Rule;

/// Maximum time to wait for the last process to exit when removing a cgroup.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between attempts to remove a cgroup.
const REMOVAL_RETRY_DELAY: Duration = Duration::from_millis(5);

/// Mount root of all cgroup hierarchies.
pub const ROOT: &str = "/sys/fs/cgroup";
/// File that lists a cgroup's processes. Writing a PID moves that process into the cgroup.
const PROCS_FILE: &str = "cgroup.procs";
/// Equivalent of [`PROCS_FILE`] for individual threads on cgroup v1.
const TASKS_FILE: &str = "tasks";
/// Writing this PID to [`PROCS_FILE`] or [`TASKS_FILE`] moves the writer itself.
const CALLER_PID: &str = "0";

/// Remedy for a host without the memory controller.
pub const ENABLE_MEMORY_CONTROLLER: &str = "add cgroup_enable=memory to the node's kernel command \
    line (/boot/firmware/cmdline.txt on Raspberry Pi OS), and reboot";

/// Returns whether the host uses only cgroup v2. Hybrid hosts are treated as v1.
pub fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

/// Prepares the ancestors of a container's cgroup (see [`subtree`]). Has no effect on cgroup v1, or
/// in a systemd scope, which the shim prepares.
pub fn prepare_ancestors(cgroup: &str) -> Result<(), SubtreeError> {
    if Scope::of(cgroup).is_some() || !is_unified() {
        return Ok(());
    }
    let Some((parent, _)) = cgroup.rsplit_once('/') else { return Ok(()) };

    let own_cgroup = process_cgroup("self").unwrap_or_default();
    subtree::prepare(Path::new(ROOT), &own_cgroup, parent)
}

/// Returns the cgroup of the process that copies the files of a stopped container.
pub fn file_helper_cgroup(cgroup: &str) -> String {
    const SUFFIX: &str = "-files";
    match Scope::of(cgroup) {
        Some(scope) => scope.sibling_cgroup(SUFFIX),
        None => format!("{cgroup}{SUFFIX}"),
    }
}

/// Moves the calling process into the systemd scope of `cgroup`, if it has one.
pub fn enter_scope(cgroup: &str) -> Result<(), ScopeError> {
    match Scope::of(cgroup) {
        Some(scope) => scope.enter(),
        None => Ok(()),
    }
}

/// Returns whether the host supports device restrictions. Always true on cgroup v2.
pub fn supports_device_limits() -> bool {
    is_unified() || Path::new(ROOT).join("devices").is_dir()
}

/// Returns whether the host supports memory limits. Raspberry Pi OS boots without the controller:
/// <https://github.com/raspberrypi/linux/issues/6980>.
pub fn supports_memory_limit() -> bool {
    has_controller(Path::new(ROOT), "memory")
}

/// Returns whether the cgroup v2 hierarchy at `root`, or a v1 hierarchy below it, has a controller.
fn has_controller(root: &Path, name: &str) -> bool {
    match fs::read_to_string(root.join("cgroup.controllers")) {
        Ok(controllers) => controllers.split_whitespace().any(|available| available == name),
        Err(_) => root.join(name).is_dir(),
    }
}

/// Returns whether the host supports swap limits.
pub fn supports_swap_limit(cgroup: &str) -> bool {
    if is_unified() {
        return has_control_file(cgroup, "memory.swap.max");
    }

    Path::new(ROOT).join("memory/memory.memsw.limit_in_bytes").exists()
}

/// Returns whether the host supports per-container swappiness, which cgroup v2 does not provide.
pub fn supports_swappiness() -> bool {
    !is_unified()
}

/// Returns whether the OOM killer can be disabled for a container, which cgroup v2 does not allow.
pub fn supports_oom_kill_disable() -> bool {
    !is_unified()
}

/// Returns whether the host supports block I/O weights.
pub fn supports_io_weight() -> bool {
    if is_unified() {
        return has_controller(Path::new(ROOT), "io");
    }

    let blkio = Path::new(ROOT).join("blkio");
    ["blkio.weight", "blkio.bfq.weight"].iter().any(|file| blkio.join(file).exists())
}

/// Returns whether the host supports limiting the number of processes.
pub fn supports_pids_limit(cgroup: &str) -> bool {
    !is_unified() || has_control_file(cgroup, "pids.max")
}

/// Returns whether a cgroup v2 has the control file, or will have it once created. The cgroup may
/// not exist yet, so only its parent is examined.
fn has_control_file(cgroup: &str, file: &str) -> bool {
    let group = Path::new(ROOT).join(cgroup.trim_start_matches('/'));
    let Some(parent) = group.parent() else { return false };

    // The parent must enable the controller, which is the first part of the file's name.
    let controller = file.split('.').next().unwrap_or_default();
    let enabled = fs::read_to_string(parent.join("cgroup.subtree_control")).unwrap_or_default();
    let is_enabled = enabled.split_whitespace().any(|name| name == controller);

    // The kernel supports the file if the parent has it too. The root cgroup never has files for
    // limits, so support is assumed if the parent is the root.
    let is_supported = parent.join(file).exists() || parent == Path::new(ROOT);
    is_supported && is_enabled
}

/// Returns the cgroup v2 path of `process`, which is a PID or `self`.
fn process_cgroup(process: &str) -> Option<String> {
    let text = fs::read_to_string(format!("/proc/{process}/cgroup")).ok()?;
    // Each line is `HIERARCHY:CONTROLLERS:PATH`. cgroup v2 is hierarchy 0 and lists no controllers.
    text.lines().find_map(|line| line.strip_prefix("0::")).map(str::to_owned)
}

/// Returns the container's cgroup directories in all mounted hierarchies.
pub fn directories(cgroup: &str) -> Vec<PathBuf> {
    directories_in(&mount_points(), cgroup)
}

/// Returns the container's cgroup in the hierarchy of `controller`, or [`directories`] if cgroup v1
/// has no such hierarchy. Every task is sampled periodically, and searching all hierarchies would
/// take most of that time.
pub fn controller_directories(cgroup: &str, controller: &str) -> Vec<PathBuf> {
    let found = directories_in(&[Path::new(ROOT).join(controller)], cgroup);
    if found.is_empty() { directories(cgroup) } else { found }
}

/// Like [`directories`], for the hierarchies at `mounts`.
fn directories_in(mounts: &[PathBuf], cgroup: &str) -> Vec<PathBuf> {
    let relative = cgroup.trim_start_matches('/');
    if relative.is_empty() {
        return Vec::new();
    }
    mounts.iter().map(|mount| mount.join(relative)).filter(|dir| dir.is_dir()).collect()
}

/// Returns the mount points of all hierarchies. The mount table is not read, because it grows with
/// the number of containers.
fn mount_points() -> Vec<PathBuf> {
    if is_unified() {
        return vec![PathBuf::from(ROOT)];
    }

    let kinds = [CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC];
    let mut points = children(Path::new(ROOT));
    points.retain(|point| statfs(point).is_ok_and(|stat| kinds.contains(&stat.filesystem_type())));
    points.sort();
    points
}

/// Moves the calling process, which must be single-threaded, into the container's cgroups. On
/// cgroup v2, a cgroup with child cgroups cannot contain processes. If the container has created
/// some, the caller joins the cgroup of the container's main process, `init_pid`, instead.
pub fn join(cgroup: &str, init_pid: i32) -> io::Result<()> {
    for directory in directories(cgroup) {
        // Moving the calling thread is immediate, whereas moving a process takes about 10 ms.
        let tasks_file = directory.join(TASKS_FILE);
        let file = if tasks_file.exists() { tasks_file } else { directory.join(PROCS_FILE) };

        match fs::write(file, CALLER_PID) {
            // The container has created child cgroups.
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                let init_cgroup = process_cgroup(&init_pid.to_string()).ok_or(error)?;
                let init_directory = Path::new(ROOT).join(init_cgroup.trim_start_matches('/'));
                fs::write(init_directory.join(PROCS_FILE), CALLER_PID)?;
            }
            other => other?,
        }
    }
    Ok(())
}

/// Restricts the container to the `allowed` devices.
pub fn restrict_devices(cgroup: &str, allowed: &[Rule]) -> io::Result<()> {
    let relative = cgroup.trim_start_matches('/');
    if is_unified() {
        return device::restrict_v2(&Path::new(ROOT).join(relative), allowed);
    }

    let group = Path::new(ROOT).join("devices").join(relative);
    if group.is_dir() { device::restrict_v1(&group, allowed) } else { Ok(()) }
}

/// Returns the number of container processes killed by the OOM killer.
pub fn oom_kills(cgroup: &str) -> u64 {
    // cgroup v2 has the count in `memory.events`, and cgroup v1 in `memory.oom_control`.
    controller_directories(cgroup, "memory")
        .iter()
        .flat_map(|dir| ["memory.events", "memory.oom_control"].map(|name| dir.join(name)))
        .filter_map(|path| fs::read_to_string(path).ok())
        .filter_map(|text| parse_oom_kills(&text))
        .max()
        .unwrap_or(0)
}

/// Returns the number of OOM kills in the text of `memory.events` or `memory.oom_control`.
pub fn parse_oom_kills(text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok())
}

/// Kills all processes in the container's cgroups.
pub fn kill(cgroup: &str) {
    for directory in directories(cgroup) {
        kill_tree(&directory);
    }
}

/// Kills the processes in a cgroup and its descendants.
fn kill_tree(directory: &Path) {
    // `cgroup.kill` (cgroup v2, Linux 5.14) kills all processes atomically, so none can escape by
    // forking.
    // https://github.com/torvalds/linux/blob/v6.12/Documentation/admin-guide/cgroup-v2.rst
    let kill_file = directory.join("cgroup.kill");
    if kill_file.exists() && fs::write(kill_file, "1").is_ok() {
        return;
    }

    let procs = fs::read_to_string(directory.join(PROCS_FILE)).unwrap_or_default();
    for pid in procs.lines().filter_map(|line| line.parse::<i32>().ok()).filter(|pid| *pid > 0) {
        // SAFETY: `kill` takes no pointers. Failure for an already exited process is harmless.
        unsafe { libc::kill(pid, libc::SIGKILL) };
    }

    for child in children(directory) {
        kill_tree(&child);
    }
}

/// Removes the container's cgroups, killing any remaining processes. Blocks for up to two seconds.
pub fn remove(cgroup: &str) -> io::Result<()> {
    let deadline = Instant::now() + REMOVAL_TIMEOUT;
    let mounts = mount_points();

    loop {
        let mut last_error = None;
        for directory in directories_in(&mounts, cgroup) {
            if let Err(error) = remove_tree(&directory) {
                last_error = Some(error);
            }
        }

        let Some(error) = last_error else { return Ok(()) };
        if Instant::now() > deadline {
            return Err(error);
        }

        kill(cgroup);
        std::thread::sleep(REMOVAL_RETRY_DELAY);
    }
}

/// Removes a cgroup and its descendants.
fn remove_tree(directory: &Path) -> io::Result<()> {
    // Try without listing the directory first, which suffices for a cgroup without children.
    if remove_if_exists(directory).is_ok() {
        return Ok(());
    }

    for child in children(directory) {
        remove_tree(&child)?;
    }
    remove_if_exists(directory)
}

fn remove_if_exists(directory: &Path) -> io::Result<()> {
    match fs::remove_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Returns the direct child cgroups.
fn children(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    entries
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_hierarchies_of_the_mount_table() {
        let table = fs::read_to_string("/proc/self/mounts").unwrap();
        let mounts = table.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let cgroups =
            mounts.filter(|fields| fields[2].starts_with("cgroup") && fields[1].starts_with(ROOT));
        let mut expected: Vec<PathBuf> = cgroups.map(|fields| fields[1].into()).collect();
        expected.sort();
        expected.dedup();
        assert_eq!(mount_points(), expected);
    }

    #[test]
    fn parses_v1_and_v2_oom_kill_counts() {
        let v1 = "oom_kill_disable 0\nunder_oom 0\noom_kill 3\n";
        let v2 = "low 0\nhigh 0\nmax 12\noom 1\noom_kill 1\noom_group_kill 0\n";
        assert_eq!(parse_oom_kills(v1), Some(3));
        assert_eq!(parse_oom_kills(v2), Some(1));
    }

    #[test]
    fn detects_a_disabled_controller_on_v1_and_v2() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        assert!(!has_controller(root, "memory"));
        fs::create_dir(root.join("memory")).unwrap();
        assert!(has_controller(root, "memory"));

        // On cgroup v2, that directory is an ordinary cgroup.
        fs::write(root.join("cgroup.controllers"), "cpuset cpu io pids\n").unwrap();
        assert!(!has_controller(root, "memory"));
        assert!(has_controller(root, "pids"));
    }

    #[test]
    fn root_cgroup_is_never_returned() {
        assert!(directories("/").is_empty());
    }

    #[test]
    fn removes_cgroup_with_descendants() {
        let dir = tempfile::tempdir().unwrap();
        let group = dir.path().join("container");
        fs::create_dir_all(group.join("a/b")).unwrap();
        fs::create_dir_all(group.join("c")).unwrap();
        remove_tree(&group).unwrap();
        assert!(!group.exists());
        remove_tree(&group).unwrap();
    }

    #[test]
    fn uses_cgroup_kill_if_available() {
        let dir = tempfile::tempdir().unwrap();
        let kill = dir.path().join("cgroup.kill");
        fs::write(&kill, "").unwrap();
        kill_tree(dir.path());
        assert_eq!(fs::read_to_string(kill).unwrap(), "1");
    }
}
