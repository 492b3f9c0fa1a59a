//! Both ends of a command's standard streams: those that the command gets, and those with which others speak to it.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};

use crate::shim::pipe::{pipe, receive_descriptors};

/// What becomes standard input, output and error of a command.
pub type ChildStdio = [OwnedFd; 3];

/// The other ends.
pub struct ParentStdio {
    /// The writing end of standard input. Without it, the command finds its input at the end.
    pub input: Option<OwnedFd>,
    /// The reading ends of standard output and error. `None` if there is no second one, and after an end was read.
    pub outputs: [Option<OwnedFd>; 2],
}

impl ParentStdio {
    /// The descriptors for whoever speaks to the command: those of its output, then that of its input.
    pub fn descriptors(&self) -> Vec<RawFd> {
        self.outputs.iter().chain([&self.input]).flatten().map(AsRawFd::as_raw_fd).collect()
    }
}

/// Makes pipes for a command. Output and errors are one stream unless they are to be `apart`.
pub fn pipes(with_input: bool, separate_stderr: bool) -> Result<(ChildStdio, ParentStdio), String> {
    // Without an input, this is better than /dev/null: that of the host is not for containers, and theirs may be anything.
    let (stdin, input) = pipe()?;
    let (output, stdout) = pipe()?;
    let (errors, stderr) = if separate_stderr {
        let (errors, stderr) = pipe()?;
        (Some(errors), stderr)
    } else {
        (None, stdout.try_clone().map_err(|e| format!("copy a pipe: {e}"))?)
    };
    let parent =
        ParentStdio { input: with_input.then_some(input), outputs: [Some(output), errors] };
    Ok(([stdin, stdout, stderr], parent))
}

/// Makes a socket on which a command's process sends its terminal. Until then, the socket is all its streams.
pub fn terminal() -> Result<(ChildStdio, OwnedFd), String> {
    let (parent, child) =
        socketpair(AddressFamily::Unix, SockType::Datagram, None, SockFlag::SOCK_CLOEXEC)
            .map_err(|e| format!("socket pair: {e}"))?;
    let copy = || child.try_clone().map_err(|e| format!("copy a socket: {e}"));
    Ok(([copy()?, copy()?, child], parent))
}

/// The terminal that the command's process has sent.
pub fn receive_terminal(socket: &OwnedFd) -> Option<ParentStdio> {
    let terminal = receive_descriptors(socket).pop()?;
    Some(ParentStdio { input: None, outputs: [Some(terminal), None] })
}
