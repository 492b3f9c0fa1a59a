//! Seccomp allow-list for file operations, threads and, optionally, TCP and UDP clients and child
//! processes.

use libseccomp::error::SeccompError;
use libseccomp::{ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall};

use crate::Confinement;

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
const NETWORK: &str =
    "accept4 bind connect getpeername getsockname getsockopt recvmmsg sendmmsg setsockopt";
/// Safe only for an unprivileged user in a separate PID namespace.
const PROGRAMS: &str = "\
    alarm arch_prctl close_range execve fork getgroups getitimer getpgid getpgrp getppid \
    getresgid getresuid getrlimit kill mlock munlock pipe prctl pselect6 rt_sigsuspend select \
    set_tid_address setgid setitimer setresgid setresuid setuid tgkill time utime utimes vfork \
    wait4 waitid";
/// System calls that start a Go program and wait for it. Safe only in a separate PID namespace.
const ONE_PROGRAM: &str = "arch_prctl execve set_tid_address tgkill wait4";

/// Installs the filter. Other system calls fail with `ENOSYS`, which makes libraries use their
/// fallbacks.
pub fn restrict(confinement: &Confinement) -> Result<(), SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Errno(libc::ENOSYS))?;

    let mut groups = vec![FILES, RUNTIME];
    if confinement.allow_network {
        groups.push(NETWORK);
    }
    if confinement.allow_programs {
        groups.push(PROGRAMS);
    }
    if confinement.program.is_some() {
        groups.push(ONE_PROGRAM);
    }
    for name in groups.into_iter().flat_map(str::split_whitespace) {
        // An older libseccomp does not know the newest calls.
        if let Ok(syscall) = ScmpSyscall::from_name(name) {
            filter.add_rule(ScmpAction::Allow, syscall)?;
        }
    }

    for (name, condition) in conditional_rules(confinement) {
        let syscall = ScmpSyscall::from_name(name)?;
        filter.add_rule_conditional(ScmpAction::Allow, syscall, &[condition])?;
    }

    filter.load()
}

/// Returns the system calls that are allowed only with certain arguments.
fn conditional_rules(confinement: &Confinement) -> Vec<(&'static str, ScmpArgCompare)> {
    let thread = libc::CLONE_THREAD as u64;
    let namespaces = (libc::CLONE_NEWNS
        | libc::CLONE_NEWNET
        | libc::CLONE_NEWIPC
        | libc::CLONE_NEWUTS
        | libc::CLONE_NEWPID
        | libc::CLONE_NEWUSER
        | libc::CLONE_NEWCGROUP) as u64;

    let mut rules = if confinement.allow_programs {
        // Threads and processes, but no new namespaces.
        vec![("clone", masked_arg_equals(0, namespaces, 0))]
    } else if confinement.program.is_some() {
        vec![
            ("clone", masked_arg_equals(0, namespaces, 0)),
            ("kill", arg_equals(1, libc::SIGKILL as u64)),
        ]
    } else {
        vec![
            // Only threads, and signals only to them.
            ("clone", masked_arg_equals(0, thread | namespaces, thread)),
            ("tgkill", arg_equals(0, std::process::id().into())),
            ("prctl", arg_equals(0, libc::PR_SET_NAME as u64)),
        ]
    };

    // PID 0 is the calling process.
    rules.push(("prlimit64", arg_equals(0, 0)));
    for request in [libc::FICLONE, libc::FIONBIO, libc::FIONREAD] {
        #[allow(clippy::unnecessary_cast, reason = "the type is an int with musl")]
        rules.push(("ioctl", arg_equals(1, request as u64)));
    }
    if confinement.allow_network {
        for family in [libc::AF_INET, libc::AF_INET6] {
            rules.push(("socket", arg_equals(0, family as u64)));
        }
    }
    if confinement.allow_network_namespaces {
        rules.push(("setns", arg_equals(1, libc::CLONE_NEWNET as u64)));
    }
    rules
}

fn arg_equals(index: u32, value: u64) -> ScmpArgCompare {
    ScmpArgCompare::new(index, ScmpCompareOp::Equal, value)
}

fn masked_arg_equals(index: u32, mask: u64, value: u64) -> ScmpArgCompare {
    ScmpArgCompare::new(index, ScmpCompareOp::MaskedEqual(mask), value)
}
