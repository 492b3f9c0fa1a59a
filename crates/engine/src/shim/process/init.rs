//! Minimal init process for `--init`. Runs as PID 1, forwards signals to the command, reaps orphans, and exits with the
//! command's exit code.

use std::os::fd::RawFd;
use std::ptr::with_exposed_provenance_mut;
use std::slice;

use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::unistd::{ForkResult, Pid};
use rustix::process::{WaitOptions, wait};

use crate::shim::capabilities;
use crate::shim::status::{EXIT_NOT_EXECUTABLE, exit, report_failure};
use crate::wire::Failure;

/// Command line that is visible in the container.
const INIT_COMMAND_LINE: &[u8] = b"init";
/// Offset added to the signal number to form the exit code of a killed process, following the shell convention.
const SIGNAL_EXIT_OFFSET: i32 = 128;
/// Index of `arg_start` in `/proc/self/stat`, relative to the state field. The next field is `arg_end`.
const ARG_START_FIELD: usize = 45;

/// Forks after confinement. Returns in the child, which then executes the command. The parent becomes init and never returns.
pub fn fork_command(status_pipe: RawFd) {
    let all = SigSet::all();
    let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None);
    // SAFETY: this process is single-threaded.
    match unsafe { nix::unistd::fork() } {
        Ok(ForkResult::Child) => {
            // Start a new session so that terminal signals reach only the command's process group.
            let _ = nix::unistd::setsid();
        }
        Ok(ForkResult::Parent { child }) => {
            release_resources();
            let _ = nix::sys::prctl::set_name(c"init");
            replace_arguments();
            forward_signals(child, &all)
        }
        Err(error) => {
            report_failure(
                status_pipe,
                &Failure { message: format!("fork: {}", error.desc()), code: 0 },
            );
            exit(EXIT_NOT_EXECUTABLE)
        }
    }
}

/// Releases the resources that exec would normally drop, because init never calls exec: setup descriptors (including the
/// host root directory) and, for non-root users, capabilities.
fn release_resources() {
    // SAFETY: the descriptors are no longer in use. Closing the status pipe signals to the shim that the command is running.
    unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32) };
    if !nix::unistd::geteuid().is_root() {
        capabilities::drop_all();
    }
    let _ = nix::sys::prctl::set_dumpable(false);
}

/// Overwrites the command line, which contains host paths that must not be visible in the container.
fn replace_arguments() {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Skip the parenthesized process name, which can contain arbitrary characters.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let mut addresses = fields.split(' ').skip(ARG_START_FIELD).map(|text| text.parse::<usize>());
    if let (Some(Ok(start)), Some(Ok(end))) = (addresses.next(), addresses.next())
        && start != 0
        && end > start + INIT_COMMAND_LINE.len()
    {
        // SAFETY: the kernel reported this range as the process's argument area, which is writable and no longer read by
        // any code in this process.
        let arguments = unsafe {
            slice::from_raw_parts_mut(with_exposed_provenance_mut::<u8>(start), end - start)
        };
        arguments.fill(0);
        arguments[..INIT_COMMAND_LINE.len()].copy_from_slice(INIT_COMMAND_LINE);
    }
}

fn forward_signals(child: Pid, signals: &SigSet) -> ! {
    loop {
        // The nix wrappers do not support real-time signals.
        // SAFETY: the signal set is valid, and the signal information is optional.
        match unsafe { libc::sigwaitinfo(signals.as_ref(), std::ptr::null_mut()) } {
            libc::SIGCHLD => reap(child),
            // SAFETY: `kill` takes no pointers.
            signal @ 1.. => _ = unsafe { libc::kill(child.as_raw(), signal) },
            _ => {}
        }
    }
}

/// Reaps all exited processes. If `child` is among them, exits with its exit code.
fn reap(child: Pid) {
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if pid.as_raw_nonzero().get() == child.as_raw() {
            let killed = status.terminating_signal().map(|signal| SIGNAL_EXIT_OFFSET + signal);
            exit(killed.or(status.exit_status()).unwrap_or(0));
        }
    }
}
