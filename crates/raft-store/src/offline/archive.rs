//! Archives: a single portable file with all tables, encrypted with a separate key. The manager
//! writes archives as backups, and cluster recovery reads them. All calls are blocking.
//!
//! The header contains the magic (8 bytes), key ID (8), salt (32) and a checksum (4). Each
//! following frame contains a length (4), a kind (1) and an encrypted body. The frames are metadata
//! (`c`), data chunks (`d`) and a final end marker (`e`). Integers are big-endian.
//!
//! The encryption key is derived from the archive key and the salt, the nonce is the frame number,
//! and the header is associated data for every frame. Modification, reordering and truncation are
//! therefore detected.

use std::io::{self, Read};
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{digest, hkdf, rand};
use prost::Message;
use swarm_api::RaftMember;
use swarm_api::cluster::version::VersionError;
use swarm_api::id::IdBuf;
use swarm_api::time::UnixTime;

use crate::member::Member;
use crate::raft::snapshot::{CHUNK_BYTES, SnapshotDecoder, encode_chunks, item_count};
use crate::raft::wire::SnapshotEnd;
use crate::tables::version::check_readable;
use crate::tables::view::View;

const MAGIC: &[u8; 8] = b"swsave\x001";
const KEY_ID_LEN: usize = 8;
const SALT_LEN: usize = 32;
/// Positions of the header fields after the magic.
const KEY_ID_START: usize = MAGIC.len();
const SALT_START: usize = KEY_ID_START + KEY_ID_LEN;
const CHECKSUM_START: usize = SALT_START + SALT_LEN;
const HEADER_LEN: usize = CHECKSUM_START + 4;
/// Size of a frame's length and kind.
const FRAME_HEADER_LEN: usize = 5;
const META_FRAME: u8 = b'c';
const DATA_FRAME: u8 = b'd';
const END_FRAME: u8 = b'e';
/// Maximum frame size in bytes. A frame contains one chunk, or metadata for up to a few thousand
/// members.
const MAX_FRAME_SIZE: u32 = 4 << 20;
const _: () = assert!(CHUNK_BYTES < MAX_FRAME_SIZE as usize);

/// Metadata of an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchiveMeta {
    /// Log index of the last included change.
    pub index: u64,
    /// Raft term of the last included change.
    pub term: u64,
    /// Wall-clock time of the manager that saved the archive.
    pub saved_at: UnixTime,
    /// Managers at the time the archive was saved.
    pub members: Vec<Member>,
}

/// Error returned when writing or reading an archive.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file is not an archive.
    #[error("file is not a swarm snapshot")]
    InvalidFormat,
    /// The archive is encrypted with a different key.
    #[error("snapshot is encrypted with key {expected}, but the specified key is {actual}")]
    WrongKey {
        /// ID of the required key.
        expected: String,
        /// ID of the specified key.
        actual: String,
    },
    /// The archive is corrupted and cannot be used.
    #[error("snapshot is corrupted: {0}")]
    Corrupted(&'static str),
    /// The archive is intact, but needs a newer binary.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// Reading or writing the file failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Clone, PartialEq, Message)]
struct MetaFrame {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(int64, tag = "3")]
    saved_at_ns: i64,
    #[prost(message, repeated, tag = "4")]
    members: Vec<RaftMember>,
    /// See `Cluster.cluster_version`.
    #[prost(string, tag = "5")]
    cluster_version: String,
}

/// Returns a short identifier for an archive key that does not reveal the key.
pub fn archive_key_id(key: &[u8; 32]) -> String {
    hex::encode(key_id(key))
}

fn key_id(key: &[u8; 32]) -> [u8; KEY_ID_LEN] {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(b"swarm archive key id");
    context.update(key);
    let mut id = [0; KEY_ID_LEN];
    id.copy_from_slice(&context.finish().as_ref()[..KEY_ID_LEN]);
    id
}

