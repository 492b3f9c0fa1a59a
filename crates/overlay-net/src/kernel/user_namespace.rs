//! User namespaces that own containers' network namespaces, so that a container's root may change its network and nothing else.
//! The kernel records the owner when a network namespace is made, so the user namespace can be found by the network namespace.
//!
//! Each container has a range of the host's user ids of its own.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Range;
use std::os::fd::{FromRawFd, RawFd};

use libc::{c_int, c_ulong, c_void};
use nix::errno::Errno;
use nix::sys::signal::SigSet;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// Number of ids of one container, which is as many as images expect.
const IDS_PER_CONTAINER: u32 = 1 << 16;
/// The host's ids that containers have: within the range that systemd reserves for containers, and above those that `useradd`
/// writes to `/etc/subuid`.
const POOL: Range<u32> = 0x4000_0000..0x7000_0000;
/// Size of the stack of [`own`], which only makes system calls.
const STACK_SIZE: usize = 16 << 10;
/// Keeps capabilities when the user id changes.
const KEEP_CAPABILITIES: c_ulong = libc::SECBIT_NO_SETUID_FIXUP as c_ulong;

/// The first id of a free range. The search begins at a place that depends on the container's `id`, so that a range which was
/// just freed is not used next.
pub(crate) fn find_free_range(in_use: &BTreeSet<u32>, id: &str) -> Option<u32> {
    let ranges = (POOL.end - POOL.start) / IDS_PER_CONTAINER;
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    let start = u32::try_from(hasher.finish() % u64::from(ranges)).unwrap_or_default();
    let candidates =
        (start..ranges).chain(0..start).map(|range| POOL.start + range * IDS_PER_CONTAINER);
    candidates.into_iter().find(|first| !in_use.contains(first))
}

/// Makes a network namespace in a new user namespace that has the ids from `first` on. Only for threads that end soon, as it
/// blocks their signals.
///
/// Only a process with one thread can make a user namespace. That process waits for nothing and has no copies of this one's
/// files, so a daemon that is killed here leaves nobody who holds its locks and ports.
pub(crate) fn create(first: u32) -> io::Result<File> {
    // The new process shares this one's memory, and must not run its signal handlers.
    SigSet::all().thread_block()?;
    let mut stack = vec![0_u128; STACK_SIZE / size_of::<u128>()];
    let mut args = ChildArgs { first, network: Err(Errno::ESRCH) };
    let (top, argument) = (stack.as_mut_ptr_range().end, std::ptr::from_mut(&mut args));
    // When the new process changes its user, the kernel marks the shared memory as not dumpable.
    let dumpable = nix::sys::prctl::get_dumpable()?;
    let flags = libc::CLONE_VM | libc::CLONE_FILES | libc::CLONE_VFORK;
    // SAFETY: the call returns when the process has ended, and with it all use of the stack, of the argument and of this
    // thread's local data.
    let pid = unsafe { libc::clone(child_main, top.cast(), flags, argument.cast()) };
    let guard = ChildGuard { pid: Pid::from_raw(Errno::result(pid)?), dumpable };
    // SAFETY: the process has opened the descriptor among this one's, and nothing else knows of it.
    let network = unsafe { File::from_raw_fd(args.network?) };
    for map in ["uid_map", "gid_map"] {
        fs::write(
            format!("/proc/{}/{map}", guard.pid),
            format!("0 {first} {IDS_PER_CONTAINER}\n"),
        )?;
    }
    Ok(network)
}

/// What [`own`] is told, and what it answers.
struct ChildArgs {
    first: u32,
    /// The new network namespace.
    network: Result<RawFd, Errno>,
}

/// The process that has made a user namespace, and has ended. Until it is reaped, the namespace's maps are in its folder of
/// `/proc`.
struct ChildGuard {
    pid: Pid,
    /// Whether this process was dumpable before.
    dumpable: bool,
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // This fails only when the process is reaped already.
        let _ = waitpid(self.pid, Some(WaitPidFlag::__WALL));
        let _ = nix::sys::prctl::set_dumpable(self.dumpable);
    }
}

/// Makes the namespaces as the user who is the container's root, so that the kernel's limits for each user (inotify instances,
/// namespaces) apply to each container.
extern "C" fn child_main(args: *mut c_void) -> c_int {
    // SAFETY: the caller passes a request that it does not touch until this process has ended; all else are plain numbers and
    // a constant text.
    unsafe {
        let args = &mut *args.cast::<ChildArgs>();
        let first = args.first;
        let succeeded = libc::prctl(libc::PR_SET_SECUREBITS, KEEP_CAPABILITIES) == 0
            && libc::syscall(libc::SYS_setresgid, first, first, first) == 0
            && libc::syscall(libc::SYS_setresuid, first, first, first) == 0
            && libc::unshare(libc::CLONE_NEWUSER | libc::CLONE_NEWNET) == 0;
        args.network = if succeeded {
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

    /// Makes namespaces until it is killed, and tells of each one.
    fn create_forever(mut progress: UnixStream) -> ! {
        let _ = setsid();
        while create(POOL.end - IDS_PER_CONTAINER).is_ok() && progress.write_all(b".").is_ok() {}
        // SAFETY: takes a number, and runs nothing of the forked test.
        unsafe { libc::_exit(1) }
    }

    #[test]
    fn killed_daemon_leaks_no_file_descriptors() {
        for round in 1..=20 {
            let (mut parent_socket, child_socket) = UnixStream::pair().unwrap();
            parent_socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            // SAFETY: the child takes no lock but that of the heap, which the C library frees in it.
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
            if read_result.is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof) {
                println!("skipped: needs root and user namespaces");
                return;
            }
            closed.expect("the daemon's end of the socket is closed with it");
        }
    }

    #[test]
    fn allocates_disjoint_ranges_until_exhausted() {
        let mut in_use = BTreeSet::new();
        let ranges = (POOL.end - POOL.start) / IDS_PER_CONTAINER;
        for number in 0..ranges {
            let first = find_free_range(&in_use, &format!("task{number}")).unwrap();
            assert!(POOL.contains(&first) && POOL.contains(&(first + IDS_PER_CONTAINER - 1)));
            assert!(in_use.insert(first));
        }
        assert_eq!(find_free_range(&in_use, "one too many"), None);
    }

    #[test]
    fn released_range_is_not_immediately_reused() {
        let first = find_free_range(&BTreeSet::new(), "old").unwrap();
        assert_ne!(find_free_range(&BTreeSet::new(), "new"), Some(first));
    }
}
