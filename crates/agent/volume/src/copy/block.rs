//! Reading and hashing of file blocks, and the detection of holes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::protocol::Extent;

/// Length of a [`Hash`] in bytes.
pub const HASH_LEN: usize = 16;

/// A truncated BLAKE3 hash.
pub type Hash = [u8; HASH_LEN];

/// Returns the hash of `data`.
pub fn hash(data: &[u8]) -> Hash {
    let mut truncated = [0; HASH_LEN];
    truncated.copy_from_slice(&blake3::hash(data).as_bytes()[..HASH_LEN]);
    truncated
}

/// Reads an extent that fits in `buffer`. The result is shorter if the file ends within the extent.
pub fn read<'a>(file: &File, extent: Extent, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let len = extent.size() as usize;
    let mut filled = 0;
    while filled < len {
        match file.read_at(&mut buffer[filled..len], extent.start + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(&buffer[..filled])
}

/// Returns the first offset from `offset` on that is not in a hole, if any.
pub fn next_data(file: &File, offset: u64) -> io::Result<Option<u64>> {
    find(file, SeekFrom::Data(offset))
}

/// Returns the start of the next hole or the end of the file, or `None` if `offset` is beyond the
/// end.
pub fn next_hole(file: &File, offset: u64) -> io::Result<Option<u64>> {
    find(file, SeekFrom::Hole(offset))
}

fn find(file: &File, position: SeekFrom) -> io::Result<Option<u64>> {
    match seek(file, position) {
        Err(Errno::NXIO) => Ok(None),
        result => Ok(Some(result?)),
    }
}
