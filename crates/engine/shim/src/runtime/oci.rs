//! Drives an external runtime through the OCI command line:
//! <https://github.com/opencontainers/runtime-tools/blob/master/docs/command-line-interface.md>.
//!
//! The shim still mounts the image, opens the sources of mounts and creates the cgroup. Limits,
//! statistics and pausing therefore do not depend on the runtime. The process whose PID the runtime
//! reports becomes a child of the shim, and its exit status is the container's.
//!
//! The bundle and the runtime's state contain secret variables. They are on a tmpfs in the shim's
//! mount namespace, and disappear with the container.
//!
//! - [`bundle`]: the configuration of the container and of its processes.
//! - [`exec`]: additional commands and file operations.

pub mod bundle;
pub mod exec;

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use pathrs::Root;
use rustix::process::{WaitOptions, wait};
use serde_json::Value;

use super::pipe::{receive_descriptors, send_descriptors};
use super::process::{program_name, reset_signals, search_path};
use super::status::{EXIT_NOT_EXECUTABLE, NOT_FOUND};
use super::stdio::ChildStdio;
use super::{failure, read_plan, terminal};
use crate::error::Context;
use crate::oci_runtime::{OciRuntime, SEARCH_PATH};
use crate::plan::Plan;
use crate::spec::NetworkMode;
use crate::wire::{Failure, TerminalSize};

/// The bundle, relative to the run directory.
pub const BUNDLE_DIR: &str = "oci";
/// The root filesystem, relative to the run directory.
const ROOTFS_DIR: &str = "rootfs";
/// Files in the bundle's directory.
const LOG_FILE: &str = "log";
const PID_FILE: &str = "pid";
const CONSOLE_SOCKET: &str = "console";

/// Time after which a subcommand is killed.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which the shim waits for `kill` and `delete`.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Runs the subcommands of a runtime for one container.
#[derive(Clone)]
pub struct Driver {
    runtime: OciRuntime,
    id: String,
    /// The bundle's directory, by a path that is short enough for the sockets in it.
    dir: PathBuf,
}

impl Driver {
    /// Must be called in the shim, whose working directory is the run directory.
    pub fn new(mut runtime: OciRuntime, id: String, network: &NetworkMode) -> Self {
        // Only in this mode does gVisor provide the loopback interface itself.
        if runtime.is_gvisor() && matches!(network, NetworkMode::None) {
            runtime.args.push("--network=none".to_owned());
        }

        let dir = format!("/proc/{}/cwd/{BUNDLE_DIR}", std::process::id());
        Self { runtime, id, dir: dir.into() }
    }

    /// Creates the container from the bundle in `run_dir`. Returns the PID of its process.
    pub fn create(&self, plan: &Plan, run_dir: &Path, stdio: ChildStdio) -> Result<Pid, Failure> {
        let mut command = self.command("create");
        command.arg("--bundle").arg(run_dir.join(BUNDLE_DIR));
        self.launch("create", command, stdio, plan.terminal)
            .map_err(|error| with_exit_code(error, &plan.args, &plan.environment(), &plan.workdir))
    }

    /// Executes the command of the container whose plan is in `dir`.
    pub fn start(&self, dir: &Path) -> Result<(), Failure> {
        let Err(error) = self.run("start", self.command("start")) else { return Ok(()) };
        let plan: Plan = read_plan(dir)?;
        Err(with_exit_code(error, &plan.args, &plan.environment(), &plan.workdir))
    }

    /// Sends a signal to the main process, or to the process `sandbox_pid` in gVisor.
    pub fn kill(&self, signal: i32, sandbox_pid: Option<i32>) -> Result<(), Failure> {
        let mut command = self.command("kill");
        command.args(sandbox_pid.map(|pid| format!("--pid={pid}")));
        command.arg(&self.id).arg(signal.to_string());

        // A paused sandbox answers only when it is resumed, so the command may keep running.
        match wait_for(&mut self.spawn(command)?, SHORT_TIMEOUT) {
            Some(status) if !status.success() => Err(self.error("kill", status)),
            _ => Ok(()),
        }
    }

