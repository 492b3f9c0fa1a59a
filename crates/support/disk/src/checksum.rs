//! Detects damage to a file that is read and replaced as a whole. Decoding is not enough, because a
//! protobuf message remains valid after most bit flips, and after it has lost its last fields.
//!
//! The checksum is a CRC-32 in little-endian order. It does not protect against someone who can
//! write the file.

/// Protobuf key of a `fixed32` with the highest field number, which no message uses.
const FIELD_KEY: [u8; 5] = [0xfd, 0xff, 0xff, 0xff, 0x0f];

/// Returns `content`, which must not be empty, followed by its checksum.
pub fn append(content: &[u8]) -> Vec<u8> {
    [content, &compute(content)].concat()
}

/// Reverses [`append`]. Returns `None` if the `stored` bytes are damaged.
pub fn strip(stored: &[u8]) -> Option<&[u8]> {
    let (content, checksum) = stored.split_last_chunk()?;

    // The CRC-32 of nothing is zero, so four zeros would otherwise be an intact file.
    let is_intact = !content.is_empty() && compute(content) == *checksum;
    is_intact.then_some(content)
}

/// Returns an encoded protobuf `message` with its checksum as the first field. A version that does
/// not know the field skips it, so the file survives a rollback.
pub fn prepend_field(message: &[u8]) -> Vec<u8> {
    [&FIELD_KEY, compute(message).as_slice(), message].concat()
}

/// Reverses [`prepend_field`]. Returns `None` if the `stored` bytes are damaged.
pub fn strip_field(stored: &[u8]) -> Option<&[u8]> {
    let Some(rest) = stored.strip_prefix(&FIELD_KEY) else {
        // Either an earlier version wrote the file, or the key is damaged. Its remains are then an
        // unknown or invalid field.
        return (!stored.is_empty()).then_some(stored);
    };

    let (checksum, message) = rest.split_first_chunk()?;
    (compute(message) == *checksum).then_some(message)
}

fn compute(content: &[u8]) -> [u8; 4] {
    crc32fast::hash(content).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// Returns `stored` with each single bit flipped, cut at each length, and replaced by zeros.
    fn damaged_copies(stored: &[u8]) -> Vec<Vec<u8>> {
        let mut copies = Vec::new();
        for position in 0..stored.len() {
            for bit in 0..u8::BITS {
                let mut flipped = stored.to_vec();
                flipped[position] ^= 1 << bit;
                copies.push(flipped);
            }
            copies.push(stored[..position].to_vec());
            copies.push(vec![0; position]);
        }
        copies
    }

    #[test]
    fn damaged_content_is_rejected() {
        let stored = append(b"content");
        assert_eq!(strip(&stored), Some(b"content".as_slice()));

        for copy in damaged_copies(&stored) {
            assert_eq!(strip(&copy), None, "{copy:?}");
        }
    }

    #[test]
    fn damaged_message_never_decodes_to_another_value() {
        let value = "content".to_owned();
        let stored = prepend_field(&value.encode_to_vec());

        for copy in damaged_copies(&stored) {
            let decoded = strip_field(&copy).and_then(|message| String::decode(message).ok());
            assert!(decoded.is_none_or(|decoded| decoded == value), "{copy:?}");
        }
    }

    #[test]
    fn message_is_compatible_with_versions_without_checksums() {
        let value = "content".to_owned();
        let message = value.encode_to_vec();
        let stored = prepend_field(&message);

        assert_eq!(strip_field(&stored), Some(message.as_slice()));
        assert_eq!(strip_field(&message), Some(message.as_slice()));
        assert_eq!(String::decode(stored.as_slice()), Ok(value));
    }
}
