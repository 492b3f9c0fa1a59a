//! The header block of the V7, ustar, star and GNU formats. Performs no I/O.

use std::ops::Range;

use nix::sys::time::TimeSpec;
use tar::EntryType;

use super::HeaderError;

/// Tar block size in bytes.
pub(super) const BLOCK_SIZE: usize = 512;

const NAME: Range<usize> = 0..100;
const MODE: Range<usize> = 100..108;
const UID: Range<usize> = 108..116;
const GID: Range<usize> = 116..124;
const SIZE: Range<usize> = 124..136;
const MTIME: Range<usize> = 136..148;
const CHECKSUM: Range<usize> = 148..156;
const TYPE: usize = 156;
const LINK_NAME: Range<usize> = 157..257;
const MAGIC: Range<usize> = 257..263;
const DEVICE_MAJOR: Range<usize> = 329..337;
const DEVICE_MINOR: Range<usize> = 337..345;
const USTAR_PREFIX: Range<usize> = 345..500;
const STAR_PREFIX: Range<usize> = 345..476;

/// Description of an entry, with the values of its extension headers applied.
#[derive(Debug)]
pub(crate) struct Metadata {
    pub kind: EntryType,
    pub path: Vec<u8>,
    /// Empty unless the entry is a link.
    pub link_target: Vec<u8>,
    /// Permission bits, with setuid, setgid and the sticky bit.
    pub mode: u32,
    pub uid: i64,
    pub gid: i64,
    pub mtime: TimeSpec,
    /// Major and minor number.
    pub device: (i64, i64),
    /// Names and values of the extended attributes.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Metadata {
    /// Applies GNU's long name and long link name, which are empty if absent.
    pub(super) fn apply_long_names(&mut self, name: &[u8], link_target: &[u8]) {
        for (field, value) in [(&mut self.path, name), (&mut self.link_target, link_target)] {
            if !parse_string(value).is_empty() {
                *field = parse_string(value).to_vec();
            }
        }
    }

    /// V7 has no type for directories, and marks them with a trailing slash.
    pub(super) fn detect_old_directory(&mut self, block: &Block) {
        if block.0[TYPE] == 0 && self.path.ends_with(b"/") {
            self.kind = EntryType::Directory;
        }
    }

    /// Returns whether data follows the header. Some writers set a size for the other types too.
    pub(super) fn has_content(&self) -> bool {
        use EntryType::{Block, Char, Directory, Fifo, Link, Symlink};
        !matches!(self.kind, Link | Symlink | Char | Block | Directory | Fifo)
    }
}

/// Header block with a correct checksum.
pub(super) struct Block(pub [u8; BLOCK_SIZE]);

impl Block {
    /// Verifies the checksum, which old tools computed from signed bytes.
    pub(super) fn verify(bytes: [u8; BLOCK_SIZE]) -> Result<Self, HeaderError> {
        let mut summed = bytes;
        summed[CHECKSUM].fill(b' ');
        let unsigned: i64 = summed.iter().map(|byte| i64::from(*byte)).sum();
        let signed: i64 = summed.iter().map(|byte| i64::from(byte.cast_signed())).sum();

        let expected = parse_number(&bytes[CHECKSUM])?;
        if expected != unsigned && expected != signed {
            return Err(HeaderError::Malformed);
        }
        Ok(Self(bytes))
    }

    pub(super) fn kind(&self) -> EntryType {
        EntryType::new(self.0[TYPE])
    }

    pub(super) fn size(&self) -> Result<u64, HeaderError> {
        parse_size(&self.0[SIZE])
    }

    pub(super) fn is_gnu(&self) -> bool {
        self.0[MAGIC] == *b"ustar "
    }

    fn is_ustar(&self) -> bool {
        self.0[MAGIC] == *b"ustar\0"
    }

    pub(super) fn metadata(&self) -> Result<Metadata, HeaderError> {
        let device = if self.is_ustar() || self.is_gnu() {
            (parse_number(&self.0[DEVICE_MAJOR])?, parse_number(&self.0[DEVICE_MINOR])?)
        } else {
            (0, 0)
        };

        Ok(Metadata {
            kind: self.kind(),
            path: self.path(),
            link_target: parse_string(&self.0[LINK_NAME]).to_vec(),
            mode: (parse_number(&self.0[MODE])? & 0o7777) as u32,
            uid: parse_number(&self.0[UID])?,
            gid: parse_number(&self.0[GID])?,
            mtime: TimeSpec::new(parse_number(&self.0[MTIME])?, 0),
            device,
            xattrs: Vec::new(),
        })
    }

    fn path(&self) -> Vec<u8> {
        let name = parse_string(&self.0[NAME]);
        let field = if self.0.ends_with(b"tar\0") { STAR_PREFIX } else { USTAR_PREFIX };
        let prefix = parse_string(&self.0[field]);

        if !self.is_ustar() || prefix.is_empty() {
            return name.to_vec();
        }
        [prefix, name].join(&b'/')
    }
}

/// Returns a field up to its first NUL byte.
fn parse_string(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Parses a numeric field that must not be negative.
pub(super) fn parse_size(field: &[u8]) -> Result<u64, HeaderError> {
    u64::try_from(parse_number(field)?).map_err(|_| HeaderError::Malformed)
}

/// Parses a numeric field of at most 12 bytes. It is octal, or blank for 0, unless its highest bit
/// marks GNU's big-endian two's complement.
fn parse_number(field: &[u8]) -> Result<i64, HeaderError> {
    if let [first @ 0x80..=0xff, rest @ ..] = field {
        // The shifts replace the marker with the sign, which is the next bit.
        let mut value = i128::from((*first << 1).cast_signed() >> 1);
        for byte in rest {
            value = (value << 8) | i128::from(*byte);
        }
        return i64::try_from(value).map_err(|_| HeaderError::Malformed);
    }

    let padding = field.iter().take_while(|byte| matches!(byte, b' ' | 0)).count();
    let mut value = 0;
    for digit in parse_string(&field[padding..]).trim_ascii_end() {
        if !(b'0'..=b'7').contains(digit) {
            return Err(HeaderError::Malformed);
        }
        value = value * 8 + i64::from(digit - b'0');
    }
    Ok(value)
}
