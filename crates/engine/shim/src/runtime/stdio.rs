//! Standard streams of an exec command: the child's ends and the parent's ends.

use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};

use crate::error::{Context, OperationError};
use crate::runtime::pipe::{input_pipe, output_pipe, receive_descriptors};

/// The child's stdin, stdout and stderr.
pub type ChildStdio = [OwnedFd; 3];

/// The parent's ends of the standard streams.
pub struct ParentStdio {
    /// Write end of stdin. If `None`, the command reads EOF.
    pub input: Option<OwnedFd>,
    /// Read ends of stdout and stderr. An entry is `None` after EOF, and the second is `None` if
    /// the streams are merged.
    pub outputs: [Option<OwnedFd>; 2],
}

impl ParentStdio {
    /// Returns the descriptors to pass to the client: outputs first, then input.
    pub fn descriptors(&self) -> Vec<RawFd> {
        self.outputs.iter().chain([&self.input]).flatten().map(AsRawFd::as_raw_fd).collect()
    }
}

/// Creates the pipes for a command. Stdout and stderr share a pipe unless `separate_stderr` is set.
pub fn pipes(
    with_input: bool,
    separate_stderr: bool,
) -> Result<(ChildStdio, ParentStdio), OperationError> {
    // Use a pipe even without input. The host's `/dev/null` must not leak into a container, and the
    // container could have replaced its own `/dev/null`.
    let (stdin, input) = input_pipe()?;
    let (output, stdout) = output_pipe()?;
    let (errors, stderr) = if separate_stderr {
        let (errors, stderr) = output_pipe()?;
        (Some(errors), stderr)
    } else {
        (None, stdout.try_clone().context("failed to duplicate pipe")?)
    };

    // Without input, the write end is closed, so the command reads EOF.
    let input = if with_input { Some(input) } else { None };
    let parent = ParentStdio { input, outputs: [Some(output), errors] };
    Ok(([stdin, stdout, stderr], parent))
}

/// Creates the socket over which the child sends its PTY master. Until then, the socket serves as
/// all three standard streams.
pub fn terminal_socket() -> Result<(ChildStdio, OwnedFd), OperationError> {
    let (parent, child) =
        socketpair(AddressFamily::Unix, SockType::Datagram, None, SockFlag::SOCK_CLOEXEC)
            .context("failed to create socket pair")?;

    let stdin = child.try_clone().context("failed to duplicate socket")?;
    let stdout = child.try_clone().context("failed to duplicate socket")?;
    Ok(([stdin, stdout, child], parent))
}

/// Receives the PTY master from the child.
pub fn receive_terminal(socket: &OwnedFd) -> Option<ParentStdio> {
    let terminal = receive_descriptors(socket).pop()?;
    Some(ParentStdio { input: None, outputs: [Some(terminal), None] })
}
