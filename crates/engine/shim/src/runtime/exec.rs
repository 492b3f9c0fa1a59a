//! Executes an additional command in a running container.
//!
//! A child of the shim, the *helper*, joins the container's cgroup and namespaces and applies the
//! same confinement as the main process. Joining a PID namespace affects only later children, so
//! the helper forks again and reports the PID of its child on a pipe. That child, the *exec
//! process*, executes the command. When the helper exits, the exec process is reparented to the
//! shim, which can then wait for its exit status.
//!
//! For a command, the exec process usually forks once more and stays as its [`reaper`].

use std::fs::File;
use std::io::Read;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sched::CloneFlags;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};
use nix::unistd::{ForkResult, Gid, Pid, Uid, fchown};

use super::oci::{self, Driver};
use super::pipe::{pipe, read_available, set_nonblocking};
use super::process::{
    Confinement, change_directory, environment, execute, find_executable, reset_signals,
    search_path, set_environment, set_oom_score, set_ulimit,
};
use super::setup::secrets;
use super::status::{exit, exit_with_failure};
use super::stdio::{ChildStdio, ParentStdio, pipes, receive_terminal};
use super::user::{self, CurrentRoot};
use super::user_namespace::check_user;
use super::{failure, files, read_plan, reaper, seccomp, stdio, terminal};
use crate::apparmor::Transition;
use crate::error::{Context, OperationError};
use crate::plan::{Plan, SeccompFilter};
use crate::profile;
use crate::wire::{Command, Failure, FileAction, StreamOptions, TerminalSize, UNKNOWN_USER_CODE};

/// Spawned exec process.
pub struct SpawnedExec {
    pub pid: Pid,
    /// Status pipe. Closed on a successful exec; otherwise contains the failure.
    pub status_pipe: OwnedFd,
    pub streams: ParentStdio,
    pub has_terminal: bool,
    /// Whether `pid` is the [`reaper`] of the command.
    pub is_reaper: bool,
    /// Receives the exit code from a reaper that outlives the command.
    pub exit_pipe: Option<OwnedFd>,
    /// The command, if `pid` only represents it on the host.
    pub sandboxed: Option<oci::exec::SandboxProcess>,
}

/// Descriptor of the status pipe in the child process.
const STATUS_FD: RawFd = 3;
/// Descriptor of the pipe used to report the command's PID.
const PID_FD: RawFd = 4;
/// Descriptor of the socket used to register the seccomp listener.
const NOTIFIER_FD: RawFd = 5;
/// Descriptor of the pipe on which the [`reaper`] reports the command's exit code.
const EXIT_FD: RawFd = 6;
/// Number of descriptors that the helper keeps: the standard streams, [`STATUS_FD`], [`PID_FD`],
/// [`NOTIFIER_FD`] and [`EXIT_FD`].
const KEPT_DESCRIPTORS: usize = 7;

/// Timeout for creating the exec process, in milliseconds. Without it, a frozen container or a
/// working directory on an unreachable server would block the shim and prevent the container from
/// being stopped.
const START_TIMEOUT_MS: u16 = 10_000;

/// Running container in which to execute a command.
pub struct ExecTarget<'a> {
    /// Persistent container directory.
    pub dir: &'a Path,
    pub init_pid: Pid,
    /// Socket used to register seccomp listeners.
    pub notifier_socket: &'a OwnedFd,
    pub runtime: Option<&'a Driver>,
}

/// The rights that a process gets in the container.
#[derive(Clone, Copy)]
enum Privileges {
    /// Those of the container.
    Container,
    /// The same without the AppArmor profile, for the shim's own work on the container's files.
    Shim,
    /// All available capabilities and the corresponding system calls, and no AppArmor profile.
    All,
}

