//! Resource usage statistics of a container. cgroup v1 and v2 expose the same values in different
//! files.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{PROCS_FILE, ROOT, children, directories, is_unified};

/// Initial buffer size in bytes, which is enough to read a control file with one system call.
const READ_SIZE: usize = 4096;
/// cgroup v1 reports the absence of a memory limit as a number of at least this size.
const UNLIMITED_MEMORY: u64 = 1 << 60;
const NANOS_PER_MICRO: u64 = 1_000;

/// Current resource usage of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since the container started.
    pub cpu: Duration,
    pub cpu_user: Duration,
    pub cpu_system: Duration,
    /// CPU time on each CPU in nanoseconds. Empty on cgroup v2.
    pub cpu_per_core: Vec<u64>,
    pub throttling: Throttling,
    /// Peak memory usage in bytes. 0 on cgroup v2, as in Docker.
    pub memory_peak: u64,
    /// Number of times that the memory limit was reached (cgroup v1) or an allocation failed (v2).
    pub memory_failures: u64,
    /// Memory usage in bytes, including the page cache.
    pub memory: u64,
    /// Memory limit in bytes, or `None` if unlimited.
    pub memory_limit: Option<u64>,
    /// Contents of `memory.stat`, keyed by the kernel's field names.
    pub memory_stats: BTreeMap<String, u64>,
    /// The number of processes and threads.
    pub pids: u64,
    pub pids_limit: Option<u64>,
    pub disks: Vec<DiskUsage>,
}

/// Effect of the CPU limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttling {
    /// Number of scheduling periods in which the container was runnable.
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
}

/// CPU and memory usage, the most frequently sampled values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BasicUsage {
    /// CPU time since the container started.
    pub cpu: Duration,
    /// Working set in bytes: memory usage excluding inactive file pages.
    pub memory: u64,
}

/// Bytes read from and written to one block device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub major: u64,
    pub minor: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

/// Reads the usage of a cgroup. All values are 0 if the cgroup does not exist.
pub fn usage(cgroup: &str) -> Usage {
    let group = CgroupDirs(directories(cgroup));
    let (cpu, cpu_user, cpu_system) = group.cpu_times();
    let per_core = group.read("cpuacct.usage_percpu").unwrap_or_default();
    let memory_failures = group
        .read_number(&["memory.failcnt"])
        .or_else(|| group.read_entry("memory.events", &["oom"]));
    let memory_limit = group.read_number(&["memory.max", "memory.limit_in_bytes"]);

    Usage {
        cpu,
        cpu_user,
        cpu_system,
        cpu_per_core: per_core.split_whitespace().filter_map(|time| time.parse().ok()).collect(),
        throttling: group.throttling(),
        memory_peak: group.read_number(&["memory.max_usage_in_bytes"]).unwrap_or(0),
        memory_failures: memory_failures.unwrap_or(0),
        memory: group.read_number(&["memory.current", "memory.usage_in_bytes"]).unwrap_or(0),
        memory_limit: memory_limit.filter(|limit| *limit < UNLIMITED_MEMORY),
        memory_stats: group.read_table("memory.stat"),
        pids: group.read_number(&["pids.current"]).unwrap_or(0),
        pids_limit: group.read_number(&["pids.max"]),
        disks: group.disks(),
    }
}

/// Reads the CPU and memory usage of each cgroup, in order. Values are 0 for cgroups that do not
/// exist.
pub fn basic_usage<'a>(cgroups: impl Iterator<Item = &'a str>) -> Vec<BasicUsage> {
    // Build each file's path directly. Listing the hierarchies and searching them for a file, as
    // `usage` does, costs more than reading the statistics.
    let is_unified = is_unified();

    cgroups
        .map(|cgroup| match cgroup.trim_start_matches('/') {
            "" => BasicUsage::default(),
            relative => BasicUsage::read(Path::new(ROOT), relative, is_unified),
        })
        .collect()
}

