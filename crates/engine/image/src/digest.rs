//! SHA-256 digest strings and a hashing reader.

use std::io::{self, Read};

use aws_lc_rs::digest::{Context, SHA256, digest};

use super::error::{ImageError, Result};

const PREFIX: &str = "sha256:";
const HEX_LEN: usize = 64;

/// Validates a `sha256:…` digest and returns its hex part, which is safe to use as a file name.
pub(super) fn hex_part(text: &str) -> Result<&str> {
    text.strip_prefix(PREFIX)
        .filter(|hex| is_hex(hex) && hex.len() == HEX_LEN)
        .ok_or_else(|| ImageError::InvalidDigest(text.to_owned()))
}

/// Returns whether `digest` is valid and its hex part starts with `prefix`.
pub(super) fn has_hex_prefix(digest: &str, prefix: &str) -> bool {
    hex_part(digest).is_ok_and(|hex| hex.starts_with(prefix))
}

/// Returns whether `text` contains only lowercase hex digits.
pub(super) fn is_hex(text: &str) -> bool {
    text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

/// Computes the digest of `bytes`.
pub(super) fn from_bytes(bytes: &[u8]) -> String {
    format!("{PREFIX}{}", hex::encode(digest(&SHA256, bytes)))
}

/// Incremental SHA-256 hasher.
pub(super) struct Hasher(Context);

impl Hasher {
    pub(super) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> String {
        format!("{PREFIX}{}", hex::encode(self.0.finish()))
    }
}

/// Reader that counts and hashes its input, and fails after more than `limit` bytes.
pub(super) struct HashingReader<R> {
    inner: R,
    hasher: Hasher,
    bytes_read: u64,
    limit: u64,
}

impl<R: Read> HashingReader<R> {
    pub(super) fn new(inner: R, limit: u64) -> Self {
        Self { inner, hasher: Hasher::new(), bytes_read: 0, limit }
    }

    /// Drains the reader and returns the digest and total length.
    pub(super) fn finish(mut self) -> io::Result<(String, u64)> {
        let mut buffer = [0; 16 * 1024];
        while self.read(&mut buffer)? > 0 {}
        Ok((self.hasher.finish(), self.bytes_read))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buf)?;
        self.hasher.update(&buf[..n]);
        self.bytes_read += n as u64;

        if self.bytes_read > self.limit {
            let message = format!("content exceeds {} bytes", self.limit);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        Ok(n)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_lowercase_sha256_digests() {
        let valid = from_bytes(b"");
        assert_eq!(hex_part(&valid).unwrap().len(), HEX_LEN);
        for invalid in
            ["", "sha256:", "sha512:00", "sha256:../../etc/passwd", &valid.to_uppercase()]
        {
            assert!(hex_part(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn reader_fails_when_limit_is_exceeded() {
        let reader = HashingReader::new(&[7_u8; 100][..], 99);
        assert_eq!(reader.finish().unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
