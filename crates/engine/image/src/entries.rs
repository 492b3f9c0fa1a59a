//! Bounded reader for untrusted tar archives, which reads them as Go's `archive/tar` does.
//!
//! Docker and the vulnerability scanners use that package, so it defines which files a layer has.
//! The reader of the `tar` crate differs: it splits PAX records at newlines, which corrupts binary
//! attributes and lets their values pose as other records. It also buffers metadata at the size
//! that the archive declares, whereas this module limits it to [`MAX_HEADER_BYTES`] per entry.

mod header;
mod pax;
mod sparse;
#[cfg(test)]
mod tests;

use std::io::{self, Read};

use tar::EntryType;

pub(super) use self::header::Metadata;
use self::header::{BLOCK_SIZE, Block};
use self::pax::Records;
use self::sparse::Layout;
use super::error::{ImageError, Limit, Result};
use crate::excerpt;

/// Maximum total header size per entry. Typical entries use a few hundred bytes, or about 64 KiB
/// with the largest extended attributes that Linux supports.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// Maximum unpacked image size in bytes. The largest real images are tens of gigabytes.
pub(super) const MAX_UNPACKED_SIZE: u64 = 128 << 30;

/// Entry of an archive. Reading it yields the content of the file, with holes as zeros.
pub(super) struct Entry<'a> {
    pub metadata: Metadata,
    layout: Layout,
    input: &'a mut dyn Read,
    /// Whether a read has hit the end of the archive.
    is_truncated: bool,
}

impl Entry<'_> {
    /// Returns the size of the file in bytes, including holes.
    pub(super) fn size(&self) -> u64 {
        self.layout.file_size()
    }
}

impl Read for Entry<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let result = self.layout.read(&mut *self.input, buf);
        if let Err(error) = &result {
            self.is_truncated = error.kind() == io::ErrorKind::UnexpectedEof;
        }
        result
    }
}

/// Reason why the headers of an entry cannot be read. It never quotes a header, which contains
/// arbitrary bytes if the input is not an archive.
#[derive(Debug, thiserror::Error)]
enum HeaderError {
    #[error("not a valid tar archive")]
    Malformed,
    #[error("entry headers exceed {MAX_HEADER_BYTES} bytes")]
    TooLarge,
    /// Tools that ignore PAX records would find other entries in the archive.
    #[error("PAX size {pax} does not match header size {header}")]
    ConflictingSizes { path: String, pax: u64, header: u64 },
    #[error(transparent)]
    Read(#[from] io::Error),
}

impl HeaderError {
    fn into_image_error(self, subject: &str) -> ImageError {
        match &self {
            Self::Read(error) => read_error(subject, error),
            Self::ConflictingSizes { path, .. } => {
                ImageError::UnsafeEntry { path: path.clone(), reason: self.to_string() }
            }
            Self::Malformed | Self::TooLarge => ImageError::Invalid(format!("{subject}: {self}")),
        }
    }
}

/// Reads the headers of one entry, up to its content.
struct HeaderReader<'a> {
    input: &'a mut dyn Read,
    /// Number of header bytes that the entry may still use.
    budget: u64,
}