/// Encodes `view` as an archive and passes it to `emit` in chunks. The index in `meta` is ignored
/// in favor of the view's version.
pub fn write_archive(
    view: &View,
    meta: &ArchiveMeta,
    key: &[u8; 32],
    mut emit: impl FnMut(&[u8]) -> io::Result<()>,
) -> Result<(), ArchiveError> {
    let mut salt = [0; SALT_LEN];
    rand::fill(&mut salt).map_err(|_| io::Error::other("failed to generate random bytes"))?;
    let header = build_header(key, &salt);
    emit(&header)?;
    let mut cipher = FrameCipher::new(key, header)?;

    let members = meta.members.iter().map(|m| RaftMember {
        raft_id: m.raft_id,
        node_id: m.node_id.to_string(),
        addr: m.addr.clone(),
    });
    let meta_frame = MetaFrame {
        index: view.version(),
        term: meta.term,
        saved_at_ns: meta.saved_at.as_nanos(),
        members: members.collect(),
        cluster_version: view.0.recorded_version(),
    };
    emit(&cipher.seal(META_FRAME, meta_frame.encode_to_vec())?)?;

    for chunk in encode_chunks(&view.0) {
        emit(&cipher.seal(DATA_FRAME, chunk)?)?;
    }

    let end = SnapshotEnd { item_count: item_count(&view.0) };
    emit(&cipher.seal(END_FRAME, end.encode_to_vec())?)?;
    Ok(())
}

/// Reads and verifies a complete archive.
pub fn read_archive(
    mut input: impl Read,
    key: &[u8; 32],
) -> Result<(ArchiveMeta, View), ArchiveError> {
    let header = read_header(&mut input, key)?;
    let mut cipher = FrameCipher::new(key, header)?;

    let (kind, meta_bytes) = cipher.read(&mut input)?;
    if kind != META_FRAME {
        return Err(MALFORMED);
    }
    let meta_frame = MetaFrame::decode(&*meta_bytes).map_err(|_| MALFORMED)?;
    check_readable(&meta_frame.cluster_version)?;

    let mut decoder = SnapshotDecoder::default();
    let end = loop {
        match cipher.read(&mut input)? {
            (DATA_FRAME, chunk) => decoder.add_chunk(&chunk).map_err(|_| MALFORMED)?,
            (END_FRAME, end) => break SnapshotEnd::decode(&*end).map_err(|_| MALFORMED)?,
            _ => return Err(MALFORMED),
        }
    };
    let has_trailing_data = input.read(&mut [0])? != 0;
    if has_trailing_data {
        return Err(ArchiveError::Corrupted("unexpected data after the end marker"));
    }

    let state = decoder.finish(meta_frame.index, end).map_err(|_| MALFORMED)?;
    let MetaFrame { index, term, saved_at_ns, members, .. } = meta_frame;
    let members = members
        .into_iter()
        .map(|m| Member { raft_id: m.raft_id, node_id: IdBuf::new(m.node_id), addr: m.addr })
        .collect();
    let saved_at = UnixTime::from_nanos(saved_at_ns);
    Ok((ArchiveMeta { index, term, saved_at, members }, View(Arc::new(state))))
}

const MALFORMED: ArchiveError = ArchiveError::Corrupted("invalid content");
const TRUNCATED: ArchiveError = ArchiveError::Corrupted("data is truncated");

fn build_header(key: &[u8; 32], salt: &[u8; SALT_LEN]) -> [u8; HEADER_LEN] {
    let mut header = [0; HEADER_LEN];
    header[..KEY_ID_START].copy_from_slice(MAGIC);
    header[KEY_ID_START..SALT_START].copy_from_slice(&key_id(key));
    header[SALT_START..CHECKSUM_START].copy_from_slice(salt);

    let checksum = crc32fast::hash(&header[..CHECKSUM_START]);
    header[CHECKSUM_START..].copy_from_slice(&checksum.to_be_bytes());
    header
}

