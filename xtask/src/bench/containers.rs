//! Benchmarks standalone containers through the Docker CLI and API.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::case::Settings;
use super::metric::FLOOR;
use super::report::{Metric, Report};
use super::service::{busy_seconds, capture_when_idle, time_when_idle, wait_for_idle_cpu};
use super::system::{IMAGE, System, docker_command};
use crate::process;

const WRITE_LOGS: &str = "write a million log lines";
const READ_LOGS: &str = "read a million log lines";
const HEALTH_CHECKS: &str = "CPU time of 100 health checks";

/// Number of containers that have a health check every second.
const CHECKED_CONTAINERS: usize = 10;
/// Number of runs per measurement. The median is reported.
const RUNS: usize = 25;
/// Number of 64 KiB blocks that the container writes to the attached client.
const OUTPUT_BLOCKS: usize = 4_000;
/// Timeout for a container start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Measures `run`, `exec`, `start` and `attach` on the first node of a running cluster.
pub fn measure_commands(
    system: &dyn System,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let socket = system.docker_socket()?;
    let docker = |args: &[&str]| docker_command(&socket, args);
    let runs = settings.size(2, RUNS);

    let mut add = |label: &str, unit: &str, values: Vec<f64>| {
        report.add(Metric::for_system(system.name(), label, unit, values));
    };

    add(
        "docker run --rm … true",
        "ms",
        time_runs(runs, || Ok(docker(&["run", "--rm", IMAGE, "true"])))?,
    );

    process::capture(&mut docker(&["run", "-d", "--name", "bench", IMAGE, "sleep", "86397"]))?;
    let exec = ["exec", "bench", "true"];
    add("docker exec … true", "ms", time_runs(runs, || Ok(docker(&exec)))?);
    add("exec … true, with the native CLI", "ms", time_runs(runs, || system.cli_command(&exec))?);
    process::capture(&mut docker(&["rm", "-f", "bench"]))?;

    let mut starts = Vec::new();
    for _ in 0..runs {
        let id = process::capture(&mut docker(&["create", IMAGE, "sleep", "86397"]))?;
        // The container is removed even if the start fails.
        let millis = measure_start(&socket, id.trim());
        process::capture(&mut docker(&["rm", "-f", id.trim()]))?;
        starts.push(millis?);
    }
    add("container start through the API", "ms", starts);

    let blocks = settings.size(100, OUTPUT_BLOCKS);
    let count = format!("count={blocks}");
    let dd_command = docker(&["run", "--rm", IMAGE, "dd", "if=/dev/zero", "bs=64k", &count]);
    add("output through attach", "MB/s", vec![throughput(dd_command, blocks << 16)?]);
    Ok(())
}

/// Returns the duration of each run of a command in milliseconds.
fn time_runs(runs: usize, command: impl Fn() -> Result<Command>) -> Result<Vec<f64>> {
    // Warm-up run that unpacks the image and creates shared resources.
    process::capture(&mut command()?)?;

    let mut millis = Vec::new();
    for _ in 0..runs {
        let mut command = command()?;
        let start_time = Instant::now();
        process::capture(&mut command)?;
        millis.push(start_time.elapsed().as_secs_f64() * 1000.0);
    }
    Ok(millis)
}

