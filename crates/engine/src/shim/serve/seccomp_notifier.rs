//! Opens sockets for programs of 32 bits. They may open one by `socketcall`, with the address family behind a pointer, which a
//! system call filter cannot read. So the filter notifies the shim (seccomp_unotify(2)). The shim refuses the families that the
//! filter refuses, and opens sockets of the others itself, in the caller's network namespace and with the caller's
//! capabilities. It does not let the call continue, because another thread of the program could change the address family after
//! the check.
//!
//! A child of the shim opens each socket, one at a time. If a container opens many sockets, the child runs in the container's
//! cgroup, so that no container uses more of the node than its limits allow.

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
use crate::profile::seccomp::is_family_allowed;
use crate::shim::capabilities;
use crate::shim::pipe::receive_descriptors;
use crate::shim::status::exit;
use crate::state::ExitStatus;

/// Most filters at the same time: one for the container, and one for each command run in it.
const MAX_FILTERS: usize = 1024;

/// Where the link of a filter's descriptor in `/proc` leads.
const LISTENER_LINK: &str = "anon_inode:seccomp notify";

/// Calls in a second for which the child stays in the shim's cgroup. Moving it to the container's takes tens of milliseconds,
/// which only programs with more calls than this have to wait.
const MAX_UNCHARGED_CALLS: u32 = 50;

/// Answers the notifications of a container's filters.
pub struct SeccompNotifier {
    /// A process that loads a filter sends the filter's descriptor here.
    pub registration: OwnedFd,
    inbox: OwnedFd,
    filters: Vec<Listener>,
    pending_call: Option<PendingCall>,
    rate: RateLimiter,
}

/// Counts the calls in the present second.
struct RateLimiter {
    window_start: Instant,
    calls: u32,
}

impl RateLimiter {
    /// Counts a call. Returns false if there were too many.
    fn allows(&mut self, now: Instant) -> bool {
        if now.duration_since(self.window_start) >= Duration::from_secs(1) {
            *self = Self { window_start: now, calls: 0 };
        }
        self.calls += 1;
        self.calls <= MAX_UNCHARGED_CALLS
    }
}

/// A call that a child is carrying out.
struct PendingCall {
    process: Pid,
    listener: OwnedFd,
    call: u64,
}

struct Listener {
    fd: OwnedFd,
    /// Whether no process has the filter any more.
    closed: bool,
}

impl SeccompNotifier {
    pub fn new() -> nix::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let (registration, inbox) =
            socketpair(AddressFamily::Unix, SockType::Datagram, None, flags)?;
        let rate = RateLimiter { window_start: Instant::now(), calls: 0 };
        Ok(Self { registration, inbox, filters: Vec::new(), pending_call: None, rate })
    }

    /// Descriptors to poll: the inbox, then the filters. While a call is being carried out, the filters wait.
    pub fn sources(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let filters = self.filters.iter().filter(|_| self.pending_call.is_none());
        let filters = filters.map(|listener| &listener.fd);
        std::iter::once(&self.inbox).chain(filters).map(AsFd::as_fd)
    }

    /// Handles an event of the descriptor with this index in [`Self::sources`].
    pub fn handle_event(&mut self, index: usize, events: PollFlags, container: &Container) {
        match index.checked_sub(1).and_then(|index| self.filters.get_mut(index)) {
            None => self.register(),
            // The filter is polled again when the present call is done.
            Some(_) if self.pending_call.is_some() => {}
            Some(listener) if events.contains(PollFlags::POLLIN) => match receive(&listener.fd) {
                Ok(Some(call)) => {
                    let charged = (!self.rate.allows(Instant::now())).then_some(container);
                    self.pending_call = handle_call(&listener.fd, &call, charged);
                }
                Ok(None) => {}
                Err(_) => listener.closed = true,
            },
            Some(listener) => listener.closed = true,
        }
    }

    /// Handles the end of a child. If it has not carried out its call, the caller gets the error.
    pub fn handle_child_exit(&mut self, process: Pid, status: &ExitStatus) {
        let Some(pending_call) =
            self.pending_call.take_if(|pending_call| pending_call.process == process)
        else {
            return;
        };
        match status {
            ExitStatus { signal: Some(_), .. } => {
                deny(&pending_call.listener, pending_call.call, Errno::ENOMEM);
            }
            ExitStatus { code: 0, .. } => {}
            ExitStatus { code, .. } => {
                deny(&pending_call.listener, pending_call.call, Errno::from_raw(*code));
            }
        }
    }

    /// Drops filters that have ended. Must not be called between [`Self::sources`] and [`Self::answer`], which use their indices.
    pub fn cleanup(&mut self) {
        self.filters.retain(|listener| !listener.closed);
        self.filters.truncate(MAX_FILTERS);
    }

    fn register(&mut self) {
        let received = receive_descriptors(&self.inbox).into_iter().filter(is_listener);
        self.filters.extend(received.map(|fd| Listener { fd, closed: false }));
    }
}