impl BasicUsage {
    /// Reads the usage of the cgroup at the path `relative` in the hierarchies below `root`.
    fn read(root: &Path, relative: &str, is_unified: bool) -> Self {
        if is_unified {
            let group = CgroupDirs(vec![root.join(relative)]);
            let cpu = group.read_entry("cpu.stat", &["usage_usec"]).unwrap_or(0);
            return Self {
                cpu: Duration::from_micros(cpu),
                memory: group.working_set("memory.current"),
            };
        }

        let cpu_group = CgroupDirs(vec![root.join("cpuacct").join(relative)]);
        let memory_group = CgroupDirs(vec![root.join("memory").join(relative)]);
        let cpu = cpu_group.read_number(&["cpuacct.usage"]).unwrap_or(0);
        Self {
            cpu: Duration::from_nanos(cpu),
            memory: memory_group.working_set("memory.usage_in_bytes"),
        }
    }
}

/// Returns the host PIDs of all processes in the cgroup.
pub fn processes(cgroup: &str) -> Vec<i32> {
    let mut pids = Vec::new();
    let mut pending = directories(cgroup);
    while let Some(directory) = pending.pop() {
        let text = fs::read_to_string(directory.join(PROCS_FILE)).unwrap_or_default();
        pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
        pending.extend(children(&directory));
    }

    // cgroup v1 lists each process once per hierarchy.
    pids.sort_unstable();
    pids.dedup();
    pids
}

/// A cgroup's directories in all hierarchies. Each control file is in one of them.
struct CgroupDirs(Vec<PathBuf>);

impl CgroupDirs {
    fn read(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|directory| read_control_file(&directory.join(name)))
    }

    /// Returns the value of the first file in `names` that contains a number.
    fn read_number(&self, names: &[&str]) -> Option<u64> {
        names.iter().find_map(|name| self.read(name)?.trim().parse().ok())
    }

    fn read_table(&self, name: &str) -> BTreeMap<String, u64> {
        parse_table(&self.read(name).unwrap_or_default())
    }

    /// Returns the value of the first key in `names` that exists in `file`.
    fn read_entry(&self, file: &str, names: &[&str]) -> Option<u64> {
        let table = self.read(file)?;
        names.iter().find_map(|name| find_entry(&table, name))
    }

    /// Returns the memory usage in `usage_file` without the inactive file pages, in bytes.
    fn working_set(&self, usage_file: &str) -> u64 {
        let used = self.read_number(&[usage_file]).unwrap_or(0);
        let inactive = self.read_entry("memory.stat", &["total_inactive_file", "inactive_file"]);
        used.saturating_sub(inactive.unwrap_or(0))
    }

    /// Returns the total, user and system CPU time.
    fn cpu_times(&self) -> (Duration, Duration, Duration) {
        // cgroup v1 has one file for each time, in nanoseconds.
        if let Some(total) = self.read_number(&["cpuacct.usage"]) {
            let user = self.read_number(&["cpuacct.usage_user"]).unwrap_or(0);
            let system = self.read_number(&["cpuacct.usage_sys"]).unwrap_or(0);
            return (
                Duration::from_nanos(total),
                Duration::from_nanos(user),
                Duration::from_nanos(system),
            );
        }

        let stat = self.read_table("cpu.stat");
        let time = |name| Duration::from_micros(stat.get(name).copied().unwrap_or(0));
        (time("usage_usec"), time("user_usec"), time("system_usec"))
    }

    fn throttling(&self) -> Throttling {
        let stat = self.read_table("cpu.stat");
        let value = |name| stat.get(name).copied().unwrap_or(0);

        // Each cgroup version has its own entry for the throttled time. The missing entry reads as
        // 0, so the maximum is the value that the host reports.
        let v1_nanos = value("throttled_time");
        let v2_nanos = value("throttled_usec").saturating_mul(NANOS_PER_MICRO);

        Throttling {
            periods: value("nr_periods"),
            throttled_periods: value("nr_throttled"),
            throttled_nanos: v1_nanos.max(v2_nanos),
        }
    }

    fn disks(&self) -> Vec<DiskUsage> {
        match self.read("io.stat") {
            Some(text) => text.lines().filter_map(parse_io_stat).collect(),
            None => parse_blkio_stat(
                &self.read("blkio.throttle.io_service_bytes_recursive").unwrap_or_default(),
            ),
        }
    }
}