/// Starts a container through the API and returns the latency in milliseconds.
fn measure_start(socket: &Path, id: &str) -> Result<f64> {
    let mut stream = UnixStream::connect(socket).context("failed to connect to the engine")?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;

    let start_time = Instant::now();
    let request =
        format!("POST /containers/{id}/start HTTP/1.1\r\nHost: d\r\nConnection: close\r\n");
    stream.write_all(format!("{request}Content-Length: 0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    if !response.starts_with("HTTP/1.1 204") {
        bail!("failed to start container: {response}");
    }
    Ok(start_time.elapsed().as_secs_f64() * 1000.0)
}

/// Returns a command's output rate in MB/s. Fails if the output is incomplete.
fn throughput(mut command: Command, expected: usize) -> Result<f64> {
    let start_time = Instant::now();
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = piped.spawn().context("failed to run docker")?;
    let mut output = child.stdout.take().context("stdout is not piped")?;
    let count = std::io::copy(&mut output, &mut std::io::sink())?;
    let seconds = start_time.elapsed().as_secs_f64();

    if !child.wait()?.success() || count != expected as u64 {
        bail!("received {count} of {expected} bytes through attach");
    }
    Ok(expected as f64 / 1e6 / seconds)
}

fn log_lines(settings: &Settings) -> usize {
    settings.size(10_000, 1_000_000)
}

/// Measures a detached container that prints short lines, and `docker logs` of all of them.
pub fn measure_logs(
    system: &mut dyn System,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    system.up(1)?;
    let lines = log_lines(settings);

    // The image is unpacked and the container created before the clock starts.
    let create = ["create", "--name=logs", IMAGE, "seq", &lines.to_string()];
    process::capture(&mut system.docker_command(&create)?)?;
    let mut wait = system.docker_command(&["wait", "logs"])?;
    let starting = time_when_idle(&mut system.docker_command(&["start", "logs"])?)?;
    let start = Instant::now();
    process::capture(&mut wait)?;
    let writing = starting + start.elapsed().as_secs_f64();

    let mut logs = system.docker_command(&["logs", "logs"])?;
    let (output, reading) = capture_when_idle(&mut logs)?;
    let count = output.lines().count();
    ensure!(count == lines, "the log has {count} of {lines} lines");

    report.add(Metric::for_system(system.name(), WRITE_LOGS, "s", vec![writing]));
    report.add(Metric::for_system(system.name(), READ_LOGS, "s", vec![reading]));
    Ok(())
}

/// Measures the same lines with a plain file.
pub fn logs_floor(settings: &Settings, report: &mut Report) -> Result<()> {
    let write = format!("busybox seq {} > lines", log_lines(settings));
    for (label, script) in [(WRITE_LOGS, write.as_str()), (READ_LOGS, "cat lines")] {
        let mut command = Command::new("sh");
        let seconds = time_when_idle(command.args(["-c", script]).current_dir(&settings.work_dir))?;
        report.add(Metric::for_system(FLOOR, label, "s", vec![seconds]));
    }
    Ok(())
}

/// Measures the CPU time that health checks add to that of the whole machine.
pub fn measure_health_checks(
    system: &mut dyn System,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    system.up(1)?;
    let duration = Duration::from_secs(settings.size(3, 10));
    wait_for_idle_cpu();
    let idle = busy_seconds_during(duration)?;

    // Each check appends one byte, so that only checks that have run are counted.
    let counter = settings.work_dir.join("checks");
    fs::write(&counter, "")?;
    fs::set_permissions(&counter, fs::Permissions::from_mode(0o666))?;
    let volume = format!("--volume={}:/checks", counter.display());
    let health = ["--health-cmd=echo >> /checks", "--health-interval=1s"];
    for _ in 0..CHECKED_CONTAINERS {
        let mut run = system.docker_command(&["run", "--detach", &volume])?;
        process::capture(run.args(health).args([IMAGE, "sleep", "1000"]))?;
    }
    wait_for_idle_cpu();

    let before = fs::metadata(&counter)?.len();
    let busy = busy_seconds_during(duration)?;
    let checks = fs::metadata(&counter)?.len() - before;
    ensure!(checks > 0, "no health check ran within {duration:?}");
    ensure!(settings.is_quick || busy > idle, "other work on the machine hides the health checks");

    let seconds = 100.0 * (busy - idle) / checks as f64;
    report.add(Metric::for_system(system.name(), HEALTH_CHECKS, "s", vec![seconds]));
    Ok(())
}

/// Measures the command of the health check outside a container.
pub fn health_checks_floor(settings: &Settings, report: &mut Report) -> Result<()> {
    let script = "for i in $(seq 100); do busybox sh -c 'echo >> checks'; done";
    let mut command = Command::new("sh");
    let seconds = time_when_idle(command.args(["-c", script]).current_dir(&settings.work_dir))?;
    report.add(Metric::for_system(FLOOR, HEALTH_CHECKS, "s", vec![seconds]));
    Ok(())
}

fn busy_seconds_during(duration: Duration) -> Result<f64> {
    let before = busy_seconds()?;
    sleep(duration);
    Ok(busy_seconds()? - before)
}
