//! Measures stacks that follow a repository over HTTP: the time from a webhook to a running new
//! task, and the leader's CPU usage with 50 unchanged stacks. Prints one tab-separated line per
//! metric (name, unit, values) for `cargo xtask bench gitops`. Requires root and the binaries in
//! `SWARM_BIN_DIR`, and takes about twelve minutes.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::thread::sleep;
use std::time::{Duration, Instant};

use support::{Cluster, GitServer};
use swarm_api::gitops::DEFAULT_INTERVAL;

const STACK_COUNT: usize = 50;
const PUSH_COUNT: usize = 10;
/// Interval at which the benchmark looks for the new task. Each check starts a process, which
/// competes with the daemon.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Duration of the measurement without stacks.
const IDLE_DURATION: Duration = Duration::from_secs(30);
/// Linux reports process CPU time in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

fn main() {
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let git = GitServer::start(&cluster, "m1");
    for (name, data) in [("git", GitServer::CREDENTIALS), ("hook", "key")] {
        cluster.shell("m1", &format!("echo {data} | swarmctl secret create {name} -")).ok();
    }
    follow(&cluster, &git, "app", &compose(1, 0));
    let times: Vec<String> = (1..=PUSH_COUNT).map(|n| push_to_task(&cluster, &git, n)).collect();
    println!("webhook to running task\ts\t{}", times.join(","));
    cluster.ctl("m1", &["stack", "rm", "app"]).ok();

    println!("leader, no stacks\t% of a core\t{:.2}", cpu_percent(&cluster, IDLE_DURATION));
    for number in 0..STACK_COUNT {
        follow(&cluster, &git, &format!("stack{number}"), &compose(0, number));
    }
    let percent = cpu_percent(&cluster, DEFAULT_INTERVAL * 2);
    println!("leader, {STACK_COUNT} unchanged stacks\t% of a core\t{percent:.2}");
    let states = cluster.ctl("m1", &["stack", "ls", "--format", "{{.Sync}}"]).ok();
    assert!(states.lines().all(|state| state == "synced"), "{states}");
}

fn compose(replicas: u32, version: usize) -> String {
    format!(
        "services:\n  web:\n    image: busybox\n    command: sleep {}\n    init: true\n    \
         deploy: {{replicas: {replicas}}}\n",
        100_000 + version
    )
}

fn follow(cluster: &Cluster, git: &GitServer, stack: &str, compose: &str) {
    git.push(stack, compose);
    let (flags, url) = ("-q --credentials git --webhook-secret hook", git.http_url(stack));
    cluster.shell("m1", &format!("swarmctl stack follow {flags} {stack} {url}")).ok();
}

/// Pushes a commit, and returns the seconds from the start of the webhook request until the new
/// container runs.
fn push_to_task(cluster: &Cluster, git: &GitServer, version: usize) -> String {
    cluster.wait_running("m1", "app_web", 1);
    git.push("app", &compose(1, version));
    let (command, start) = (format!("sleep {}", 100_000 + version), Instant::now());
    let webhook = "curl -fsk --noproxy '*' -H 'X-Gitlab-Token: key' -d '{}' \
                   https://127.0.0.1:8443/hooks/stacks/app";
    cluster.run_on_host("m1", webhook).ok();
    let list = ["container", "ls", "--no-trunc", "--format", "{{.Command}}"];
    while !cluster.ctl("m1", &list).ok().contains(&command) {
        assert!(start.elapsed() < START_TIMEOUT, "the new task did not start");
        sleep(CHECK_INTERVAL);
    }
    format!("{:.3}", start.elapsed().as_secs_f64())
}

/// Returns the CPU usage of the daemon and its child processes, in percent of a core.
fn cpu_percent(cluster: &Cluster, duration: Duration) -> f64 {
    let pid = cluster.find_pid("m1", "swarmd").expect("swarmd should be running");
    let (start, before) = (Instant::now(), cpu_ticks(pid));
    while let Some(remaining) = duration.checked_sub(start.elapsed()) {
        sleep(remaining);
    }
    (cpu_ticks(pid) - before) / TICKS_PER_SECOND / start.elapsed().as_secs_f64() * 100.0
}

/// Returns the CPU time of a process and its exited descendants in clock ticks.
fn cpu_ticks(pid: i32) -> f64 {
    let text =
        std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("process should be running");
    let (_, fields) = text.rsplit_once(')').expect("stat should contain the name in parentheses");
    // Fields 14 to 17 (utime, stime, cutime and cstime). The first two fields precede the closing
    // parenthesis.
    let times = fields.split_whitespace().skip(11).take(4);
    times.map(|time| time.parse::<f64>().expect("expected a number")).sum()
}