/// Operation to execute in the container.
#[derive(Debug, Clone, Copy)]
pub enum ExecKind<'a> {
    Command(&'a Command),
    /// File action, performed by the shim binary.
    Files(&'a FileAction),
}

/// Spawns a command and returns once its process exists. If `options` is `None`, stdout and stderr
/// share one pipe.
pub fn spawn(
    target: &ExecTarget<'_>,
    kind: ExecKind<'_>,
    options: Option<StreamOptions>,
) -> Result<SpawnedExec, Failure> {
    let is_reaper =
        matches!(kind, ExecKind::Command(_)) && uses_reaper(&read_plan::<Plan>(target.dir)?);
    let terminal_size = options.and_then(|options| options.terminal);
    let has_terminal = terminal_size.is_some();
    let (exit_read, exit_write) = pipe()?;
    let exit_pipe = is_reaper.then_some(exit_read);
    let spawned = |pid, status_pipe, streams| {
        let sandboxed = target.runtime.and_then(Driver::last_sandbox_process);
        SpawnedExec { pid, status_pipe, streams, has_terminal, is_reaper, exit_pipe, sandboxed }
    };

    if has_terminal {
        let (child_stdio, socket) = stdio::terminal_socket()?;
        let (pid, status_pipe) = start(target, kind, child_stdio, terminal_size, &exit_write)?;
        let Some(parent_stdio) = receive_terminal(&socket) else {
            let _ = kill(pid, Signal::SIGKILL);
            return Err(failure("failed to receive the exec terminal"));
        };
        return Ok(spawned(pid, status_pipe, parent_stdio));
    }

    let with_input = options.is_some_and(|options| options.stdin);
    let separate_stderr = options.is_some();
    let (child_stdio, parent_stdio) = pipes(with_input, separate_stderr)?;
    let (pid, status_pipe) = start(target, kind, child_stdio, terminal_size, &exit_write)?;
    Ok(spawned(pid, status_pipe, parent_stdio))
}

/// Starts the command and returns its PID and status pipe.
fn start(
    target: &ExecTarget<'_>,
    kind: ExecKind<'_>,
    child_stdio: ChildStdio,
    terminal_size: Option<TerminalSize>,
    exit_pipe: &OwnedFd,
) -> Result<(Pid, OwnedFd), Failure> {
    if let Some(runtime) = target.runtime {
        return runtime.exec(target.dir, kind, child_stdio, terminal_size);
    }

    let (status, status_write) = pipe()?;
    let (pid_read, pid_write) = pipe()?;

    // SAFETY: this process is single-threaded, so the child can safely allocate.
    let helper = match unsafe { nix::unistd::fork() }.context("fork")? {
        ForkResult::Child => {
            let [stdin, stdout, stderr] = &child_stdio;
            let fds = [
                stdin,
                stdout,
                stderr,
                &status_write,
                &pid_write,
                target.notifier_socket,
                exit_pipe,
            ];
            let privileges = match kind {
                ExecKind::Command(command) if command.privileged => Privileges::All,
                ExecKind::Command(_) => Privileges::Container,
                ExecKind::Files(_) => Privileges::Shim,
            };
            if matches!(kind, ExecKind::Command(_)) {
                reaper::prepare();
            }
            let (plan, confinement) = join_container(target, privileges, fds)
                .unwrap_or_else(|err| exit_with_failure(status_write.as_raw_fd(), &err));

            match kind {
                ExecKind::Command(command) => {
                    exec_command(&plan, command, terminal_size, &confinement)
                }
                ExecKind::Files(action) => run_file_action(action, confinement),
            }
        }
        ForkResult::Parent { child } => child,
    };
    drop((child_stdio, status_write, pid_write));

    let ready_count =
        poll(&mut [PollFd::new(pid_read.as_fd(), PollFlags::POLLIN)], START_TIMEOUT_MS);
    if ready_count != Ok(1) {
        let _ = kill(helper, Signal::SIGKILL);
        return Err(failure("command did not start within 10 seconds"));
    }

    let mut pid = [0; size_of::<i32>()];
    // Do not block: a container process may have obtained the pipe and written a short value.
    if set_nonblocking(&pid_read).is_err() || File::from(pid_read).read_exact(&mut pid).is_err() {
        return Err(reported_failure(status));
    }

    // The helper has done its work. Once it is gone, the exec process is reparented to the shim.
    let _ = kill(helper, Signal::SIGKILL).and_then(|()| waitpid(helper, None));
    let pid = Pid::from_raw(i32::from_le_bytes(pid));
    if !is_child(pid) {
        return Err(failure("exec process is not a child of the shim"));
    }
    Ok((pid, status))
}

/// Fails with [`UNKNOWN_USER_CODE`] if `name` cannot be resolved in the container. The account
/// files are untrusted, so a child process reads them from within the container's cgroup and
/// namespaces.
pub fn resolve_user(target: &ExecTarget<'_>, name: &str) -> Result<(), Failure> {
    if target.runtime.is_some() {
        return oci::exec::check_user(name);
    }

    let (status, status_write) = pipe()?;

    // SAFETY: this process is single-threaded, so the child can safely allocate.
    let helper = match unsafe { nix::unistd::fork() }.context("fork")? {
        ForkResult::Child => {
            // `join_container` expects one descriptor for each number that it assigns. This helper
            // only writes to `STATUS_FD`, so the status pipe also stands in for the others.
            let fds = [&status_write; KEPT_DESCRIPTORS];
            if let Err(err) = join_container(target, Privileges::Shim, fds) {
                exit_with_failure(status_write.as_raw_fd(), &err);
            }
            let extra_groups = [];
            if let Err(error) = user::resolve(&CurrentRoot, name, &extra_groups) {
                let failure = Failure { message: error.to_string(), code: UNKNOWN_USER_CODE };
                exit_with_failure(STATUS_FD, &failure);
            }
            exit(0)
        }
        ForkResult::Parent { child } => child,
    };
    drop(status_write);

    // After a timeout the pipe is empty, so the check passes. An unknown user is then reported
    // when the command starts.
    let _ = poll(&mut [PollFd::new(status.as_fd(), PollFlags::POLLIN)], START_TIMEOUT_MS);
    let _ = kill(helper, Signal::SIGKILL);
    match serde_json::from_str(&read_available(status)) {
        Ok(failure) => Err(failure),
        Err(_) => Ok(()),
    }
}

/// Returns whether commands run under a reaper. A custom seccomp profile may deny its system calls.
fn uses_reaper(plan: &Plan) -> bool {
    plan.runtime.is_none() && !matches!(plan.seccomp, SeccompFilter::Custom(_))
}

/// Returns whether `pid` is a child of this process. A container process with ptrace permission could
/// obtain the pipe and write a host PID, which the shim would later kill.
pub(super) fn is_child(pid: Pid) -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    pid.as_raw() > 0 && waitid(Id::Pid(pid), flags).is_ok()
}

