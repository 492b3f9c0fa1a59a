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
    let mut processes = Vec::new();
    for pid in pids {
        let name = read(pid, "comm").trim_end().to_owned();
        if name.starts_with("swarmd") {
            processes.push(Process { pid, name, cgroups: read(pid, "cgroup") });
        }
    }

    let mut sample = Sample { at: run.now(), nodes: BTreeMap::new() };
    for node in run.nodes() {
        if let Some(usage) = measure(run, node, &processes) {
            sample.nodes.insert(node.to_owned(), usage);
        }
    }
    sample
}

/// Returns the usage of a node, or `None` if its daemon is not running.
fn measure(run: &Run, node: &str, all: &[Process]) -> Option<Usage> {
    let cgroup = format!("/{}/", run.cluster.lab().host_cgroup(node));
    let processes: Vec<&Process> = all.iter().filter(|p| p.cgroups.contains(&cgroup)).collect();
    let daemon = processes.iter().find(|process| process.name == "swarmd")?.pid;

    let state_dir = run.cluster.state_dir(node);
    let state = state_dir.display().to_string();
    let run_dir = state_dir.with_file_name("run").display().to_string();
    let disk = disk_usage(&["--exclude=volumes", &state, &run_dir]);

    let mut memory = 0;
    let mut descriptors = 0;
    let mut threads = 0;
    for Process { pid, .. } in &processes {
        memory += status_field(*pid, "RssAnon:");
        descriptors += fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
        threads += status_field(*pid, "Threads:");
    }
    let shims = processes.iter().filter(|process| process.name == "swarmd-shim");

    // The host also inherits the machine's mounts.
    let mounts = read(daemon, "mounts");
    let own_mounts =
        mounts.lines().filter(|mount| mount.contains(&state) || mount.contains(" /run/"));

    Some(Usage::from([
        (Resource::MemoryKib, memory),
        (Resource::Descriptors, descriptors as u64),
        (Resource::Threads, threads),
        (Resource::Mounts, own_mounts.count() as u64),
        // Each interface has a line that starts with `NAME:`.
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
