//! Emulates socket creation for 32-bit binaries using seccomp_unotify(2).
//!
//! `socketcall` passes the address family by pointer, which a seccomp filter cannot inspect, so the
//! filter notifies the shim. The shim denies the same families as the filter and creates allowed
//! sockets itself, in the caller's network namespace and with the caller's capabilities. The
//! original call is never resumed, because another thread could change the address family after the
//! check.
//!
//! Sockets are created one at a time in a child of the shim. If a container exceeds a rate limit,
//! the child joins the container's cgroup so that the work is charged against the container's
//! resource limits.
//!
//! In this module, the *caller* is the container's process that made the call, a *listener* is the
//! descriptor on which the calls of one filter arrive, and the *handler* is the child of the shim.
//! A handler that succeeds completes the call itself. One that fails exits with an errno, which the
//! shim returns to the caller.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::CloneFlags;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use nix::unistd::{ForkResult, Pid};

use super::Container;
use crate::cgroup;
use crate::exit::ExitStatus;
use crate::profile::seccomp::is_family_allowed;
use crate::runtime::capabilities;
use crate::runtime::pipe::receive_descriptors;
use crate::runtime::status::exit;

/// Maximum number of active listeners. The container and each exec process have one.
const MAX_LISTENERS: usize = 1024;

/// Target of the `/proc/self/fd` link for a seccomp listener.
const LISTENER_LINK: &str = "anon_inode:seccomp notify";

/// Number of calls per second that are handled in the shim's cgroup, without being charged to the
/// container. Joining the container's cgroup takes tens of milliseconds, so only the calls above
/// this rate incur that delay.
const MAX_UNCHARGED_CALLS: u32 = 50;

/// Handler for a container's seccomp user notifications.
pub struct SeccompNotifier {
    /// Socket to which processes send their listener descriptor after loading a filter.
    pub registration_sender: OwnedFd,
    registration_receiver: OwnedFd,
    listeners: Vec<Listener>,
    pending_call: Option<PendingCall>,
    rate_limiter: RateLimiter,
}

/// Fixed-window limiter for calls per second.
struct RateLimiter {
    window_start: Instant,
    calls: u32,
}

impl RateLimiter {
    /// Records a call and returns whether it is within the limit.
    fn try_acquire(&mut self, now: Instant) -> bool {
        if now.duration_since(self.window_start) >= Duration::from_secs(1) {
            *self = Self { window_start: now, calls: 0 };
        }
        self.calls += 1;
        self.calls <= MAX_UNCHARGED_CALLS
    }
}

/// Intercepted call that is being handled by a child process.
struct PendingCall {
    handler_pid: Pid,
    listener: OwnedFd,
    call_id: u64,
}

struct Listener {
    fd: OwnedFd,
    /// Whether the filter is no longer used by any process.
    closed: bool,
}

