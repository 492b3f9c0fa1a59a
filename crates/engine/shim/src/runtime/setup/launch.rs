//! Forks a process into a container's PID namespace and cgroup.
//!
//! The child runs none of the caller's code until it is in the cgroup, with its limits and device
//! rules applied.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid};

use super::namespaces::ChildPidNamespace;
use crate::cgroup::running::Cgroup;
use crate::error::{Context, OperationError};
use crate::plan::Plan;
use crate::runtime::failure;
use crate::runtime::status::exit;
use crate::wire::Failure;

/// The first file descriptor after standard error.
const FIRST_EXTRA_DESCRIPTOR: RawFd = 3;
/// Flag of clone3(2) that creates the child in a cgroup. The constant in `libc` has a type that is
/// too small.
const CLONE_INTO_CGROUP: u64 = 1 << 33;
/// The byte of a notification. It cannot be confused with the start of an error message.
const NOTIFICATION: u8 = 0;

/// Error from forking the child or from waiting for the other process.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    #[error("the container's process exited during setup")]
    Exited,
    /// The child could not join the cgroup, and sent this message before it exited.
    #[error("{0}")]
    JoinCgroup(String),
    #[error(transparent)]
    Operation(#[from] OperationError),
}

impl From<LaunchError> for Failure {
    fn from(error: LaunchError) -> Self {
        failure(error)
    }
}

/// Synchronizes the parent and the child. Both operations fail if the other process has exited.
pub struct Channel(UnixStream);

impl Channel {
    /// Lets the other process continue.
    pub fn notify(&self) -> Result<(), LaunchError> {
        Ok((&self.0).write_all(&[NOTIFICATION]).context("the container's process has exited")?)
    }

    /// Blocks until the other process calls [`Self::notify`].
    pub fn wait(&self) -> Result<(), LaunchError> {
        (&self.0).read_exact(&mut [0]).map_err(|_| LaunchError::Exited)
    }
}

