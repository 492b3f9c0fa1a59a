//! Commands and file operations in a container of an external runtime. As with the built-in
//! runtime, a child of the shim does the work that needs memory or reads the container's files.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use nix::sys::signal::Signal;
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid, dup2_stderr, dup2_stdin, dup2_stdout, fork, setsid};
use pathrs::Root;

use super::{Driver, PID_FILE, ROOTFS_DIR, bundle, read_pid, with_exit_code};
use crate::error::Context;
use crate::plan::Plan;
use crate::profile;
use crate::runtime::exec::{ExecKind, is_child, reported_failure};
use crate::runtime::pipe::pipe;
use crate::runtime::process::{environment, reset_signals, set_oom_score};
use crate::runtime::setup::launch::close_descriptors_except;
use crate::runtime::setup::secrets;
use crate::runtime::status::{exit, exit_with_failure};
use crate::runtime::stdio::ChildStdio;
use crate::runtime::user::{self, ContainerRoot, User};
use crate::runtime::{failure, offline_copy, read_plan};
use crate::wire::{Command, Failure, FileAction, TerminalSize, UNKNOWN_USER_CODE};

/// Files in the bundle's directory.
const PROCESS_FILE: &str = "process.json";
const SANDBOX_PID_FILE: &str = "sandbox-pid";

/// A command in gVisor. Its process on the host only waits for it, and does not forward signals.
pub struct SandboxProcess {
    driver: Driver,
    pid: i32,
}

impl SandboxProcess {
    /// Sends a signal to the command, which may have exited.
    pub fn signal(&self, signal: Signal) {
        let _ = self.driver.kill(signal as i32, Some(self.pid));
    }
}

impl Driver {
    /// Starts a process for the container whose plan is in `dir`. Returns its PID, and a status
    /// pipe that reports its start.
    pub fn exec(
        &self,
        dir: &Path,
        kind: ExecKind<'_>,
        stdio: ChildStdio,
        terminal_size: Option<TerminalSize>,
    ) -> Result<(Pid, OwnedFd), Failure> {
        let _ = fs::remove_file(self.dir.join(SANDBOX_PID_FILE));
        let pid = match kind {
            ExecKind::Files(action) => fork_file_helper(dir, action, stdio)?,
            ExecKind::Command(command) => {
                run_in_child(|| self.launch_command(dir, command, stdio, terminal_size))?;
                let pid = read_pid(&self.dir.join(PID_FILE)).map(Pid::from_raw);
                let pid = pid.filter(|pid| is_child(*pid));
                pid.ok_or_else(|| failure("exec process is not a child of the shim"))?
            }
        };

        // The start has succeeded, which a closed and empty pipe reports.
        let (status, _) = pipe()?;
        Ok((pid, status))
    }

    /// Returns the command that [`Self::exec`] has just started, if it runs in gVisor.
    pub fn last_sandbox_process(&self) -> Option<SandboxProcess> {
        let pid = read_pid(&self.dir.join(SANDBOX_PID_FILE))?;
        Some(SandboxProcess { driver: self.clone(), pid })
    }

    fn launch_command(
        &self,
        dir: &Path,
        request: &Command,
        stdio: ChildStdio,
        terminal_size: Option<TerminalSize>,
    ) -> Result<(), Failure> {
        let mut plan: Plan = read_plan(dir)?;
        plan.env.append(&mut secrets::stored_env().map_err(failure)?.0);
        plan.args.clone_from(&request.args);
        plan.terminal = terminal_size;
        if let Some(workdir) = &request.workdir {
            plan.workdir.clone_from(workdir);
        }
        if request.privileged {
            plan.capabilities = profile::available_capabilities();
            plan.apparmor = None;
        }

        let user = resolve_user(request.user.as_deref().unwrap_or(&plan.user), &plan.groups)?;
        let env = environment(&plan, &request.env, &user, terminal_size.is_some());
        let path = self.dir.join(PROCESS_FILE);
        fs::write(&path, bundle::process(&plan, &user, &env).to_string())
            .context("failed to write OCI process")?;
        set_oom_score(plan.oom_score_adj)?;

        let mut command = self.command("exec");
        command.arg("--detach").arg("--process").arg(path);
        if self.runtime.is_gvisor() {
            command.arg("--internal-pid-file").arg(self.dir.join(SANDBOX_PID_FILE));
        }
        self.launch("exec", command, stdio, terminal_size)
            .map(drop)
            .map_err(|error| with_exit_code(error, &plan.args, &env, &plan.workdir))
    }
}

/// Fails with [`UNKNOWN_USER_CODE`] if `name` cannot be resolved in the container.
pub fn check_user(name: &str) -> Result<(), Failure> {
    let check = || resolve_user(name, &[]).map(drop);
    run_in_child(check).map_err(|error| Failure { code: UNKNOWN_USER_CODE, ..error })
}

fn resolve_user(name: &str, groups: &[String]) -> Result<User, Failure> {
    let root = Root::open(ROOTFS_DIR).context("failed to open root filesystem")?;
    user::resolve(&ContainerRoot(&root), name, groups).map_err(failure)
}

/// Runs `work` in a child process and returns its result.
fn run_in_child(work: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
    let (status, status_write) = pipe()?;

    // SAFETY: this process is single-threaded, so the child can safely allocate.
    match unsafe { fork() }.context("fork")? {
        ForkResult::Child => match work() {
            Ok(()) => exit(0),
            Err(error) => exit_with_failure(status_write.as_raw_fd(), &error),
        },
        ForkResult::Parent { child } => match waitpid(child, None) {
            Ok(WaitStatus::Exited(_, 0)) => Ok(()),
            _ => Err(reported_failure(status)),
        },
    }
}

/// Forks a process that performs `action`. The namespaces of a sandbox do not contain the
/// container's files, so the process mounts them again.
fn fork_file_helper(dir: &Path, action: &FileAction, stdio: ChildStdio) -> Result<Pid, Failure> {
    // SAFETY: this process is single-threaded, so the child can safely allocate.
    if let ForkResult::Parent { child } = unsafe { fork() }.context("fork")? {
        return Ok(child);
    }

    reset_signals();
    let [stdin, stdout, stderr] = stdio;
    let connected = setsid()
        .and_then(|_| dup2_stdin(stdin))
        .and_then(|()| dup2_stdout(stdout))
        .and_then(|()| dup2_stderr(stderr));
    if connected.is_err() {
        exit(1);
    }

    close_descriptors_except(&[]);
    exit(offline_copy::run_on_mounted_root(dir, Path::new(ROOTFS_DIR), action))
}
