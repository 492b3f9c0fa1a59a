//! Speed of the store on this machine's disk, every replica a process of its own, the processes
//! connected over loopback TCP. The clients are tasks in the leader's process.
//!
//! `measure FOLDER [writes|failover|reopen|tables]…` makes its files in FOLDER, which must not
//! exist, and removes it. One line per figure: its name, its unit and its values, with tabs between.
//! `cargo xtask bench store` runs it and makes a table of that.
#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a measurement, run by hand")]

mod group;
mod load;
mod member;
mod tcp;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use group::Group;

/// How long each load lasts.
const RUN_DURATION: Duration = Duration::from_secs(4);
const CLIENTS: [usize; 3] = [1, 16, 256];
/// How often the leader is killed.
const LEADER_KILLS: u64 = 100;
/// Stored, and written, before a replica is opened again.
const REOPEN_LOAD: (usize, usize) = (100_000, 1_000_000);

/// Removed also when a measurement fails.
struct ScratchDir(PathBuf);

impl ScratchDir {
    fn new(path: &Path) -> Self {
        std::fs::create_dir_all(path).unwrap();
        Self(path.to_owned())
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn print_metric(name: &str, unit: &str, values: &[f64]) {
    let values: Vec<String> = values.iter().map(|v| format!("{v:.3}")).collect();
    println!("{name}\t{unit}\t{}", values.join(","));
}

/// Appends of 256 bytes, each on disk before the next, per second.
fn raw_sync_rate(dir: &Path) -> f64 {
    let mut file = std::fs::File::create(dir.join("raw")).unwrap();
    let (start, mut count) = (Instant::now(), 0);
    while start.elapsed() < Duration::from_secs(1) {
        file.write_all(&[7; 256]).unwrap();
        file.sync_data().unwrap();
        count += 1;
    }
    f64::from(count) / start.elapsed().as_secs_f64()
}

fn parse_numbers<const N: usize>(response: &str) -> [f64; N] {
    let numbers: Vec<f64> = response.split(' ').map(|n| n.parse().unwrap()).collect();
    numbers.try_into().unwrap()
}

fn bench_writes(dir: &Path) {
    for managers in [1, 3] {
        for clients in CLIENTS {
            let scratch = ScratchDir::new(&dir.join(format!("writes-{managers}-{clients}")));
            let mut group = Group::start(&scratch.0, managers);
            let before = raw_sync_rate(&scratch.0);
            let response =
                group.leader().call(&format!("load {clients} {}", RUN_DURATION.as_millis()));
            let raw = f64::midpoint(before, raw_sync_rate(&scratch.0));
            let [rate, p50, p99, commands] = parse_numbers(&response);
            let name = format!("{clients} clients, {managers} managers");
            print_metric(&format!("{name}: durable writes"), "/s", &[rate]);
            print_metric(&format!("{name}: p50"), "ms", &[p50]);
            print_metric(&format!("{name}: p99"), "ms", &[p99]);
            print_metric(&format!("{name}: writes per log entry"), "", &[rate / commands]);
            print_metric(&format!("{name}: raw fdatasync"), "/s", &[raw]);
            print_metric(&format!("{name}: times raw fdatasync"), "x", &[rate / raw]);
        }
    }
}

fn bench_failover(dir: &Path) {
    let scratch = ScratchDir::new(&dir.join("failover"));
    let mut group = Group::start(&scratch.0, 3);
    let mut latencies = Vec::new();
    for round in 0..LEADER_KILLS {
        let leader = group.wait_for_leader();
        // Between heartbeats at another moment each time.
        std::thread::sleep(Duration::from_millis(300 + round * 37 % 150));
        latencies.push(group.kill_and_write(leader, round).as_secs_f64());
        group.restart(leader);
    }
    latencies.sort_by(f64::total_cmp);
    let percentile = |percent: usize| latencies[(latencies.len() - 1) * percent / 100];
    print_metric(
        &format!("next write after {LEADER_KILLS} kills of the leader: p50"),
        "s",
        &[percentile(50)],
    );
    print_metric(
        &format!("next write after {LEADER_KILLS} kills of the leader: p99"),
        "s",
        &[percentile(99)],
    );
    print_metric(
        &format!("next write after {LEADER_KILLS} kills of the leader: most"),
        "s",
        &[percentile(100)],
    );
}

fn bench_reopen(dir: &Path) {
    let scratch = ScratchDir::new(&dir.join("reopen"));
    let mut group = Group::start(&scratch.0, 1);
    let (tasks, writes) = REOPEN_LOAD;
    let version = group.leader().call(&format!("fill {tasks} {writes}"));
    print_metric("written before the reopening: log entries", "", &[version.parse().unwrap()]);
    let bytes: u64 = std::fs::read_dir(scratch.0.join("m1"))
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().len())
        .sum();
    print_metric(
        &format!("disk of {tasks} tasks after {writes} writes"),
        "MB",
        &[bytes as f64 / 1e6],
    );
    group.kill(1);
    group.restart(1);
    let response = group.leader().call("opened");
    let [seconds, count] = parse_numbers(&response);
    assert_eq!(count, tasks as f64, "tasks found after the kill");
    print_metric(
        &format!("reopen {tasks} tasks after {writes} writes and a kill"),
        "s",
        &[seconds],
    );
}

fn run_benchmarks(dir: &Path, selected: &[String]) {
    let scratch = ScratchDir::new(dir);
    let is_selected = |name: &str| selected.is_empty() || selected.iter().any(|c| c == name);
    if is_selected("writes") {
        bench_writes(&scratch.0);
    }
    if is_selected("tables") {
        // First: later on freed memory would be used again, and not be seen.
        load::memory();
        load::apply();
    }
    if is_selected("reopen") {
        bench_reopen(&scratch.0);
    }
    if is_selected("failover") {
        bench_failover(&scratch.0);
    }
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.split_first() {
        Some((command, rest)) if command == "member" => member::run(rest),
        Some((dir, selected)) => run_benchmarks(Path::new(dir), selected),
        None => println!("usage: measure FOLDER [writes|failover|reopen|tables]…"),
    }
}
