//! The standard streams of a container's first process: the ends that the process gets, and those of the shim.

use std::fs::File;
use std::os::fd::OwnedFd;

use super::pipe::{pipe, receive_descriptors};
use super::stdio::{ChildStdio, terminal};
use crate::plan::StandardStreams;

/// The shim's ends.
pub struct Streams {
    /// What the container reads as its input, if that is open. A terminal is its output too.
    pub input: Option<OwnedFd>,
    /// Standard output and errors. A terminal has both in the first one.
    pub outputs: [Option<OwnedFd>; 2],
}

/// The shim's ends while the container is set up.
pub enum PendingStreams {
    Pipes(Streams),
    /// The socket on which the first process sends its terminal.
    Terminal(OwnedFd),
}

impl Streams {
    /// Makes the streams.
    pub fn open(kind: StandardStreams) -> Result<(ChildStdio, PendingStreams), String> {
        if kind == StandardStreams::Terminal {
            let (child, socket) = terminal()?;
            return Ok((child, PendingStreams::Terminal(socket)));
        }
        let (stdin, input) = if kind == StandardStreams::Input {
            let (stdin, input) = pipe()?;
            (stdin, Some(input))
        } else {
            // The first process replaces it with the container's own /dev/null.
            let null = File::open("/dev/null").map_err(|e| format!("open /dev/null: {e}"))?;
            (null.into(), None)
        };
        let (output, stdout) = pipe()?;
        let (errors, stderr) = pipe()?;
        let streams = Streams { input, outputs: [Some(output), Some(errors)] };
        Ok(([stdin, stdout, stderr], PendingStreams::Pipes(streams)))
    }
}

impl PendingStreams {
    /// The streams, once the container is set up.
    pub fn finish(self) -> Result<Streams, String> {
        let socket = match self {
            Self::Pipes(streams) => return Ok(streams),
            Self::Terminal(socket) => socket,
        };
        let terminal =
            receive_descriptors(&socket).pop().ok_or("the container's terminal did not arrive")?;
        let input = terminal.try_clone().map_err(|e| format!("copy a terminal: {e}"))?;
        Ok(Streams { input: Some(input), outputs: [Some(terminal), None] })
    }
}
