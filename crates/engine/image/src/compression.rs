//! Compression detection and decompression.
//!
//! The format is detected from magic bytes because media types are often incorrect.

use std::io::{self, BufRead, BufReader, Read};

use super::manifest::{LAYER_GZIP, LAYER_TAR, LAYER_ZSTD};

/// Read buffer size in bytes.
const BUFFER_SIZE: usize = 128 * 1024;

/// Base-2 logarithm of the maximum zstd window size, which bounds memory usage. Matches the highest
/// compression levels of the `zstd` tool.
const ZSTD_WINDOW_LOG: u32 = 27;

/// Memory limit for xz decompression, in KiB. The highest `xz` preset requires 65 MiB.
const XZ_MEMORY_KIB: u32 = 256 << 10;

/// Compression format of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    /// Returns the OCI layer media type for this format.
    pub(super) fn layer_media_type(self) -> &'static str {
        match self {
            Self::None => LAYER_TAR,
            Self::Gzip => LAYER_GZIP,
            Self::Zstd => LAYER_ZSTD,
        }
    }

    /// Detects the format from magic bytes. Fails for bzip2 and xz, which are not valid in layers.
    pub(super) fn detect(head: &[u8]) -> io::Result<Self> {
        match head {
            [0x1f, 0x8b, ..] => Ok(Self::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Ok(Self::Zstd),
            [b'B', b'Z', b'h', ..] => Err(unsupported("bzip2")),
            [0xfd, b'7', b'z', b'X', b'Z', ..] => Err(unsupported("xz")),
            _ => Ok(Self::None),
        }
    }
}

/// Decompresses an archive in any common format, including formats that layers do not support.
pub fn decompress_any<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    Ok(match reader.fill_buf()? {
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, XZ_MEMORY_KIB))
        }
        _ => decompress(reader)?.0,
    })
}

/// Decompresses bzip2 and xz input. Formats that are valid for layers pass through unchanged.
pub(super) fn to_layer_format<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    match Compression::detect(reader.fill_buf()?) {
        Ok(_) => Ok(Box::new(reader)),
        Err(_) => decompress_any(reader),
    }
}

fn unsupported(name: &str) -> io::Error {
    let message = format!("{name} compression is not supported; use gzip, zstd or no compression");
    io::Error::new(io::ErrorKind::Unsupported, message)
}

/// Returns a decompressing reader and the detected format.
pub(super) fn decompress<'a>(
    reader: impl Read + 'a,
) -> io::Result<(Box<dyn Read + 'a>, Compression)> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    let compression = Compression::detect(reader.fill_buf()?)?;

    let decoded: Box<dyn Read + 'a> = match compression {
        Compression::None => Box::new(reader),
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(reader)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG)?;
            Box::new(decoder)
        }
    };
    Ok((decoded, compression))
}
