//! Runs a further command in a running container. A child of the shim joins the container's cgroup and namespaces, confines
//! itself as the first process was confined, and forks again. The new process executes the command, and becomes a child of the
//! shim, which reports its end.

use std::fs::{self, File};
use std::io::Read;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags, poll};
use nix::sched::CloneFlags;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};
use nix::unistd::{ForkResult, Gid, Pid, Uid, fchown};

use super::pipe::{pipe, read_available, set_nonblocking};
use super::process::{
    Confinement, change_directory, environment, execute, find_executable, reset_signals,
    search_path, set_environment, set_limit, set_oom_score,
};
use super::status::{exit, fail};
use super::stdio::{ChildStdio, ParentStdio, pipes, receive_terminal};
use super::user::{self, CurrentRoot};
use super::user_namespace::check_user;
use super::{failure, files, seccomp, stdio, terminal};
use crate::apparmor;
use crate::plan::{Plan, SeccompFilter, file};
use crate::profile;
use crate::wire::{Command, Failure, FileAction, Streams, TerminalSize};

/// A command that was started.
pub struct ExecProcess {
    pub pid: Pid,
    /// Closes when the command runs. If it cannot run, the failure is in the pipe.
    pub status: OwnedFd,
    pub streams: ParentStdio,
}

/// Descriptor of the pipe for failures, in the process that becomes the command.
const STATUS_FD: RawFd = 3;
/// Descriptor of the pipe for the id of the command's process.
const PID_FD: RawFd = 4;
/// Descriptor of the socket on which the system call filter is registered.
const NOTIFIER_FD: RawFd = 5;

/// Longest wait for the command's process, in milliseconds. A frozen container, or a working directory on a server that is
/// gone, would block the shim for ever, and nobody could stop the container.
const START_TIMEOUT_MS: u16 = 10_000;

/// A running container, as its commands need it.
pub struct ExecTarget<'a> {
    /// Folder of the container.
    pub dir: &'a Path,
    pub init: Pid,
    /// The socket on which system call filters are registered.
    pub notifier: &'a OwnedFd,
}

/// What runs in the container.
#[derive(Debug, Clone, Copy)]
pub enum ExecKind<'a> {
    Command(&'a Command),
    /// This program itself.
    Files(&'a FileAction),
}

/// Starts the command with these streams, or with output and errors as one. Returns when its process exists.
pub fn spawn(
    target: &ExecTarget<'_>,
    kind: ExecKind<'_>,
    streams: Option<Streams>,
) -> Result<ExecProcess, Failure> {
    let size = streams.and_then(|streams| streams.terminal);
    if size.is_some() {
        let (inside, socket) = stdio::terminal().map_err(failure)?;
        let (pid, status) = start(target, kind, inside, size)?;
        let streams = receive_terminal(&socket).ok_or_else(|| {
            let _ = kill(pid, Signal::SIGKILL);
            failure("the command's terminal did not arrive")
        })?;
        return Ok(ExecProcess { pid, status, streams });
    }
    let with_input = streams.is_some_and(|streams| streams.stdin);
    let (inside, streams) = pipes(with_input, streams.is_some()).map_err(failure)?;
    let (pid, status) = start(target, kind, inside, size)?;
    Ok(ExecProcess { pid, status, streams })
}

/// Starts the command. Returns the id of its process, and the pipe for a failure.
fn start(
    target: &ExecTarget<'_>,
    kind: ExecKind<'_>,
    inside: ChildStdio,
    size: Option<TerminalSize>,
) -> Result<(Pid, OwnedFd), Failure> {
    let (status, status_write) = pipe().map_err(failure)?;
    let (pid_read, pid_write) = pipe().map_err(failure)?;
    // SAFETY: this process has one thread, so the child may use the heap freely.
    let helper = match unsafe { nix::unistd::fork() }.map_err(|e| failure(format!("fork: {e}")))? {
        ForkResult::Child => {
            let [stdin, stdout, stderr] = &inside;
            let fds = [stdin, stdout, stderr, &status_write, &pid_write, target.notifier];
            let is_privileged = matches!(kind, ExecKind::Command(command) if command.privileged);
            match (join_container(target, is_privileged, fds), kind) {
                (Err(err), _) => fail(status_write.as_raw_fd(), &err),
                (Ok((plan, confinement)), ExecKind::Command(command)) => {
                    exec_command(&plan, command, size, &confinement)
                }
                (Ok((_, confinement)), ExecKind::Files(action)) => {
                    run_file_action(action, confinement)
                }
            }
        }
        ForkResult::Parent { child } => child,
    };
    drop((inside, status_write, pid_write));
    let polled = poll(&mut [PollFd::new(pid_read.as_fd(), PollFlags::POLLIN)], START_TIMEOUT_MS);
    // The helper has nothing left to do, or is blocked.
    let kill_helper = || kill(helper, Signal::SIGKILL);
    if polled != Ok(1) {
        let _ = kill_helper();
        return Err(failure("the command could not be started within 10 s"));
    }
    let mut pid = [0; 4];
    // A process of the container may have got the pipe, and write fewer bytes.
    if set_nonblocking(&pid_read).is_err() || File::from(pid_read).read_exact(&mut pid).is_err() {
        return Err(reported_failure(status));
    }
    // When the helper ends, the command's process becomes a child of this one.
    let _ = kill_helper().and_then(|()| waitpid(helper, None));
    let pid = Pid::from_raw(i32::from_le_bytes(pid));
    if !is_child(pid) {
        return Err(failure("the command's process is not known"));
    }
    Ok((pid, status))
}

/// Whether the process is a child of the shim. A process of the container that may trace others could have got the pipe and
/// written the id of a process of the host, which the shim would kill later.
fn is_child(pid: Pid) -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    pid.as_raw() > 0 && waitid(Id::Pid(pid), flags).is_ok()
}

