//! Default seccomp allowlist, following Docker's profile. Unlisted system calls fail with `EPERM`.
//! The shim compiles and loads the filter (`shim::seccomp`).
//!
//! In Docker:
//! <https://github.com/moby/moby/blob/v28.5.2/vendor/github.com/moby/profiles/seccomp/default_linux.go>.

/// Condition on a system call argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The argument with index `arg` equals `value`.
    Equal { arg: u32, value: u64 },
    /// The bits of that argument that are set in `mask` equal `value`.
    Masked { arg: u32, mask: u64, value: u64 },
}

/// System calls that are always allowed. The last two lines are specific to x86 and to 32-bit Arm.
pub const ALWAYS_ALLOWED: &str = "
accept accept4 access adjtimex alarm bind brk cachestat capget capset chdir chmod chown chown32
clock_adjtime clock_adjtime64 clock_getres clock_getres_time64 clock_gettime clock_gettime64
clock_nanosleep clock_nanosleep_time64 close close_range connect copy_file_range creat dup dup2
dup3 epoll_create epoll_create1 epoll_ctl epoll_ctl_old epoll_pwait epoll_pwait2 epoll_wait
epoll_wait_old eventfd eventfd2 execve execveat exit exit_group faccessat faccessat2 fadvise64
fadvise64_64 fallocate fanotify_mark fchdir fchmod fchmodat fchmodat2 fchown fchown32 fchownat
fcntl fcntl64 fdatasync fgetxattr flistxattr flock fork fremovexattr fsetxattr fstat fstat64
fstatat64 fstatfs fstatfs64 fsync ftruncate ftruncate64 futex futex_requeue futex_time64
futex_wait futex_waitv futex_wake futimesat getcpu getcwd getdents getdents64 getegid getegid32
geteuid geteuid32 getgid getgid32 getgroups getgroups32 getitimer getpeername getpgid getpgrp
getpid getppid getpriority getrandom getresgid getresgid32 getresuid getresuid32 getrlimit
get_robust_list getrusage getsid getsockname getsockopt get_thread_area gettid gettimeofday
getuid getuid32 getxattr getxattrat inotify_add_watch inotify_init inotify_init1 inotify_rm_watch
io_cancel ioctl io_destroy io_getevents io_pgetevents io_pgetevents_time64 ioprio_get ioprio_set
io_setup io_submit ipc kill landlock_add_rule landlock_create_ruleset landlock_restrict_self
lchown lchown32 lgetxattr link linkat listen listmount listxattr listxattrat llistxattr _llseek
lremovexattr lseek lsetxattr lstat lstat64 madvise map_shadow_stack membarrier memfd_create
memfd_secret mincore mkdir mkdirat mknod mknodat mlock mlock2 mlockall mmap mmap2 mprotect
mq_getsetattr mq_notify mq_open mq_timedreceive mq_timedreceive_time64 mq_timedsend
mq_timedsend_time64 mq_unlink mremap mseal msgctl msgget msgrcv msgsnd msync munlock munlockall
munmap name_to_handle_at nanosleep newfstatat _newselect open openat openat2 pause pidfd_open
pidfd_send_signal pipe pipe2 pkey_alloc pkey_free pkey_mprotect poll ppoll ppoll_time64 prctl
pread64 preadv preadv2 prlimit64 process_mrelease pselect6 pselect6_time64 pwrite64 pwritev
pwritev2 read readahead readlink readlinkat readv recv recvfrom recvmmsg recvmmsg_time64 recvmsg
remap_file_pages removexattr removexattrat rename renameat renameat2 restart_syscall rmdir rseq
rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend
rt_sigtimedwait rt_sigtimedwait_time64 rt_tgsigqueueinfo sched_getaffinity sched_getattr
sched_getparam sched_get_priority_max sched_get_priority_min sched_getscheduler
sched_rr_get_interval sched_rr_get_interval_time64 sched_setaffinity sched_setattr
sched_setparam sched_setscheduler sched_yield seccomp select semctl semget semop semtimedop
semtimedop_time64 send sendfile sendfile64 sendmmsg sendmsg sendto setfsgid setfsgid32 setfsuid
setfsuid32 setgid setgid32 setgroups setgroups32 setitimer setpgid setpriority setregid
setregid32 setresgid setresgid32 setresuid setresuid32 setreuid setreuid32 setrlimit
set_robust_list setsid setsockopt set_thread_area set_tid_address setuid setuid32 setxattr
setxattrat shmat shmctl shmdt shmget shutdown sigaltstack signalfd signalfd4 sigprocmask
sigreturn socketcall socketpair splice stat stat64 statfs statfs64 statmount statx symlink
symlinkat sync sync_file_range syncfs sysinfo tee tgkill time timer_create timer_delete
timer_getoverrun timer_gettime timer_gettime64 timer_settime timer_settime64 timerfd_create
timerfd_gettime timerfd_gettime64 timerfd_settime timerfd_settime64 times tkill truncate
truncate64 ugetrlimit umask uname unlink unlinkat uretprobe utime utimensat utimensat_time64
utimes vfork vmsplice wait4 waitid waitpid write writev process_vm_readv process_vm_writev ptrace
arch_prctl modify_ldt
arm_fadvise64_64 arm_sync_file_range breakpoint cacheflush set_tls sync_file_range2
";

