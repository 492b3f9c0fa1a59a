//! Decrypts the values of a document and verifies its MAC, a SHA-512 hash of the values in the
//! order of the file.

use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

use crate::cipher::{Cipher, PREFIX};
use crate::document::{Document, Leaf, context};
use crate::error::{Error, ErrorKind};
use crate::metadata::{Metadata, Rule};
use crate::value::Value;

/// The plaintext of a leaf.
pub struct Plain {
    pub value: Value,
    pub was_encrypted: bool,
}

/// Returns the plaintext of each leaf. Fails unless the values are those that were encrypted.
pub fn decrypt_values(
    document: &Document,
    metadata: &Metadata<'_>,
    cipher: &Cipher,
) -> Result<Vec<Plain>, Error> {
    let rule = metadata.rule();
    let values = document
        .leaves
        .iter()
        .map(|leaf| decrypt_leaf(leaf, rule.as_ref(), cipher))
        .collect::<Result<Vec<Plain>, Error>>()?;
    let actual = compute_mac(&values, metadata.is_mac_only_encrypted());

    // The stored MAC is encrypted like a value, with the modification time as additional data.
    let (mac, line) = metadata.require("mac")?;
    let (modified_at, _) = metadata.require("lastmodified")?;
    let expected = cipher.decrypt(mac, modified_at).ok_or(ErrorKind::MacMismatch.at(line))?;

    let is_equal = bool::from(expected.mac_bytes().ct_eq(actual.as_bytes()));
    if !is_equal {
        return Err(ErrorKind::MacMismatch.at(line));
    }
    Ok(values)
}

/// Returns the hash of the values, in upper-case hexadecimal.
fn compute_mac(values: &[Plain], only_encrypted: bool) -> String {
    let mut hash = Sha512::new();
    if only_encrypted {
        // This prefix prevents an attacker from enabling the option.
        hash.update(Sha256::digest(b"sops"));
    }

    for plain in values.iter().filter(|plain| plain.was_encrypted || !only_encrypted) {
        hash.update(plain.value.mac_bytes());
    }
    hex::encode_upper(hash.finalize())
}

fn decrypt_leaf(leaf: &Leaf, rule: Option<&Rule>, cipher: &Cipher) -> Result<Plain, Error> {
    let ciphertext = leaf.text().filter(|text| text.starts_with(PREFIX));
    let is_encrypted = match rule {
        Some(rule) => rule.is_encrypted(leaf),
        None => ciphertext.is_some(),
    };

    // Nulls and empty values are never encrypted.
    if !is_encrypted || leaf.value.mac_bytes().is_empty() {
        return Ok(Plain { value: leaf.value.clone(), was_encrypted: false });
    }

    let ciphertext = ciphertext.ok_or(ErrorKind::NotEncrypted.at(leaf.line))?;
    let Some(value) = cipher.decrypt(ciphertext, &context(leaf.keys())) else {
        return Err(ErrorKind::Modified.at(leaf.line));
    };

    // Only lists hold comments as values.
    let is_in_list = leaf.path.last().is_some_and(|segment| segment.key().is_none());
    if matches!(value, Value::Comment(_)) && !is_in_list {
        return Err(ErrorKind::Modified.at(leaf.line));
    }

    Ok(Plain { value, was_encrypted: true })
}