/// Whether this is the descriptor of a filter. A process of the container that gets hold of the socket can send anything. Asking
/// the descriptor itself could take for ever.
fn is_listener(fd: &OwnedFd) -> bool {
    let target = fs::read_link(format!("/proc/self/fd/{}", fd.as_raw_fd()));
    target.is_ok_and(|target| target.as_os_str() == LISTENER_LINK)
}

/// The arguments with which a program opens a socket.
struct SocketArgs {
    family: libc::c_int,
    kind: libc::c_int,
    protocol: libc::c_int,
}

/// The next call that waits for an answer. Returns at once if there is none.
fn receive(listener: &OwnedFd) -> nix::Result<Option<libc::seccomp_notif>> {
    // Receiving waits for a call, and another copy of this descriptor may have got the one that was there.
    let mut polled = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
    let _ = poll(&mut polled, PollTimeout::ZERO);
    if !polled[0].revents().is_some_and(|events| events.contains(PollFlags::POLLIN)) {
        return Ok(None);
    }
    // SAFETY: the type has only numbers, for which zero is valid. The kernel requires them to be zero.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes a call of exactly this type.
    let received =
        unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) };
    match Errno::result(received) {
        Ok(_) => Ok(Some(call)),
        // The program has ended meanwhile.
        Err(Errno::ENOENT | Errno::EINTR) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Has a child carry out the call. The child joins the cgroup of `charged`, if given.
fn handle_call(
    listener: &OwnedFd,
    call: &libc::seccomp_notif,
    charged: Option<&Container>,
) -> Option<PendingCall> {
    let result = spawn_handler(listener, call, charged);
    result.inspect_err(|error| deny(listener, call.id, *error)).ok()
}

fn spawn_handler(
    listener: &OwnedFd,
    call: &libc::seccomp_notif,
    charged: Option<&Container>,
) -> nix::Result<PendingCall> {
    let copy = listener.try_clone().map_err(|e| errno(&e))?;
    // SAFETY: this process has one thread, so the child may use the heap freely.
    match unsafe { nix::unistd::fork() }? {
        ForkResult::Child => {
            let join =
                |container: &Container| cgroup::join(&container.cgroup, container.init.as_raw());
            let result = charged
                .map_or(Ok(()), join)
                .map_err(|e| errno(&e))
                // The memory may be a file on a server that does not answer, so the shim must not read it.
                .and_then(|()| read_request(listener, call))
                .and_then(|request| {
                    inject_socket(listener, call, &request, &open_socket(call, &request)?)
                });
            // The exit code carries the error number, which is small enough.
            exit(result.map_or_else(|error| (error as i32).max(1), |()| 0))
        }
        ForkResult::Parent { child } => {
            Ok(PendingCall { process: child, listener: copy, call: call.id })
        }
    }
}

fn errno(error: &io::Error) -> Errno {
    Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO))
}

/// Reads the arguments from the memory of the caller. An error if the address family is not allowed.
fn read_request(listener: &OwnedFd, call: &libc::seccomp_notif) -> nix::Result<SocketArgs> {
    let mut bytes = [0; 12];
    let memory = File::open(format!("/proc/{}/mem", call.pid));
    memory
        .and_then(|memory| memory.read_exact_at(&mut bytes, call.data.args[1] & 0xffff_ffff))
        .map_err(|_| Errno::EFAULT)?;
    // Another process may have got the id before its memory was opened.
    // SAFETY: the kernel reads one number.
    let valid = unsafe {
        libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_ID_VALID, &raw const call.id)
    };
    Errno::result(valid)?;
    let int_at = |offset: usize| {
        libc::c_int::from_ne_bytes([
            bytes[offset],
            bytes[offset + 1],
            bytes[offset + 2],
            bytes[offset + 3],
        ])
    };
    let request = SocketArgs { family: int_at(0), kind: int_at(4), protocol: int_at(8) };
    let allowed =
        u32::try_from(request.family).is_ok_and(|family| is_family_allowed(family.into()));
    if allowed { Ok(request) } else { Err(Errno::EPERM) }
}

