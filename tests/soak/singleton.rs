//! A singleton service, whose processes are counted on the machine instead of asking the cluster.

use std::fs;
use std::time::Duration;

use crate::report::Invariant;
use crate::run::Run;

const INTERVAL: Duration = Duration::from_millis(250);

/// Returns the argument of `sleep` that distinguishes the task from all other processes.
fn marker() -> String {
    format!("7{:08}", std::process::id())
}

pub fn deploy(run: &Run) {
    let create = format!(
        "service create -q --name singleton --singleton --stop-signal KILL --restart-delay 1s \
         busybox sleep {}",
        marker()
    );
    run.ctl("m1", &create).unwrap();
}

/// Checks that the task never runs twice, until the run ends.
pub fn watch(run: &Run) {
    let mut instances = Vec::new();
    let mut previous = Vec::new();
    let mut reported = Vec::new();

    while run.pause(INTERVAL) {
        // A scan is not atomic, so only processes that two scans have seen ran at the same time.
        let current = running_pids();
        if current.len() > 1 && current == previous && current != reported {
            run.violate(Invariant::Exclusion, format!("the singleton runs as {current:?}"));
            reported.clone_from(&current);
        }

        instances.extend(current.iter().filter(|pid| !previous.contains(*pid)).copied());
        previous = current;
    }

    if instances.is_empty() {
        run.violate(Invariant::Exclusion, "the singleton was never seen".into());
    }
    run.report.lock().figures.push(format!("Singleton: started {} times", instances.len()));
}

/// Returns the processes of the service, except those on a paused host.
fn running_pids() -> Vec<u32> {
    let command = format!("sleep\0{}\0", marker());
    let entries = fs::read_dir("/proc").expect("failed to list processes").flatten();

    let mut pids = Vec::new();
    for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()) {
        let read = |file| fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        if read("cmdline") == command && !read("stat").contains(") T ") {
            pids.push(pid);
        }
    }
    pids
}
