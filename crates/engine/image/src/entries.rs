//! Bounded reader for untrusted tar archives.
//!
//! The `tar` crate buffers entry metadata (long names, PAX records and sparse maps) at the size
//! declared by the archive. Zeros compress well, so a small archive could consume gigabytes of
//! memory. This module limits headers to [`MAX_HEADER_BYTES`] per entry.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

use tar::Entry;

use super::error::{ImageError, Result};
use crate::excerpt;

/// Maximum total header size per entry. Typical entries use a few hundred bytes, or about 64 KiB
/// with the largest extended attributes that Linux supports.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// Maximum unpacked image size in bytes. The largest real images are tens of gigabytes.
pub(super) const MAX_UNPACKED_SIZE: u64 = 128 << 30;

/// Tar block size in bytes.
const BLOCK_SIZE: usize = 512;

/// Reader with an adjustable byte limit. Pads the final block with zeros because Go clients may
/// omit the trailing padding.
pub(super) struct LimitedReader<R> {
    inner: R,
    state: Rc<ReadState>,
    /// Number of bytes read, including padding.
    position: usize,
    /// Whether the input was truncated in the middle of a file.
    is_truncated: bool,
}

/// State that a [`LimitedReader`] shares with [`for_each`], because the `tar` crate owns the
/// reader.
#[derive(Default)]
struct ReadState {
    remaining_bytes: Cell<u64>,
    /// Whether the most recent read failed.
    has_failed: Cell<bool>,
    /// Whether the input ended after at least one complete block.
    has_ended: Cell<bool>,
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let result = self.read_limited(buf);
        self.state.has_failed.set(result.is_err());
        result
    }
}

impl<R: Read> LimitedReader<R> {
    fn read_limited(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let remaining = self.state.remaining_bytes.get();
        if remaining == 0 && !buf.is_empty() {
            let message = format!("entry headers exceed {MAX_HEADER_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }

        let max_len = buf.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        let mut count = self.inner.read(&mut buf[..max_len])?;

        let is_at_end = count == 0 && max_len > 0;
        if is_at_end {
            self.state.has_ended.set(self.position >= BLOCK_SIZE);

            // The limit exceeds `MAX_HEADER_BYTES` only while file data is being read. Padding
            // that data would turn a truncated file into one that ends with zeros.
            self.is_truncated |= remaining > MAX_HEADER_BYTES;
            if !self.is_truncated {
                count = max_len.min(self.position.next_multiple_of(BLOCK_SIZE) - self.position);
                buf[..count].fill(0);
            }
        }

        self.position += count;
        self.state.remaining_bytes.set(remaining - count as u64);
        Ok(count)
    }
}

impl ReadState {
    /// Converts an error of the `tar` crate. Its own messages quote unparsable header fields, which
    /// contain arbitrary bytes if the input is not an archive, so only the errors of the underlying
    /// reader are passed on.
    fn archive_error(&self, subject: &str, error: &io::Error) -> ImageError {
        if self.has_failed.get() {
            read_error(subject, error)
        } else if self.has_ended.get() {
            read_error(subject, &io::ErrorKind::UnexpectedEof.into())
        } else {
            ImageError::Invalid(format!("{subject}: not a valid tar archive"))
        }
    }
}

/// Converts an error from reading or decompressing an archive.
pub(super) fn read_error(subject: &str, error: &io::Error) -> ImageError {
    let reason = match error.kind() {
        io::ErrorKind::UnexpectedEof => "unexpected end of archive".to_owned(),
        _ => excerpt(error.to_string()),
    };
    ImageError::Invalid(format!("{subject}: {reason}"))
}

/// Fails if the input that [`for_each`] left unread ends within the second block of the
/// end-of-archive marker.
pub(super) fn check_trailer(rest: impl Read, subject: &str) -> Result<()> {
    let length = io::copy(&mut rest.take(BLOCK_SIZE as u64), &mut io::sink());
    match length.map_err(|error| read_error(subject, &error))? {
        length if length == 0 || length == BLOCK_SIZE as u64 => Ok(()),
        _ => Err(read_error(subject, &io::ErrorKind::UnexpectedEof.into())),
    }
}

/// Calls `visit` for each entry until the end-of-archive marker. Unread entry data is skipped.
pub(super) fn for_each<R: Read>(
    reader: R,
    subject: &str,
    mut visit: impl FnMut(&mut Entry<'_, LimitedReader<R>>) -> Result<()>,
) -> Result<()> {
    let state = Rc::new(ReadState::default());
    let malformed = |error: io::Error| state.archive_error(subject, &error);
    let remaining = &state.remaining_bytes;
    let limited =
        LimitedReader { inner: reader, state: Rc::clone(&state), position: 0, is_truncated: false };
    let mut archive = tar::Archive::new(limited);
    let mut entries = archive.entries().map_err(malformed)?;

    let mut total_size = 0_u64;
    loop {
        remaining.set(MAX_HEADER_BYTES);
        let Some(entry) = entries.next() else { return Ok(()) };
        let mut entry = entry.map_err(malformed)?;
        remaining.set(u64::MAX);

        // Limit the total size, because a small archive can contain huge sparse files.
        total_size = total_size.saturating_add(entry.size());
        if total_size > MAX_UNPACKED_SIZE {
            let subject = format!("total file size of the {subject}");
            return Err(ImageError::LimitExceeded { subject, limit: MAX_UNPACKED_SIZE });
        }

        visit(&mut entry)?;
        // Drain the entry so that its data is not charged to the next entry's header limit.
        io::copy(&mut entry, &mut io::sink()).map_err(malformed)?;
    }
}

#[cfg(test)]
mod tests {
    use tar::{EntryType, Header};

    use super::*;
    use crate::tests::fixture::{RawTar, header};

    /// Yields a prefix followed by infinite zeros, and counts the bytes consumed.
    struct EndlessReader<'a>(&'a [u8], Rc<Cell<u64>>);

    impl Read for EndlessReader<'_> {
        fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
            let count =
                if self.0.is_empty() { io::repeat(0).read(buf)? } else { self.0.read(buf)? };
            self.1.set(self.1.get() + count as u64);
            Ok(count)
        }
    }

