//! Finds a time in a log by bisection. All functions perform blocking I/O.
//!
//! Records are sorted by time, unless the clock was set back. The writer then marks the log, and
//! readers scan it.

use std::fs::File;
use std::io::{self, BufReader, Seek, SeekFrom};
use std::path::Path;

use super::json::Decoder;
use super::{Position, Segment};

/// Name of the empty file that marks a log as unsorted.
pub const UNSORTED_FILE: &str = "unsorted";
/// Size in bytes of the range at which a bisection ends, and reading is faster.
const PRECISION: u64 = 16 << 10;

/// Returns whether no record is older than an earlier one.
pub fn is_sorted(dir: &Path) -> bool {
    !dir.join(UNSORTED_FILE).exists()
}

/// Returns the time before which records were deleted by rotation, if any were.
pub fn rotated_before(dir: &Path) -> Option<u64> {
    let oldest = Segment::list(dir).into_iter().next().filter(|first| first.first_record() > 0)?;
    first_time(dir, oldest)
}

/// Returns the time of the newest record.
pub(super) fn last_time(dir: &Path) -> Option<u64> {
    Segment::list(dir).into_iter().rev().find_map(|segment| {
        let file = File::open(segment.path(dir)).ok()?;
        let end = file.metadata().ok().map(|metadata| metadata.len()).filter(|end| *end > 0)?;
        Some(Decoder::default().record_before(&file, end).ok()?.line?.time)
    })
}

/// Returns a position of a sorted log that only records older than `time` precede, and that few of
/// them follow.
pub(super) fn find(dir: &Path, time: u64) -> io::Result<Position> {
    let starts_earlier = |segment: &Segment| first_time(dir, *segment).is_some_and(|t| t < time);
    let Some(segment) = Segment::list(dir).into_iter().rev().find(starts_earlier) else {
        return Ok(Position::START);
    };
    let Ok(file) = File::open(segment.path(dir)) else { return Ok(Position::new(segment, 0)) };

    let mut low = 0;
    let mut high = file.metadata()?.len();
    while high.saturating_sub(low) > PRECISION {
        let middle = low.midpoint(high);
        match time_after(&file, middle)? {
            Some((found, end)) if found < time => low = end,
            _ => high = middle,
        }
    }
    Ok(Position::new(segment, low))
}

fn first_time(dir: &Path, segment: Segment) -> Option<u64> {
    let file = File::open(segment.path(dir)).ok()?;
    Some(time_after(&file, 0).ok()??.0)
}

/// Returns the time and the end of the first valid record from `offset` on. The rest of a record is
/// never valid, because the quotes within its strings are escaped.
fn time_after(mut file: &File, mut offset: u64) -> io::Result<Option<(u64, u64)>> {
    file.seek(SeekFrom::Start(offset))?;
    let mut reader = BufReader::new(file);
    let mut decoder = Decoder::default();

    while let Some(record) = decoder.next_record(&mut reader)? {
        offset += record.size;
        if let Some(line) = record.line {
            return Ok(Some((line.time, offset)));
        }
    }
    Ok(None)
}
