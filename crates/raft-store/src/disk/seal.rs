//! Encryption at rest: AES-256-GCM with keys derived from the node's data keys, plus an outer
//! checksum that distinguishes corruption from a wrong key.
//!
//! Opening the store or rotating the data key starts a new epoch with its own derived key and nonce
//! counter, so nonces are never reused.
//!
//! Record layout: CRC-32 (4 bytes), data key ID (8), epoch (16), counter (8), ciphertext and tag.
//! Integers are big-endian.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, rand};
use parking_lot::{Mutex, MutexGuard};
use zeroize::Zeroizing;

use super::keys::DATA_KEY_BYTES;
use crate::disk::keys::DataKeys;

const CHECKSUM_LEN: usize = 4;
const KEY_ID_LEN: usize = 8;
const EPOCH_LEN: usize = 16;
const COUNTER_LEN: usize = 8;
const HEADER_LEN: usize = CHECKSUM_LEN + KEY_ID_LEN + EPOCH_LEN + COUNTER_LEN;

/// Identifier of a data key that does not reveal the key.
type KeyId = [u8; KEY_ID_LEN];
type Epoch = [u8; EPOCH_LEN];
type DataKey = [u8; DATA_KEY_BYTES];

/// Error returned when a record cannot be decrypted or decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("data is truncated")]
    Truncated,
    #[error("checksum mismatch")]
    Checksum,
    #[error("failed to decrypt with this data key")]
    Decrypt,
    #[error("invalid content")]
    Malformed,
}

/// Epoch used to encrypt new records.
struct ActiveEpoch {
    key_id: KeyId,
    epoch: Epoch,
    key: LessSafeKey,
    counter: AtomicU64,
}

/// Decryption keys.
#[derive(Default)]
struct Keyring {
    keys: HashMap<KeyId, Zeroizing<DataKey>>,
    /// Cache of epoch keys, derived on first use.
    epoch_keys: HashMap<(KeyId, Epoch), Arc<LessSafeKey>>,
}

/// Encrypts and decrypts records.
pub(crate) struct Sealer {
    current: ArcSwap<ActiveEpoch>,
    keyring: Mutex<Keyring>,
}

impl Sealer {
    /// Creates a sealer that encrypts with the newest of `keys` and decrypts with any of them.
    pub(crate) fn new(keys: &DataKeys) -> io::Result<Self> {
        let mut ring = Keyring::default();
        let mut newest = None;
        for key in keys.iter() {
            let key_id = key_id(key)?;
            ring.keys.insert(key_id, Zeroizing::new(*key));
            newest.get_or_insert((key_id, key));
        }

        let (key_id, key) = newest.ok_or_else(|| io::Error::other("no data key provided"))?;
        let current = ArcSwap::from_pointee(ActiveEpoch::new(key_id, key)?);
        Ok(Self { current, keyring: Mutex::new(ring) })
    }

    /// Switches encryption to a new data key. Previous keys remain available for decryption.
    pub(crate) fn rotate(&self, key: &DataKey) -> io::Result<()> {
        let key_id = key_id(key)?;
        let next = ActiveEpoch::new(key_id, key)?;
        self.keyring().keys.insert(key_id, Zeroizing::new(*key));
        self.current.store(Arc::new(next));
        Ok(())
    }

    /// Returns whether the record is encrypted with a key other than the current one.
    pub(crate) fn uses_old_key(&self, record: &[u8]) -> bool {
        let id = record.get(CHECKSUM_LEN..CHECKSUM_LEN + KEY_ID_LEN);
        id.is_some_and(|id| *id != self.current.load().key_id)
    }

    /// Removes all data keys except the current one.
    pub(crate) fn remove_old_keys(&self) {
        let current = self.current.load().key_id;
        let mut ring = self.keyring();
        ring.keys.retain(|id, _| *id == current);
        ring.epoch_keys.retain(|(id, _), _| *id == current);
    }