impl HeaderReader<'_> {
    /// Returns the next entry, or `None` at the end of the archive. `is_first` means that nothing
    /// has shown yet that the input is an archive.
    fn read_entry(&mut self, is_first: bool) -> Result<Option<(Metadata, Layout)>, HeaderError> {
        let mut records = Records::default();
        let mut long_name = Vec::new();
        let mut long_link = Vec::new();

        let block = loop {
            let Some(block) = self.read_header(is_first)? else { return Ok(None) };
            match block.kind() {
                EntryType::XHeader => records = Records::parse(&self.read_extension(&block)?)?,
                EntryType::GNULongName => long_name = self.read_extension(&block)?,
                EntryType::GNULongLink => long_link = self.read_extension(&block)?,
                // Docker ignores global records.
                EntryType::XGlobalHeader => drop(self.read_extension(&block)?),
                _ => break block,
            }
        };

        let mut metadata = block.metadata()?;
        records.apply(&mut metadata)?;
        metadata.apply_long_names(&long_name, &long_link);
        metadata.detect_old_directory(&block);

        let stored_size =
            if metadata.has_content() { records.size(&block, &metadata)? } else { 0 };
        let layout = sparse::read_layout(self, &block, &records, &mut metadata, stored_size)?;
        Ok(Some((metadata, layout)))
    }

    /// Reads a header. Returns `None` for the end-of-archive marker, which Go clients may omit.
    fn read_header(&mut self, is_first: bool) -> Result<Option<Block>, HeaderError> {
        self.charge(BLOCK_SIZE as u64)?;
        let mut bytes = Vec::with_capacity(BLOCK_SIZE);
        (&mut *self.input).take(BLOCK_SIZE as u64).read_to_end(&mut bytes)?;
        if bytes.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }

        match bytes.try_into() {
            Ok(bytes) => Block::verify(bytes).map(Some),
            Err(_) if is_first => Err(HeaderError::Malformed),
            Err(_) => Err(HeaderError::Read(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    /// Reads the content of a header that describes the next entry.
    fn read_extension(&mut self, block: &Block) -> Result<Vec<u8>, HeaderError> {
        let size = block.size()?;
        self.charge(size)?;

        let mut content = vec![0; size as usize];
        self.input.read_exact(&mut content)?;
        skip_padding(&mut *self.input, size)?;
        Ok(content)
    }

    /// Reads a block of a sparse map.
    fn read_block(&mut self) -> Result<[u8; BLOCK_SIZE], HeaderError> {
        self.charge(BLOCK_SIZE as u64)?;
        let mut block = [0; BLOCK_SIZE];
        self.input.read_exact(&mut block)?;
        Ok(block)
    }

    fn charge(&mut self, size: u64) -> Result<(), HeaderError> {
        self.budget = self.budget.checked_sub(size).ok_or(HeaderError::TooLarge)?;
        Ok(())
    }
}

/// Skips the padding after `size` bytes of content. Go clients may omit that of the last entry.
fn skip_padding(input: &mut dyn Read, size: u64) -> io::Result<()> {
    let padding = size.wrapping_neg() % BLOCK_SIZE as u64;
    io::copy(&mut Read::take(input, padding), &mut io::sink()).map(drop)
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
pub(super) fn for_each(
    mut reader: impl Read,
    subject: &str,
    mut visit: impl FnMut(&mut Entry<'_>) -> Result<()>,
) -> Result<()> {
    let mut total_size = 0_u64;
    let mut is_first = true;

    loop {
        let mut headers = HeaderReader { input: &mut reader, budget: MAX_HEADER_BYTES };
        let next = headers.read_entry(is_first).map_err(|error| error.into_image_error(subject))?;
        let Some((metadata, layout)) = next else { return Ok(()) };
        is_first = false;

        // Limit the total size, because a small archive can contain huge sparse files.
        total_size = total_size.saturating_add(layout.file_size());
        if total_size > MAX_UNPACKED_SIZE {
            let subject = format!("total file size of the {subject}");
            return Err(ImageError::LimitExceeded {
                subject,
                limit: Limit::Bytes(MAX_UNPACKED_SIZE),
            });
        }

        let stored_size = layout.stored_size();
        let mut entry = Entry { metadata, layout, input: &mut reader, is_truncated: false };
        let visited = visit(&mut entry);
        // The archive is at fault, whatever `visit` was doing with the content.
        if entry.is_truncated {
            return Err(read_error(subject, &io::ErrorKind::UnexpectedEof.into()));
        }
        visited?;

        io::copy(&mut entry, &mut io::sink()).map_err(|error| read_error(subject, &error))?;
        skip_padding(&mut reader, stored_size).map_err(|error| read_error(subject, &error))?;
    }
}
