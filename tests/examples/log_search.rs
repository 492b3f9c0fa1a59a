//! Measures a time range and a search with `service logs` in the logs of four tasks, and the same
//! search with ripgrep in their files. The argument is their total size in megabytes. Prints one
//! tab-separated line per metric (name, unit, values) for `cargo xtask bench node/log-search`.
//! Requires root and the binaries in `SWARM_BIN_DIR`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::process::Command;
use std::time::{Duration, Instant};

use support::{Cluster, Outcome};

const TASKS: u64 = 4;
/// Stored size of a line in bytes.
const RECORD_SIZE: u64 = 150;
const ROUNDS: usize = 5;
const NEEDLE: &str = "connection refused";
/// Size in megabytes from which the targets apply. In less, the start of `swarmctl` dominates.
const FULL_SIZE: u64 = 1000;
const TIMEOUT: Duration = Duration::from_secs(600);

fn main() {
    let megabytes: u64 = std::env::args().nth(1).map_or(FULL_SIZE, |text| text.parse().unwrap());
    let cluster = Cluster::with_busybox(1, 0);
    write_logs(&cluster, megabytes * 1_000_000 / TASKS / RECORD_SIZE);
    let logs = |flags: &[&str]| {
        cluster.ctl("m1", &[&["service", "logs", "--raw"][..], flags, &["s"]].concat()).ok()
    };

    let found = logs(&["--timestamps", "--search", NEEDLE]);
    let (time, _) = found.split_once(' ').unwrap();
    let range = measure("Time range in the middle", || {
        assert!(logs(&["--since", time, "--until", time]).contains("Connection refused"));
    });
    let search = measure("Search", || {
        assert_eq!(logs(&["--search", NEEDLE]).lines().count() as u64, TASKS);
    });
    let ripgrep = measure("Search with ripgrep", || {
        let mut command = Command::new("rg");
        command.args(["--ignore-case", "--fixed-strings", "--glob", "0*.json", NEEDLE]);
        let containers = std::fs::read_dir(cluster.state_dir("m1").join("containers")).unwrap();
        command.args(containers.map(|entry| entry.unwrap().path().join("log")));
        assert_eq!(Outcome::run(&mut command).ok().lines().count() as u64, TASKS);
    });

    if megabytes >= FULL_SIZE {
        assert!(range < Duration::from_secs(1), "the time range took {range:?}");
        assert!(search <= 2 * ripgrep, "the search took {search:?}, and ripgrep {ripgrep:?}");
    }
}

/// Runs tasks that each write `lines` lines with one error in the middle, and waits for them.
fn write_logs(cluster: &Cluster, lines: u64) {
    let script = format!(
        "awk 'BEGIN {{ for (i = 0; i < {lines}; i++) {{ \
         if (i == {}) print \"ERROR db: Connection refused\"; \
         printf \"10.0.%d.%d GET /api/orders/%09d?page=%d 200 %dms connection=keep-alive\\n\", \
         i % 256, i % 199, i, i % 17, i % 900 }} }}'; echo finished; exec sleep 9999",
        lines / 2
    );
    let flags = format!(
        "--name s --replicas {TASKS} --log-driver json-file --log-opt max-size=20m \
         --log-opt max-file=1000 busybox sh -c"
    );
    cluster.create_service("m1", &flags.split(' ').chain([script.as_str()]).collect::<Vec<_>>());

    let start = Instant::now();
    let last_lines = || cluster.ctl("m1", &["service", "logs", "--raw", "--tail", "1", "s"]).stdout;
    while last_lines().matches("finished").count() as u64 != TASKS {
        assert!(start.elapsed() < TIMEOUT, "the tasks have not written their logs");
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Prints the durations of `run` after one that fills the page cache, and returns their median.
fn measure(name: &str, run: impl Fn()) -> Duration {
    run();
    let mut durations = Vec::new();
    for _ in 0..ROUNDS {
        let start = Instant::now();
        run();
        durations.push(start.elapsed());
    }

    let values: Vec<String> = durations.iter().map(|time| time.as_millis().to_string()).collect();
    println!("{name}\tms\t{}", values.join(","));
    durations.sort();
    durations[ROUNDS / 2]
}