fn read_header(input: &mut impl Read, key: &[u8; 32]) -> Result<[u8; HEADER_LEN], ArchiveError> {
    let mut header = [0; HEADER_LEN];
    let (magic, rest) = header.split_at_mut(KEY_ID_START);
    if read_full(input, magic)? < magic.len() || magic != MAGIC {
        return Err(ArchiveError::InvalidFormat);
    }
    if read_full(input, rest)? < rest.len() {
        return Err(TRUNCATED);
    }

    // The checksum comes first, so that a damaged key ID is not reported as a wrong key.
    if header[CHECKSUM_START..] != crc32fast::hash(&header[..CHECKSUM_START]).to_be_bytes() {
        return Err(ArchiveError::Corrupted("header checksum mismatch"));
    }
    let expected = &header[KEY_ID_START..SALT_START];
    if *expected != key_id(key) {
        let expected = hex::encode(expected);
        return Err(ArchiveError::WrongKey { expected, actual: archive_key_id(key) });
    }

    Ok(header)
}

/// Reads until `buffer` is full or EOF is reached. Returns the number of bytes read.
fn read_full(input: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match input.read(&mut buffer[filled..]) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Encrypts or decrypts the frames of one archive in order.
struct FrameCipher {
    key: LessSafeKey,
    header: [u8; HEADER_LEN],
    next_frame_number: u64,
}

impl FrameCipher {
    fn new(key: &[u8; 32], header: [u8; HEADER_LEN]) -> io::Result<Self> {
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, &header[SALT_START..CHECKSUM_START]);
        let secret = salt.extract(key);
        let okm = secret
            .expand(&[b"swarm archive frame"], &AES_256_GCM)
            .map_err(|_| io::Error::other("failed to derive encryption key"))?;
        Ok(Self { key: LessSafeKey::new(UnboundKey::from(okm)), header, next_frame_number: 0 })
    }

    /// Returns the nonce and associated data for the next frame. The salt is unique per archive, so
    /// a frame number never repeats under the same key.
    fn next_nonce_and_aad(&mut self, kind: u8) -> (Nonce, [u8; HEADER_LEN + 1]) {
        // The frame number fills the last 8 of the nonce's 12 bytes.
        let mut nonce = [0; 12];
        nonce[4..].copy_from_slice(&self.next_frame_number.to_be_bytes());
        self.next_frame_number += 1;

        let mut context = [0; HEADER_LEN + 1];
        context[..HEADER_LEN].copy_from_slice(&self.header);
        context[HEADER_LEN] = kind;
        (Nonce::assume_unique_for_key(nonce), context)
    }

    fn seal(&mut self, kind: u8, mut body: Vec<u8>) -> io::Result<Vec<u8>> {
        let (nonce, context) = self.next_nonce_and_aad(kind);
        let sealed = self.key.seal_in_place_append_tag(nonce, Aad::from(context), &mut body);
        sealed.map_err(|_| io::Error::other("failed to encrypt frame"))?;

        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let mut frame = Vec::with_capacity(FRAME_HEADER_LEN + body.len());
        frame.extend_from_slice(&length.to_be_bytes());
        frame.push(kind);
        frame.append(&mut body);
        Ok(frame)
    }

    /// Reads and decrypts the next frame. Returns its kind and its plaintext.
    fn read(&mut self, input: &mut impl Read) -> Result<(u8, Vec<u8>), ArchiveError> {
        let mut frame_header = [0; FRAME_HEADER_LEN];
        if read_full(input, &mut frame_header)? < frame_header.len() {
            return Err(TRUNCATED);
        }

        let [length @ .., kind] = frame_header;
        let length = u32::from_be_bytes(length);
        if length > MAX_FRAME_SIZE {
            return Err(MALFORMED);
        }

        let mut body = vec![0; length as usize];
        if read_full(input, &mut body)? < body.len() {
            return Err(TRUNCATED);
        }

        let (nonce, context) = self.next_nonce_and_aad(kind);
        let plaintext = self.key.open_in_place(nonce, Aad::from(context), &mut body);
        let length =
            plaintext.map_err(|_| ArchiveError::Corrupted("failed to decrypt frame"))?.len();
        body.truncate(length);
        Ok((kind, body))
    }
}

#[cfg(test)]
mod tests;
