//! Reads from `/proc` whether the processes of a container have reached a limit.
//! Processes can exit at any time, so a file that cannot be read is no evidence.

use std::fs;
use std::path::{Path, PathBuf};

use super::Pressure;
use crate::cgroup;

/// Maximum number of processes that are examined, which bounds the cost of a sample.
const MAX_PROCESSES: usize = 64;
/// A process is at its limit if at most this many descriptors and a fraction of the limit are free.
/// One that leaks them still has those that a failed request has just closed.
const SPARE_FILES: u64 = 2;
const SPARE_FILES_DIVISOR: u64 = 50;

/// Adds what the processes in the cgroup `group` show to `pressure`.
pub(super) fn read(group: &str, pressure: &mut Pressure) {
    // With cgroup v1, every hierarchy lists the processes, but only one counts the denied ones.
    let directories = cgroup::controller_directories(group, "pids");
    let events =
        directories.iter().find_map(|dir| fs::read_to_string(dir.join("pids.events")).ok());
    pressure.denied_forks = events.and_then(|text| number_after(&text, "max")).unwrap_or(0);

    let pids = directories.iter().find_map(|dir| fs::read_to_string(dir.join("cgroup.procs")).ok());
    for pid in pids.unwrap_or_default().lines().take(MAX_PROCESSES) {
        let Ok(pid) = pid.parse::<i32>() else { continue };
        let process = PathBuf::from(format!("/proc/{pid}"));
        let Ok(status) = fs::read(process.join("status")) else { continue };
        let status = String::from_utf8_lossy(&status);

        if pressure.open_files_limit.is_none() {
            pressure.open_files_limit = reached_file_limit(&process, &status);
        }
    }
}

/// Returns the soft limit of open files if the process has reached it.
fn reached_file_limit(process: &Path, status: &str) -> Option<u64> {
    let limits = fs::read_to_string(process.join("limits")).ok()?;
    let limit = number_after(&limits, "Max open files")?;
    let threshold = limit.saturating_sub(SPARE_FILES + limit / SPARE_FILES_DIVISOR);

    // The size of the descriptor table is an upper bound that is much cheaper than the count.
    if number_after(status, "FDSize:")? < threshold {
        return None;
    }
    let open = fs::read_dir(process.join("fd")).ok()?.count() as u64;
    (open >= threshold).then_some(limit)
}

/// Returns the first number on the line of `text` that starts with `label`.
fn number_after(text: &str, label: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}
