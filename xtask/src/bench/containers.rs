//! Benchmarks standalone containers through the Docker CLI and API.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::report::{Metric, Report};
use super::system::{IMAGE, System};
use crate::process;
use crate::setup::tools::with_docker;

/// Number of runs per measurement. The median is reported.
const RUNS: usize = 25;
/// Number of 64 KiB blocks that the container writes to the attached client.
const OUTPUT_BLOCKS: usize = 16_000;
/// Timeout for a container start.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the measurements on the first node and adds them to the report.
pub fn measure(system: &dyn System, report: &mut Report) -> Result<()> {
    let socket = system.docker_socket()?;
    let host = format!("unix://{}", socket.display());
    let docker = |args: &[&str]| {
        let mut command = with_docker("docker");
        command.args(["--host", &host]).args(args);
        command
    };

    let mut add = |label: &str, unit: &str, values: Vec<f64>| {
        report.add(Metric::for_system(system.name(), label, unit, values));
    };

    add("docker run --rm … true", "ms", time_runs(|| Ok(docker(&["run", "--rm", IMAGE, "true"])))?);

    process::capture(&mut docker(&["run", "-d", "--name", "bench", IMAGE, "sleep", "86397"]))?;
    let exec = ["exec", "bench", "true"];
    add("docker exec … true", "ms", time_runs(|| Ok(docker(&exec)))?);
    add("exec … true, with the native CLI", "ms", time_runs(|| system.cli_command(&exec))?);
    process::capture(&mut docker(&["rm", "-f", "bench"]))?;

    let mut starts = Vec::new();
    for _ in 0..RUNS {
        let id = process::capture(&mut docker(&["create", IMAGE, "sleep", "86397"]))?;
        // The container is removed even if the start fails.
        let millis = measure_start(&socket, id.trim());
        process::capture(&mut docker(&["rm", "-f", id.trim()]))?;
        starts.push(millis?);
    }
    add("container start through the API", "ms", starts);

    let count = format!("count={OUTPUT_BLOCKS}");
    let dd_command = docker(&["run", "--rm", IMAGE, "dd", "if=/dev/zero", "bs=64k", &count]);
    add("output through attach", "MB/s", vec![throughput(dd_command)?]);
    Ok(())
}

/// Returns the duration of each run of a command in milliseconds.
fn time_runs(command: impl Fn() -> Result<Command>) -> Result<Vec<f64>> {
    // Warm-up run that unpacks the image and creates shared resources.
    process::capture(&mut command()?)?;

    let mut millis = Vec::new();
    for _ in 0..RUNS {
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
fn throughput(mut command: Command) -> Result<f64> {
    let expected = OUTPUT_BLOCKS << 16;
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
