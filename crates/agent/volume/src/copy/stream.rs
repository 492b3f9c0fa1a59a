//! Framing of messages on standard input and output.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;

use prost::Message;

use super::error::{Error, Result};

/// Size of the stream buffers in bytes. Larger reads and writes bypass them.
pub const BUFFER_SIZE: usize = 64 << 10;

/// Returns standard input and output without the line buffering of the standard library.
pub fn open() -> Result<(File, File)> {
    let input = io::stdin().as_fd().try_clone_to_owned().map_err(Error::Disconnected)?;
    let output = io::stdout().as_fd().try_clone_to_owned().map_err(Error::Disconnected)?;
    Ok((input.into(), output.into()))
}

/// Reads a frame of at most `max_len` bytes.
pub fn read<M: Message + Default>(input: &mut impl Read, max_len: usize) -> Result<M> {
    let mut header = [0; 4];
    input.read_exact(&mut header).map_err(Error::Disconnected)?;
    let len = u32::from_le_bytes(header) as usize;
    if len > max_len {
        return Err(Error::Protocol("message is too long"));
    }

    let mut body = vec![0; len];
    input.read_exact(&mut body).map_err(Error::Disconnected)?;
    M::decode(body.as_slice()).map_err(|_| Error::Protocol("malformed message"))
}

/// Writes a frame and returns its length.
pub fn write(output: &mut impl Write, message: &impl Message) -> Result<usize> {
    let body = message.encode_to_vec();
    let header = (body.len() as u32).to_le_bytes();
    output.write_all(&header).map_err(Error::Disconnected)?;
    output.write_all(&body).map_err(Error::Disconnected)?;
    Ok(header.len() + body.len())
}
