//! User namespaces that own container network namespaces, so that root in a container can only
//! configure that container's network. The kernel records the owner at creation, so the user
//! namespace can be obtained from the network namespace.

use std::fs::{self, File};
use std::io;
use std::os::fd::{FromRawFd, RawFd};

use libc::{c_int, c_ulong, c_void};
use nix::errno::Errno;
use nix::sys::signal::SigSet;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::id_layout::IdMappings;

/// Stack size in bytes for [`child_main`], which only performs system calls.
const STACK_SIZE: usize = 16 << 10;
/// Securebit that preserves capabilities across a user ID change.
const KEEP_CAPABILITIES: c_ulong = libc::SECBIT_NO_SETUID_FIXUP as c_ulong;

/// Parameters of a new user namespace.
pub(crate) struct NewUserns {
    /// Host user that owns the namespace. It is unique to the container.
    pub owner: u32,
    pub mappings: IdMappings,
}

/// Creates a network namespace in a new user namespace. Only call this from a namespace thread,
/// because it blocks the thread's signals.
///
/// Creating a user namespace requires a single-threaded process, so a child process does it. The
/// child never blocks and shares the file descriptor table instead of copying it, so killing the
/// daemon cannot leave behind a process that holds the daemon's locks and ports.
pub(crate) fn create(userns: &NewUserns) -> io::Result<File> {
    // The child shares this process's memory and must not run its signal handlers.
    SigSet::all().thread_block()?;

    // The elements are `u128` to align the stack to 16 bytes. It grows down from its end.
    let mut stack = vec![0_u128; STACK_SIZE / size_of::<u128>()];
    let top = stack.as_mut_ptr_range().end;

    // The child replaces this error with its result. The error remains if the child is killed.
    let mut args = ChildArgs { owner: userns.owner, netns_fd: Err(Errno::ESRCH) };
    let argument = std::ptr::from_mut(&mut args);

    // Save the dumpable flag to restore it later: the kernel clears it for the shared address space
    // when the child changes its user ID.
    let dumpable = nix::sys::prctl::get_dumpable()?;

    let flags = libc::CLONE_VM | libc::CLONE_FILES | libc::CLONE_VFORK;
    // SAFETY: with `CLONE_VFORK`, the call returns only after the child has exited and no longer
    // uses the stack, the argument or this thread's thread-local data.
    let pid = unsafe { libc::clone(child_main, top.cast(), flags, argument.cast()) };
    let guard = ChildGuard { pid: Pid::from_raw(Errno::result(pid)?), dumpable };
    // SAFETY: the child opened the descriptor in the shared file table, and it has no other owner.
    let netns = unsafe { File::from_raw_fd(args.netns_fd?) };

    for (file, lines) in [("uid_map", &userns.mappings.uids), ("gid_map", &userns.mappings.gids)] {
        let lines: Vec<String> =
            lines.iter().map(|[id, host_id, count]| format!("{id} {host_id} {count}")).collect();
        // The kernel accepts only a single write.
        fs::write(format!("/proc/{}/{file}", guard.pid), lines.join("\n"))?;
    }
    Ok(netns)
}

/// Input and output of [`child_main`].
struct ChildArgs {
    owner: u32,
    /// The new network namespace.
    netns_fd: Result<RawFd, Errno>,
}

/// The exited child that created the user namespace. Its ID maps remain accessible under `/proc`
/// until it is reaped.
struct ChildGuard {
    pid: Pid,
    /// Original dumpable flag of this process.
    dumpable: bool,
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // Only fails if the child has already been reaped.
        let _ = waitpid(self.pid, Some(WaitPidFlag::__WALL));
        let _ = nix::sys::prctl::set_dumpable(self.dumpable);
    }
}

/// Creates the namespaces as their owner. The kernel charges processes, inotify instances and
/// namespaces to the owner, so their per-user limits apply per container, even if containers share
/// IDs.
extern "C" fn child_main(args: *mut c_void) -> c_int {
    // SAFETY: the caller passes a valid `ChildArgs` and does not access it until this process
    // exits. All other arguments are integers or a static string.
    unsafe {
        let args = &mut *args.cast::<ChildArgs>();
        let owner = args.owner;
        let succeeded = libc::prctl(libc::PR_SET_SECUREBITS, KEEP_CAPABILITIES) == 0
            && libc::syscall(libc::SYS_setresgid, owner, owner, owner) == 0
            && libc::syscall(libc::SYS_setresuid, owner, owner, owner) == 0
            && libc::unshare(libc::CLONE_NEWUSER | libc::CLONE_NEWNET) == 0;

        args.netns_fd = if succeeded {
            let flags = libc::O_RDONLY | libc::O_CLOEXEC;
            Errno::result(libc::open(c"/proc/self/ns/net".as_ptr(), flags))
        } else {
            Err(Errno::last())
        };
        libc::_exit(0)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;
    use std::time::Duration;

    use nix::sys::signal::{Signal, kill, killpg};
    use nix::unistd::{ForkResult, fork, setsid};

    use super::*;

    /// Creates namespaces until killed, writing one byte to `progress` for each.
    fn create_forever(mut progress: UnixStream) -> ! {
        let _ = setsid();
        let owner = 0x7000_0000;
        let lines = vec![[0, owner, 1 << 16]];
        let userns = NewUserns { owner, mappings: IdMappings { uids: lines.clone(), gids: lines } };
        while create(&userns).is_ok() && progress.write_all(b".").is_ok() {}
        // SAFETY: `_exit` takes an integer and runs no destructors or exit handlers of the forked
        // test.
        unsafe { libc::_exit(1) }
    }

    #[test]
    #[ignore = "needs root"]
    fn killed_daemon_leaks_no_file_descriptors() {
        for round in 1..=20 {
            let (mut parent_socket, child_socket) = UnixStream::pair().unwrap();
            parent_socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            // SAFETY: the child only takes the allocator lock, which the C library resets after
            // `fork`.
            let daemon = match unsafe { fork() }.unwrap() {
                ForkResult::Child => create_forever(child_socket),
                ForkResult::Parent { child } => child,
            };
            drop(child_socket);
            let read_result = parent_socket.read_exact(&mut vec![0; round]);
            kill(daemon, Signal::SIGKILL).unwrap();
            let closed = parent_socket.read_to_end(&mut Vec::new());
            let _ = killpg(daemon, Signal::SIGKILL);
            waitpid(daemon, None).unwrap();
            read_result.expect("this test requires root and user namespaces");
            closed.expect("socket should be closed when the daemon is killed");
        }
    }
}
