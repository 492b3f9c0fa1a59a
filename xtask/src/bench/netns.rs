//! Runs the machine's programs in the network namespace of a task or a node. Both systems are
//! thereby measured with the same clients and servers, and need no image for them.

use std::ffi::OsStr;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::process;

/// Time within which a server must respond, which includes the distribution of its endpoint.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The network namespace of the process with this PID.
#[derive(Clone, Copy, Debug)]
pub struct Netns(pub u32);

impl Netns {
    pub fn command(self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.0)).arg(program);
        command
    }

    /// Runs a shell script that stops at the first error, and returns its output.
    pub fn shell(self, script: &str) -> Result<String> {
        process::capture(self.command("sh").args(["-e", "-c", script]))
    }

    /// Returns the body of a successful HTTP response.
    pub fn http_get(self, url: &str) -> Result<String> {
        let args = ["5", "busybox", "wget", "-q", "-Y", "off", "-O", "-", url];
        process::capture(self.command("timeout").args(args))
    }
}

/// A background process, which is terminated on drop.
pub struct Server(Child);

impl Server {
    /// Starts the command and discards its output.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        Self::spawn_with_output(command, Stdio::null())
    }

    pub fn spawn_with_output(command: &mut Command, stdout: Stdio) -> Result<Self> {
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(Stdio::null()).spawn();
        Ok(Self(child.with_context(|| format!("failed to start {}", process::display(command)))?))
    }

    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // After SIGKILL, PostgreSQL would leave shared memory behind, and wireguard-go its socket.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error after a timeout.
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(_) if start.elapsed() < READY_TIMEOUT => sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}