    fn keyring(&self) -> MutexGuard<'_, Keyring> {
        self.keyring.lock()
    }

    /// Encrypts `plaintext`. `context` identifies the record's type and position, and must match on
    /// decryption.
    pub(crate) fn seal(&self, context: &[u8], plaintext: &[u8]) -> io::Result<Vec<u8>> {
        let current = self.current.load();
        let counter = current.counter.fetch_add(1, Ordering::Relaxed);

        let mut record = Vec::with_capacity(HEADER_LEN + plaintext.len() + AES_256_GCM.tag_len());
        // The checksum is filled in last, because it covers the ciphertext.
        record.extend_from_slice(&[0; CHECKSUM_LEN]);
        record.extend_from_slice(&current.key_id);
        record.extend_from_slice(&current.epoch);
        record.extend_from_slice(&counter.to_be_bytes());
        record.extend_from_slice(plaintext);

        let tag = current
            .key
            .seal_in_place_separate_tag(
                nonce(counter),
                Aad::from(context),
                &mut record[HEADER_LEN..],
            )
            .map_err(|_| io::Error::other("failed to encrypt record"))?;
        record.extend_from_slice(tag.as_ref());

        let checksum = checksum(context, &record[CHECKSUM_LEN..]);
        record[..CHECKSUM_LEN].copy_from_slice(&checksum.to_be_bytes());
        Ok(record)
    }

    /// Verifies and decrypts a record.
    pub(crate) fn unseal(&self, context: &[u8], record: &[u8]) -> Result<Vec<u8>, RecordError> {
        let (stored_checksum, payload) =
            record.split_first_chunk::<CHECKSUM_LEN>().ok_or(RecordError::Truncated)?;
        let (key_id, remaining) =
            payload.split_first_chunk::<KEY_ID_LEN>().ok_or(RecordError::Truncated)?;
        let (epoch, remaining) =
            remaining.split_first_chunk::<EPOCH_LEN>().ok_or(RecordError::Truncated)?;
        let (counter, body) =
            remaining.split_first_chunk::<COUNTER_LEN>().ok_or(RecordError::Truncated)?;

        if u32::from_be_bytes(*stored_checksum) != checksum(context, payload) {
            return Err(RecordError::Checksum);
        }

        let key = self.epoch_key(*key_id, *epoch).ok_or(RecordError::Decrypt)?;
        let nonce = nonce(u64::from_be_bytes(*counter));
        let mut body = body.to_vec();
        let plaintext = key.open_in_place(nonce, Aad::from(context), &mut body);
        let length = plaintext.map_err(|_| RecordError::Decrypt)?.len();
        body.truncate(length);
        Ok(body)
    }

    /// Re-encrypts a record with the current key.
    pub(crate) fn reseal(&self, context: &[u8], record: &[u8]) -> io::Result<Vec<u8>> {
        let plaintext = self
            .unseal(context, record)
            .map(Zeroizing::new)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        self.seal(context, &plaintext)
    }

    /// Returns the key for an epoch, or `None` if its data key is unknown.
    fn epoch_key(&self, key_id: KeyId, epoch: Epoch) -> Option<Arc<LessSafeKey>> {
        let mut ring = self.keyring();
        if let Some(key) = ring.epoch_keys.get(&(key_id, epoch)) {
            return Some(Arc::clone(key));
        }

        let key = Arc::new(derive_epoch_key(ring.keys.get(&key_id)?, &epoch).ok()?);
        ring.epoch_keys.insert((key_id, epoch), Arc::clone(&key));
        Some(key)
    }
}

impl ActiveEpoch {
    fn new(key_id: KeyId, key: &DataKey) -> io::Result<Self> {
        let mut epoch = Epoch::default();
        rand::fill(&mut epoch).map_err(|_| io::Error::other("failed to generate random bytes"))?;
        let key = derive_epoch_key(key, &epoch)?;
        Ok(Self { key_id, epoch, key, counter: AtomicU64::new(0) })
    }
}

