//! Transfer of the blocks of one file that differ from the receiver's. Hashes are streamed, so any
//! size fits in memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io;

use super::connection::{Connection, HASH_WINDOW};
use crate::copy::block::{self, HASH_LEN};
use crate::copy::error::{Context, Result};
use crate::copy::protocol::{BLOCK_SIZE, CHUNK_SIZE, Extent, Request, Status};
use crate::copy::source::SourceFile;

/// Part of a file.
enum Segment {
    Hole(Extent),
    /// Data within one chunk.
    Data(Extent),
}

/// Position in the segments of a file.
struct Segments<'a> {
    file: &'a File,
    size: u64,
    offset: u64,
    /// End of the data that contains `offset`, if known.
    data_end: u64,
}

impl Segments<'_> {
    fn next_segment(&mut self) -> io::Result<Option<Segment>> {
        let start = self.offset;
        if start >= self.size {
            return Ok(None);
        }

        if start >= self.data_end {
            // A hole at the end includes all of the last block, which would otherwise remain
            // allocated.
            let file_end = self.size.next_multiple_of(BLOCK_SIZE).min(i64::MAX.cast_unsigned());
            self.offset = block::next_data(self.file, start)?.unwrap_or(file_end);
            if self.offset > start {
                return Ok(Some(Segment::Hole(Extent { start, end: self.offset })));
            }

            // The data may have been removed since the previous call.
            let hole = block::next_hole(self.file, start)?.filter(|&hole| hole > start);
            self.data_end = hole.unwrap_or(start + BLOCK_SIZE).min(self.size);
        }

        self.offset = self.data_end.min((start + 1).next_multiple_of(CHUNK_SIZE));
        Ok(Some(Segment::Data(Extent { start, end: self.offset })))
    }
}

/// Sends the holes and the differing blocks of a file, and returns the number of data bytes.
/// `buffer` holds a chunk.
pub fn send(
    connection: &mut Connection,
    source: &SourceFile<'_>,
    status: &Status,
    buffer: &mut [u8],
) -> Result<u64> {
    let size = source.stat.stx_size;
    let mut segments = Segments { file: &source.file, size, offset: 0, data_end: 0 };
    let mut queue = VecDeque::new();
    let mut sent = 0;

    loop {
        // Request hashes ahead of the data, so that the receiver computes them in parallel.
        if queue.len() <= HASH_WINDOW / 2 {
            while queue.len() < HASH_WINDOW
                && let Some(segment) = segments.next_segment().context("read", source.path)?
            {
                if let Segment::Data(extent) = segment
                    && needs_hash_request(extent, status)
                {
                    connection.send(Request::Hash(whole_blocks(extent, size)))?;
                }
                queue.push_back(segment);
            }
            if status.size > CHUNK_SIZE {
                connection.flush()?;
            }
        }

        match queue.pop_front() {
            None => return Ok(sent),
            Some(Segment::Hole(extent)) => connection.send(Request::Hole(extent))?,
            Some(Segment::Data(extent)) => {
                sent += send_extent(connection, source, status, extent, buffer)?;
            }
        }
    }
}

/// Sends the blocks of `extent` that differ from the receiver's, and returns the number of bytes.
fn send_extent(
    connection: &mut Connection,
    source: &SourceFile<'_>,
    status: &Status,
    extent: Extent,
    buffer: &mut [u8],
) -> Result<u64> {
    let blocks = whole_blocks(extent, source.stat.stx_size);
    let data = block::read(&source.file, blocks, buffer).context("read", source.path)?;
    let hashes = if needs_hash_request(extent, status) {
        connection.next_hashes()?
    } else {
        let skipped = (blocks.start / BLOCK_SIZE) as usize * HASH_LEN;
        status.hashes.get(skipped..).unwrap_or_default().to_vec()
    };

    let mut sent = 0;
    for run in differences(data, &hashes) {
        // The first and last block may extend into holes.
        let start = run.start.max(extent.start - blocks.start);
        let end = run.end.min(extent.end - blocks.start);
        if start < end {
            connection.send_data(blocks.start + start, &data[start as usize..end as usize])?;
            sent += end - start;
        }
    }
    Ok(sent)
}

/// Returns whether the receiver has data in the extent whose hashes are not part of the status.
fn needs_hash_request(extent: Extent, status: &Status) -> bool {
    (CHUNK_SIZE..status.size).contains(&extent.start)
}

/// Extends an extent to block boundaries, within a file of `size` bytes.
fn whole_blocks(extent: Extent, size: u64) -> Extent {
    let start = extent.start - extent.start % BLOCK_SIZE;
    Extent { start, end: extent.end.next_multiple_of(BLOCK_SIZE).min(size) }
}

/// Returns the ranges of `data` whose blocks have a different hash or none.
fn differences(data: &[u8], hashes: &[u8]) -> Vec<Extent> {
    let mut hashes = hashes.as_chunks::<HASH_LEN>().0.iter();
    let mut runs = Vec::<Extent>::new();

    for (index, block) in data.chunks(BLOCK_SIZE as usize).enumerate() {
        if hashes.next().is_some_and(|hash| *hash == block::hash(block)) {
            continue;
        }

        let start = index as u64 * BLOCK_SIZE;
        let end = start + block.len() as u64;
        match runs.last_mut() {
            Some(run) if run.end == start => run.end = end,
            _ => runs.push(Extent { start, end }),
        }
    }
    runs
}