impl SeccompNotifier {
    pub fn new() -> nix::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let (registration_sender, registration_receiver) =
            socketpair(AddressFamily::Unix, SockType::Datagram, None, flags)?;
        let rate_limiter = RateLimiter { window_start: Instant::now(), calls: 0 };
        Ok(Self {
            registration_sender,
            registration_receiver,
            listeners: Vec::new(),
            pending_call: None,
            rate_limiter,
        })
    }

    /// Returns the descriptors to poll: the registration socket, followed by the listeners.
    /// Listeners are omitted while a call is pending.
    pub fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let listeners = if self.pending_call.is_none() { self.listeners.as_slice() } else { &[] };
        let listeners = listeners.iter().map(|listener| listener.fd.as_fd());
        std::iter::once(self.registration_receiver.as_fd()).chain(listeners)
    }

    /// Handles an event on the descriptor at `index` in [`Self::sources`].
    pub fn handle_event(&mut self, index: usize, events: PollFlags, container: &Container) {
        // Index 0 is the registration socket, and the listeners start at index 1.
        let Some(listener) = index.checked_sub(1).and_then(|index| self.listeners.get_mut(index))
        else {
            return self.accept_listeners();
        };

        // The listener is polled again after the pending call completes.
        if self.pending_call.is_some() {
            return;
        }
        // Without a notification, the event is a hangup: the filter's last process has exited.
        if !events.contains(PollFlags::POLLIN) {
            listener.closed = true;
            return;
        }

        match receive(&listener.fd) {
            Ok(Some(call)) => {
                let is_within_limit = self.rate_limiter.try_acquire(Instant::now());
                let charge_to = if is_within_limit { None } else { Some(container) };
                match spawn_handler(&listener.fd, &call, charge_to) {
                    Ok(pending_call) => self.pending_call = Some(pending_call),
                    Err(error) => fail_call(&listener.fd, call.id, error),
                }
            }
            Ok(None) => {}
            Err(_) => listener.closed = true,
        }
    }

    /// Handles the exit of a child. If the child failed, returns the error to the intercepted
    /// caller.
    pub fn handle_child_exit(&mut self, process: Pid, status: &ExitStatus) {
        let Some(call) = self.pending_call.take_if(|call| call.handler_pid == process) else {
            return;
        };

        let error = match status {
            // The handler was killed, for example by the OOM killer in the container's cgroup.
            ExitStatus { signal: Some(_), .. } => Errno::ENOMEM,
            ExitStatus { code: 0, .. } => return,
            ExitStatus { code, .. } => Errno::from_raw(*code),
        };
        fail_call(&call.listener, call.call_id, error);
    }

    /// Removes closed listeners. Must not be called between [`Self::sources`] and
    /// [`Self::handle_event`], which rely on stable indices.
    pub fn cleanup(&mut self) {
        self.listeners.retain(|listener| !listener.closed);
        self.listeners.truncate(MAX_LISTENERS);
    }

    fn accept_listeners(&mut self) {
        let received =
            receive_descriptors(&self.registration_receiver).into_iter().filter(is_listener);
        self.listeners.extend(received.map(|fd| Listener { fd, closed: false }));
    }
}

/// Returns whether `fd` is a seccomp listener. A container process that obtains the socket can send
/// arbitrary descriptors, and querying such a descriptor directly could block indefinitely.
fn is_listener(fd: &OwnedFd) -> bool {
    let target = fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd()));
    target.is_ok_and(|target| target.as_os_str() == LISTENER_LINK)
}

/// Arguments of an intercepted `socket` call.
struct SocketArgs {
    family: libc::c_int,
    kind: libc::c_int,
    protocol: libc::c_int,
}

/// Receives the next notification without blocking.
fn receive(listener: &OwnedFd) -> nix::Result<Option<libc::seccomp_notif>> {
    // Poll first: the ioctl blocks, and a duplicate of this descriptor may have consumed the
    // notification.
    let mut polled = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
    let _ = poll(&mut polled, PollTimeout::ZERO);
    if !polled[0].revents().is_some_and(|events| events.contains(PollFlags::POLLIN)) {
        return Ok(None);
    }

    // SAFETY: the struct contains only integers, so all-zero is valid. The kernel requires it to be
    // zeroed.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: this ioctl writes a `seccomp_notif`.
    let received =
        unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) };
    match Errno::result(received) {
        Ok(_) => Ok(Some(call)),
        // The caller has exited.
        Err(Errno::ENOENT | Errno::EINTR) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Handles the call in a child process, which joins the cgroup of `charge_to` if it is set.
fn spawn_handler(
    listener: &OwnedFd,
    call: &libc::seccomp_notif,
    charge_to: Option<&Container>,
) -> nix::Result<PendingCall> {
    let copy = listener.try_clone().map_err(|e| errno(&e))?;
    // SAFETY: this process is single-threaded, so the child can safely allocate.
    match unsafe { nix::unistd::fork() }? {
        ForkResult::Child => match handle_call(listener, call, charge_to) {
            Ok(()) => exit(0),
            // Every errno fits in an exit code. The code must not be 0, which means success.
            Err(error) => exit((error as i32).max(1)),
        },
        ForkResult::Parent { child } => {
            Ok(PendingCall { handler_pid: child, listener: copy, call_id: call.id })
        }
    }
}

/// Creates the requested socket and completes the call. Runs in the child process.
fn handle_call(
    listener: &OwnedFd,
    call: &libc::seccomp_notif,
    charge_to: Option<&Container>,
) -> nix::Result<()> {
    if let Some(container) = charge_to {
        cgroup::join(&container.cgroup, container.init_pid.as_raw()).map_err(|e| errno(&e))?;
    }

    // Read in the child because the memory may be backed by a file on an unresponsive server.
    let request = read_request(listener, call)?;
    let socket = open_socket(call, &request)?;
    inject_socket(listener, call, &request, &socket)
}

fn errno(error: &io::Error) -> Errno {
    Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO))
}

