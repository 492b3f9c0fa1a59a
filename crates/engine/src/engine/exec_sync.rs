//! Synchronous exec: runs a command without a terminal in a running container and collects its
//! output.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::client::{CallError, Response, ShimCall};
use super::lifecycle::{call_error, invalid_state};
use super::{ContainerEntry, Engine};
use crate::spec::{ExecResult, ExecSpec};
use crate::wire::{Command, Request};
use crate::{EngineError, Phase};

/// Default limit for a command's output in bytes.
const DEFAULT_MAX_OUTPUT: usize = 64 << 10;
/// Minimum time that the shim has to start a command with a timeout.
const MIN_START_TIMEOUT: Duration = Duration::from_secs(2);
/// Exit code of a command that was killed after its timeout, as in `timeout(1)`.
const TIMED_OUT_EXIT_CODE: i32 = 124;
/// Shell exit code for a command that cannot be executed.
const NOT_EXECUTABLE_EXIT_CODE: i32 = 126;

impl Engine {
    /// Runs a command and waits for it to exit. Fails if the command cannot be executed.
    pub async fn exec(&self, id: &str, spec: ExecSpec) -> Result<ExecResult, EngineError> {
        let entry = self.running_entry(id)?;
        self.run_command(&entry, spec).await
    }

    /// Returns the container's entry, or an error if it is not running.
    pub(super) fn running_entry(&self, id: &str) -> Result<Arc<ContainerEntry>, EngineError> {
        let entry = self.find_entry(id)?;
        if *entry.phase.borrow() == Phase::Running {
            return Ok(entry);
        }
        Err(invalid_state(&entry, "exec"))
    }

    pub(super) async fn run_command(
        &self,
        entry: &ContainerEntry,
        spec: ExecSpec,
    ) -> Result<ExecResult, EngineError> {
        let ExecSpec { cmd: args, env, workdir, user, .. } = spec;
        let command = Command { args, env, workdir, user, privileged: false };
        reject_nul_bytes(&entry.record().name, &command)?;
        let request = Request::Exec(command);

        let limit = if spec.max_output == 0 { DEFAULT_MAX_OUTPUT } else { spec.max_output };
        let mut output = Vec::new();
        let run_dir = self.run_dir(&entry.id);
        let result = collect_output(&run_dir, &request, spec.timeout, limit, &mut output).await;
        match result {
            Ok(Some(code)) => Ok(ExecResult { code, output, timed_out: false }),
            Err(error) => Err(call_error(entry, error)),
            Ok(None) => Ok(ExecResult { code: TIMED_OUT_EXIT_CODE, output, timed_out: true }),
        }
    }
}

/// Rejects a command that contains a NUL byte, which would silently truncate it.
pub(super) fn reject_nul_bytes(container: &str, command: &Command) -> Result<(), EngineError> {
    if !command.contains_nul() {
        return Ok(());
    }
    let message = "command contains a NUL byte".to_owned();
    Err(EngineError::NotExecutable {
        container: container.to_owned(),
        message,
        code: NOT_EXECUTABLE_EXIT_CODE,
    })
}

/// Sends an exec request, appends up to `limit` bytes to `output`, and returns the exit code, or
/// `None` on a timeout. The shim kills the command when the connection closes.
async fn collect_output(
    run_dir: &std::path::Path,
    request: &Request,
    timeout: Option<Duration>,
    limit: usize,
    output: &mut Vec<u8>,
) -> Result<Option<i32>, CallError> {
    let timeout = timeout.unwrap_or(Duration::MAX);
    let mut expiry = pin!(sleep(timeout.max(MIN_START_TIMEOUT)));
    let mut call = tokio::select! {
        call = ShimCall::open(run_dir, request) => call?,
        () = &mut expiry => return Ok(None),
    };

    loop {
        let response = tokio::select! {
            biased;
            () = &mut expiry => return Ok(None),
            response = call.next_response() => response?,
        };
        match response {
            // As in Docker, the time to create the process does not count toward the timeout.
            Response::Ok => expiry.set(sleep(timeout)),
            Response::Stdout(bytes) => {
                let len = limit.saturating_sub(output.len()).min(bytes.len());
                output.extend_from_slice(&bytes[..len]);
            }
            Response::Exit(status) => return Ok(Some(status.code)),
            Response::State(_) | Response::Stderr(_) => {}
        }
    }
}
