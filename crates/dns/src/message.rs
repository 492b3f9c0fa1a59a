//! Locates the question and resource records in a wire-format DNS message without decoding it (RFC
//! 1035 §4.1).

/// Size of the message header in bytes.
pub(crate) const HEADER_BYTES: usize = 12;

/// Size of the message ID, which is the first header field, in bytes.
pub(crate) const ID_BYTES: usize = 2;

/// QR flag in the third header byte, set in responses.
pub(crate) const RESPONSE_BIT: u8 = 0x80;

/// TC flag in the third header byte, set in truncated responses.
pub(crate) const TRUNCATED_BIT: u8 = 0x02;

/// Size of the fixed fields between a record's name and its data: type, class, TTL and length.
const RECORD_HEADER_BYTES: usize = 10;

/// Maximum length of a label in bytes.
const MAX_LABEL_BYTES: u8 = 63;

/// Smallest first byte of a compression pointer, which has its two upper bits set.
const MIN_POINTER_BYTE: u8 = 0xc0;

/// Fields of a resource record.
pub(crate) struct RecordFields<'a> {
    pub(crate) record_type: u16,
    /// Offset of the 4-byte TTL field.
    pub(crate) ttl_offset: usize,
    pub(crate) rdata: &'a [u8],
}

/// Returns the raw bytes of the first question (name, type and class).
pub(crate) fn question(message: &[u8]) -> Option<&[u8]> {
    let question_count = read_u16(message, 4)?;
    if question_count == 0 {
        return None;
    }

    let mut offset = HEADER_BYTES;
    loop {
        match *message.get(offset)? {
            // The empty label ends the name. The type and the class follow, with two bytes each.
            0 => return message.get(HEADER_BYTES..offset + 1 + 4),
            length @ 1..=MAX_LABEL_BYTES => offset += usize::from(length) + 1,
            // The first name in a message is never compressed.
            _ => return None,
        }
    }
}

/// Returns all resource records, or `None` if the message is malformed or does not contain exactly
/// one question.
pub(crate) fn records(message: &[u8]) -> Option<Vec<RecordFields<'_>>> {
    let question_count = read_u16(message, 4)?;
    if question_count != 1 {
        return None;
    }

    let answer_count = usize::from(read_u16(message, 6)?);
    let authority_count = usize::from(read_u16(message, 8)?);
    let additional_count = usize::from(read_u16(message, 10)?);

    let mut offset = HEADER_BYTES + question(message)?.len();
    let mut records = Vec::new();
    for _ in 0..answer_count + authority_count + additional_count {
        let header_offset = skip_name(message, offset)?;
        let record_type = read_u16(message, header_offset)?;
        let ttl_offset = header_offset + 4;
        let data_length = usize::from(read_u16(message, header_offset + 8)?);

        let data_offset = header_offset + RECORD_HEADER_BYTES;
        let rdata = message.get(data_offset..data_offset + data_length)?;
        records.push(RecordFields { record_type, ttl_offset, rdata });
        offset = data_offset + data_length;
    }
    Some(records)
}

fn read_u16(message: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*message.get(offset..)?.first_chunk()?))
}

/// Returns the offset after the name that starts at `offset`.
fn skip_name(message: &[u8], mut offset: usize) -> Option<usize> {
    loop {
        match *message.get(offset)? {
            0 => return Some(offset + 1),
            length @ 1..=MAX_LABEL_BYTES => offset += usize::from(length) + 1,
            // A compression pointer terminates the name.
            MIN_POINTER_BYTE.. => return Some(offset + 2),
            _ => return None,
        }
    }
}
