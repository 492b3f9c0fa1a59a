//! Standard streams of a container's main process.

use std::fs::File;
use std::os::fd::OwnedFd;

use super::pipe::{input_pipe, output_pipe, receive_descriptors};
use super::stdio::{ChildStdio, terminal_socket};
use crate::error::{Context, OperationError};
use crate::plan::StandardStreams;

/// Error from completing the streams after container setup.
#[derive(Debug, thiserror::Error)]
pub enum StreamsError {
    #[error("failed to receive the container's terminal")]
    NoTerminal,
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// The shim's ends of the streams.
pub struct Streams {
    /// The container's stdin, if open. For a TTY, this is the same device as the output.
    pub input: Option<OwnedFd>,
    /// Stdout and stderr. A TTY uses only the first entry.
    pub outputs: [Option<OwnedFd>; 2],
}

/// The shim's ends of the streams during container setup.
pub enum PendingStreams {
    Pipes(Streams),
    /// Socket over which the main process sends its PTY master.
    Terminal(OwnedFd),
}

impl Streams {
    /// Creates the streams.
    pub fn open(kind: StandardStreams) -> Result<(ChildStdio, PendingStreams), OperationError> {
        if kind == StandardStreams::Terminal {
            let (child, socket) = terminal_socket()?;
            return Ok((child, PendingStreams::Terminal(socket)));
        }

        let (stdin, input) = if kind == StandardStreams::InputAndOutput {
            let (stdin, input) = input_pipe()?;
            (stdin, Some(input))
        } else {
            // The main process replaces this with the container's /dev/null.
            let null = File::open("/dev/null").context("failed to open /dev/null")?;
            (null.into(), None)
        };
        let (output, stdout) = output_pipe()?;
        let (errors, stderr) = output_pipe()?;

        let streams = Streams { input, outputs: [Some(output), Some(errors)] };
        Ok(([stdin, stdout, stderr], PendingStreams::Pipes(streams)))
    }
}

impl PendingStreams {
    /// Returns the final streams. Must be called after container setup.
    pub fn finish(self) -> Result<Streams, StreamsError> {
        let socket = match self {
            Self::Pipes(streams) => return Ok(streams),
            Self::Terminal(socket) => socket,
        };

        let terminal = receive_descriptors(&socket).pop().ok_or(StreamsError::NoTerminal)?;
        let input = terminal.try_clone().context("failed to duplicate terminal")?;
        Ok(Streams { input: Some(input), outputs: [Some(terminal), None] })
    }
}