/// Reads the arguments from the caller's memory. Fails if the address family is not allowed.
fn read_request(listener: &OwnedFd, call: &libc::seccomp_notif) -> nix::Result<SocketArgs> {
    // The second argument of `socketcall` is a 32-bit pointer to the three arguments of `socket`.
    let address = call.data.args[1] & u64::from(u32::MAX);
    let mut words = [[0; size_of::<libc::c_int>()]; 3];
    let memory = File::open(format!("/proc/{}/mem", call.pid)).map_err(|_| Errno::EFAULT)?;
    memory.read_exact_at(words.as_flattened_mut(), address).map_err(|_| Errno::EFAULT)?;

    // Check that the PID was not reused before its memory was opened.
    // SAFETY: this ioctl reads a single `u64`.
    let valid = unsafe {
        libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_ID_VALID, &raw const call.id)
    };
    Errno::result(valid)?;

    let [family, kind, protocol] = words.map(libc::c_int::from_ne_bytes);
    if !u32::try_from(family).is_ok_and(|family| is_family_allowed(family.into())) {
        return Err(Errno::EPERM);
    }
    Ok(SocketArgs { family, kind, protocol })
}

/// Creates the socket in the caller's namespaces and with its capabilities. Irreversibly modifies
/// this process.
fn open_socket(call: &libc::seccomp_notif, request: &SocketArgs) -> nix::Result<OwnedFd> {
    let status = fs::read_to_string(format!("/proc/{}/status", call.pid));
    let status = status.map_err(|_| Errno::ESRCH)?;
    // procfs reports the effective capabilities as a hexadecimal mask.
    let caps = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let caps = caps.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).unwrap_or(0);

    // Open the namespaces by path because the ID may be a thread ID, which pidfd_open(2) rejects.
    let network = File::open(format!("/proc/{}/ns/net", call.pid)).map_err(|_| Errno::ESRCH)?;
    let userns = File::open(format!("/proc/{}/ns/user", call.pid)).map_err(|_| Errno::ESRCH)?;

    nix::sched::setns(network, CloneFlags::CLONE_NEWNET)?;

    // Joining the current user namespace is an error.
    let caller_userns = userns.metadata().map_err(|e| errno(&e))?;
    let current_userns = fs::metadata("/proc/self/ns/user").map_err(|e| errno(&e))?;
    if caller_userns.ino() != current_userns.ino() {
        nix::sched::setns(userns, CloneFlags::CLONE_NEWUSER)?;
    }

    capabilities::set(caps).map_err(|_| Errno::EPERM)?;
    // SAFETY: the call takes only integers, and the result is checked before use.
    let socket = unsafe { libc::socket(request.family, request.kind, request.protocol) };
    // SAFETY: the descriptor is newly created and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(Errno::result(socket)?) })
}