impl AsRawFd for Channel {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Handle to the forked process.
pub struct Child {
    pub pid: Pid,
    pub channel: Channel,
}

/// The way in which the child gets into its cgroup.
enum Placement {
    /// The kernel creates the child in this cgroup v2 directory.
    CloneInto(File),
    /// The child moves itself after the fork.
    Migrate,
}

/// The result of a fork, in one of the two processes.
enum Forked {
    Child(Channel),
    Parent(Child),
}

/// `struct clone_args`; see clone3(2).
#[derive(Default)]
#[repr(C)]
struct CloneArgs {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_size: u64,
    tls: u64,
    set_tid: u64,
    set_tid_size: u64,
    cgroup: u64,
}

/// Forks a process that runs `body` and exits with its result. The calling process must be
/// single-threaded.
pub fn spawn(
    plan: &Plan,
    cgroup: &Cgroup,
    body: impl FnOnce(Channel) -> i32,
) -> Result<Child, LaunchError> {
    // Other processes in a shared PID namespace must not reach the host through the child's entries
    // in /proc.
    nix::sys::prctl::set_dumpable(false).context("prctl")?;

    let forked = match fork_in_cgroup(plan, cgroup) {
        Some(forked) => forked,
        None => fork(plan, cgroup, Placement::Migrate)?,
    };
    match forked {
        Forked::Child(channel) => exit(body(channel)),
        Forked::Parent(child) => Ok(child),
    }
}

/// Tries to create the child directly in the cgroup, which is faster than a migration.
fn fork_in_cgroup(plan: &Plan, cgroup: &Cgroup) -> Option<Forked> {
    // Before Linux 6.3, a process that is created in a cgroup does not get the CPU affinity of the
    // cgroup's cpuset.
    // https://github.com/torvalds/linux/blob/v6.12/kernel/cgroup/cpuset.c
    if plan.resources.cpuset_cpus.is_some() || plan.resources.cpuset_mems.is_some() {
        return None;
    }
    let directory = File::open(cgroup.unified_directory()?).ok()?;

    // clone3 fails if the daemon's seccomp filter denies it, and some kernels kill the child if
    // `cgroup.kill` was ever written in the parent's or the child's cgroup. In both cases, the
    // caller falls back to a migration.
    fork(plan, cgroup, Placement::CloneInto(directory)).ok()
}

/// Forks a child. In both processes, it returns only once the child is in `cgroup`.
fn fork(plan: &Plan, cgroup: &Cgroup, placement: Placement) -> Result<Forked, LaunchError> {
    let (parent_end, child_end) = UnixStream::pair().context("failed to create socket pair")?;
    let namespace = ChildPidNamespace::set(&plan.pid)?;

    let forked = match &placement {
        Placement::CloneInto(directory) => clone_into(directory),
        // SAFETY: this process has one thread, so the child may use the heap.
        Placement::Migrate => unsafe { nix::unistd::fork() },
    };

    let pid = match forked {
        Ok(ForkResult::Parent { child }) => child,
        Ok(ForkResult::Child) => {
            drop((parent_end, namespace));
            let channel = Channel(child_end);
            if matches!(placement, Placement::Migrate)
                && let Err(error) = cgroup.enter()
            {
                let _ = write!(&channel.0, "failed to join cgroup: {error}");
                exit(1);
            }
            if channel.notify().is_err() {
                exit(1);
            }
            return Ok(Forked::Child(channel));
        }
        Err(error) => {
            namespace.reset()?;
            return Err(OperationError::new("fork", error).into());
        }
    };
    // Close this copy, so that reading fails instead of blocking if the child exits.
    drop(child_end);

    let joined =
        namespace.reset().map_err(LaunchError::from).and_then(|()| wait_until_joined(&parent_end));
    if let Err(error) = joined {
        let _ = kill(pid, Signal::SIGKILL).and_then(|()| waitpid(pid, None));
        return Err(error);
    }
    Ok(Forked::Parent(Child { pid, channel: Channel(parent_end) }))
}

/// Waits for the child's first notification. A child that fails sends the error instead, and exits.
fn wait_until_joined(mut stream: &UnixStream) -> Result<(), LaunchError> {
    let mut message = vec![0];
    stream.read_exact(&mut message).map_err(|_| LaunchError::Exited)?;
    if message == [NOTIFICATION] {
        return Ok(());
    }

    let _ = stream.read_to_end(&mut message);
    Err(LaunchError::JoinCgroup(String::from_utf8_lossy(&message).into_owned()))
}

/// Like fork(2), but creates the child in the cgroup v2 `directory`.
fn clone_into(directory: &File) -> nix::Result<ForkResult> {
    let args = CloneArgs {
        flags: CLONE_INTO_CGROUP,
        exit_signal: libc::SIGCHLD.unsigned_abs().into(),
        cgroup: directory.as_raw_fd().unsigned_abs().into(),
        ..CloneArgs::default()
    };

    // SAFETY: the kernel only reads `args`. Without a stack, the child continues on a copy of this
    // one. This process has one thread, so no lock of the C library is held, and its fork handlers
    // are not needed.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<CloneArgs>()) };
    Ok(match i32::try_from(Errno::result(pid)?).map_err(|_| Errno::ERANGE)? {
        0 => ForkResult::Child,
        pid => ForkResult::Parent { child: Pid::from_raw(pid) },
    })
}

/// Closes all file descriptors except the standard streams and `keep`.
///
/// Close-on-exec is not sufficient for host directories: the kernel resolves the working directory,
/// the command and its interpreter before `execve` closes them, and an image can point those paths
/// at `/proc/self/fd`. The caller must be a child of [`spawn`], which exits without dropping the
/// owners of the closed descriptors.
pub fn close_descriptors_except(keep: &[RawFd]) {
    let mut keep = keep.to_vec();
    keep.sort_unstable();

    // Close the gap below each kept descriptor, and everything above the last one.
    let mut first = FIRST_EXTRA_DESCRIPTOR;
    for next in keep.into_iter().chain([RawFd::MAX]) {
        if first < next {
            // SAFETY: the caller neither uses nor drops the closed descriptors.
            unsafe { libc::syscall(libc::SYS_close_range, first, next - 1, 0_u32) };
        }
        first = first.max(next.saturating_add(1));
    }
}
