//! Creates cgroups and writes their limits on cgroup v1. The mount table is not read, because it
//! grows with the number of containers.

use std::fmt::Display;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::control_file::write;
use super::limits::{CpuLimits, Limits, MemoryLimits, positive_or_max};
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

/// A container's cgroup in each hierarchy.
pub struct Hierarchies {
    cgroups: Vec<HierarchyCgroup>,
}

/// The cgroup in one hierarchy.
struct HierarchyCgroup {
    /// The controllers of the hierarchy, such as `cpu,cpuacct`.
    controllers: String,
    directory: PathBuf,
}

impl HierarchyCgroup {
    fn has_controller(&self, controller: &str) -> bool {
        self.controllers.split(',').any(|name| name == controller)
    }
}

impl Hierarchies {
    /// Returns the locations of `cgroup`, which does not have to exist.
    pub fn of(cgroup: &str) -> Self {
        let mut cgroups = Vec::new();
        for mount in mount_points() {
            let Some(controllers) = mount.file_name().and_then(|name| name.to_str()) else {
                continue;
            };
            if controllers.split(',').any(|name| CONTROLLERS.contains(&name)) {
                cgroups.push(HierarchyCgroup {
                    controllers: controllers.to_owned(),
                    directory: mount.join(cgroup.trim_start_matches('/')),
                });
            }
        }
        Self { cgroups }
    }

    /// Creates the cgroups and their ancestors.
    pub fn create(&self) -> io::Result<()> {
        for cgroup in &self.cgroups {
            fs::create_dir_all(&cgroup.directory)?;
        }

        if let Some(cpuset) = self.find("cpuset") {
            inherit(cpuset, "cpuset.cpus")?;
            inherit(cpuset, "cpuset.mems")?;
        }
        Ok(())
    }

    /// Moves the calling thread into the cgroups. Moving any other thread, or a process, waits for
    /// an RCU grace period.
    pub fn enter(&self) -> io::Result<()> {
        for cgroup in &self.cgroups {
            write(&cgroup.directory, super::TASKS_FILE, super::CALLER_PID)?;
        }
        Ok(())
    }

    /// Writes the specified limits. Fails if the controller of one of them is not mounted.
    pub fn apply(&self, limits: &Limits) -> io::Result<()> {
        self.set("pids.max", limits.pids.map(positive_or_max))?;
        if limits.memory != MemoryLimits::default() {
            self.apply_memory(&limits.memory)?;
        }
        self.apply_cpu(&limits.cpu)?;

        let Some(weight) = limits.io_weight else { return Ok(()) };
        // The file's name depends on the I/O scheduler: CFQ on older kernels, and BFQ otherwise.
        let has_cfq = self.find("blkio").is_some_and(|group| group.join("blkio.weight").exists());
        let file = if has_cfq { "blkio.weight" } else { "blkio.bfq.weight" };
        self.set(file, Some(weight))
    }

    fn apply_cpu(&self, cpu: &CpuLimits) -> io::Result<()> {
        self.set("cpu.shares", cpu.shares)?;
        self.set("cpu.cfs_period_us", cpu.period)?;
        self.set("cpu.cfs_quota_us", cpu.quota)?;
        self.set("cpu.rt_period_us", cpu.realtime_period)?;
        self.set("cpu.rt_runtime_us", cpu.realtime_runtime)?;
        self.set("cpuset.cpus", cpu.cpus.as_ref())?;
        self.set("cpuset.mems", cpu.mems.as_ref())
    }

    fn apply_memory(&self, memory: &MemoryLimits) -> io::Result<()> {
        let limit = memory.limit;
        let swap = memory.limit_with_swap;
        match self.set(MEMORY_LIMIT, limit) {
            Ok(()) => self.set(SWAP_LIMIT, swap)?,
            // The kernel rejects a memory limit above the current limit for memory plus swap. When
            // both are raised, they must therefore be written in the opposite order.
            // https://github.com/torvalds/linux/blob/v6.12/mm/memcontrol-v1.c
            Err(error) if error.kind() == io::ErrorKind::InvalidInput && swap.is_some() => {
                self.set(SWAP_LIMIT, swap)?;
                self.set(MEMORY_LIMIT, limit)?;
            }
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                let message = format!("{error}: the container uses more memory than the new limit");
                return Err(io::Error::new(error.kind(), message));
            }
            Err(error) => return Err(error),
        }

        self.set("memory.soft_limit_in_bytes", memory.reservation)?;
        self.set("memory.oom_control", Some(u8::from(memory.disables_oom_killer)))?;
        self.set("memory.swappiness", memory.swappiness)
    }

    /// Writes `value`, if any, to a control file. The file's name starts with its controller.
    fn set(&self, file: &str, value: Option<impl Display>) -> io::Result<()> {
        let Some(value) = value else { return Ok(()) };
        let controller = file.split('.').next().unwrap_or_default();
        let Some(group) = self.find(controller) else {
            return Err(io::Error::other(format!("the {controller} controller is not mounted")));
        };
        write(group, file, value)
    }

    fn find(&self, controller: &str) -> Option<&Path> {
        let cgroup = self.cgroups.iter().find(|cgroup| cgroup.has_controller(controller))?;
        Some(cgroup.directory.as_path())
    }
}

/// Copies the parent's value to an empty cpuset file, because an empty cpuset accepts no processes.
/// Returns the value.
fn inherit(group: &Path, file: &str) -> io::Result<String> {
    let value = fs::read_to_string(group.join(file))?;
    if !value.trim().is_empty() {
        return Ok(value);
    }
    let Some(parent) = group.parent() else { return Ok(value) };

    let inherited = inherit(parent, file)?;
    write(group, file, &inherited)?;
    Ok(inherited)
}

#[cfg(test)]
mod tests {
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
        let cgroup = HierarchyCgroup {
            controllers: "cpu,cpuacct".to_owned(),
            directory: dir.path().to_owned(),
        };
        let groups = Hierarchies { cgroups: vec![cgroup] };
        let cpu = CpuLimits { quota: Some(50_000), ..CpuLimits::default() };
        groups.apply(&Limits { cpu, ..Limits::default() }).unwrap();
        assert_eq!(fs::read_to_string(quota).unwrap(), "50000");
        let error = groups.apply(&Limits { pids: Some(5), ..Limits::default() }).unwrap_err();
        assert_eq!(error.to_string(), "the pids controller is not mounted");
    }
}
