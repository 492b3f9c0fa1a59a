//! PAX extended headers (POSIX.1-2001). Performs no I/O.

use std::str::FromStr;

use nix::sys::time::TimeSpec;

use super::HeaderError;
use super::header::{Block, Metadata};
use crate::excerpt;

const XATTR_PREFIX: &[u8] = b"SCHILY.xattr.";
/// Maximum size representable in a ustar header. Larger sizes appear only in the PAX header.
const USTAR_MAX_SIZE: u64 = 0o77_777_777_777;

/// The keys and values of an entry's extended header, in order.
#[derive(Default)]
pub(super) struct Records(Vec<(Vec<u8>, Vec<u8>)>);

impl Records {
    /// Parses records of the form `LENGTH KEY=VALUE\n`. Only the length delimits a record, because
    /// a value can contain any byte.
    pub(super) fn parse(mut content: &[u8]) -> Result<Self, HeaderError> {
        let mut records = Vec::new();
        while !content.is_empty() {
            let (digits, _) = split_once(content, b' ')?;
            let split = content.split_at_checked(parse_decimal(digits)?);
            let (record, rest) = split.ok_or(HeaderError::Malformed)?;

            let (_, line) = split_once(record, b' ')?;
            let pair = line.strip_suffix(b"\n").ok_or(HeaderError::Malformed)?;
            let (key, value) = split_once(pair, b'=')?;
            records.push((key.to_vec(), value.to_vec()));
            content = rest;
        }
        Ok(Self(records))
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        self.0.iter().map(|(key, value)| (key.as_slice(), value.as_slice()))
    }

    /// Returns the last value of `key`. An empty value stands for that of the header block.
    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.iter().rfind(|(name, _)| *name == key.as_bytes())?;
        (!value.is_empty()).then_some(value)
    }

    /// Overrides the values of the header block.
    pub(super) fn apply(&self, metadata: &mut Metadata) -> Result<(), HeaderError> {
        if let Some(path) = self.get("path") {
            metadata.path = path.to_vec();
        }
        if let Some(target) = self.get("linkpath") {
            metadata.link_target = target.to_vec();
        }
        if let Some(uid) = self.get("uid") {
            metadata.uid = parse_decimal(uid)?;
        }
        if let Some(gid) = self.get("gid") {
            metadata.gid = parse_decimal(gid)?;
        }
        if let Some(mtime) = self.get("mtime") {
            metadata.mtime = parse_time(mtime).ok_or(HeaderError::Malformed)?;
        }

        for (key, value) in self.iter() {
            if let Some(name) = key.strip_prefix(XATTR_PREFIX) {
                metadata.xattrs.push((name.to_vec(), value.to_vec()));
            }
        }
        Ok(())
    }

    /// Returns the number of bytes that follow the header block of the entry.
    pub(super) fn size(&self, block: &Block, metadata: &Metadata) -> Result<u64, HeaderError> {
        let header = block.size()?;
        let Some(size) = self.get("size") else { return Ok(header) };

        let pax: u64 = parse_decimal(size)?;
        if pax != header && pax <= USTAR_MAX_SIZE {
            let path = excerpt(&metadata.path);
            return Err(HeaderError::ConflictingSizes { path, pax, header });
        }
        Ok(pax)
    }
}

fn split_once(bytes: &[u8], separator: u8) -> Result<(&[u8], &[u8]), HeaderError> {
    let index = bytes.iter().position(|byte| *byte == separator).ok_or(HeaderError::Malformed)?;
    Ok((&bytes[..index], &bytes[index + 1..]))
}

pub(super) fn parse_decimal<T: FromStr>(digits: &[u8]) -> Result<T, HeaderError> {
    let text = std::str::from_utf8(digits).map_err(|_| HeaderError::Malformed)?;
    text.parse().map_err(|_| HeaderError::Malformed)
}

/// Parses `seconds[.fraction]`, which may be negative.
fn parse_time(value: &[u8]) -> Option<TimeSpec> {
    let text = std::str::from_utf8(value).ok()?;
    let (integer, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = integer.parse().ok()?;

    // Pad or truncate the fraction to nanoseconds. `parse` would accept a sign.
    if fraction.starts_with(['-', '+']) {
        return None;
    }
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let nanos: i64 = digits.parse().ok()?;

    // The nanoseconds of a `timespec` are never negative: -1.25 is -2 plus 0.75.
    if text.starts_with('-') && nanos > 0 {
        return Some(TimeSpec::new(seconds.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some(TimeSpec::new(seconds, nanos))
}
