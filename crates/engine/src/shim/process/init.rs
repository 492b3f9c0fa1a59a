//! The small init process (`--init`): it is pid 1, runs the command as its child, passes signals on to it, reaps orphans, and
//! ends with the command's exit code.

use std::os::fd::RawFd;
use std::ptr::with_exposed_provenance_mut;
use std::slice;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill, sigprocmask};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid};

use crate::shim::capabilities;
use crate::shim::status::{NOT_EXECUTABLE, exit, report};
use crate::wire::Failure;

/// The command line that the container sees for this process.
const NAME: &[u8] = b"init";
/// Added to a signal's number for the exit code of a process that it killed, as shells do.
const SIGNAL_EXIT: i32 = 128;
/// Index in `/proc/self/stat`, counted from the process's state, of the address where its arguments begin. The address of their
/// end follows.
const ARGUMENTS_FIELD: usize = 45;

/// Forks after this process was confined. Returns in the child, which goes on to execute the command. The parent becomes init and
/// never returns.
pub fn fork_command(status: RawFd) {
    let all = SigSet::all();
    let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None);
    // SAFETY: this process has one thread.
    match unsafe { nix::unistd::fork() } {
        Ok(ForkResult::Child) => {
            // With a session of its own, signals of a terminal reach only the command's process group.
            let _ = nix::unistd::setsid();
        }
        Ok(ForkResult::Parent { child }) => {
            release_resources();
            let _ = nix::sys::prctl::set_name(c"init");
            replace_arguments();
            serve(child, &all)
        }
        Err(error) => {
            report(status, &Failure { message: format!("fork: {}", error.desc()), code: 0 });
            exit(NOT_EXECUTABLE)
        }
    }
}

/// Gives up what a process loses when it executes a command, which this one never does: descriptors of the setup, among them the
/// host's root folder, and the capabilities of a user who is not root.
fn release_resources() {
    // SAFETY: this process does not use the descriptors any more. The status pipe must be closed for the shim to see that the
    // command runs.
    unsafe { libc::syscall(libc::SYS_close_range, 3_u32, u32::MAX, 0_u32) };
    if !nix::unistd::geteuid().is_root() {
        capabilities::drop_all();
    }
    let _ = nix::sys::prctl::set_dumpable(false);
}

/// Replaces this process's command line, which has folders of the host that the container must not see.
fn replace_arguments() {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name of the process comes before, in parentheses, and may hold any text.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let mut addresses = fields.split(' ').skip(ARGUMENTS_FIELD).map(|text| text.parse::<usize>());
    if let (Some(Ok(start)), Some(Ok(end))) = (addresses.next(), addresses.next())
        && start != 0
        && end > start + NAME.len()
    {
        // SAFETY: the kernel gives the addresses of this process's arguments. The process may change them, and nothing in it
        // reads them any more.
        let arguments = unsafe {
            slice::from_raw_parts_mut(with_exposed_provenance_mut::<u8>(start), end - start)
        };
        arguments.fill(0);
        arguments[..NAME.len()].copy_from_slice(NAME);
    }
}

fn serve(child: Pid, signals: &SigSet) -> ! {
    loop {
        match signals.wait() {
            Ok(Signal::SIGCHLD) => reap(child),
            Ok(signal) => {
                let _ = kill(child, signal);
            }
            Err(_) => {}
        }
    }
}

fn reap(child: Pid) {
    loop {
        match waitpid(None::<Pid>, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) if pid == child => exit(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == child => {
                exit(SIGNAL_EXIT + signal as i32)
            }
            Ok(WaitStatus::StillAlive) | Err(_) => return,
            Ok(_) => {}
        }
    }
}
