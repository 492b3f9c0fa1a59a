//! The node's side of the encoding, which decodes untrusted input.

use std::io::Read;

use prost::Message;

use super::Header;
use crate::cache::Snapshot;
use crate::entry::Entry;
use crate::error::{ContextError, Result};
use crate::listing::Entries;
use crate::transfer::{Transfer, TransferStats};

/// Maximum length of a frame in bytes. Only a header with a large Dockerfile approaches it.
const MAX_FRAME_LEN: usize = 4 << 20;

/// Decodes the result of [`super::encode_listing`].
pub fn read_listing(input: &mut impl Read) -> Result<(Header, Entries)> {
    let header = read_message(input)?;

    let mut entries = Entries::default();
    read_entries(input, |entry| entries.push(entry))?;
    Ok((header, entries))
}

/// Completes `transfer` with the output of [`super::write_files`].
pub fn read_files(
    input: &mut impl Read,
    mut transfer: Transfer,
) -> Result<(Snapshot, TransferStats)> {
    let mut chunk = Vec::new();
    for position in transfer.missing_files() {
        let mut file = transfer.create(position)?;
        while read_frame(input, &mut chunk)? {
            transfer.write(&mut file, &chunk)?;
        }
        transfer.complete(file)?;
    }

    // The client aborts the body if it has failed, which can be after its last file.
    if input.read(&mut [0]).map_err(ContextError::protocol)? > 0 {
        return Err(ContextError::protocol("the client sent a file that was not requested"));
    }
    transfer.finish()
}

pub(crate) fn read_message<M: Message + Default>(input: &mut impl Read) -> Result<M> {
    let mut frame = Vec::new();
    read_frame(input, &mut frame)?;
    M::decode(frame.as_slice()).map_err(ContextError::protocol)
}

/// Reads entries up to the empty frame.
pub(crate) fn read_entries(
    input: &mut impl Read,
    mut add: impl FnMut(Entry) -> Result<()>,
) -> Result<()> {
    let mut frame = Vec::new();
    while read_frame(input, &mut frame)? {
        add(Entry::decode(frame.as_slice()).map_err(ContextError::protocol)?)?;
    }
    Ok(())
}

/// Replaces `frame` with the next one. Returns `false` if that is empty.
fn read_frame(input: &mut impl Read, frame: &mut Vec<u8>) -> Result<bool> {
    let mut prefix = [0; 4];
    input.read_exact(&mut prefix).map_err(ContextError::protocol)?;

    let length = u32::from_be_bytes(prefix) as usize;
    if length > MAX_FRAME_LEN {
        let reason = format!("the Dockerfile or another message exceeds {MAX_FRAME_LEN} bytes");
        return Err(ContextError::Protocol(reason));
    }

    // Unlike `resize`, this does not fill the buffer with zeros first.
    frame.clear();
    input.by_ref().take(length as u64).read_to_end(frame).map_err(ContextError::protocol)?;
    if frame.len() < length {
        return Err(ContextError::protocol("the upload is incomplete"));
    }
    Ok(length > 0)
}