/// System calls that require a capability.
pub const BY_CAPABILITY: &[(&str, &str)] = &[
    ("CAP_DAC_READ_SEARCH", "open_by_handle_at"),
    (
        "CAP_SYS_ADMIN",
        "bpf clone clone3 fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie mount \
         mount_setattr move_mount open_tree perf_event_open quotactl quotactl_fd setdomainname \
         sethostname setns syslog umount umount2 unshare",
    ),
    ("CAP_SYS_BOOT", "reboot"),
    ("CAP_SYS_CHROOT", "chroot"),
    ("CAP_SYS_MODULE", "delete_module finit_module init_module"),
    ("CAP_SYS_PACCT", "acct"),
    ("CAP_SYS_PTRACE", "kcmp pidfd_getfd process_madvise"),
    ("CAP_SYS_RAWIO", "iopl ioperm"),
    ("CAP_SYS_TIME", "clock_settime clock_settime64 settimeofday stime"),
    ("CAP_SYS_TTY_CONFIG", "vhangup"),
    ("CAP_SYS_NICE", "get_mempolicy mbind set_mempolicy set_mempolicy_home_node"),
    ("CAP_SYSLOG", "syslog"),
    ("CAP_BPF", "bpf"),
    ("CAP_PERFMON", "perf_event_open"),
];

/// Namespace flags of `clone(2)`: NEWNS, NEWCGROUP, NEWUTS, NEWIPC, NEWUSER, NEWPID, NEWNET.
const CLONE_NAMESPACES: u64 = 0x7E02_0000;

/// Allowed arguments of `personality(2)`: `PER_LINUX`, `PER_LINUX32`, each of them with `UNAME26`,
/// and the value that only queries the current setting.
const PERSONALITIES: &[u64] = &[0x0, 0x0008, 0x0002_0000, 0x0002_0008, 0xffff_ffff];

/// Allowed socket address families as (mask, value) pairs. Excludes 38 (`AF_ALG`, the kernel crypto
/// API), which has had privilege escalation vulnerabilities, and 40 (`AF_VSOCK`), which reaches the
/// hypervisor regardless of network namespace. The kernel reads only the low 32 bits of the
/// argument, so masks must not include more.
const ALLOWED_FAMILIES: &[(u64, u64)] = &[
    (0xffff_ffe0, 0),  // 0 to 31
    (0xffff_fffc, 32), // 32 to 35
    (0xffff_fffe, 36), // 36 and 37
    (0xffff_ffff, 39),
    (0xffff_ffff, 41),
    (0xffff_fffe, 42), // 42 and 43
    (0xffff_fffc, 44), // 44 to 47
];

/// Returns whether the default profile allows sockets of this address family.
pub fn is_family_allowed(family: u64) -> bool {
    ALLOWED_FAMILIES.iter().any(|(mask, value)| family & mask == *value)
}

/// Allow rule: a system call name and an optional condition.
pub type AllowRule = (&'static str, Option<Condition>);

/// Returns the allow rules for a container with these capabilities, and whether `clone3` must
/// return `ENOSYS`. Filters cannot inspect the `clone3` flags, which are passed by pointer;
/// `ENOSYS` causes C libraries to fall back to `clone`.
pub fn allow_rules(capabilities: &[String]) -> (Vec<AllowRule>, bool) {
    let has_capability = |name: &str| capabilities.iter().any(|capability| capability == name);

    let mut rules: Vec<AllowRule> =
        ALWAYS_ALLOWED.split_whitespace().map(|name| (name, None)).collect();
    for (capability, names) in BY_CAPABILITY {
        if has_capability(capability) {
            rules.extend(names.split_whitespace().map(|name| (name, None)));
        }
    }

    for &persona in PERSONALITIES {
        rules.push(("personality", Some(Condition::Equal { arg: 0, value: persona })));
    }
    for &(mask, value) in ALLOWED_FAMILIES {
        rules.push(("socket", Some(Condition::Masked { arg: 0, mask, value })));
    }

    let has_sys_admin = has_capability("CAP_SYS_ADMIN");
    if !has_sys_admin {
        // Allow `clone` only without the flags that create namespaces.
        rules.push(("clone", Some(Condition::Masked { arg: 0, mask: CLONE_NAMESPACES, value: 0 })));
    }

    let clone3_returns_enosys = !has_sys_admin;
    (rules, clone3_returns_enosys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_only_alg_and_vsock_families() {
        let denied: Vec<u64> = (0..48).filter(|family| !is_family_allowed(*family)).collect();
        assert_eq!(denied, [38, 40]);
        assert!(!is_family_allowed(1 << 32 | 40), "upper 32 bits should be ignored");
    }

    #[test]
    fn mount_requires_sys_admin() {
        let has = |caps: &[&str], call: &str| {
            let caps: Vec<String> = caps.iter().map(|c| (*c).to_owned()).collect();
            allow_rules(&caps).0.iter().any(|(name, _)| *name == call)
        };
        assert!(!has(&[], "mount"));
        assert!(!has(&[], "unshare"));
        assert!(!has(&[], "keyctl"));
        assert!(has(&["CAP_SYS_ADMIN"], "mount"));
        assert!(has(&[], "execve"));
    }
}
