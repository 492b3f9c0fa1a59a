//! Detects how a stream is compressed and decompresses it.
//!
//! The first bytes decide, not the media type, which is often wrong.

use std::io::{self, BufRead, BufReader, Read};

use super::manifest::{LAYER, LAYER_GZIP, LAYER_ZSTD};

/// Bytes that are read at a time.
const BUFFER_SIZE: usize = 128 * 1024;

/// Largest window of a zstd stream, as a power of two: it is kept in memory. The strongest levels of the zstd tool use it.
const ZSTD_WINDOW_LOG: u32 = 27;

/// Most memory for an xz stream in KiB. The strongest level of the xz tool needs 65 MiB.
const XZ_MEMORY_KIB: u32 = 256 << 10;

/// How a blob is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    None,
    Gzip,
    Zstd,
}

impl Compression {
    /// The OCI media type of a layer compressed this way.
    pub(super) fn layer_media_type(self) -> &'static str {
        match self {
            Self::None => LAYER,
            Self::Gzip => LAYER_GZIP,
            Self::Zstd => LAYER_ZSTD,
        }
    }

    /// Detects the compression by the first bytes. The error names formats that layers must not have.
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

/// Decompresses what people have packed in any usual way. Layers have fewer.
pub(super) fn decompress_any<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    Ok(match reader.fill_buf()? {
        [b'B', b'Z', b'h', ..] => Box::new(bzip2::bufread::MultiBzDecoder::new(reader)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(reader, true, XZ_MEMORY_KIB))
        }
        _ => decompress(reader)?.0,
    })
}

/// Leaves alone what layers may be compressed with, and decompresses what else people have packed.
pub(super) fn as_layer<'a>(reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
    match Compression::detect(reader.fill_buf()?) {
        Ok(_) => Ok(Box::new(reader)),
        Err(_) => decompress_any(reader),
    }
}

fn unsupported(name: &str) -> io::Error {
    let message = format!("{name} compression is not supported, use gzip, zstd or none");
    io::Error::new(io::ErrorKind::Unsupported, message)
}

/// Decompresses `reader`, and tells how it was compressed.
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