    #[test]
    fn rejects_oversized_headers_before_buffering() {
        let extension = |kind: u8| header(EntryType::new(kind), "long", "", 400 << 20);
        let mut sparse = Header::new_gnu();
        sparse.set_entry_type(EntryType::GNUSparse);
        sparse.as_gnu_mut().unwrap().isextended[0] = 1;
        sparse.set_size(1 << 30);
        sparse.set_cksum();
        // An unterminated sparse map: every block sets the continuation flag.
        let mut block = [0_u8; 512];
        block[504] = 1;
        let map = block.repeat(4 << 10);
        for (subject, head) in [
            ("a long name", extension(b'L').as_bytes().to_vec()),
            ("a long link", extension(b'K').as_bytes().to_vec()),
            ("PAX records", extension(b'x').as_bytes().to_vec()),
            ("a sparse map", [sparse.as_bytes().as_slice(), &map].concat()),
        ] {
            let consumed = Rc::new(Cell::new(0));
            let result =
                for_each(EndlessReader(&head, Rc::clone(&consumed)), "layer archive", |_| Ok(()));
            let error = result.expect_err(subject).to_string();
            assert!(error.contains("entry headers exceed 1048576"), "{error}");
            assert!(consumed.get() <= MAX_HEADER_BYTES, "{subject}: {}", consumed.get());
        }
    }

    #[test]
    fn rejects_invalid_archive_without_echoing_input() {
        let archive = RawTar::default().file("a", &[b'x'; 5000]).finish();
        let error_for =
            |bytes: &[u8]| for_each(bytes, "archive", |_| Ok(())).unwrap_err().to_string();
        for junk in [&b"junk"[..], &b"\x1b[2J\xff".repeat(200)] {
            let expected = "invalid image: archive: not a valid tar archive";
            assert_eq!(error_for(junk), expected);
        }
        for cut in [3000, 512 + 4999] {
            assert_eq!(
                error_for(&archive[..cut]),
                "invalid image: archive: unexpected end of archive",
                "{cut}"
            );
        }
    }

    #[test]
    fn reports_reader_error_regardless_of_its_text() {
        struct FailingReader;
        impl Read for FailingReader {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("numeric field in the frame header"))
            }
        }
        let error = for_each(FailingReader, "archive", |_| Ok(())).unwrap_err();
        assert_eq!(error.to_string(), "invalid image: archive: numeric field in the frame header");
    }

    #[test]
    fn accepts_archive_without_trailing_padding() {
        let archive = RawTar::default().file("a", &[b'x'; 5000]).finish();
        for end in [512 + 5000, 512 + 5001, 512 + 5120, archive.len()] {
            let mut sizes = Vec::new();
            let visit = |entry: &mut Entry<'_, _>| {
                sizes.push(entry.size());
                Ok(())
            };
            for_each(&archive[..end], "archive", visit).unwrap();
            assert_eq!(sizes, [5000], "{end}");
        }
    }

    #[test]
    fn handles_large_read_and_skipped_entries() {
        let long = vec![b'x'; 3 << 20];
        let tar = RawTar::default().file("a", &long).file("b", &long).pax(&[("path", b"c")]);
        let tar = tar.file("short", b"1").finish();
        let mut visited = Vec::new();
        for_each(&tar[..], "layer archive", |entry| {
            let mut content = Vec::new();
            if &*entry.path_bytes() != b"a" {
                entry.read_to_end(&mut content).unwrap();
            }
            visited.push((entry.path_bytes().into_owned(), content.len()));
            Ok(())
        })
        .unwrap();
        assert_eq!(visited, [(b"a".to_vec(), 0), (b"b".to_vec(), 3 << 20), (b"c".to_vec(), 1)]);
    }
}