fn read_control_file(path: &Path) -> Option<String> {
    let file = fs::File::open(path).ok()?;
    let mut text = String::with_capacity(READ_SIZE);
    // `File::read_to_string` would first query the file's size, which the kernel reports as 0.
    // Reading through `take` avoids those system calls.
    file.take(u64::MAX).read_to_string(&mut text).ok()?;
    Some(text)
}

/// Returns the value of the line `NAME VALUE` in `table`.
fn find_entry(table: &str, name: &str) -> Option<u64> {
    table.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Parses lines of the form `NAME VALUE`, and skips all others.
fn parse_table(text: &str) -> BTreeMap<String, u64> {
    let mut table = BTreeMap::new();
    for line in text.lines() {
        if let Some((name, value)) = line.split_once(' ')
            && let Ok(value) = value.trim().parse()
        {
            table.insert(name.to_owned(), value);
        }
    }
    table
}

/// Parses `MAJOR:MINOR`.
fn parse_device(text: &str) -> Option<(u64, u64)> {
    let (major, minor) = text.split_once(':')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

/// Parses a cgroup v2 `io.stat` line: `8:0 rbytes=1 wbytes=2 …`.
fn parse_io_stat(line: &str) -> Option<DiskUsage> {
    let mut fields = line.split(' ');
    let (major, minor) = parse_device(fields.next()?)?;

    let mut usage = DiskUsage { major, minor, ..DiskUsage::default() };
    for (name, number) in fields.filter_map(|field| field.split_once('=')) {
        match name {
            "rbytes" => usage.read_bytes = number.parse().ok()?,
            "wbytes" => usage.written_bytes = number.parse().ok()?,
            _ => {}
        }
    }
    Some(usage)
}

/// Parses cgroup v1 statistics: lines such as `8:0 Read 1` and `8:0 Write 2` for each device,
/// followed by a total.
fn parse_blkio_stat(text: &str) -> Vec<DiskUsage> {
    let mut by_device: BTreeMap<(u64, u64), DiskUsage> = BTreeMap::new();
    for line in text.lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let [device, kind, number] = fields[..] else { continue };
        let Some((major, minor)) = parse_device(device) else { continue };
        let Ok(number) = number.parse() else { continue };

        let usage = by_device.entry((major, minor)).or_insert(DiskUsage {
            major,
            minor,
            ..DiskUsage::default()
        });
        match kind {
            "Read" => usage.read_bytes = number,
            "Write" => usage.written_bytes = number,
            _ => {}
        }
    }
    by_device.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_v1_and_v2_disk_usage() {
        let expected = DiskUsage { major: 8, minor: 0, read_bytes: 4096, written_bytes: 512 };
        assert_eq!(
            parse_io_stat("8:0 rbytes=4096 wbytes=512 rios=1 wios=1"),
            Some(expected.clone())
        );
        let v1 = "8:0 Read 4096\n8:0 Write 512\n8:0 Sync 1\nTotal 4608\n";
        assert_eq!(parse_blkio_stat(v1), [expected]);
    }

    #[test]
    fn reads_v1_and_v2_basic_usage() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let read = |is_unified| BasicUsage::read(dir.path(), "c", is_unified);
        write("c/cpu.stat", "usage_usec 1500000\nuser_usec 1\n");
        write("c/memory.current", "5000\n");
        write("c/memory.stat", "anon 1\ninactive_file 1000\n");
        assert_eq!(read(true), BasicUsage { cpu: Duration::from_millis(1500), memory: 4000 });
        // cgroup v1 includes descendant cgroups only in the `total_` fields.
        write("cpuacct/c/cpuacct.usage", "2000000000\n");
        write("memory/c/memory.usage_in_bytes", "5000\n");
        write("memory/c/memory.stat", "inactive_file 1\ntotal_inactive_file 2000\n");
        assert_eq!(read(false), BasicUsage { cpu: Duration::from_secs(2), memory: 3000 });
    }

    #[test]
    fn missing_cgroup_reports_zero_usage() {
        assert_eq!(usage("/no/such/group"), Usage::default());
        assert_eq!(basic_usage(["/no/such/group"].into_iter()), [BasicUsage::default()]);
        assert!(processes("/no/such/group").is_empty());
        assert_eq!(parse_table("cache 5\nbroken\n")["cache"], 5);
    }
}