/// Reads the failure from the status pipe, falling back to a generic error.
pub(super) fn reported_failure(status: OwnedFd) -> Failure {
    serde_json::from_str(&read_available(status))
        .unwrap_or_else(|_| failure("failed to start command"))
}

/// Joins the container's cgroup and namespaces. This process remains invisible to the container
/// because only its children enter the PID namespace. Renumbers `fds` to 0 through [`EXIT_FD`]
/// and closes all other descriptors.
fn join_container(
    target: &ExecTarget<'_>,
    privileges: Privileges,
    fds: [&OwnedFd; KEPT_DESCRIPTORS],
) -> Result<(Plan, Confinement), Failure> {
    reset_signals();
    // Prevent container processes from tracing this process and its child.
    let _ = nix::sys::prctl::set_dumpable(false);

    let mut plan: Plan = read_plan(target.dir)?;
    // Append the secret variables, so that they override others of the same name. This copy of the
    // plan is never written to disk.
    plan.env.append(&mut secrets::stored_env().map_err(failure)?.0);

    let capabilities = match privileges {
        Privileges::Container | Privileges::Shim => plan.capabilities.clone(),
        Privileges::All => profile::available_capabilities(),
    };
    let confinement = Confinement {
        filter: seccomp::compiled_filter(&plan, &capabilities)?,
        capabilities,
        no_new_privileges: plan.no_new_privileges,
        notifier_socket: seccomp::needs_notifier(&plan).then_some(NOTIFIER_FD),
    };

    crate::cgroup::join(&plan.cgroup, target.init_pid.as_raw()).context("failed to join cgroup")?;
    set_oom_score(plan.oom_score_adj)?;
    for limit in &plan.ulimits {
        set_ulimit(limit)?;
    }

    if plan.id_map.is_some() {
        // Allow the container's root user to open /dev/stdout and change its owner.
        // The container's root user has UID 0 and GID 0 in its namespace.
        let (uid, gid) = plan.to_host_owner(0, 0);
        let [stdin, stdout, stderr, ..] = fds;
        for stream in [stdin, stdout, stderr] {
            let _ = fchown(stream, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
        }
    }

    if let (Privileges::Container, Some(profile)) = (privileges, &plan.apparmor) {
        Transition::prepare(profile)?.apply()?;
    }
    join_namespaces(&plan, target.init_pid)?;

    renumber_descriptors(fds).context("failed to renumber file descriptors")?;
    Ok((plan, confinement))
}

/// Renumbers `fds` starting at 0 and closes all other descriptors. Descriptors above stderr are
/// marked close-on-exec.
fn renumber_descriptors(fds: [&OwnedFd; KEPT_DESCRIPTORS]) -> nix::Result<()> {
    let count = RawFd::try_from(fds.len()).unwrap_or(RawFd::MAX);
    // Duplicate to unused numbers first, because a source may occupy another descriptor's target
    // number.
    let moved = fds.map(|fd| fcntl(fd, FcntlArg::F_DUPFD_CLOEXEC(count)));
    for (target, from) in (0..).zip(moved) {
        let flags = if target > libc::STDERR_FILENO { libc::O_CLOEXEC } else { 0 };
        // SAFETY: the source descriptor is open, and the target descriptor is no longer in use.
        Errno::result(unsafe { libc::dup3(from?, target, flags) })?;
    }

    // SAFETY: the descriptors are no longer in use, and this process exits without running
    // destructors.
    let closed = unsafe { libc::syscall(libc::SYS_close_range, count, u32::MAX, 0_u32) };
    Errno::result(closed).map(drop)
}

/// Confines this process and forks the exec process, which is the first one visible in the
/// container. Reports the PID or the failure through the pipes.
fn exec_command(
    plan: &Plan,
    command: &Command,
    terminal_size: Option<TerminalSize>,
    confinement: &Confinement,
) -> ! {
    // The terminal is owned by the user that opens it, so open it as the container's root user. In
    // a user namespace, only that owner lets `confine` hand the terminal to the command's user.
    if let Some(size) = terminal_size {
        let root_uid = 0;
        or_exit(terminal::allocate(size, root_uid));
    }
    let has_terminal = terminal_size.is_some();

    // The process is confined exactly once, normally before the fork. A custom profile may deny
    // fork, so with one the exec process confines itself after the fork. The exception is a
    // container whose processes can use ptrace: they could attach to the exec process while it is
    // still unconfined.
    let can_ptrace = plan.capabilities.iter().any(|name| name == "CAP_SYS_PTRACE");
    let has_custom_profile = matches!(plan.seccomp, SeccompFilter::Custom(_));
    let confine_before_fork = can_ptrace || !has_custom_profile;
    let executable_if_confined = if confine_before_fork {
        Some(or_exit(confine(plan, command, has_terminal, confinement)))
    } else {
        None
    };

    if uses_reaper(plan) {
        reaper::block_signals();
        fork_into_container();
        fork_under_reaper();
    } else {
        fork_into_container();
    }
    if has_terminal {
        let _ = terminal::set_controlling();
    }

    let executable = match executable_if_confined {
        Some(executable) => executable,
        None => or_exit(confine(plan, command, has_terminal, confinement)),
    };
    exit_with_failure(STATUS_FD, &execute(&executable, &command.args))
}

/// Unwraps `result`, or reports the failure on [`STATUS_FD`] and exits.
fn or_exit<T>(result: Result<T, Failure>) -> T {
    result.unwrap_or_else(|err| exit_with_failure(STATUS_FD, &err))
}

/// Forks a process into the container's PID namespace and reports its PID. Returns only in the
/// child.
///
/// Container processes with ptrace permission can take the child's descriptors as soon as it
/// exists, so the notifier socket is closed first. Only the default filter uses the socket, and
/// that filter is already loaded.
fn fork_into_container() {
    let _ = nix::unistd::close(NOTIFIER_FD);

    if let ForkResult::Parent { child } = fork_or_exit() {
        let pid = child.as_raw().to_le_bytes();
        // SAFETY: the buffer is valid for its length, and the descriptor is open.
        unsafe { libc::write(PID_FD, pid.as_ptr().cast(), pid.len()) };
        exit(0)
    }

    let _ = nix::unistd::close(PID_FD);
    let _ = nix::unistd::setsid();
}

/// Turns this process into the reaper of a new child. Returns only in the child.
fn fork_under_reaper() {
    if let Err(error) = nix::sys::prctl::set_child_subreaper(true) {
        exit_with_failure(STATUS_FD, &failure(format!("failed to become subreaper: {error}")));
    }
    if let ForkResult::Parent { child } = fork_or_exit() {
        reaper::run(child, EXIT_FD)
    }

    let _ = nix::unistd::setsid();
    let _ = SigSet::empty().thread_set_mask();
}

/// Forks, or reports the failure on [`STATUS_FD`] and exits.
fn fork_or_exit() -> ForkResult {
    // SAFETY: this process is single-threaded.
    match unsafe { nix::unistd::fork() } {
        Ok(result) => result,
        Err(Errno::EAGAIN) => {
            let message = "container has reached its process limit";
            exit_with_failure(STATUS_FD, &failure(message))
        }
        Err(error) => exit_with_failure(STATUS_FD, &failure(format!("fork: {error}"))),
    }
}

/// Runs a file action as the container's root user with only the file capabilities, regardless of
/// the container's capability set.
fn run_file_action(action: &FileAction, confinement: Confinement) -> ! {
    let confined = or_exit(files::confine(action, confinement));
    fork_into_container();
    // A file action never calls exec, which would close the status pipe to report a successful
    // start.
    let _ = nix::unistd::close(STATUS_FD);
    exit(confined.run())
}

fn join_namespaces(plan: &Plan, init: Pid) -> Result<(), OperationError> {
    // SAFETY: the call takes only integers, and the result is checked before use.
    let raw = unsafe { libc::syscall(libc::SYS_pidfd_open, init.as_raw(), 0_u32) };
    let raw = i32::try_from(raw).unwrap_or(-1);
    if raw < 0 {
        let error = std::io::Error::last_os_error();
        return Err(OperationError::new("failed to open container process", error));
    }
    // SAFETY: the descriptor is newly created and has no other owner.
    let pidfd = unsafe { OwnedFd::from_raw_fd(raw) };

    let mut flags = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWCGROUP;
    flags.set(CloneFlags::CLONE_NEWUSER, plan.id_map.is_some());
    nix::sched::setns(pidfd, flags).context("failed to join container namespaces")
}

/// Applies the command's user, environment, working directory and confinement, and returns the path
/// of the executable.
fn confine(
    plan: &Plan,
    command: &Command,
    has_terminal: bool,
    confinement: &Confinement,
) -> Result<PathBuf, Failure> {
    let user_spec = command.user.as_deref().unwrap_or(&plan.user);
    let user = user::resolve(&CurrentRoot, user_spec, &plan.groups).map_err(failure)?;
    check_user(plan, &user).map_err(failure)?;

    for stream in libc::STDIN_FILENO..=libc::STDERR_FILENO {
        // Allow the user to open /dev/stdout or the terminal. Errors are ignored because not all
        // commands need this.
        // SAFETY: the standard streams are open.
        let stream = unsafe { BorrowedFd::borrow_raw(stream) };
        let _ = fchown(stream, Some(Uid::from_raw(user.uid)), None);
    }

    let env = environment(plan, &command.env, &user, has_terminal);
    set_environment(&env);
    let workdir = command.workdir.as_deref().unwrap_or(&plan.workdir);
    change_directory(workdir)?;
    let name = command.args.first().ok_or_else(|| failure("no command specified"))?;

    if plan.no_new_privileges {
        let _ = nix::sys::prctl::set_no_new_privs();
    }
    confinement.apply(|| user.apply())?;
    find_executable(name, search_path(&env))
}
