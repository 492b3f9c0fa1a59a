//! Exit codes of forked processes, and error reporting to the shim.

use std::os::fd::RawFd;

use crate::wire::Failure;

/// Shell exit code for a command that was found but could not be executed.
pub const EXIT_NOT_EXECUTABLE: i32 = 126;
/// Shell exit code for a command that was not found.
pub const NOT_FOUND: i32 = 127;
/// Added to the signal number to form the exit code of a killed process, as in a shell.
pub const SIGNAL_EXIT_OFFSET: i32 = 128;

/// Exits immediately, without running destructors or flushing buffers inherited from the parent.
pub fn exit(code: i32) -> ! {
    // SAFETY: `_exit` takes an integer and does not return.
    unsafe { libc::_exit(code) }
}

/// Writes a failure to the shim's status pipe and exits with the failure's exit code.
pub fn exit_with_failure(status_pipe: RawFd, failure: &Failure) -> ! {
    report_failure(status_pipe, failure);
    exit(if failure.code == 0 { EXIT_NOT_EXECUTABLE } else { failure.code })
}

/// Writes a failure to the shim's status pipe.
pub fn report_failure(status_pipe: RawFd, failure: &Failure) {
    let json = serde_json::to_vec(failure).unwrap_or_default();
    // SAFETY: the buffer is valid for its length. A closed descriptor only causes an error.
    unsafe { libc::write(status_pipe, json.as_ptr().cast(), json.len()) };
}
