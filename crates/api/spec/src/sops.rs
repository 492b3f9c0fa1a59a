//! Detection of SOPS files. Clients send them encrypted, and the managers decrypt them.

/// Strings that SOPS writes in every format: the prefix of an encrypted value, and two keys of its
/// metadata.
const MARKERS: [&str; 3] = ["ENC[AES256_GCM,data:", "sops", "lastmodified"];

/// Returns whether `data` looks like a SOPS file. It is not parsed, so that a damaged file is
/// rejected by the managers and is not mistaken for plaintext.
pub fn is_encrypted(data: &[u8]) -> bool {
    str::from_utf8(data).is_ok_and(|text| MARKERS.iter().all(|marker| text.contains(marker)))
}
