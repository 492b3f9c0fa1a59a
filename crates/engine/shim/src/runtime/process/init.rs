//! Minimal init process for `--init`. Runs as PID 1, forwards signals to the command, reaps
//! orphans, and exits with the command's exit code.

use std::fs::File;
use std::io::Read;
use std::os::fd::{OwnedFd, RawFd};
use std::ptr::with_exposed_provenance_mut;
use std::slice;

use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::unistd::{ForkResult, Pid};
use rustix::process::{WaitOptions, wait};

use crate::error::Context;
use crate::runtime::pipe::pipe;
use crate::runtime::status::{SIGNAL_EXIT_OFFSET, exit};
use crate::runtime::{capabilities, failure};
use crate::wire::Failure;

/// Command line that is visible in the container.
const INIT_COMMAND_LINE: &[u8] = b"init";
/// Index of `arg_start` among the fields of `/proc/self/stat` that follow the process name. It is
/// field 48 in proc_pid_stat(5), where those fields start at 3. The next field is `arg_end`.
const ARG_START_FIELD: usize = 45;

/// A pipe on which the command waits until init has released the resources of the setup.
pub struct Init {
    read: OwnedFd,
    write: OwnedFd,
}

impl Init {
    /// Performs the steps that a custom seccomp profile may deny. Must be called before
    /// confinement.
    pub fn prepare() -> Result<Self, Failure> {
        replace_arguments(INIT_COMMAND_LINE);
        let (read, write) = pipe()?;
        Ok(Self { read, write })
    }

    /// Forks after confinement. Returns in the child, which then executes the command. The parent
    /// closes `descriptors`, becomes init and never returns.
    pub fn fork_command(self, descriptors: &[RawFd]) -> Result<(), Failure> {
        // Block all signals before the fork, so that init loses none before it waits for them.
        let all = SigSet::all();
        let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None);

        // SAFETY: this process is single-threaded.
        let forked = unsafe { nix::unistd::fork() };
        match forked.map_err(|error| failure(format!("fork: {}", error.desc())))? {
            ForkResult::Child => {
                // Start a new session so that terminal signals reach only the command's process
                // group.
                let _ = nix::unistd::setsid();

                // The read ends when init has closed its write end.
                drop(self.write);
                File::from(self.read)
                    .read_to_end(&mut Vec::new())
                    .context("failed to wait for init")?;
                Ok(())
            }
            ForkResult::Parent { child } => {
                drop(self.read);
                release_resources(descriptors);
                let _ = nix::sys::prctl::set_name(c"init");
                drop(self.write);
                forward_signals(child, &all)
            }
        }
    }
}

/// Releases the resources that exec would normally drop, in a process that never calls exec or
/// returns: the descriptors of the setup and, for non-root users, capabilities.
pub fn release_resources(descriptors: &[RawFd]) {
    for descriptor in descriptors {
        // SAFETY: the caller never returns, so the owners neither use nor drop the descriptors.
        unsafe { libc::close(*descriptor) };
    }
    if !nix::unistd::geteuid().is_root() {
        capabilities::drop_all();
    }
    let _ = nix::sys::prctl::set_dumpable(false);
}

/// Overwrites the command line, which contains host paths that must not be visible in the
/// container.
pub fn replace_arguments(command_line: &[u8]) {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Skip the parenthesized process name, which can contain arbitrary characters.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let mut addresses = fields.split(' ').skip(ARG_START_FIELD).map(|text| text.parse::<usize>());

    if let (Some(Ok(start)), Some(Ok(end))) = (addresses.next(), addresses.next())
        && start != 0
        && end > start + command_line.len()
    {
        // SAFETY: the kernel reported this range as the process's argument area, which is writable
        // and no longer read by any code in this process.
        let arguments = unsafe {
            slice::from_raw_parts_mut(with_exposed_provenance_mut::<u8>(start), end - start)
        };
        arguments.fill(0);
        arguments[..command_line.len()].copy_from_slice(command_line);
    }
}

fn forward_signals(child: Pid, signals: &SigSet) -> ! {
    loop {
        // The nix wrappers do not support real-time signals.
        // SAFETY: the signal set is valid, and the signal information is optional.
        match unsafe { libc::sigwaitinfo(signals.as_ref(), std::ptr::null_mut()) } {
            libc::SIGCHLD => reap(child),
            signal if signal > 0 => {
                // SAFETY: `kill` takes no pointers.
                unsafe { libc::kill(child.as_raw(), signal) };
            }
            // The wait was interrupted.
            _ => {}
        }
    }
}

/// Reaps all exited processes. If `child` is among them, exits with its exit code.
fn reap(child: Pid) {
    while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
        if pid.as_raw_nonzero().get() == child.as_raw() {
            match status.terminating_signal() {
                Some(signal) => exit(SIGNAL_EXIT_OFFSET + signal),
                None => exit(status.exit_status().unwrap_or(0)),
            }
        }
    }
}
