//! Seccomp allow-list for file operations, threads and, optionally, TCP and UDP clients and child processes.

use libseccomp::error::SeccompError;
use libseccomp::{ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall};

const FILES: &str = "\
    access chdir chmod chown close copy_file_range dup dup2 dup3 faccessat faccessat2 fadvise64 \
    fallocate fchdir fchmod fchmodat fchmodat2 fchown fchownat fcntl fdatasync fgetxattr \
    flistxattr flock fremovexattr fsetxattr fstat fstatfs fsync ftruncate getcwd getdents64 \
    getxattr lchown lgetxattr link linkat listxattr llistxattr lremovexattr lseek lsetxattr \
    lstat mkdir mkdirat mknod mknodat newfstatat open openat openat2 pread64 preadv pwrite64 \
    pwritev read readahead readlink readlinkat readv removexattr rename renameat renameat2 rmdir \
    setxattr stat statfs statx symlink symlinkat sync_file_range syncfs truncate umask unlink \
    unlinkat utimensat write writev";
const RUNTIME: &str = "\
    brk clock_getres clock_gettime clock_nanosleep epoll_create1 epoll_ctl epoll_pwait \
    epoll_pwait2 epoll_wait eventfd2 exit exit_group futex getegid geteuid getgid getpid \
    getrandom getrusage gettid gettimeofday getuid madvise mmap mprotect mremap munmap nanosleep \
    pipe2 poll ppoll recvfrom recvmsg restart_syscall rseq rt_sigaction rt_sigprocmask \
    rt_sigreturn sched_getaffinity sched_yield sendmsg sendto set_robust_list shutdown \
    sigaltstack socketpair sysinfo uname";
/// Without `listen`, a process can accept connections only on a socket that was passed to it.
const NETWORK: &str = "accept4 bind connect getpeername getsockname getsockopt sendmmsg setsockopt";
/// Safe only for an unprivileged user in a separate PID namespace.
const PROGRAMS: &str = "\
    alarm arch_prctl close_range execve fork getgroups getitimer getpgid getpgrp getppid \
    getresgid getresuid getrlimit kill mlock munlock pipe prctl pselect6 rt_sigsuspend select \
    set_tid_address setgid setitimer setresgid setresuid setuid tgkill time utime utimes vfork \
    wait4 waitid";

/// Installs the filter. Other system calls fail with `ENOSYS`, which makes libraries use their fallbacks.
pub fn restrict(allow_network: bool, allow_programs: bool) -> Result<(), SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Errno(libc::ENOSYS))?;
    let optional = |is_allowed, names| if is_allowed { names } else { "" };
    let groups =
        [FILES, RUNTIME, optional(allow_network, NETWORK), optional(allow_programs, PROGRAMS)];
    for name in groups.into_iter().flat_map(str::split_whitespace) {
        // An older libseccomp does not know the newest calls.
        if let Ok(syscall) = ScmpSyscall::from_name(name) {
            filter.add_rule(ScmpAction::Allow, syscall)?;
        }
    }
    for (name, condition) in conditional_rules(allow_network, allow_programs) {
        let syscall = ScmpSyscall::from_name(name)?;
        filter.add_rule_conditional(ScmpAction::Allow, syscall, &[condition])?;
    }
    filter.load()
}

fn conditional_rules(
    allow_network: bool,
    allow_programs: bool,
) -> Vec<(&'static str, ScmpArgCompare)> {
    let equal = |index, value: u64| ScmpArgCompare::new(index, ScmpCompareOp::Equal, value);
    let thread = libc::CLONE_THREAD as u64;
    let namespaces = (libc::CLONE_NEWNS
        | libc::CLONE_NEWNET
        | libc::CLONE_NEWIPC
        | libc::CLONE_NEWUTS
        | libc::CLONE_NEWPID
        | libc::CLONE_NEWUSER
        | libc::CLONE_NEWCGROUP) as u64;
    let clone = |mask, value| ScmpArgCompare::new(0, ScmpCompareOp::MaskedEqual(mask), value);
    let mut rules = match allow_programs {
        true => vec![("clone", clone(namespaces, 0))],
        false => vec![
            ("clone", clone(thread | namespaces, thread)),
            ("tgkill", equal(0, std::process::id().into())),
            // Signal 0 only tests whether the owner of a repository lock exists.
            ("kill", equal(1, 0)),
            ("prctl", equal(0, libc::PR_SET_NAME as u64)),
        ],
    };
    rules.push(("prlimit64", equal(0, 0)));
    let requests = [libc::FICLONE, libc::FIONBIO, libc::FIONREAD];
    rules.extend(requests.map(|request| ("ioctl", equal(1, request))));
    rules.extend(allow_network.then(socket_rules).into_iter().flatten());
    rules
}

fn socket_rules() -> [(&'static str, ScmpArgCompare); 2] {
    [libc::AF_INET, libc::AF_INET6]
        .map(|family| ("socket", ScmpArgCompare::new(0, ScmpCompareOp::Equal, family as u64)))
}
