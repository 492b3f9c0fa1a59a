//! Pipe and socket helpers for communication between the shim and its children.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, Read};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use nix::cmsg_space;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use nix::sys::stat::{Mode, fchmod};
use rustix::buffer::spare_capacity;

use crate::error::{Context, OperationError};
use crate::output::read_output;

/// Creates a close-on-exec pipe. Returns the read end and the write end.
pub fn pipe() -> Result<(OwnedFd, OwnedFd), OperationError> {
    nix::unistd::pipe2(OFlag::O_CLOEXEC).context("pipe")
}

/// Creates a pipe for stdout or stderr. Any user may reopen it, so that `/dev/stdout` still works
/// after a process has changed its user. The only path to the pipe is `/proc/PID/fd`, which
/// requires permission to trace that process.
pub fn output_pipe() -> Result<(OwnedFd, OwnedFd), OperationError> {
    // Many programs open their log file for both reading and writing.
    pipe_with_mode(0o666)
}

/// Creates a pipe for stdin. Other users may reopen it only for reading. Otherwise, an unprivileged
/// child process could send commands to a shell that runs as root.
pub fn input_pipe() -> Result<(OwnedFd, OwnedFd), OperationError> {
    pipe_with_mode(0o644)
}

fn pipe_with_mode(mode: libc::mode_t) -> Result<(OwnedFd, OwnedFd), OperationError> {
    let (read, write) = pipe()?;
    fchmod(&write, Mode::from_bits_truncate(mode)).context("failed to change mode of pipe")?;
    Ok((read, write))
}

/// Sets `O_NONBLOCK` on a descriptor.
pub fn set_nonblocking(fd: &OwnedFd) -> io::Result<()> {
    let flags = fcntl(fd, FcntlArg::F_GETFL)?;
    let flags = OFlag::from_bits_truncate(flags) | OFlag::O_NONBLOCK;
    fcntl(fd, FcntlArg::F_SETFL(flags))?;
    Ok(())
}

/// Reads the currently buffered text from a pipe. Does not wait for EOF, because other processes
/// may still hold the write end.
pub fn read_available(pipe: OwnedFd) -> String {
    let mut text = String::new();
    if set_nonblocking(&pipe).is_ok() {
        // The read fails once the pipe is empty, but retains the data read so far.
        let _ = File::from(pipe).read_to_string(&mut text);
    }
    text
}

/// Replaces the content of `buffer` with a single read of at most its capacity. Returns `None` at
/// EOF or on error, and 0 if no data is available.
pub fn read_some(fd: &OwnedFd, buffer: &mut Vec<u8>) -> Option<usize> {
    buffer.clear();
    loop {
        match read_output(|| rustix::io::read(fd, spare_capacity(&mut *buffer))) {
            Ok(0) => return None,
            Ok(count) => return Some(count),
            Err(rustix::io::Errno::INTR) => {}
            Err(rustix::io::Errno::AGAIN) => return Some(0),
            Err(_) => return None,
        }
    }
}

/// Sends a payload and descriptors over a Unix socket without blocking.
pub fn send_descriptors(socket: RawFd, payload: &[u8], descriptors: &[RawFd]) -> nix::Result<()> {
    let rights = [ControlMessage::ScmRights(descriptors)];
    let control: &[_] = if descriptors.is_empty() { &[] } else { &rights };
    let flags = MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL;

    let sent = sendmsg::<()>(socket, &[IoSlice::new(payload)], control, flags, None)?;
    if sent == payload.len() { Ok(()) } else { Err(Errno::EMSGSIZE) }
}

/// Receives the descriptors attached to a one-byte message. Returns an empty list if no message is
/// pending.
pub fn receive_descriptors(socket: &OwnedFd) -> Vec<OwnedFd> {
    let mut byte = [0];
    let mut payload = [IoSliceMut::new(&mut byte)];
    let mut space = cmsg_space!(RawFd);
    let flags = MsgFlags::MSG_CMSG_CLOEXEC | MsgFlags::MSG_DONTWAIT;
    let Ok(message) = recvmsg::<()>(socket.as_raw_fd(), &mut payload, Some(&mut space), flags)
    else {
        return Vec::new();
    };
    let Ok(control) = message.cmsgs() else { return Vec::new() };

    let mut received = Vec::new();
    for part in control {
        if let ControlMessageOwned::ScmRights(raw) = part {
            // SAFETY: the descriptors were just received and have no other owner.
            received.extend(raw.into_iter().map(|raw| unsafe { OwnedFd::from_raw_fd(raw) }));
        }
    }
    received
}
