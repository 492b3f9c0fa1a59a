//! The workload whose functions are recorded: what most daemons do, on a manager and a worker.

use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use anyhow::{Context, Result, anyhow, bail};

use super::tracer::{TraceEvent, Tracer};
use crate::lab::Lab;
use crate::{process, workspace};

const LAB_NAME: &str = "hot";

/// Descriptions and shell scripts of the stages after startup, the most common first. `$1` is an archive of BusyBox.
const STAGES: [(&str, &str); 3] = [
    (
        "Services and periodic work",
        r#"swarmctl image load --quiet -i "$1"
        swarmctl service create --name plain --replicas 8 --stop-grace-period 1s busybox sleep 1000
        swarmctl service ls
        swarmctl service ps plain
        swarmctl node ls
        sleep 65
        swarmctl service rm plain
        sleep 5"#,
    ),
    (
        "Docker API",
        r"swarmctl run -d --name standalone --stop-signal KILL busybox sleep 1000
        swarmctl exec standalone true
        swarmctl run --rm busybox echo hello
        swarmctl logs standalone
        swarmctl ps
        swarmctl stop standalone
        swarmctl rm standalone",
    ),
    (
        "Networks, secrets, health checks and updates",
        r"swarmctl network create --driver overlay backend
        echo password | swarmctl secret create password -
        swarmctl service create --name web --replicas 4 --network backend --publish 8080:80 \
            --secret password --health-cmd true --health-interval 1s --stop-signal KILL \
            busybox httpd -f -v
        swarmctl service update --force web
        swarmctl service logs web
        swarmctl service rm web
        sleep 5",
    ),
];

/// The functions that a part of the workload executed for the first time in a process.
pub struct Stage {
    pub description: &'static str,
    pub symbols: Vec<String>,
}

/// Runs the workload with the release binaries in `target_dir`, and returns the functions of each stage.
pub fn record(target_dir: &Path) -> Result<Vec<Stage>> {
    let (bin_dir, image) = (target_dir.join("release"), target_dir.join("demo/busybox.tar"));
    let mut script = Command::new("deploy/demo/busybox.sh");
    process::run(script.current_dir(workspace::root()).arg(&image))?;
    let lab = Lab::new(&bin_dir, LAB_NAME);
    let (sender, events) = mpsc::channel();
    let tracer = Tracer::new(bin_dir.join("swarmd").canonicalize()?, sender)?;
    let up = lab.command(&["up", "--managers", "1", "--workers", "1"]);
    let tracing = thread::spawn(move || tracer.run(&up));

    let stages = run_stages(&lab, &bin_dir, &image, &events);
    process::run(&mut lab.command(&["down"]))?;
    tracing.join().map_err(|_| anyhow!("the tracer panicked"))??;
    stages
}

fn run_stages(
    lab: &Lab,
    bin_dir: &Path,
    image: &Path,
    events: &Receiver<TraceEvent>,
) -> Result<Vec<Stage>> {
    let mut stages = vec![Stage { description: "Startup", symbols: wait_for_startup(events)? }];
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let dirs = [bin_dir.to_owned()].into_iter().chain(std::env::split_paths(&inherited));
    let path = std::env::join_paths(dirs)?;
    for (description, script) in STAGES {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script, "sh"]).arg(image);
        process::run(shell.env("PATH", &path).env("SWARM_HOST", lab.daemon_url("m1")?))?;
        let symbols = events.try_iter().filter_map(|event| match event {
            TraceEvent::Executed(symbol) => Some(symbol),
            TraceEvent::CommandExited { .. } => None,
        });
        stages.push(Stage { description, symbols: symbols.collect() });
    }
    Ok(stages)
}

/// Returns the functions that were executed until `lab up` exited.
fn wait_for_startup(events: &Receiver<TraceEvent>) -> Result<Vec<String>> {
    let mut symbols = Vec::new();
    loop {
        match events.recv().context("the tracer exited")? {
            TraceEvent::Executed(symbol) => symbols.push(symbol),
            TraceEvent::CommandExited { succeeded: true } => return Ok(symbols),
            TraceEvent::CommandExited { succeeded: false } => bail!("failed to start the lab"),
        }
    }
}