fn derive_error(_: aws_lc_rs::error::Unspecified) -> io::Error {
    io::Error::other("failed to derive encryption key")
}

fn derive_epoch_key(data_key: &DataKey, epoch: &Epoch) -> io::Result<LessSafeKey> {
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, epoch).extract(data_key);
    let okm = secret.expand(&[b"swarm raft-store record"], &AES_256_GCM).map_err(derive_error)?;
    Ok(LessSafeKey::new(UnboundKey::from(okm)))
}

/// HKDF output length for key IDs.
struct KeyIdLength;

impl hkdf::KeyType for KeyIdLength {
    fn len(&self) -> usize {
        KEY_ID_LEN
    }
}

/// Derives an identifier from the key. The key is already random, so HKDF needs no salt.
fn key_id(data_key: &DataKey) -> io::Result<KeyId> {
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"").extract(data_key);
    let okm = secret.expand(&[b"swarm raft-store key id"], KeyIdLength).map_err(derive_error)?;
    let mut id = KeyId::default();
    okm.fill(&mut id).map_err(derive_error)?;
    Ok(id)
}

fn nonce(counter: u64) -> Nonce {
    // The counter fills the last 8 of the nonce's 12 bytes.
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

fn checksum(context: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(context);
    hasher.update(payload);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_decrypts_after_restart() {
        let first = Sealer::new(&[7; 32].into()).unwrap();
        let record = first.seal(b"log 1", b"secret").unwrap();
        assert!(!record.windows(6).any(|w| w == b"secret"));
        assert_eq!(first.unseal(b"log 1", &record).unwrap(), b"secret");
        let second = Sealer::new(&[7; 32].into()).unwrap();
        assert_eq!(second.unseal(b"log 1", &record).unwrap(), b"secret");
    }

    #[test]
    fn detects_bit_flips_and_truncation() {
        let sealer = Sealer::new(&[7; 32].into()).unwrap();
        let record = sealer.seal(b"log 1", b"secret").unwrap();
        for position in 0..record.len() {
            let mut corrupted = record.clone();
            corrupted[position] ^= 1;
            assert_eq!(sealer.unseal(b"log 1", &corrupted), Err(RecordError::Checksum));
            assert!(sealer.unseal(b"log 1", &record[..position]).is_err());
        }
    }

    #[test]
    fn rejects_wrong_context_or_key() {
        let sealer = Sealer::new(&[7; 32].into()).unwrap();
        let record = sealer.seal(b"log 1", b"secret").unwrap();
        assert_eq!(sealer.unseal(b"log 2", &record), Err(RecordError::Checksum));
        let other = Sealer::new(&[8; 32].into()).unwrap();
        assert_eq!(other.unseal(b"log 1", &record), Err(RecordError::Decrypt));
    }

    #[test]
    fn old_records_decrypt_until_key_is_removed() {
        let sealer = Sealer::new(&[7; 32].into()).unwrap();
        let old = sealer.seal(b"log 1", b"secret").unwrap();
        sealer.rotate(&[8; 32]).unwrap();
        let new = sealer.seal(b"log 2", b"secret").unwrap();
        assert!(sealer.uses_old_key(&old) && !sealer.uses_old_key(&new));
        let resealed = sealer.reseal(b"log 1", &old).unwrap();
        assert!(!sealer.uses_old_key(&resealed));
        sealer.remove_old_keys();
        assert_eq!(sealer.unseal(b"log 1", &old), Err(RecordError::Decrypt));
        let fresh = Sealer::new(&[8; 32].into()).unwrap();
        assert_eq!(fresh.unseal(b"log 1", &resealed).unwrap(), b"secret");
        assert_eq!(fresh.unseal(b"log 2", &new).unwrap(), b"secret");
    }
}
