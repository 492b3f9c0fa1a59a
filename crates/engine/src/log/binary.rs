//! Decoder for the record format of earlier versions, whose shims and logs outlive an upgrade.
//!
//! A record consists of a timestamp (8 bytes, nanoseconds since the Unix epoch), stream and flags (1 byte), a length
//! (4 bytes), the data, and a repeated length that allows reading backward. All integers are little-endian.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::{LogLine, LogStream, MAX_PAYLOAD_SIZE, Record};

const HEADER_SIZE: usize = 13;
const TRAILER_SIZE: usize = 4;
/// Flag indicating that the line continues in the stream's next record.
const PARTIAL_FLAG: u8 = 0x80;

/// Reads the next record. Returns `None` at EOF or if the record is incomplete or corrupt. An error would keep readers
/// from reaching the later segments.
pub(super) fn next_record(reader: &mut impl Read) -> io::Result<Option<Record>> {
    let mut header = [0; HEADER_SIZE];
    if !try_read_exact(reader, &mut header)? {
        return Ok(None);
    }
    let Some((line, length)) = decode_header(&header) else { return Ok(None) };
    let mut data = vec![0; length + TRAILER_SIZE];
    if !try_read_exact(reader, &mut data)? {
        return Ok(None);
    }
    data.truncate(length);
    let size = (HEADER_SIZE + length + TRAILER_SIZE) as u64;
    Ok(Some(Record { size, line: Some(LogLine { data: data.into(), ..line }) }))
}

/// Reads the record that precedes offset `end`, without its payload. Corrupt data extends to the start of the file.
pub(super) fn record_before(file: &File, end: u64) -> io::Result<Record> {
    let corrupt = Record { size: end, line: None };
    let min_size = (HEADER_SIZE + TRAILER_SIZE) as u64;
    if end < min_size {
        return Ok(corrupt);
    }
    let mut length = [0; TRAILER_SIZE];
    file.read_exact_at(&mut length, end - TRAILER_SIZE as u64)?;
    let size = min_size + u64::from(u32::from_le_bytes(length));
    let Some(start) = end.checked_sub(size) else { return Ok(corrupt) };
    let mut header = [0; HEADER_SIZE];
    file.read_exact_at(&mut header, start)?;
    Ok(decode_header(&header).map_or(corrupt, |(line, _)| Record { size, line: Some(line) }))
}

/// Decodes a header into a line without data, and the length of the data.
fn decode_header(header: &[u8; HEADER_SIZE]) -> Option<(LogLine, usize)> {
    let (time, rest) = header.split_first_chunk()?;
    let (flags, length) = rest.split_first()?;
    let stream = match flags & !PARTIAL_FLAG {
        0 => LogStream::Engine,
        1 => LogStream::Stdout,
        2 => LogStream::Stderr,
        _ => return None,
    };
    let length = u32::from_le_bytes(length.try_into().ok()?) as usize;
    let (time, partial) = (u64::from_le_bytes(*time), flags & PARTIAL_FLAG != 0);
    let line = LogLine { time, stream, data: Bytes::new(), partial };
    (length <= MAX_PAYLOAD_SIZE).then_some((line, length))
}

/// Fills `buffer`. Returns `false` if the input ends first.
fn try_read_exact(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}
