//! Measures how long a backup of 2 GB stops a service that has no dump command. The goal is less than
//! 5 s if 1% of the files have changed. Prints one tab-separated line per metric (name, unit, value)
//! for `cargo xtask bench node/backup-downtime`. Requires root, the binaries in `SWARM_BIN_DIR`, and a
//! filesystem without reflinks, such as ext4.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use support::{Cluster, Outcome, eventually, isolate_network};

/// Writes 2,000 files of 1 MB.
const CREATE_FILES: &str = "head -c 2000000000 /dev/urandom | split -b 1000000 -d -a 4 - f; sync";
/// Rewrites 20 of the files.
const CHANGE_FILES: &str = "for file in f??00; do head -c 1000000 /dev/urandom > $file; done";

fn main() {
    isolate_network();
    let cluster = Cluster::with_busybox(1, 0);
    let target = cluster.lab().dir().join("target");
    std::fs::create_dir(&target).unwrap();
    cluster
        .ctl(
            "m1",
            &[
                "backup-target",
                "create",
                "--local",
                "--cluster-snapshots=false",
                "disk",
                target.to_str().unwrap(),
            ],
        )
        .ok();
    let data = create_service(&cluster);

    measure(&cluster, &data, "first backup");

    shell(&data, CHANGE_FILES);
    measure(&cluster, &data, "1% changed before the backup");

    shell(&data, "touch busy");
    measure(&cluster, &data, "1% changing until the stop");
}

/// Creates a service that appends the uptime to a file every 50 ms, and keeps changing files while
/// `busy` exists. Returns the directory of its volume.
fn create_service(cluster: &Cluster) -> PathBuf {
    cluster.ctl("m1", &["volume", "create", "data"]).ok();
    let inspect = ["volume", "inspect", "data", "--format", "{{.Mountpoint}}"];
    let data = PathBuf::from(cluster.ctl("m1", &inspect).ok());
    shell(&data, CREATE_FILES);

    let workload = format!(
        "cd /data; trap exit TERM; (while sleep 1; do test -e busy && {CHANGE_FILES}; done) & \
         while :; do read now _ < /proc/uptime; echo $now >> alive; usleep 50000; done"
    );
    let args = ["--name", "app", "--mount", "src=data,dst=/data", "busybox", "sh", "-c", &workload];
    cluster.create_service("m1", &args);
    cluster.wait_running("m1", "app", 1);
    data
}

fn measure(cluster: &Cluster, data: &Path, label: &str) {
    shell(data, "echo > alive");
    let start = Instant::now();
    let output = cluster.ctl("m1", &["volume", "backup", "create", "data"]).ok();
    assert!(output.contains("consistency: stop"), "the filesystem has reflinks: {output}");

    println!("{label}\ts\t{:.2}", start.elapsed().as_secs_f64());
    println!("{label}: downtime\ts\t{:.2}", downtime(data));
}

/// Returns the longest gap between the workload's timestamps, in seconds.
fn downtime(data: &Path) -> f64 {
    let read = || std::fs::read_to_string(data.join("alive")).unwrap();
    let length = read().len();
    eventually("the new task writes", || {
        (read().len() > length).then_some(()).ok_or(String::new())
    });

    let times: Vec<f64> = read().lines().filter_map(|line| line.parse().ok()).collect();
    times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

fn shell(dir: &Path, line: &str) {
    Outcome::run(Command::new("sh").args(["-c", line]).current_dir(dir)).ok();
}
