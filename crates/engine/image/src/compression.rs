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
    Bzip2,
    Xz,
}

impl Compression {
    /// Returns the OCI layer media type for this format. There is none for bzip2 and xz, which
    /// Docker detects under any type.
    pub(super) fn layer_media_type(self) -> &'static str {
        match self {
            Self::None | Self::Bzip2 | Self::Xz => LAYER_TAR,
            Self::Gzip => LAYER_GZIP,
            Self::Zstd => LAYER_ZSTD,
        }
    }

    /// Detects the format from magic bytes.
    pub(super) fn detect(head: &[u8]) -> Self {
        match head {
            [0x1f, 0x8b, ..] => Self::Gzip,
            // The second pattern is a skippable frame (RFC 8878, section 3.1.2).
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            [b'B', b'Z', b'h', ..] => Self::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', ..] => Self::Xz,
            _ => Self::None,
        }
    }
}

/// Decompresses an archive in any common format.
pub fn decompress_any<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(decompress(reader)?.0)
}

/// Decompresses bzip2 and xz input. Formats with a media type pass through unchanged.
pub(super) fn to_layer_format<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    match Compression::detect(reader.fill_buf()?) {
        Compression::None | Compression::Gzip | Compression::Zstd => Ok(Box::new(reader)),
        Compression::Bzip2 | Compression::Xz => decompress_any(reader),
    }
}

/// Returns a decompressing reader and the detected format.
pub(super) fn decompress<'a>(
    reader: impl Read + 'a,
) -> io::Result<(Box<dyn Read + 'a>, Compression)> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    let compression = Compression::detect(reader.fill_buf()?);

    let decoded: Box<dyn Read + 'a> = match compression {
        Compression::None => Box::new(reader),
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(reader)),
        Compression::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(reader)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG)?;
            Box::new(decoder)
        }
        Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        Compression::Xz => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, XZ_MEMORY_KIB))
        }
    };
    Ok((decoded, compression))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zstd_may_start_with_a_skippable_frame() {
        let mut blob = b"\x5e\x2a\x4d\x18\x02\0\0\0no".to_vec();
        blob.extend(zstd::encode_all(&b"content"[..], 1).unwrap());

        let decoded = io::read_to_string(decompress_any(&blob[..]).unwrap()).unwrap();
        assert_eq!(decoded, "content");
    }
}