    /// Lets the runtime release what it holds for a container that has exited or was never created.
    pub fn delete(&self) {
        let mut command = self.command("delete");
        command.arg("--force").arg(&self.id);
        let Ok(child) = self.spawn(command) else { return };

        // gVisor waits until its file server is gone, which is a zombie until it is reaped here.
        let deadline = Instant::now() + SHORT_TIMEOUT;
        while Instant::now() < deadline {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, _))) if pid.as_raw_nonzero().get() == pid_of(&child).as_raw() => {
                    return;
                }
                Ok(Some(_)) => {}
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        }
        let _ = killpg(pid_of(&child), Signal::SIGKILL);
    }

    /// Runs a subcommand that leaves a process with the streams `stdio` behind, and returns that
    /// process. A terminal is sent over the socket in `stdio`, as [`terminal::allocate`] does.
    fn launch(
        &self,
        subcommand: &str,
        mut command: Command,
        [stdin, stdout, stderr]: ChildStdio,
        terminal_size: Option<TerminalSize>,
    ) -> Result<Pid, Failure> {
        let pid_file = self.dir.join(PID_FILE);
        let _ = fs::remove_file(&pid_file);
        command.arg("--pid-file").arg(&pid_file);

        if let Some(size) = terminal_size {
            let master = self.run_with_console(subcommand, command)?;
            terminal::resize(&master, size);
            send_descriptors(stdin.as_raw_fd(), b"t", &[master.as_raw_fd()])
                .context("failed to pass on the terminal")?;
        } else {
            command.stdin(stdin).stdout(stdout).stderr(stderr);
            self.run(subcommand, command)?;
        }

        let name = &self.runtime.name;
        let pid = read_pid(&pid_file).map(Pid::from_raw);
        pid.ok_or_else(|| failure(format!("runtime {name}: {subcommand} reported no process")))
    }

    /// Runs a subcommand that allocates a terminal, and returns the master.
    fn run_with_console(&self, subcommand: &str, mut command: Command) -> Result<OwnedFd, Failure> {
        let path = self.dir.join(CONSOLE_SOCKET);
        let _ = fs::remove_file(&path);
        let listener = UnixListener::bind(&path).context("failed to bind console socket")?;
        listener.set_nonblocking(true).context("failed to configure console socket")?;

        command.arg("--console-socket").arg(&path);
        self.run(subcommand, command)?;

        let connection = listener.accept().ok();
        let master = connection.and_then(|(stream, _)| receive_descriptors(&stream.into()).pop());
        let name = &self.runtime.name;
        master.ok_or_else(|| failure(format!("runtime {name}: {subcommand} sent no terminal")))
    }

    /// Appends the container's ID to `command`, and runs it until it exits or the time is up.
    fn run(&self, subcommand: &str, mut command: Command) -> Result<(), Failure> {
        command.arg(&self.id);
        let mut child = self.spawn(command)?;

        match wait_for(&mut child, TIMEOUT) {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(self.error(subcommand, status)),
            None => {
                let _ = killpg(pid_of(&child), Signal::SIGKILL);
                let name = &self.runtime.name;
                Err(failure(format!("runtime {name}: {subcommand} timed out after {TIMEOUT:?}")))
            }
        }
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(&self.runtime.path);
        command.args(self.runtime.global_args());
        command.arg("--root").arg(self.dir.join("state"));
        command.arg("--log").arg(self.dir.join(LOG_FILE)).args(["--log-format", "json"]);
        command.arg(subcommand).env("PATH", SEARCH_PATH).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    fn spawn(&self, mut command: Command) -> Result<Child, Failure> {
        let prepare = || {
            reset_signals();
            Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?)
        };
        // SAFETY: this process is single-threaded, and the closure only makes system calls.
        unsafe { command.pre_exec(prepare) };

        // The log must not explain a failure with the error of an earlier subcommand.
        let _ = fs::write(self.dir.join(LOG_FILE), "");
        let OciRuntime { name, path, .. } = &self.runtime;
        let operation = || format!("runtime {name}: failed to execute {}", path.display());
        Ok(command.spawn().with_context(operation)?)
    }

    /// Describes a failed subcommand by the last error in the runtime's log, or by its exit status.
    fn error(&self, subcommand: &str, status: ExitStatus) -> Failure {
        let log = fs::read_to_string(self.dir.join(LOG_FILE)).unwrap_or_default();
        let entries = serde_json::Deserializer::from_str(&log).into_iter::<Value>();
        let last = entries.map_while(Result::ok).filter(|entry| entry["level"] == "error").last();

        let reason = match last.as_ref().and_then(|entry| entry["msg"].as_str()) {
            Some(message) => message.trim().to_owned(),
            None => status.to_string(),
        };
        failure(format!("runtime {}: {subcommand} failed: {reason}", self.runtime.name))
    }
}

fn pid_of(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}

fn read_pid(path: &Path) -> Option<i32> {
    fs::read_to_string(path).ok()?.trim().parse().ok().filter(|pid| *pid > 0)
}

/// Returns the status of `child`, or `None` if it is still running after `timeout`.
fn wait_for(child: &mut Child, timeout: Duration) -> Option<ExitStatus> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if let Some(status) = child.try_wait().ok()? {
            return Some(status);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    None
}

/// Gives `error` the shell's exit code if the root filesystem has no such executable. Runtimes
/// report that only as text.
fn with_exit_code(error: Failure, args: &[String], env: &[String], workdir: &str) -> Failure {
    let (Some(name), Ok(root)) = (args.first(), Root::open(ROOTFS_DIR)) else { return error };
    let dirs = if name.contains('/') { workdir } else { search_path(env) };

    let found = dirs.split(':').find_map(|dir| root.resolve(Path::new(dir).join(name)).ok());
    let Some(file) = found else {
        // The runtime's own message quotes the whole name, which can be a command line.
        let message = format!("executable file not found: \"{}\"", program_name(name));
        return Failure { message, code: NOT_FOUND };
    };

    let metadata = fs::File::from(OwnedFd::from(file)).metadata();
    if metadata.is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0) {
        return error;
    }
    Failure { code: EXIT_NOT_EXECUTABLE, ..error }
}