/// Opens the socket as the caller would. Changes this process for good.
fn open_socket(call: &libc::seccomp_notif, request: &SocketArgs) -> nix::Result<OwnedFd> {
    let status = fs::read_to_string(format!("/proc/{}/status", call.pid));
    let status = status.map_err(|_| Errno::ESRCH)?;
    let caps = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let caps = caps.and_then(|text| u64::from_str_radix(text.trim(), 16).ok()).unwrap_or(0);
    // The id may be that of a thread, for which pidfd_open(2) fails, so the namespaces are opened by path.
    let namespace = |kind: &str| File::open(format!("/proc/{}/ns/{kind}", call.pid));
    let network = namespace("net").map_err(|_| Errno::ESRCH)?;
    let users = namespace("user").map_err(|_| Errno::ESRCH)?;
    let inode = |meta: io::Result<fs::Metadata>| meta.map(|meta| meta.ino()).map_err(|e| errno(&e));
    nix::sched::setns(network, CloneFlags::CLONE_NEWNET)?;
    // A process cannot enter the user namespace that it is in.
    if inode(users.metadata())? != inode(fs::metadata("/proc/self/ns/user"))? {
        nix::sched::setns(users, CloneFlags::CLONE_NEWUSER)?;
    }
    capabilities::set(caps).map_err(|()| Errno::EPERM)?;
    // SAFETY: plain numbers. The result is checked before it is owned.
    let socket = unsafe { libc::socket(request.family, request.kind, request.protocol) };
    // SAFETY: the descriptor is new, and nobody else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(Errno::result(socket)?) })
}

/// Ends the call with the socket as its result.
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
    // SAFETY: the kernel reads an answer of exactly this type.
    let ret =
        unsafe { libc::ioctl(listener, libc::SECCOMP_IOCTL_NOTIF_ADDFD, &raw const response) };
    Errno::result(ret).map(drop)
}

fn deny(listener: &OwnedFd, call: u64, error: Errno) {
    let mut response =
        libc::seccomp_notif_resp { id: call, val: 0, error: -(error as i32), flags: 0 };
    // A program that has ended needs no answer.
    // SAFETY: the kernel reads an answer of exactly this type.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::shim::pipe::{pipe, send_descriptors};
    use crate::shim::process::Confinement;

    /// A filter that notifies of `getppid`, and allows all other calls.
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
            notifier: Some(notifier.as_raw_fd()),
        }
    }

    fn wait_for_input(fd: &OwnedFd) {
        let polled = poll(&mut [PollFd::new(fd.as_fd(), PollFlags::POLLIN)], 10_000_u16);
        assert_eq!(polled, Ok(1));
    }

    #[test]
    fn receive_does_not_block_on_consumed_notification() {
        let mut notifier = SeccompNotifier::new().unwrap();
        let confinement = confinement(&notifier.registration);
        let caller = thread::spawn(move || {
            nix::sys::prctl::set_no_new_privs().unwrap();
            assert!(confinement.apply(|| Ok(())).is_ok());
            // SAFETY: takes nothing.
            unsafe { libc::syscall(libc::SYS_getppid) }
        });
        wait_for_input(&notifier.inbox);
        notifier.register();
        let filter = &notifier.filters[0].fd;
        wait_for_input(filter);
        let call = receive(filter).unwrap().unwrap();
        assert!(receive(filter).unwrap().is_none());
        deny(filter, call.id, Errno::EPERM);
        assert_eq!(caller.join().unwrap(), -1);
    }

    #[test]
    fn ignores_non_listener_descriptors() {
        let mut notifier = SeccompNotifier::new().unwrap();
        let (read, write) = pipe().unwrap();
        nix::unistd::write(&write, b"x").unwrap();
        let socket = notifier.registration.as_raw_fd();
        send_descriptors(socket, b"?", &[read.as_raw_fd()]).unwrap();
        notifier.register();
        assert!(notifier.filters.is_empty());
    }

    #[test]
    fn rate_limit_resets_every_second() {
        let window_start = Instant::now();
        let mut rate = RateLimiter { window_start, calls: 0 };
        let mut free = |millis| {
            let now = window_start + Duration::from_millis(millis);
            (0..100).filter(|_| rate.allows(now)).count()
        };
        assert_eq!([free(0), free(999), free(1000)], [50, 0, 50]);
    }
}