/// Completes the call by installing the socket in the caller's descriptor table.
fn inject_socket(
    listener: &impl AsFd,
    call: &libc::seccomp_notif,
    request: &SocketArgs,
    socket: &OwnedFd,
) -> nix::Result<()> {
    let response = libc::seccomp_notif_addfd {
        id: call.id,
        flags: libc::SECCOMP_ADDFD_FLAG_SEND as u32,
        srcfd: socket.as_raw_fd().unsigned_abs(),
        newfd: 0,
        newfd_flags: (request.kind & libc::SOCK_CLOEXEC).unsigned_abs(),
    };
    let listener = listener.as_fd().as_raw_fd();
    // SAFETY: this ioctl reads a `seccomp_notif_addfd`.
    let ret =
        unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_ADDFD, &raw const response) };
    Errno::result(ret).map(drop)
}

fn fail_call(listener: &OwnedFd, call_id: u64, error: Errno) {
    let mut response =
        libc::seccomp_notif_resp { id: call_id, val: 0, error: -(error as i32), flags: 0 };
    // Errors are ignored because the caller may have exited.
    // SAFETY: this ioctl reads a `seccomp_notif_resp`.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::runtime::pipe::{pipe, send_descriptors};
    use crate::runtime::process::Confinement;

    /// Builds a filter that intercepts `getppid` and allows all other calls.
    fn confinement(notifier: &OwnedFd) -> Confinement {
        let instructions = [
            (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, libc::SYS_getppid as u32),
            (libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_USER_NOTIF),
            (libc::BPF_RET | libc::BPF_K, 0, libc::SECCOMP_RET_ALLOW),
        ];
        let bytes = |(code, if_false, value): (u32, u8, u32)| {
            [&(code as u16).to_ne_bytes()[..], &[0, if_false], &value.to_ne_bytes()].concat()
        };
        Confinement {
            capabilities: Vec::new(),
            filter: instructions.into_iter().flat_map(bytes).collect(),
            no_new_privileges: true,
            notifier_socket: Some(notifier.as_raw_fd()),
        }
    }

    fn wait_for_input(fd: &OwnedFd) {
        let polled = poll(&mut [PollFd::new(fd.as_fd(), PollFlags::POLLIN)], 10_000_u16);
        assert_eq!(polled, Ok(1));
    }

    #[test]
    fn receive_does_not_block_on_consumed_notification() {
        let mut notifier = SeccompNotifier::new().unwrap();
        let confinement = confinement(&notifier.registration_sender);
        let caller = thread::spawn(move || {
            nix::sys::prctl::set_no_new_privs().unwrap();
            assert!(confinement.apply(|| Ok(())).is_ok());
            // SAFETY: `getppid` takes no arguments.
            unsafe { libc::syscall(libc::SYS_getppid) }
        });
        wait_for_input(&notifier.registration_receiver);
        notifier.accept_listeners();
        let filter = &notifier.listeners[0].fd;
        wait_for_input(filter);
        let call = receive(filter).unwrap().unwrap();
        assert!(receive(filter).unwrap().is_none());
        fail_call(filter, call.id, Errno::EPERM);
        assert_eq!(caller.join().unwrap(), -1);
    }

    #[test]
    fn ignores_non_listener_descriptors() {
        let mut notifier = SeccompNotifier::new().unwrap();
        let (read, write) = pipe().unwrap();
        nix::unistd::write(&write, b"x").unwrap();
        let socket = notifier.registration_sender.as_raw_fd();
        send_descriptors(socket, b"?", &[read.as_raw_fd()]).unwrap();
        notifier.accept_listeners();
        assert!(notifier.listeners.is_empty());
    }

    #[test]
    fn rate_limit_resets_every_second() {
        let window_start = Instant::now();
        let mut rate = RateLimiter { window_start, calls: 0 };
        let mut allowed_at = |millis| {
            let now = window_start + Duration::from_millis(millis);
            (0..100).filter(|_| rate.try_acquire(now)).count()
        };
        assert_eq!([allowed_at(0), allowed_at(999), allowed_at(1000)], [50, 0, 50]);
    }
}
