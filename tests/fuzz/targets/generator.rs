//! Builds tar archives from a compact encoding, because a fuzzer cannot guess header checksums or
//! file digests.
//!
//! Bytes that are invalid in UTF-8 separate the entries and their fields: type (followed by a
//! header offset and the bytes to write there), name, link target and content. Other such bytes are
//! placeholders for the digests of earlier files.

use aws_lc_rs::digest::{SHA256, digest};
use tar::{EntryType, Header};

/// Entry separator. The next lower byte value is the field separator.
pub const SEPARATOR: u8 = 0xff;
/// Entry separator for an archive that contains nested archives.
pub const OUTER_SEPARATOR: u8 = 0xfd;
/// Placeholder for the digest of the first file. Subsequent byte values refer to subsequent files.
const FIRST_DIGEST: u8 = 0xf5;
/// Entry type for a nested archive.
const ARCHIVE: u8 = b'T';

/// Tar block size in bytes.
const BLOCK_SIZE: usize = 512;
/// Header offsets of the name and the link target, and the length of both fields.
const NAME_OFFSET: usize = 0;
const LINK_OFFSET: usize = 157;
const FIELD_LEN: usize = 100;

/// Builds the archive, without trailing zero blocks.
pub fn archive(input: &[u8], separator: u8) -> Vec<u8> {
    let mut archive = Vec::<u8>::new();
    let mut digests = Vec::new();
    for entry in input.split(|byte| *byte == separator) {
        let mut parts = entry.splitn(4, |byte| *byte == separator - 1);
        let head = parts.next().unwrap_or_default();
        let name = parts.next().unwrap_or_default();
        let link = parts.next().unwrap_or_default();
        let content = parts.next().unwrap_or_default();

        let content = match head.first() {
            Some(&ARCHIVE) if separator != SEPARATOR => self::archive(content, SEPARATOR),
            _ => with_digests(content, &digests),
        };

        digests.push(sha256_hex(&content));
        let header = header(head, &with_digests(name, &digests), link, content.len());
        archive.extend(header.as_bytes());
        archive.extend(content);
        archive.resize(archive.len().next_multiple_of(BLOCK_SIZE), 0);
    }
    archive
}

fn header(head: &[u8], name: &[u8], link: &[u8], size: usize) -> Header {
    let (kind, patch) = head.split_first().unwrap_or((&b'0', &[]));
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::new(if *kind == ARCHIVE { b'0' } else { *kind }));
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(size as u64);

    overwrite(&mut header, NAME_OFFSET, name, FIELD_LEN);
    overwrite(&mut header, LINK_OFFSET, link, FIELD_LEN);
    if let [high, low, bytes @ ..] = patch {
        let offset = usize::from(u16::from_be_bytes([*high, *low]));
        overwrite(&mut header, offset, bytes, BLOCK_SIZE);
    }

    // The checksum comes last, so that it is valid for the patched header.
    header.set_cksum();
    header
}

/// Writes at most `max_len` bytes of `data` at `offset`, and drops those beyond the header.
fn overwrite(header: &mut Header, offset: usize, data: &[u8], max_len: usize) {
    let bytes = header.as_mut_bytes().iter_mut().skip(offset).take(max_len);
    for (byte, new) in bytes.zip(data) {
        *byte = *new;
    }
}

/// Replaces digest placeholders with the corresponding digests.
pub fn with_digests(text: &[u8], digests: &[String]) -> Vec<u8> {
    let mut expanded = Vec::with_capacity(text.len());
    for byte in text {
        match byte.checked_sub(FIRST_DIGEST).and_then(|file| digests.get(usize::from(file))) {
            Some(digest) => expanded.extend(digest.as_bytes()),
            None => expanded.push(*byte),
        }
    }
    expanded
}

/// Returns the SHA-256 digest as 64 hex digits.
pub fn sha256_hex(content: &[u8]) -> String {
    hex::encode(digest(&SHA256, content))
}
