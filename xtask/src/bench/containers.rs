//! Measures containers that people run by hand, by Docker's own command line and API.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::report::{Metric, Report};
use super::system::{IMAGE, System};
use crate::process;

/// How often each is done. The median is reported.
const RUNS: usize = 25;
/// Blocks of 64 KiB that a container writes to whoever has attached.
const BLOCKS: usize = 16_000;
/// How long a start may take.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds the figures of the first node.
pub fn measure(system: &dyn System, report: &mut Report) -> Result<()> {
    if !process::is_installed("docker") {
        println!("skipped: no figures of containers by hand: this machine lacks docker");
        return Ok(());
    }
    let socket = system.docker_socket()?;
    let host = format!("unix://{}", socket.display());
    let docker = |args: &[&str]| {
        let mut command = Command::new("docker");
        command.args(["--host", &host]).args(args);
        command
    };
    let mut add = |measure: &str, unit: &str, values: Vec<f64>| {
        report.add(Metric::for_system(system.name(), measure, unit, values));
    };
    add("docker run --rm … true", "ms", timed(|| Ok(docker(&["run", "--rm", IMAGE, "true"])))?);
    process::capture(&mut docker(&["run", "-d", "--name", "bench", IMAGE, "sleep", "86397"]))?;
    let exec = ["exec", "bench", "true"];
    add("docker exec … true", "ms", timed(|| Ok(docker(&exec)))?);
    add("exec … true, by the system's own program", "ms", timed(|| system.client(&exec))?);
    process::capture(&mut docker(&["rm", "-f", "bench"]))?;
    let starts = (0..RUNS).map(|_| {
        let id = process::capture(&mut docker(&["create", IMAGE, "sleep", "86397"]))?;
        let seconds = start(&socket, id.trim());
        process::capture(&mut docker(&["rm", "-f", id.trim()]))?;
        seconds
    });
    add("start of a container, by the API", "ms", starts.collect::<Result<_>>()?);
    let count = format!("count={BLOCKS}");
    let writes = docker(&["run", "--rm", IMAGE, "dd", "if=/dev/zero", "bs=64k", &count]);
    add("output through attach", "MB/s", vec![throughput(writes)?]);
    Ok(())
}

/// Milliseconds that each run of a command takes.
fn timed(command: impl Fn() -> Result<Command>) -> Result<Vec<f64>> {
    // The first one unpacks the image, and makes what all of them need.
    process::capture(&mut command()?)?;
    let run_once = |_| {
        let mut command = command()?;
        let start_time = Instant::now();
        process::capture(&mut command)?;
        Ok(start_time.elapsed().as_secs_f64() * 1000.0)
    };
    (0..RUNS).map(run_once).collect()
}

/// Milliseconds until the engine says that a container runs.
fn start(socket: &Path, id: &str) -> Result<f64> {
    let mut stream = UnixStream::connect(socket).context("connect to the engine")?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    let start_time = Instant::now();
    let request =
        format!("POST /containers/{id}/start HTTP/1.1\r\nHost: d\r\nConnection: close\r\n");
    stream.write_all(format!("{request}Content-Length: 0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    if !response.starts_with("HTTP/1.1 204") {
        bail!("the engine started no container: {response}");
    }
    Ok(start_time.elapsed().as_secs_f64() * 1000.0)
}

/// Megabytes a second that a command writes, which must be all of the blocks.
fn throughput(mut command: Command) -> Result<f64> {
    let expected = BLOCKS << 16;
    let start_time = Instant::now();
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = piped.spawn().context("run docker")?;
    let mut output = child.stdout.take().context("its output is piped")?;
    let count = std::io::copy(&mut output, &mut std::io::sink())?;
    let seconds = start_time.elapsed().as_secs_f64();
    if !child.wait()?.success() || count != expected as u64 {
        bail!("{count} of {expected} bytes came through docker's attach");
    }
    Ok(expected as f64 / 1e6 / seconds)
}
