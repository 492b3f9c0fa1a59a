//! The encoding of a transfer in the request body of `POST /build/sync`.
//!
//! The body is a sequence of frames, each of which has a 32-bit big-endian length:
//!
//! 1. A [`Header`].
//! 2. One [`Entry`] per frame, and an empty frame.
//! 3. After the node has responded with a [`FileSet`]: for each of these files in the order of the
//!    listing, its contents in any number of frames, and an empty frame.

#[cfg(target_os = "linux")]
mod receive;

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use prost::Message;

use crate::entry::{CHUNK_SIZE, Entry, Kind};
use crate::scan::read_error;
#[cfg(target_os = "linux")]
pub(crate) use receive::{read_entries, read_message};
#[cfg(target_os = "linux")]
pub use receive::{read_files, read_listing};

/// The first frame of a transfer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Header {
    /// Identifies the directory among those of the client, across builds.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Contents of the Dockerfile, which need not be part of the context.
    #[prost(string, tag = "2")]
    pub dockerfile: String,
}

/// The files that the node requests: one bit per position in the listing, lowest bit first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSet(pub Vec<u8>);

impl FileSet {
    /// Creates the set of these positions.
    pub fn new(positions: &[usize]) -> Self {
        let mut bits = vec![0; positions.iter().max().map_or(0, |last| last / 8 + 1)];
        for position in positions {
            bits[position / 8] |= 1 << (position % 8);
        }
        Self(bits)
    }

    fn contains(&self, position: usize) -> bool {
        self.0.get(position / 8).is_some_and(|bits| bits & (1 << (position % 8)) != 0)
    }
}

/// Encodes the header and the listing.
pub fn encode_listing(header: &Header, entries: &[Entry]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    write_listing(&mut bytes, header, entries)?;
    Ok(bytes)
}

/// Writes the contents of the `requested` files, which are below `root`. The node is not trusted,
/// and can obtain only the regular files of the listing.
pub fn write_files(
    output: &mut impl Write,
    root: &Path,
    entries: &[Entry],
    requested: &FileSet,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_SIZE];
    for (position, entry) in entries.iter().enumerate() {
        if !requested.contains(position) || entry.kind() != Kind::File {
            continue;
        }

        let path = root.join(entry.relative_path());
        let mut file = File::open(&path).map_err(read_error(&path))?;
        loop {
            let length = file.read(&mut chunk).map_err(read_error(&path))?;
            write_frame(output, &chunk[..length])?;
            if length == 0 {
                break;
            }
        }
    }
    output.flush()
}

pub(crate) fn write_listing(
    output: &mut impl Write,
    header: &impl Message,
    entries: &[Entry],
) -> io::Result<()> {
    write_frame(output, &header.encode_to_vec())?;
    for entry in entries {
        write_frame(output, &entry.encode_to_vec())?;
    }
    write_frame(output, &[])
}

fn write_frame(output: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    output.write_all(&length.to_be_bytes())?;
    output.write_all(frame)
}
