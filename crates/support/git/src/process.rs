//! The daemon's handle to a helper process. Dropping the handle kills the process and its children.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_api::text::sanitize::{escape_control, escape_single_line, truncate_middle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::error::{ErrorKind, SourceError};
use crate::limits::{MAX_CPU_SECONDS, MAX_MEMORY_BYTES};
use crate::protocol::{decode_length, encode_length};

/// File name of the program, which is installed in the directory of `swarmd`.
pub const PROGRAM: &str = "swarmd-stack";
/// Maximum length of unexpected output, such as a panic message, that is included in an error.
const MAX_OUTPUT_BYTES: u64 = 500;
/// Maximum length of an error message, in bytes.
const MAX_ERROR_BYTES: usize = 16 << 10;
/// Time to wait for the exit of a process that has closed its output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Size above which a frame is decoded on the blocking thread pool.
const MAX_INLINE_FRAME_LEN: usize = 16 << 10;

/// A running process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    input: ChildStdin,
    output: ChildStdout,
}

impl Process {
    /// Starts a process with an empty environment.
    pub fn spawn(program: &Path, args: &[&str]) -> Result<Self, SourceError> {
        let args: Vec<&OsStr> = args.iter().map(OsStr::new).collect();
        Self::spawn_with_environment(program, &args, &[])
    }

    pub(crate) fn spawn_with_environment(
        program: &Path,
        args: &[&OsStr],
        environment: &[(&str, String)],
    ) -> Result<Self, SourceError> {
        let mut command = Command::new(program);
        command.args(args).env_clear().process_group(0);
        command.envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
        command.envs(environment.iter().cloned());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let action = format!("start {}", program.display());
        let mut child = command.spawn().map_err(|error| SourceError::internal(&action, error))?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(SourceError::internal(&action, "no pipes"));
        };
        Ok(Self { child, input, output })
    }

    /// Sends a request and returns the response.
    pub async fn call<T>(
        &mut self,
        request: &impl Serialize,
        limit: Duration,
    ) -> Result<T, SourceError>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let frame = serde_json::to_vec(request)
            .map_err(|error| SourceError::internal("encode the request", error))?;
        let prefix = encode_length(&frame).map_err(SourceError::invalid_content)?;
        let message = [&prefix[..], &frame].concat();

        // If the process has exited, reading the response reports the cause.
        let _ = timeout(limit, self.input.write_all(&message)).await;
        self.read_response(limit).await
    }

    /// Reads a frame and decodes it without blocking the runtime.
    pub async fn read_with<T: Send + 'static>(
        &mut self,
        limit: Duration,
        parse: fn(&[u8]) -> io::Result<T>,
    ) -> Result<T, SourceError> {
        let frame = self.read_frame(limit).await?;

        let result = if frame.len() <= MAX_INLINE_FRAME_LEN {
            parse(&frame)
        } else {
            spawn_blocking(move || parse(&frame)).await.unwrap_or_else(|error| Err(error.into()))
        };
        result.map_err(|error| SourceError::internal("decode the response", error))
    }

    /// Waits until the process has exited successfully.
    pub(crate) async fn wait(&mut self, limit: Duration) -> Result<(), SourceError> {
        match timeout(limit, self.child.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(_) => Err(self.exit_error().await),
            Err(error) => Err(SourceError::internal("wait for git", error)),
        }
    }

    /// Reads a response.
    pub async fn read_response<T>(&mut self, limit: Duration) -> Result<T, SourceError>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let response: Result<T, SourceError> =
            self.read_with(limit, |frame| Ok(serde_json::from_slice(frame)?)).await?;

        // The message can quote a hostile repository or server.
        response.map_err(|mut error| {
            truncate_middle(&mut error.message, MAX_ERROR_BYTES);
            SourceError::new(error.kind, escape_control(&error.message))
        })
    }

    /// Reads a frame.
    pub async fn read_frame(&mut self, limit: Duration) -> Result<Vec<u8>, SourceError> {
        let read = async {
            let mut prefix = [0; 4];
            self.output.read_exact(&mut prefix).await?;
            let mut frame = vec![0; decode_length(prefix)?];
            self.output.read_exact(&mut frame).await.map(|_| frame)
        };

        match timeout(limit, read).await {
            Ok(Ok(frame)) => Ok(frame),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Err(self.exit_error().await)
            }
            Ok(Err(error)) => Err(SourceError::internal("read the response", error)),
            Err(_) => {
                let message = format!("timed out after {} s", limit.as_secs());
                Err(SourceError::new(ErrorKind::Unavailable, message))
            }
        }
    }

    /// Describes the exit of a process that did not respond.
    async fn exit_error(&mut self) -> SourceError {
        let stderr = self.read_stderr().await;
        let output = escape_single_line(stderr.trim());
        let Ok(Ok(status)) = timeout(EXIT_TIMEOUT, self.child.wait()).await else {
            return SourceError::internal("read the files", output);
        };

        // A failed allocation or stack overflow aborts, and the CPU time limit sends SIGXCPU. The
        // sender of SIGKILL is unknown.
        match status.signal().and_then(|signal| Signal::try_from(signal).ok()) {
            Some(Signal::SIGABRT | Signal::SIGSEGV | Signal::SIGXCPU) => {
                SourceError::invalid_content(format!(
                    "the stack is too complex: reading it was terminated ({status}); the limits \
                     are {} MiB of memory and {MAX_CPU_SECONDS} s of CPU time",
                    MAX_MEMORY_BYTES >> 20
                ))
            }
            _ => SourceError::internal("read the files", format!("{output} ({status})")),
        }
    }

    /// Returns the start of the standard error output, as far as it arrives within the timeout.
    async fn read_stderr(&mut self) -> String {
        let mut output = Vec::new();
        if let Some(stderr) = self.child.stderr.take() {
            let mut stderr = stderr.take(MAX_OUTPUT_BYTES);
            let _ = timeout(EXIT_TIMEOUT, stderr.read_to_end(&mut output)).await;
        }
        String::from_utf8_lossy(&output).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The ID is only available until the process is reaped, so it cannot refer to another
        // process group.
        if let Some(id) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
            let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}
