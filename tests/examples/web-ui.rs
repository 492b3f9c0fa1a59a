//! Measures the web page of a manager with hundreds of services: how soon a browser paints it, and what a hundred open pages cost
//! the manager while now and then a service changes. Prints a line per figure for `cargo xtask bench page`: its name, unit and
//! values, with tabs between. Needs root, a browser, and the programs in `SWARM_BIN_DIR`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "a measurement ends where it fails")]

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use support::{Cluster, Outcome, eventually_within, find_tool, workspace};
use tempfile::TempDir;

const SERVICES: usize = 200;
/// How long all of them may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the cost is measured, and how often a service changes meanwhile.
const MEASURE_DURATION: Duration = Duration::from_secs(60);
const CHANGES: u32 = 12;
/// Linux counts the time of processes in hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

fn main() {
    let python = find_tool("browser/bin/python").expect("the browser of the tests");
    let browser = find_tool("chromium").expect("a browser");
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let dir = TempDir::new().expect("a folder");
    deploy(&cluster, &dir);
    let create = "swarmctl client create --role viewer guest";
    Outcome::run(cluster.shell_command("m1", create).current_dir(dir.path())).ok();
    println!("manager, no page open\t% of a core\t{:.2}", cpu_percent(&cluster));

    let mut script = Command::new(python);
    script.arg(workspace().join("tests/e2e/ui/browser.py")).arg(browser).arg("measure");
    script.arg(format!("https://{}:8443/", cluster.address("m1")));
    script.arg(dir.path().join("guest.dockercontext"));
    let mut script =
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let output = BufReader::new(script.stdout.take().expect("its output"));
    for line in output.lines() {
        match line.expect("a line").as_str() {
            "look" => {
                println!("manager, 100 pages open\t% of a core\t{:.2}", cpu_percent(&cluster));
                // It looks until its input ends.
                drop(script.stdin.take());
            }
            metric => println!("{metric}"),
        }
    }
    assert!(script.wait().expect("it ends").success(), "see its error above");
}

/// Services in stacks of ten, each with a task.
fn deploy(cluster: &Cluster, dir: &TempDir) {
    let file = dir.path().join("compose.yml");
    let service = |n| format!("  s{n}: {{image: busybox, command: sleep 100000}}\n");
    let services: String = (0..10).map(service).collect();
    std::fs::write(&file, format!("services:\n{services}")).expect("writable");
    for stack in 0..SERVICES / 10 {
        let file = file.display().to_string();
        let name = format!("stack{stack}");
        cluster.ctl("m1", &["stack", "deploy", "-d", "-c", &file, &name]).ok();
    }
    eventually_within(START_TIMEOUT, "all services run", || {
        let listed = cluster.ctl("m1", &["service", "ls", "--format", "{{.Replicas}}"]).stdout;
        match listed.lines().filter(|line| *line == "1/1").count() {
            SERVICES => Ok(()),
            count => Err(format!("{count} of {SERVICES}")),
        }
    });
}

/// Percent of a core that the daemon uses while now and then a service changes.
fn cpu_percent(cluster: &Cluster) -> f64 {
    let process = cluster.process("m1", "swarmd").expect("it runs");
    let (start, before) = (Instant::now(), cpu_ticks(process));
    for change in 0..CHANGES {
        let scale = format!("stack0_s0={}", 1 + (change + 1) % 2);
        cluster.ctl("m1", &["service", "scale", "-d", &scale]).ok();
        sleep(MEASURE_DURATION / CHANGES);
    }
    (cpu_ticks(process) - before) / TICKS_PER_SECOND / start.elapsed().as_secs_f64() * 100.0
}

/// How long a process has worked so far.
fn cpu_ticks(process: i32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).expect("it runs");
    let (_, fields) = text.rsplit_once(')').expect("the name is in parentheses");
    // The 14th and 15th field; two are before the parenthesis.
    let times = fields.split_whitespace().skip(11).take(2);
    times.map(|time| time.parse::<f64>().expect("a number")).sum()
}
