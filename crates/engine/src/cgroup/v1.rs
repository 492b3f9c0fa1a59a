//! Creates cgroups and writes their limits on cgroup v1. libcgroups is not used, because it parses the mount table for
//! each controller and operation, and the table grows with the number of containers (ADR 96).

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use libcontainer::oci_spec::runtime::{LinuxCpu, LinuxMemory, LinuxResources};

use super::mount_points;

/// Controllers in which a container has its own cgroup.
const CONTROLLERS: &[&str] = &[
    "blkio",
    "cpu",
    "cpuacct",
    "cpuset",
    "devices",
    "freezer",
    "hugetlb",
    "memory",
    "net_cls",
    "net_prio",
    "perf_event",
    "pids",
];
const MEMORY_LIMIT: &str = "memory.limit_in_bytes";
const SWAP_LIMIT: &str = "memory.memsw.limit_in_bytes";

/// A cgroup in each hierarchy, with the controllers of the hierarchy, such as `cpu,cpuacct`.
pub struct Hierarchies(Vec<(String, PathBuf)>);

impl Hierarchies {
    /// Returns the locations of `cgroup`, which does not have to exist.
    pub fn of(cgroup: &str) -> Self {
        let locate = |mount: PathBuf| {
            let names = mount.file_name()?.to_str()?.to_owned();
            let is_managed = names.split(',').any(|name| CONTROLLERS.contains(&name));
            is_managed.then(|| (names, mount.join(cgroup.trim_start_matches('/'))))
        };
        Self(mount_points().into_iter().filter_map(locate).collect())
    }

    /// Creates the cgroups and their ancestors.
    pub fn create(&self) -> io::Result<()> {
        self.0.iter().try_for_each(|(_, group)| fs::create_dir_all(group))?;
        let Some(cpuset) = self.find("cpuset") else { return Ok(()) };
        ["cpuset.cpus", "cpuset.mems"].iter().try_for_each(|file| inherit(cpuset, file).map(drop))
    }

    /// Moves the calling thread into the cgroups. Moving any other thread, or a process, waits for an RCU grace period.
    pub fn enter(&self) -> io::Result<()> {
        self.0.iter().try_for_each(|(_, group)| write(group, super::TASKS_FILE, 0))
    }

    /// Writes the limits that `resources` specifies.
    pub fn apply(&self, resources: &LinuxResources) -> io::Result<()> {
        if let Some(pids) = resources.pids() {
            let limit = if pids.limit() > 0 { pids.limit().to_string() } else { "max".to_owned() };
            self.set("pids.max", Some(limit))?;
        }
        if let Some(memory) = resources.memory() {
            self.apply_memory(memory)?;
        }
        if let Some(cpu) = resources.cpu() {
            self.apply_cpu(cpu)?;
        }
        let weight = resources.block_io().as_ref().and_then(|io| io.weight());
        let Some(weight) = non_zero(weight) else { return Ok(()) };
        let has_cfq = self.find("blkio").is_some_and(|group| group.join("blkio.weight").exists());
        self.set(if has_cfq { "blkio.weight" } else { "blkio.bfq.weight" }, Some(weight))
    }

    fn apply_cpu(&self, cpu: &LinuxCpu) -> io::Result<()> {
        self.set("cpu.shares", non_zero(cpu.shares()))?;
        self.set("cpu.cfs_period_us", non_zero(cpu.period()))?;
        self.set("cpu.cfs_quota_us", non_zero(cpu.quota()))?;
        self.set("cpu.rt_period_us", non_zero(cpu.realtime_period()))?;
        self.set("cpu.rt_runtime_us", non_zero(cpu.realtime_runtime()))?;
        self.set("cpuset.cpus", cpu.cpus().as_ref())?;
        self.set("cpuset.mems", cpu.mems().as_ref())
    }

