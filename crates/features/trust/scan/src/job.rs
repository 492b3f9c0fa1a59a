//! Runs one scanner command to completion, within limits on its time and disk space.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use swarm_api::ScannerTool;
use swarm_api::text::sanitize::{error_message, escape_single_line};
use swarm_disk::Level;
use swarm_engine::{Engine, ExitStatus, LogOptions, LogStream, RemoveVolumes};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::Scanners;
use crate::container::{self, Command, NAME_PREFIX};
use crate::error::{Result, ScanError, ToolError};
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
    /// Runs the scanner `name` in `dir`. Its container no longer exists when this returns, and is
    /// killed if this is dropped.
    pub(crate) async fn run(
        &self,
        name: &'static str,
        tool: &ScannerTool,
        mut command: Command,
        dir: &Arc<TempDir>,
    ) -> Result<Output> {
        let permit = self.0.container_permits.clone().acquire_owned().await;
        let mut program = self.program(name, tool).await?;
        command.inputs.append(&mut program.inputs);
        let spec = container::spec(program.entrypoint.clone(), command, dir.work_dir());

        // The job is a task, so that it removes its container even if this future is dropped.
        let engine = self.0.engine.clone();
        let dir = dir.clone();
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let job = tokio::spawn(async move {
            let _held = (permit, program.lease);
            let container = engine
                .create_with_rootfs(spec, program.rootfs)
                .await
                .map_err(|error| ToolError::Start(error.into()))?;

            let result = supervise(&engine, &container.id, &dir, &cancel).await;
            remove(&engine, &container.id)
                .await
                .map_err(|error| ToolError::Supervision(error.into()))?;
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
) -> Result<Output, ToolError> {
    engine.start(id).await.map_err(|error| ToolError::Start(error.into()))?;

    let status = tokio::select! {
        status = engine.wait(id) => status.map_err(ScanError::from),
        error = watch_disk(dir.work_dir()) => Err(error),
        () = sleep(TIMEOUT) => return Err(ToolError::Timeout(TIMEOUT)),
        () = cancel.cancelled() => return Err(ToolError::Canceled),
    };

    let status = status.map_err(|error| ToolError::Supervision(error.into()))?;
    let output = read_output(engine, id).await;
    if status.code == 0 { Ok(output) } else { Err(exit_error(&status, output.stderr)) }
}

/// Completes when the scanner uses too much disk space.
async fn watch_disk(dir: PathBuf) -> ScanError {
    loop {
        sleep(DISK_CHECK_INTERVAL).await;

        let dir = dir.clone();
        if let Ok(Err(error)) = spawn_blocking(move || check_disk(&dir)).await {
            return error;
        }
    }
}

/// Fails if the disk is almost full or `dir` is too large. Performs blocking I/O.
fn check_disk(dir: &Path) -> Result<()> {
    swarm_disk::check_space(dir, Level::Warning)?;

    // Measuring fails if a file is deleted concurrently.
    if swarm_engine::dir_size(dir).is_ok_and(|size| size > MAX_DISK_USAGE) {
        let subject = "its temporary directory";
        return Err(ScanError::TooLarge { subject, limit: MAX_DISK_USAGE });
    }
    Ok(())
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

fn exit_error(status: &ExitStatus, mut stderr: Vec<String>) -> ToolError {
    if status.oom_killed {
        return ToolError::OutOfMemory;
    }

    stderr.retain(|line| !line.is_empty());
    stderr.drain(..stderr.len().saturating_sub(QUOTED_LINES));

    let code = status.code;
    if stderr.is_empty() {
        ToolError::Exit(code)
    } else {
        ToolError::ExitWithMessage { code, stderr }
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
