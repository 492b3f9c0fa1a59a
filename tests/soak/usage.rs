//! Measures the resources that the daemon, its helper processes and its shims use on each node.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use support::Outcome;

use crate::run::Run;

/// Number of samples in a run.
const SAMPLES: u32 = 120;
const MIN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// Anonymous resident memory.
    MemoryKib,
    Descriptors,
    Threads,
    Mounts,
    Interfaces,
    Shims,
    /// The state and runtime directories, without volumes.
    DiskKib,
    /// Volumes and their outdated copies.
    VolumesKib,
}

pub type Usage = BTreeMap<Resource, u64>;

pub struct Sample {
    pub at: Duration,
    /// Usage by node, for the nodes whose daemon is running.
    pub nodes: BTreeMap<String, Usage>,
}

/// A process of the product.
struct Process {
    pid: u32,
    name: String,
    cgroups: String,
}

/// Takes samples until the run ends.
pub fn sample(run: &Run) -> Vec<Sample> {
    let mut samples = Vec::new();
    while run.pause((run.options.duration / SAMPLES).max(MIN_INTERVAL)) {
        samples.push(measure_all(run));
    }
    samples
}

pub fn measure_all(run: &Run) -> Sample {
    let entries = fs::read_dir("/proc").expect("failed to list processes").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let processes: Vec<Process> = pids
        .map(|pid| (pid, read(pid, "comm").trim_end().to_owned()))
        .filter(|(_, name)| name.starts_with("swarmd"))
        .map(|(pid, name)| Process { pid, name, cgroups: read(pid, "cgroup") })
        .collect();
    let usage = |node: &str| Some((node.to_owned(), measure(run, node, &processes)?));
    Sample { at: run.now(), nodes: run.nodes().into_iter().filter_map(usage).collect() }
}

fn measure(run: &Run, node: &str, all: &[Process]) -> Option<Usage> {
    let cgroup = format!("/{}/", run.cluster.lab().host_cgroup(node));
    let processes: Vec<&Process> = all.iter().filter(|p| p.cgroups.contains(&cgroup)).collect();
    let daemon = processes.iter().find(|process| process.name == "swarmd")?.pid;
    let sum = |field: &str| processes.iter().map(|p| status_field(p.pid, field)).sum::<u64>();
    let descriptors = processes.iter().flat_map(|p| fs::read_dir(format!("/proc/{}/fd", p.pid)));
    let state_dir = run.cluster.state_dir(node);
    let state = state_dir.display().to_string();
    // The host also inherits the machine's mounts.
    let is_own = |mount: &&str| mount.contains(&state) || mount.contains(" /run/");
    let shims = processes.iter().filter(|process| process.name == "swarmd-shim");
    let run_dir = state_dir.with_file_name("run").display().to_string();
    let disk = disk_usage(&["--exclude=volumes", &state, &run_dir]);
    Some(Usage::from([
        (Resource::MemoryKib, sum("RssAnon:")),
        (Resource::Descriptors, descriptors.flatten().count() as u64),
        (Resource::Threads, sum("Threads:")),
        (Resource::Mounts, read(daemon, "mounts").lines().filter(is_own).count() as u64),
        (Resource::Interfaces, read(daemon, "net/dev").matches(':').count() as u64),
        (Resource::Shims, shims.count() as u64),
        (Resource::DiskKib, disk),
        (Resource::VolumesKib, disk_usage(&[&state, &run_dir]).saturating_sub(disk)),
    ]))
}

/// Reads a file in `/proc/PID`. Returns an empty string if the process has exited.
fn read(pid: u32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

fn status_field(pid: u32, field: &str) -> u64 {
    let status = read(pid, "status");
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    value.and_then(first_number).unwrap_or_default()
}

/// Returns the total size in KiB. Ignores the errors for files that are removed in the meantime.
fn disk_usage(args: &[&str]) -> u64 {
    let sizes = Outcome::run(Command::new("du").arg("-sk").args(args)).stdout;
    sizes.lines().filter_map(first_number).sum()
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}
