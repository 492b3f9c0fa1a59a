//! The parent of an exec process inside the container.
//!
//! The kernel hands an orphan to PID 1 of the container: the child of a shell that was killed, or a
//! process that a command has left in the background. PostgreSQL takes any child that fails for a
//! crashed backend, and restarts. The *reaper* is a subreaper between the shim and the command, so it
//! receives the orphans instead. The shim cannot do this itself, because orphans never leave their
//! PID namespace.
//!
//! The reaper has the confinement of the command, and exits with the command's code after its last
//! descendant. If descendants outlive the command, the reaper first writes that code to the *exit
//! pipe*, its only descriptor, so that the command's client does not wait for them.

use std::ffi::CStr;
use std::os::fd::RawFd;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::Pid;
use rustix::process::{WaitOptions, wait};

use super::process::init::{release_resources, replace_arguments};
use super::status::{SIGNAL_EXIT_OFFSET, exit};

/// Name and command line that are visible in the container.
const NAME: &CStr = c"reaper";

/// Asks the reaper to kill the command and all its descendants.
pub const KILL_REQUEST: Signal = Signal::SIGALRM;
/// Asks the reaper to hang up the command's process group.
pub const HANGUP_REQUEST: Signal = Signal::SIGHUP;

/// Maximum wait for the children of a killed command. Those that remain are ignoring the signal, or
/// are stuck in the kernel.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_INTERVAL: Duration = Duration::from_millis(5);

/// Prepares this process to fork a reaper. Must be called while it has the host's `/proc`.
pub fn prepare() {
    replace_arguments(NAME.to_bytes());
    let _ = nix::sys::prctl::set_name(NAME);
}

/// Blocks all signals, so that none is lost before [`run`] and `kill -1` does not end the reaper.
pub fn block_signals() {
    let _ = SigSet::all().thread_block();
}

/// Supervises `command`, a child of this process, which must be a subreaper.
pub fn run(command: Pid, exit_pipe: RawFd) -> ! {
    // Copies of the streams and the status pipe would keep their readers from seeing the end.
    let kept = exit_pipe.unsigned_abs();
    for (first, last) in [(0, kept - 1), (kept + 1, u32::MAX)] {
        // SAFETY: the descriptors are no longer in use, and this process exits without running
        // destructors.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, 0_u32) };
    }
    release_resources(&[]);

    let mut reaper = Reaper { command, code: None };
    let signals: SigSet = [Signal::SIGCHLD, KILL_REQUEST, HANGUP_REQUEST].into_iter().collect();
    let mut exit_pipe = Some(exit_pipe);

    loop {
        match signals.wait() {
            Ok(KILL_REQUEST) => reaper.kill_all(),
            Ok(HANGUP_REQUEST) => reaper.signal_command(Signal::SIGHUP),
            _ => {}
        }

        let has_children = reaper.reap();
        let Some(code) = reaper.code else { continue };
        if !has_children {
            exit(code);
        }
        if let Some(pipe) = exit_pipe.take() {
            report_exit(pipe, code);
        }
    }
}

/// Writes the exit code to the exit pipe, and closes the pipe.
fn report_exit(pipe: RawFd, code: i32) {
    let byte = [u8::try_from(code).unwrap_or(u8::MAX)];
    // SAFETY: the buffer is valid for its length, and nothing else owns the open descriptor.
    unsafe {
        libc::write(pipe, byte.as_ptr().cast(), byte.len());
        libc::close(pipe);
    }
}

struct Reaper {
    command: Pid,
    /// The command's exit code, once it has been reaped.
    code: Option<i32>,
}

impl Reaper {
    /// Signals the command's process group, and the command, which may not have created it yet.
    fn signal_command(&self, signal: Signal) {
        if self.code.is_some() {
            return;
        }

        // `SIGCONT` resumes stopped processes, so that the first signal is delivered.
        for signal in [signal, Signal::SIGCONT] {
            if killpg(self.command, signal) == Err(Errno::ESRCH) {
                let _ = kill(self.command, signal);
            }
        }
    }

    /// Reaps the children that have exited. Returns whether others remain.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid.as_raw_nonzero().get() == self.command.as_raw() => {
                    let killed = status.terminating_signal().map(|n| SIGNAL_EXIT_OFFSET + n);
                    self.code = Some(killed.or(status.exit_status()).unwrap_or(0));
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }

    /// Kills the command and its descendants, and reaps them until none remain or the time is up.
    fn kill_all(&mut self) {
        self.signal_command(Signal::SIGKILL);

        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.reap() && Instant::now() < deadline {
            kill_children();
            std::thread::sleep(DRAIN_INTERVAL);
        }
        self.code = Some(SIGNAL_EXIT_OFFSET + Signal::SIGKILL as i32);
    }
}

/// Kills the children of this process. They include the orphans of a killed command that had left
/// its process group, as under `su` or `timeout`.
fn kill_children() {
    let Ok(entries) = std::fs::read_dir("/proc") else { return };
    for entry in entries.flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };

        // The container controls its `/proc`, so the kernel is asked whose child this is.
        if super::exec::is_child(Pid::from_raw(pid)) {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}
