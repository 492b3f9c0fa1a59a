//! The position of an entry's data in its file. GNU tar has four formats for sparse files: one with
//! a dedicated entry type, and the PAX formats 0.0, 0.1 and 1.0, of which bsdtar writes the last by
//! default.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;

use tar::EntryType;

use super::header::{BLOCK_SIZE, Block, Metadata, parse_size};
use super::pax::{Records, parse_decimal};
use super::{HeaderError, HeaderReader};

/// Fields of a GNU header. A flag after the map tells whether a block with more of it follows.
const GNU_MAP: Range<usize> = 386..482;
const GNU_FILE_SIZE: Range<usize> = 483..495;
/// The map in each further block.
const GNU_EXTENDED_MAP: Range<usize> = 0..504;
const GNU_NUMBER_SIZE: usize = 12;

/// The parts of a file that the archive stores, and the progress of reading it.
pub(super) struct Layout {
    /// Ascending ranges of the file that have not been read completely. All other bytes are zero.
    extents: VecDeque<Range<u64>>,
    position: u64,
    file_size: u64,
    stored_size: u64,
}

impl Layout {
    /// Creates a layout from alternating offsets and lengths, which must account for exactly the
    /// stored bytes.
    fn new(map: &[u64], file_size: u64, stored_size: u64) -> Result<Self, HeaderError> {
        let mut extents = VecDeque::new();
        let mut end = 0_u64;
        let mut total = 0_u64;

        for pair in map.chunks(2) {
            let &[offset, length] = pair else { return Err(HeaderError::Malformed) };
            if offset < end || offset > file_size || length > file_size - offset {
                return Err(HeaderError::Malformed);
            }

            end = offset + length;
            total += length;
            extents.push_back(offset..end);
        }

        if total != stored_size {
            return Err(HeaderError::Malformed);
        }
        Ok(Self { extents, position: 0, file_size, stored_size })
    }

    /// Returns the size of the file in bytes, including holes.
    pub(super) fn file_size(&self) -> u64 {
        self.file_size
    }

    /// Returns the number of bytes of the file that the archive stores.
    pub(super) fn stored_size(&self) -> u64 {
        self.stored_size
    }

    /// Reads the next bytes of the file, from `input` or from a hole.
    pub(super) fn read(&mut self, input: &mut dyn Read, buf: &mut [u8]) -> io::Result<usize> {
        while self.extents.front().is_some_and(|extent| extent.end <= self.position) {
            self.extents.pop_front();
        }
        let next = self.extents.front().cloned().unwrap_or(self.file_size..self.file_size);

        let is_hole = self.position < next.start;
        let end = if is_hole { next.start } else { next.end };
        let length = (end - self.position).min(buf.len() as u64) as usize;
        if length == 0 {
            return Ok(0);
        }

        let count = if is_hole {
            buf[..length].fill(0);
            length
        } else {
            input.read(&mut buf[..length])?
        };
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        self.position += count as u64;
        Ok(count)
    }
}

/// Returns the layout of an entry with `stored_size` bytes after its header. Reads the rest of its
/// sparse map, and restores the name of a sparse file in `metadata`.
pub(super) fn read_layout(
    headers: &mut HeaderReader<'_>,
    block: &Block,
    records: &Records,
    metadata: &mut Metadata,
    mut stored_size: u64,
) -> Result<Layout, HeaderError> {
    if metadata.kind == EntryType::GNUSparse {
        let map = read_gnu_map(headers, block)?;
        return Layout::new(&map, parse_size(&block.0[GNU_FILE_SIZE])?, stored_size);
    }

    let map = if records.get("GNU.sparse.major") == Some(b"1".as_slice()) {
        read_map_before_data(headers, &mut stored_size)?
    } else {
        let map = parse_map_in_records(records)?;
        if map.is_empty() {
            return Layout::new(&[0, stored_size], stored_size, stored_size);
        }
        map
    };

    if let Some(name) = records.get("GNU.sparse.name") {
        metadata.path = name.to_vec();
    }
    let file_size = records.get("GNU.sparse.size").or(records.get("GNU.sparse.realsize"));
    let file_size = parse_decimal(file_size.ok_or(HeaderError::Malformed)?)?;
    Layout::new(&map, file_size, stored_size)
}

/// Reads the map that starts in a GNU header.
fn read_gnu_map(headers: &mut HeaderReader<'_>, block: &Block) -> Result<Vec<u64>, HeaderError> {
    if !block.is_gnu() {
        return Err(HeaderError::Malformed);
    }

    let mut map = Vec::new();
    let mut bytes = block.0;
    let mut field = GNU_MAP;
    loop {
        let pairs = bytes[field.clone()].chunks(2 * GNU_NUMBER_SIZE);
        for pair in pairs.take_while(|pair| pair[0] != 0) {
            let (offset, length) = pair.split_at(GNU_NUMBER_SIZE);
            map.extend([parse_size(offset)?, parse_size(length)?]);
        }

        if bytes[field.end] == 0 {
            return Ok(map);
        }
        bytes = headers.read_block()?;
        field = GNU_EXTENDED_MAP;
    }
}

/// Parses the map of the formats 0.0 and 0.1. It is empty for a file that is not sparse.
fn parse_map_in_records(records: &Records) -> Result<Vec<u64>, HeaderError> {
    let mut map = Vec::new();
    for (key, value) in records.iter() {
        if matches!(key, b"GNU.sparse.offset" | b"GNU.sparse.numbytes" | b"GNU.sparse.map") {
            for number in value.split(|byte| *byte == b',') {
                map.push(parse_decimal(number)?);
            }
        }
    }
    Ok(map)
}

/// Reads the map of format 1.0, and subtracts its blocks from `stored_size`. It has one number per
/// line, of which the first is the number of extents.
fn read_map_before_data(
    headers: &mut HeaderReader<'_>,
    stored_size: &mut u64,
) -> Result<Vec<u64>, HeaderError> {
    let mut numbers: Vec<u64> = Vec::new();
    let mut line = Vec::new();

    loop {
        *stored_size = stored_size.checked_sub(BLOCK_SIZE as u64).ok_or(HeaderError::Malformed)?;
        for byte in headers.read_block()? {
            if byte != b'\n' {
                line.push(byte);
                continue;
            }

            numbers.push(parse_decimal(&line)?);
            line.clear();
            if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                return Ok(numbers.split_off(1));
            }
        }
    }
}
