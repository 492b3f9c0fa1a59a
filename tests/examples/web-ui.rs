//! Measures the web UI of a manager with hundreds of services: browser paint time, and the
//! manager's CPU usage with 100 open pages and occasional service changes. Prints one tab-separated
//! line per metric (name, unit, values) for `cargo xtask bench web-ui`. Requires root, a browser
//! and the binaries in `SWARM_BIN_DIR`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::{Cluster, Outcome, eventually_within, find_on_path, find_tool, workspace};
use tempfile::TempDir;

const SERVICE_COUNT: usize = 200;
/// Timeout for all services to start.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Duration of a CPU measurement.
const MEASURE_DURATION: Duration = Duration::from_secs(60);
/// Number of service changes during a CPU measurement.
const CHANGE_COUNT: u32 = 12;
/// Linux reports process CPU time in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

fn main() {
    let python = find_tool("browser/bin/python");
    let browser = find_on_path("chromium-headless-shell");
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let dir = TempDir::new().expect("failed to create temp directory");
    deploy(&cluster, &dir);
    let create = "swarmctl client create --role viewer reader";
    Outcome::run(cluster.shell_command("m1", create).current_dir(dir.path())).ok();
    println!("manager, no page open\t% of a core\t{:.2}", cpu_percent(&cluster));

    let mut script = Command::new(python);
    script.arg(workspace().join("tests/e2e/ui/browser.py")).arg(browser).arg("benchmark");
    script.arg(format!("https://{}:8443/", cluster.address("m1")));
    script.arg(dir.path().join("reader.dockercontext"));
    let mut script = script
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("failed to spawn browser script");
    let output = BufReader::new(script.stdout.take().expect("stdout should be piped"));
    for line in output.lines() {
        match line.expect("failed to read line").as_str() {
            "streams-open" => {
                println!("manager, 100 pages open\t% of a core\t{:.2}", cpu_percent(&cluster));
                // The script keeps the pages open until its stdin is closed.
                drop(script.stdin.take());
            }
            metric => println!("{metric}"),
        }
    }
    assert!(
        script.wait().expect("failed to wait for browser script").success(),
        "browser script failed; see the error above"
    );
}

/// Deploys the services in stacks of ten, with one task each.
fn deploy(cluster: &Cluster, dir: &TempDir) {
    let file = dir.path().join("compose.yml");
    let service = |n| format!("  s{n}: {{image: busybox, command: sleep 100000}}\n");
    let services: String = (0..10).map(service).collect();
    std::fs::write(&file, format!("services:\n{services}")).expect("failed to write compose file");
    for stack in 0..SERVICE_COUNT / 10 {
        let file = file.display().to_string();
        let name = format!("stack{stack}");
        cluster.ctl("m1", &["stack", "deploy", "-d", "-c", &file, &name]).ok();
    }
    eventually_within(START_TIMEOUT, "all services are running", || {
        let listed = cluster.ctl("m1", &["service", "ls", "--format", "{{.Replicas}}"]).stdout;
        match listed.lines().filter(|line| *line == "1/1").count() {
            SERVICE_COUNT => Ok(()),
            count => Err(format!("{count} of {SERVICE_COUNT}")),
        }
    });
}

/// Returns the daemon's CPU usage, in percent of a core, during periodic service changes.
fn cpu_percent(cluster: &Cluster) -> f64 {
    let pid = cluster.find_pid("m1", "swarmd").expect("swarmd should be running");
    let (start, before) = (Instant::now(), cpu_ticks(pid));
    for change in 0..CHANGE_COUNT {
        let scale = format!("stack0_s0={}", 1 + (change + 1) % 2);
        cluster.ctl("m1", &["service", "scale", "-d", &scale]).ok();
        sleep(MEASURE_DURATION / CHANGE_COUNT);
    }
    (cpu_ticks(pid) - before) / TICKS_PER_SECOND / start.elapsed().as_secs_f64() * 100.0
}

/// Returns the user and system CPU time of a process in clock ticks.
fn cpu_ticks(pid: i32) -> f64 {
    let text =
        std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("process should be running");
    let (_, fields) = text.rsplit_once(')').expect("stat should contain the name in parentheses");
    // Fields 14 and 15 (utime and stime). The first two fields precede the closing parenthesis.
    let times = fields.split_whitespace().skip(11).take(2);
    times.map(|time| time.parse::<f64>().expect("expected a number")).sum()
}
