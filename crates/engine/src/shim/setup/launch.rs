//! Forks a process into a container's PID namespace and cgroup.
//!
//! The child runs none of the caller's code until it is in the cgroup, with its limits and device rules applied.

use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, Pid};

use super::namespaces::ChildPidNamespace;
use crate::plan::Plan;
use crate::shim::status::exit;

/// The first file descriptor after standard error.
const FIRST_EXTRA_DESCRIPTOR: RawFd = 3;

/// Synchronizes the parent and the child. Both operations fail if the other process has exited.
pub struct Channel(UnixStream);

impl Channel {
    /// Lets the other process continue.
    pub fn notify(&self) -> Result<(), String> {
        (&self.0).write_all(&[0]).map_err(|e| format!("the container's process has exited: {e}"))
    }

    /// Blocks until the other process calls [`Self::notify`].
    pub fn wait(&self) -> Result<(), String> {
        let result = (&self.0).read_exact(&mut [0]);
        result.map_err(|_| "the container's process exited during setup".to_owned())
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

/// Forks a process that runs `body` and exits with its result. The calling process must be single-threaded.
pub fn spawn(plan: &Plan, body: impl FnOnce(Channel) -> i32) -> Result<Child, String> {
    let (parent_end, child_end) =
        UnixStream::pair().map_err(|e| format!("failed to create socket pair: {e}"))?;
    // Other processes in a shared PID namespace must not reach the host through the child's entries in /proc.
    nix::sys::prctl::set_dumpable(false).map_err(|e| format!("prctl: {e}"))?;
    let namespace = ChildPidNamespace::set(&plan.pid)?;
    // SAFETY: this process has one thread, so the child may use the heap.
    let pid = match unsafe { nix::unistd::fork() }.map_err(|e| format!("fork: {e}"))? {
        ForkResult::Child => {
            drop((parent_end, namespace));
            let channel = Channel(child_end);
            exit(if channel.wait().is_ok() { body(channel) } else { 1 })
        }
        ForkResult::Parent { child } => child,
    };
    drop(child_end);
    let channel = Channel(parent_end);
    let attach = || crate::cgroup::running::add_main_process(plan, pid.as_raw());
    let result = namespace
        .reset()
        .and_then(|()| attach().map_err(|e| format!("failed to apply cgroup limits: {e}")))
        .and_then(|()| channel.notify());
    if result.is_err() {
        let _ = kill(pid, Signal::SIGKILL).and_then(|()| waitpid(pid, None));
    }
    result.map(|()| Child { pid, channel })
}

/// Closes all file descriptors except the standard streams and `keep`.
///
/// Close-on-exec is not sufficient for host directories: the kernel resolves the working directory, the command and its
/// interpreter before `execve` closes them, and an image can point those paths at `/proc/self/fd`. The caller must be a
/// child of [`spawn`], which exits without dropping the owners of the closed descriptors.
pub fn close_descriptors_except(keep: &[RawFd]) {
    let mut keep = keep.to_vec();
    keep.sort_unstable();
    let mut first = FIRST_EXTRA_DESCRIPTOR;
    for next in keep.into_iter().chain([RawFd::MAX]) {
        if first < next {
            // SAFETY: the caller neither uses nor drops the closed descriptors.
            unsafe { libc::syscall(libc::SYS_close_range, first, next - 1, 0_u32) };
        }
        first = first.max(next.saturating_add(1));
    }
}
