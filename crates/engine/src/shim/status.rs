//! How a forked process ends, and how it tells the shim why it could not run its command.

use std::os::fd::RawFd;

use crate::wire::Failure;

/// Exit code of a command that was found but could not be executed, as shells have it.
pub const NOT_EXECUTABLE: i32 = 126;
/// Exit code of a command that was not found, as shells have it.
pub const NOT_FOUND: i32 = 127;

/// Ends this process at once: without destructors, and without writing buffers that its parent has too.
pub fn exit(code: i32) -> ! {
    // SAFETY: _exit takes a number and does not return.
    unsafe { libc::_exit(code) }
}

/// Writes a failure to the pipe that the shim reads, and ends this process with its exit code.
pub fn fail(status: RawFd, failure: &Failure) -> ! {
    report(status, failure);
    exit(if failure.code == 0 { NOT_EXECUTABLE } else { failure.code })
}

/// Writes a failure to the pipe that the shim reads.
pub fn report(status: RawFd, failure: &Failure) {
    let json = serde_json::to_vec(failure).unwrap_or_default();
    // SAFETY: the buffer is valid for its length. A closed descriptor is a plain error.
    unsafe { libc::write(status, json.as_ptr().cast(), json.len()) };
}