/// The failure that is in the pipe, or a general one.
fn reported_failure(status: OwnedFd) -> Failure {
    let failed = |_| failure("the command could not be started");
    serde_json::from_str(&read_available(status)).unwrap_or_else(failed)
}

/// Moves this process into the container's cgroup and namespaces. The container does not see it yet, because only the children
/// of a process enter another pid namespace. Keeps these descriptors as those up to [`NOTIFIER`], and closes all others.
///
/// A privileged command gets all capabilities, and the system calls that need them.
fn join_container(
    target: &ExecTarget<'_>,
    is_privileged: bool,
    fds: [&OwnedFd; 6],
) -> Result<(Plan, Confinement), Failure> {
    reset_signals();
    // Processes of the container must not be able to trace this one and its child.
    let _ = nix::sys::prctl::set_dumpable(false);
    let text =
        fs::read(target.dir.join(file::PLAN)).map_err(|e| failure(format!("read plan: {e}")))?;
    let plan: Plan =
        serde_json::from_slice(&text).map_err(|e| failure(format!("read plan: {e}")))?;
    let capabilities =
        if is_privileged { profile::available_capabilities() } else { plan.capabilities.clone() };
    let confinement = Confinement {
        filter: seccomp::load(&plan, &capabilities).map_err(failure)?,
        capabilities,
        no_new_privileges: plan.no_new_privileges,
        notifier: seccomp::needs_notifier(&plan).then_some(NOTIFIER_FD),
    };
    crate::cgroup::join(&plan.cgroup, target.init.as_raw())
        .map_err(|e| failure(format!("join cgroup: {e}")))?;
    set_oom_score(plan.oom_score_adj)?;
    for limit in &plan.ulimits {
        set_limit(limit)?;
    }
    if plan.userns_root_id.is_some() {
        // The container's root may then open /dev/stdout, and give it to another user.
        let root = plan.to_host_id(0);
        for stream in &fds[..3] {
            let _ = fchown(stream, Some(Uid::from_raw(root)), Some(Gid::from_raw(root)));
        }
    }
    join_namespaces(&plan, target.init)?;
    keep_only(fds).map_err(|e| failure(format!("arrange descriptors: {e}")))?;
    Ok((plan, confinement))
}

/// Renumbers these descriptors from 0 and closes all others. Those above standard error are also closed when a command is
/// executed.
fn keep_only(fds: [&OwnedFd; 6]) -> nix::Result<()> {
    let count = RawFd::try_from(fds.len()).unwrap_or(RawFd::MAX);
    // They are moved to free numbers first, because one may have another's new number.
    let moved = fds.map(|fd| fcntl(fd, FcntlArg::F_DUPFD_CLOEXEC(count)));
    for (target, from) in (0..).zip(moved) {
        let flags = if target > 2 { libc::O_CLOEXEC } else { 0 };
        // SAFETY: the first descriptor is open, and nothing uses the second one any more.
        Errno::result(unsafe { libc::dup3(from?, target, flags) })?;
    }
    // SAFETY: nothing uses the descriptors any more, and this process ends without running destructors.
    let closed = unsafe { libc::syscall(libc::SYS_close_range, count, u32::MAX, 0_u32) };
    Errno::result(closed).map(drop)
}

