//! `cargo xtask bench trust [DIRECTORY]`: the time that a signature rule adds to a deployment and
//! to a restart, and the memory of an idle daemon, compared with the binaries of an earlier release
//! in `DIRECTORY`.
//!
//! `SWARM_BIN_DIR` and `SWARM_LAB` apply as in [`super::cluster`].

use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::memory;
use super::report::{Metric, Report};
use super::system::{IMAGE, Swarmd, System};
use crate::process;

/// Number of services with and without a rule. Each has its own repository, so no verification is
/// cached.
const SERVICES: usize = 15;
/// Number of daemon starts for the memory measurement.
const MEMORY_RUNS: usize = 3;
/// Time for which a daemon is idle before its memory is measured.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// Repository prefixes without and with a rule.
const PREFIXES: [&str; 2] = ["localhost:5000/open", "localhost:5000/signed"];
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Runs the benchmark. `baseline` is the directory with the earlier binaries.
pub fn run(baseline: Option<&String>) -> Result<()> {
    let baseline = baseline.map(Path::new).map(std::path::absolute).transpose()?;
    if let Some(dir) = &baseline {
        ensure!(dir.join("swarmd").is_file(), "{} does not contain swarmd", dir.display());
    }

    let mut swarmd = super::cluster::prepare()?;
    let mut report = Report::default();
    measure_times(&mut swarmd, &mut report)?;
    let current = idle_memory(&mut swarmd)?;
    report.add(Metric::new("memory of an idle daemon", "MB", current.clone()));

    if let Some(dir) = baseline {
        let earlier = idle_memory(&mut swarmd.with_binaries(&dir))?;
        let added = differences(&earlier, &current);
        report.add(Metric::new("memory of an idle daemon, earlier release", "MB", earlier));
        report.add(Metric::new("memory of an idle daemon, added", "MB", added));
    }

    println!("\n{}", report.table());
    Ok(())
}

fn measure_times(swarmd: &mut Swarmd, report: &mut Report) -> Result<()> {
    swarmd.up(1)?;
    ctl(swarmd, &["registry", "create"])?;
    ctl(swarmd, &["trust", "key", "create", "bench"])?;
    ctl(swarmd, &["trust", "policy", "add", "--key", "bench", PREFIXES[1]])?;

    measure_pairs(report, "service create", |index| deploy(swarmd, index))?;
    // A restart must not need the registry.
    ctl(swarmd, &["service", "scale", "registry=0"])?;
    measure_pairs(report, "task restart", restart)?;
    swarmd.down();
    Ok(())
}

/// Measures the services alternately without a rule (even indexes) and with one, so that noise
/// affects both.
fn measure_pairs(
    report: &mut Report,
    name: &str,
    mut measure: impl FnMut(usize) -> Result<Duration>,
) -> Result<()> {
    let mut open = Vec::new();
    let mut signed = Vec::new();
    for pair in 0..SERVICES {
        open.push(measure(2 * pair)?.as_secs_f64() * 1000.0);
        signed.push(measure(2 * pair + 1)?.as_secs_f64() * 1000.0);
    }

    let added = differences(&open, &signed);
    for (case, values) in [("without a rule", open), ("with a rule", signed), ("added", added)] {
        report.add(Metric::new(&format!("{name}, {case}"), "ms", values));
    }
    Ok(())
}

/// Pushes and signs an image, and returns the time until the managers have accepted a service with
/// it.
fn deploy(swarmd: &Swarmd, index: usize) -> Result<Duration> {
    let image = format!("{}/app{index}:1", PREFIXES[index % 2]);
    let name = format!("app{index}");
    ctl(swarmd, &["image", "tag", IMAGE, &image])?;
    ctl(swarmd, &["push", &image])?;
    ctl(swarmd, &["image", "sign", &image])?;

    let [program, seconds] = task_command(index);
    let task = [image.as_str(), program.as_str(), seconds.as_str()];
    let flags = ["service", "create", "--detach", "--restart-delay", "0s", "--name", &name];
    let mut command = swarmd.cli_command(&[flags.as_slice(), &task].concat())?;

    let start = Instant::now();
    process::capture(&mut command)?;
    let elapsed = start.elapsed();
    wait_for_process(index, None)?;
    Ok(elapsed)
}

/// Kills the process of a service, and returns the time until its replacement runs.
fn restart(index: usize) -> Result<Duration> {
    let pid = wait_for_process(index, None)?;
    let start = Instant::now();
    process::capture(Command::new("kill").args(["-KILL", &pid.to_string()]))?;
    wait_for_process(index, Some(pid))?;
    Ok(start.elapsed())
}

/// Returns the command of a service. Its duration identifies the process on the host.
fn task_command(index: usize) -> [String; 2] {
    ["sleep".to_owned(), format!("86400.{}{index:03}", std::process::id())]
}

/// Returns the ID of the process of a service, as soon as it differs from `previous`.
fn wait_for_process(index: usize, previous: Option<u32>) -> Result<u32> {
    let command = task_command(index);
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        let mut processes = memory::processes().into_iter();
        if let Some(found) = processes.find(|p| p.args == command && Some(p.pid) != previous) {
            return Ok(found.pid);
        }
        sleep(POLL_INTERVAL);
    }
    bail!("service app{index} has no running task after {TIMEOUT:?}")
}

/// Returns the memory in MB of new daemons that use none of the trust features.
fn idle_memory(swarmd: &mut Swarmd) -> Result<Vec<f64>> {
    let mut values = Vec::new();
    memory::evict(&swarmd.daemon_executables()?)?;
    for _ in 0..MEMORY_RUNS {
        swarmd.up(1)?;
        sleep(IDLE_TIME);
        values.push(swarmd.measure_memory()?.daemons_kib as f64 * 1024.0 / 1e6);
    }
    swarmd.down();
    Ok(values)
}

fn differences(before: &[f64], after: &[f64]) -> Vec<f64> {
    before.iter().zip(after).map(|(before, after)| after - before).collect()
}

fn ctl(swarmd: &Swarmd, args: &[&str]) -> Result<()> {
    process::capture(&mut swarmd.cli_command(args)?).map(drop)
}
