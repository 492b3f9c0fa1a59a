//! Process memory as proportional set size (PSS), which divides shared pages among the processes
//! that map them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::process::capture;

/// Memory usage of a node in KiB.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct MemoryUsage {
    /// Total of all daemons.
    pub daemons_kib: u64,
    /// The part of `daemons_kib` that is not backed by a file, which the kernel cannot reclaim
    /// without swap.
    pub anonymous_kib: u64,
    /// Total of the helper processes, such as the DNS server.
    pub helpers_kib: u64,
    /// Total of all container shims.
    pub shims_kib: u64,
}

impl MemoryUsage {
    /// Measures the given processes. Exited processes contribute 0.
    pub fn measure(daemon_pids: &[u32], helper_pids: &[u32], shim_pids: &[u32]) -> Self {
        Self {
            daemons_kib: sum_field(daemon_pids, "Pss:"),
            anonymous_kib: sum_field(daemon_pids, "Pss_Anon:"),
            helpers_kib: sum_field(helper_pids, "Pss:"),
            shims_kib: sum_field(shim_pids, "Pss:"),
        }
    }
}

/// Removes executables from the page cache. One that was just written has more resident pages than
/// one read from disk.
pub fn evict(executables: &[PathBuf]) -> Result<()> {
    for path in executables {
        // The kernel drops only clean pages.
        capture(Command::new("sync").arg(path))?;
        let input = format!("if={}", path.display());
        // With `count=0`, `nocache` applies to the whole file.
        capture(Command::new("dd").args([&input, "iflag=nocache", "count=0"]))?;
    }
    Ok(())
}

/// A running process.
#[derive(Debug)]
pub struct Process {
    pub pid: u32,
    /// Command-line arguments, including the executable.
    pub args: Vec<String>,
    /// Mount namespace.
    pub mount_ns: Option<PathBuf>,
}

impl Process {
    /// Returns the file name of the executable.
    pub fn exe_name(&self) -> &str {
        let path = self.args.first().map(String::as_str).unwrap_or_default();
        path.rsplit('/').next().unwrap_or_default()
    }
}

/// Returns all processes on the machine.
pub fn processes() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter_map(process).collect()
}

fn process(pid: u32) -> Option<Process> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let args = line.split(|byte| *byte == 0).filter(|arg| !arg.is_empty());
    Some(Process {
        pid,
        args: args.map(|arg| String::from_utf8_lossy(arg).into_owned()).collect(),
        mount_ns: fs::read_link(format!("/proc/{pid}/ns/mnt")).ok(),
    })
}

fn sum_field(pids: &[u32], name: &str) -> u64 {
    pids.iter().filter_map(|pid| read_field(*pid, name)).sum()
}

fn read_field(pid: u32, name: &str) -> Option<u64> {
    parse_field(&fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?, name)
}

fn parse_field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_pss_in_kib() {
        let text =
            "00-ff ---p [rollup]\nRss:   3000 kB\nPss:                2137 kB\nPss_Anon: 1 kB\n";
        assert_eq!(parse_field(text, "Pss:"), Some(2137));
        assert_eq!(parse_field(text, "Pss_Anon:"), Some(1));
        assert_eq!(parse_field("", "Pss:"), None);
    }

    #[test]
    fn finds_and_measures_current_process() {
        let pid = std::process::id();
        assert!(processes().iter().any(|process| process.pid == pid));
        let usage = MemoryUsage::measure(&[pid], &[], &[u32::MAX]);
        assert!(usage.daemons_kib > 0 && usage.shims_kib == 0);
    }
}