/// Confines this process, then forks the one that executes the command, which is the first that the container sees. Writes its
/// id to the pipe, or the failure.
fn exec_command(
    plan: &Plan,
    command: &Command,
    size: Option<TerminalSize>,
    confinement: &Confinement,
) -> ! {
    // The terminal belongs to whoever opens it. The container's root can give it to another user, and the host's, who this
    // process still is in a user namespace, cannot.
    if let Some(Err(err)) = size.map(|size| terminal::allocate(size, 0)) {
        fail(STATUS_FD, &err);
    }
    let command = &with_terminal_type(plan, command, size.is_some());
    let confine =
        || confine(plan, command, confinement).unwrap_or_else(|err| fail(STATUS_FD, &err));
    // A user's own filter may forbid forks, so only the new process loads it. But if processes of the container can trace others,
    // the new process must be confined from its start.
    let can_trace = plan.capabilities.iter().any(|name| name == "CAP_SYS_PTRACE");
    let path = (can_trace || !matches!(plan.seccomp, SeccompFilter::Custom(_))).then(confine);
    fork_into_container();
    if size.is_some() {
        let _ = terminal::set_controlling();
    }
    fail(STATUS_FD, &execute(&path.unwrap_or_else(confine), &command.args))
}

/// Forks the process that the container sees, and writes its id to the pipe. Returns in the new process.
///
/// Processes of the container that can trace others may take the new one's descriptors as soon as it exists. So it never has the
/// socket for filters: the default filter, which alone needs it, was loaded before.
fn fork_into_container() {
    let _ = nix::unistd::close(NOTIFIER_FD);
    // SAFETY: this process has one thread.
    match unsafe { nix::unistd::fork() } {
        Ok(ForkResult::Parent { child }) => {
            let pid = child.as_raw().to_le_bytes();
            // SAFETY: the buffer is valid for its length, and the descriptor open.
            unsafe { libc::write(PID_FD, pid.as_ptr().cast(), pid.len()) };
            exit(0)
        }
        Ok(ForkResult::Child) => {
            let _ = nix::unistd::close(PID_FD);
            let _ = nix::unistd::setsid();
        }
        Err(Errno::EAGAIN) => {
            let message = "the container has as many processes as it may have";
            fail(STATUS_FD, &failure(message))
        }
        Err(error) => fail(STATUS_FD, &failure(format!("fork: {error}"))),
    }
}

/// Works on files as the container's root, with the capabilities for that alone, whatever the container has.
fn run_file_action(action: &FileAction, confinement: Confinement) -> ! {
    let confined = files::confine(action, confinement).unwrap_or_else(|err| fail(STATUS_FD, &err));
    fork_into_container();
    let _ = nix::unistd::close(STATUS_FD);
    exit(confined.run())
}

fn join_namespaces(plan: &Plan, init: Pid) -> Result<(), Failure> {
    // SAFETY: plain numbers. The result is checked before it is owned.
    let raw = unsafe { libc::syscall(libc::SYS_pidfd_open, init.as_raw(), 0_u32) };
    let raw = i32::try_from(raw).unwrap_or(-1);
    if raw < 0 {
        return Err(failure(format!("open container: {}", std::io::Error::last_os_error())));
    }
    // SAFETY: the descriptor is new, and nobody else owns it.
    let pidfd = unsafe { OwnedFd::from_raw_fd(raw) };
    let mut flags = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWCGROUP;
    flags.set(CloneFlags::CLONE_NEWUSER, plan.userns_root_id.is_some());
    nix::sched::setns(pidfd, flags).map_err(|e| failure(format!("enter container: {e}")))
}

/// Gives this process the user, environment, working directory and limits of the command, and finds the command.
fn confine(plan: &Plan, command: &Command, confinement: &Confinement) -> Result<PathBuf, Failure> {
    let user_spec = command.user.as_deref().unwrap_or(&plan.user);
    let user = user::resolve(&CurrentRoot, user_spec, &plan.groups).map_err(failure)?;
    if plan.userns_root_id.is_some() {
        check_user(&user)?;
    }
    for stream in 0..=2 {
        // The user may then open /dev/stdout or the terminal. Programs that do not need that run without it.
        // SAFETY: the standard streams are open.
        let stream = unsafe { BorrowedFd::borrow_raw(stream) };
        let _ = fchown(stream, Some(Uid::from_raw(user.uid)), None);
    }
    let env = environment(plan, &command.env, &user);
    set_environment(&env);
    let workdir = command.workdir.as_deref().unwrap_or(&plan.workdir);
    change_directory(workdir)?;
    let name = command.args.first().ok_or_else(|| failure("no command specified"))?;
    if plan.no_new_privileges {
        let _ = nix::sys::prctl::set_no_new_privs();
    }
    if let Some(profile) = plan.apparmor.as_ref().filter(|_| !command.privileged) {
        apparmor::apply_at_exec(profile).map_err(failure)?;
    }
    confinement.apply(|| user.apply())?;
    find_executable(name, search_path(&env))
}

/// The command with a type for its terminal, as Docker gives it, unless it or the container has one.
fn with_terminal_type(plan: &Plan, command: &Command, has_terminal: bool) -> Command {
    let mut command = command.clone();
    let is_term = |entry: &String| entry.starts_with("TERM=");
    if has_terminal && !plan.env.iter().chain(&command.env).any(is_term) {
        command.env.push("TERM=xterm".to_owned());
    }
    command
}
