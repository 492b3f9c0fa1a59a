//! Runs one scanner command to completion, within limits on its time and disk space.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::ScannerTool;
use swarm_api::sanitize::{error_message, escape_single_line};
use swarm_api::size::format_binary;
use swarm_disk::Level;
use swarm_engine::{Engine, ExitStatus, LogOptions, LogStream, RemoveVolumes};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::Scanners;
use crate::container::{self, Command, MEMORY_LIMIT, NAME_PREFIX};
use crate::error::{Result, ScanError};
use crate::temp_dir::TempDir;

/// Maximum run time of a scanner.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum size of a scanner's temporary files in bytes. Syft decompresses all layers of the image.
const MAX_DISK_USAGE: u64 = 32 << 30;
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Number of output lines that are read.
const MAX_LINES: usize = 100;
/// Number of lines of standard error that an error message quotes.
const QUOTED_LINES: usize = 3;

/// The end of a scanner's output.
#[derive(Default)]
pub struct Output {
    pub stdout: Vec<u8>,
    /// Lines without control characters.
    pub stderr: Vec<String>,
}

impl Scanners {
    /// Runs the scanner `name` in `dir`. Its container no longer exists when this returns, and is killed if this is dropped.
    pub(crate) async fn run(
        &self,
        (name, tool): (&'static str, &ScannerTool),
        mut command: Command,
        dir: &Arc<TempDir>,
    ) -> Result<Output> {
        let permit = self.0.container_permits.clone().acquire_owned().await;
        let mut program = self.program(name, tool).await?;
        command.inputs.append(&mut program.inputs);
        let spec = container::spec(program.entrypoint.clone(), command, dir.work_dir());
        let (engine, dir, cancel) = (self.0.engine.clone(), dir.clone(), CancellationToken::new());
        let _cancel_on_drop = cancel.clone().drop_guard();
        let job = tokio::spawn(async move {
            let _held = (permit, program.lease);
            let created = engine.create_with_rootfs(spec, program.rootfs).await;
            let id = created.map_err(|error| error.short_message())?.id;
            let result = supervise(&engine, &id, &dir, &cancel).await;
            remove(&engine, &id).await.map_err(|error| error.to_string())?;
            result
        });
        job.await?.map_err(|reason| ScanError::Tool { tool: name, reason })
    }
}

/// Starts the container, and waits until it exits or exceeds a limit.
async fn supervise(
    engine: &Engine,
    id: &str,
    dir: &TempDir,
    cancel: &CancellationToken,
) -> std::result::Result<Output, String> {
    engine.start(id).await.map_err(|error| error.short_message())?;
    let status = tokio::select! {
        status = engine.wait(id) => status.map_err(|error| error.to_string())?,
        reason = watch_disk(dir.work_dir()) => return Err(reason),
        () = sleep(TIMEOUT) => return Err(format!("timed out after {} s", TIMEOUT.as_secs())),
        () = cancel.cancelled() => return Err("canceled".into()),
    };
    let output = read_output(engine, id).await;
    if status.code == 0 { Ok(output) } else { Err(describe_failure(&status, &output.stderr)) }
}

/// Returns a message when the scanner uses too much disk space.
async fn watch_disk(dir: PathBuf) -> String {
    loop {
        sleep(DISK_CHECK_INTERVAL).await;
        let dir = dir.clone();
        let check = move || -> Result<()> {
            swarm_disk::check_space(&dir, Level::Warning)?;
            // Measuring fails if a file is deleted concurrently.
            if swarm_engine::dir_size(&dir).is_ok_and(|size| size > MAX_DISK_USAGE) {
                let subject = "its temporary directory";
                return Err(ScanError::TooLarge { subject, limit: MAX_DISK_USAGE });
            }
            Ok(())
        };
        if let Ok(Err(error)) = spawn_blocking(check).await {
            return error.to_string();
        }
    }
}

async fn read_output(engine: &Engine, id: &str) -> Output {
    let options = LogOptions { tail: Some(MAX_LINES as u64), ..LogOptions::default() };
    let mut output = Output::default();
    let Ok(lines) = engine.logs(id, options) else { return output };
    let mut lines = lines.take(MAX_LINES);
    while let Some(Ok(line)) = lines.next().await {
        if line.stream == LogStream::Stdout {
            output.stdout.extend_from_slice(&line.data);
        } else {
            let text = String::from_utf8_lossy(&line.data);
            output.stderr.push(error_message(&escape_single_line(text.trim())));
        }
    }
    output
}

fn describe_failure(status: &ExitStatus, stderr: &[String]) -> String {
    if status.oom_killed {
        return format!("out of memory (the limit is {})", format_binary(MEMORY_LIMIT));
    }
    let lines: Vec<&str> = stderr.iter().map(String::as_str).filter(|l| !l.is_empty()).collect();
    match &lines[lines.len().saturating_sub(QUOTED_LINES)..] {
        [] => format!("exit code {}", status.code),
        last => format!("exit code {}: {}", status.code, last.join(" ")),
    }
}

async fn remove(engine: &Engine, id: &str) -> Result<()> {
    engine.stop(id, None, Some(Duration::ZERO)).await?;
    Ok(engine.remove(id, RemoveVolumes::Anonymous).await?)
}

/// Removes the scanner containers of an earlier daemon.
pub async fn remove_abandoned(engine: &Engine) -> Result<()> {
    for container in engine.list_plugin_containers() {
        if container.name.starts_with(NAME_PREFIX) {
            remove(engine, &container.id).await?;
        }
    }
    Ok(())
}