    fn apply_memory(&self, memory: &LinuxMemory) -> io::Result<()> {
        let (limit, swap) = (non_zero(memory.limit()), non_zero(memory.swap()));
        match self.set(MEMORY_LIMIT, limit) {
            // The limit must not exceed the limit for memory plus swap, so that one has to be raised first.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput && swap.is_some() => {
                self.set(SWAP_LIMIT, swap)?;
                self.set(MEMORY_LIMIT, limit)?;
            }
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                let message = format!("{error}: the container uses more memory than the new limit");
                return Err(io::Error::new(error.kind(), message));
            }
            result => result.and_then(|()| self.set(SWAP_LIMIT, swap))?,
        }
        self.set("memory.soft_limit_in_bytes", non_zero(memory.reservation()))?;
        let disables_oom_killer = memory.disable_oom_killer() == Some(true);
        self.set("memory.oom_control", Some(u8::from(disables_oom_killer)))?;
        self.set("memory.swappiness", memory.swappiness())
    }

    /// Writes `value`, if any, to a control file. The file's name starts with its controller.
    fn set(&self, file: &str, value: Option<impl Display>) -> io::Result<()> {
        let Some(value) = value else { return Ok(()) };
        let controller = file.split('.').next().unwrap_or_default();
        let missing = || io::Error::other(format!("the {controller} controller is not mounted"));
        write(self.find(controller).ok_or_else(missing)?, file, value)
    }

    fn find(&self, controller: &str) -> Option<&Path> {
        let entry = self.0.iter().find(|(names, _)| names.split(',').any(|n| n == controller));
        entry.map(|(_, group)| group.as_path())
    }
}

/// Treats zero as unset, as the OCI runtimes do.
fn non_zero<T: Default + PartialEq>(value: Option<T>) -> Option<T> {
    value.filter(|value| *value != T::default())
}

/// Copies the parent's value to an empty cpuset file, because an empty cpuset accepts no processes. Returns the value.
fn inherit(group: &Path, file: &str) -> io::Result<String> {
    let value = fs::read_to_string(group.join(file))?;
    let Some(parent) = group.parent().filter(|_| value.trim().is_empty()) else { return Ok(value) };
    let value = inherit(parent, file)?;
    write(group, file, &value).map(|()| value)
}

fn write(group: &Path, file: &str, value: impl Display) -> io::Result<()> {
    let text = value.to_string();
    let opened = File::options().write(true).open(group.join(file));
    opened.and_then(|mut opened| opened.write_all(text.as_bytes())).map_err(|error| {
        io::Error::new(error.kind(), format!("failed to write {text:?} to {file}: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_cpusets_inherit_from_the_nearest_ancestor() {
        let dir = tempfile::tempdir().unwrap();
        let groups = ["", "a", "a/b", "a/b/c"].map(|name| dir.path().join(name));
        for (group, cpus) in groups.iter().zip(["0-7\n", "2-3\n", "\n", "\n"]) {
            fs::create_dir_all(group).unwrap();
            fs::write(group.join("cpuset.cpus"), cpus).unwrap();
        }
        inherit(&groups[3], "cpuset.cpus").unwrap();
        let values = groups.map(|group| fs::read_to_string(group.join("cpuset.cpus")).unwrap());
        assert_eq!(values, ["0-7\n", "2-3\n", "2-3\n", "2-3\n"]);
    }

    #[test]
    fn writes_only_the_specified_limits_and_requires_their_controllers() {
        let dir = tempfile::tempdir().unwrap();
        let quota = dir.path().join("cpu.cfs_quota_us");
        fs::write(&quota, "").unwrap();
        let groups = Hierarchies(vec![("cpu,cpuacct".to_owned(), dir.path().to_owned())]);
        let apply = |value| groups.apply(&serde_json::from_value(value).unwrap());
        apply(json!({ "cpu": { "quota": 50_000, "shares": 0 } })).unwrap();
        assert_eq!(fs::read_to_string(quota).unwrap(), "50000");
        let error = apply(json!({ "pids": { "limit": 5 } })).unwrap_err();
        assert_eq!(error.to_string(), "the pids controller is not mounted");
    }
}
