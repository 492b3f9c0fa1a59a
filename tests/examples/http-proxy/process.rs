//! CPU time and memory of a process and its children.

use std::fs;

/// Unit of the times in `/proc/PID/stat`, which is the same on all supported architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// A process and its direct children.
#[derive(Clone, Copy, Debug)]
pub struct ProcessTree {
    pub root: u32,
}

impl ProcessTree {
    /// Returns the user and system time so far.
    pub fn cpu_seconds(self) -> f64 {
        let ticks = |pid| Some(stat_field(pid, 14)? + stat_field(pid, 15)?);
        self.members().filter_map(ticks).sum::<u64>() as f64 / TICKS_PER_SECOND
    }

    /// Returns the sum of a field of `/proc/PID/smaps_rollup`.
    pub fn megabytes(self, field: &str) -> f64 {
        let kib = |pid: u32| {
            let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
            let value = rollup.lines().find_map(|line| line.strip_prefix(field))?;
            value.split_whitespace().next()?.parse::<f64>().ok()
        };
        self.members().filter_map(kib).sum::<f64>() * 1024.0 / 1e6
    }

    fn members(self) -> impl Iterator<Item = u32> {
        pids().filter(move |pid| *pid == self.root || stat_field(*pid, 4) == Some(self.root.into()))
    }
}

/// Returns the IDs of all processes.
pub fn pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns a field of `/proc/PID/stat`, numbered as in proc(5).
fn stat_field(pid: u32, number: usize) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok()
}
