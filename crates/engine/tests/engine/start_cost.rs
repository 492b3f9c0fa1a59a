//! Guards the cost of starting a container by counting system calls.

use std::fs;
use std::time::Duration;

use crate::node::{STEP_TIMEOUT, node, sh};

/// A setup takes about 60 reads. Parsing the mount table for each cgroup controller takes several
/// hundred.
const MAX_READS: u64 = 120;

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

fn status_field(pid: i32, name: &str) -> Option<u64> {
    field(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, name)
}

#[tokio::test]
#[ignore = "needs root"]
async fn setup_reads_few_files_and_loads_the_filter_before_the_start() {
    let node = node().await;
    // The first container compiles the seccomp filter.
    node.run_to_exit(sh("true")).await;
    let container = node.create(sh("sleep 1000")).await;
    let pid = node.engine.inspect(&container.id).unwrap().pid.unwrap();
    let own_filters = field(&fs::read_to_string("/proc/self/status").unwrap(), "Seccomp_filters:");
    let loaded = async {
        while status_field(pid, "Seccomp_filters:") <= own_filters {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(STEP_TIMEOUT, loaded).await.expect("the filter was not loaded");

    // The counters of a process include the children that it has reaped, such as the setup process.
    let shim = node.shim_pid(&container);
    let reads = field(&fs::read_to_string(format!("/proc/{shim}/io")).unwrap(), "syscr:").unwrap();
    assert!(reads <= MAX_READS, "the shim made {reads} read calls");
    node.remove_all_containers().await;
}
