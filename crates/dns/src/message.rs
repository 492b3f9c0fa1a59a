//! Locates the question and resource records in a wire-format DNS message without decoding it (RFC 1035 §4.1).

/// Size of the message header in bytes.
pub(crate) const HEADER_BYTES: usize = 12;

/// QR flag in the third header byte, set in responses.
pub(crate) const RESPONSE_BIT: u8 = 0x80;

/// TC flag in the third header byte, set in truncated responses.
pub(crate) const TRUNCATED_BIT: u8 = 0x02;

/// Size of the fixed fields between a record's name and its data: type, class, TTL and length.
const RECORD_HEADER_BYTES: usize = 10;

/// Fields of a resource record.
pub(crate) struct RecordFields<'a> {
    pub(crate) record_type: u16,
    /// Offset of the 4-byte TTL field.
    pub(crate) ttl_offset: usize,
    pub(crate) rdata: &'a [u8],
}

/// Returns the raw bytes of the first question (name, type and class).
pub(crate) fn question(message: &[u8]) -> Option<&[u8]> {
    if message.get(4..6)? == [0, 0] {
        return None;
    }
    let mut offset = HEADER_BYTES;
    loop {
        match *message.get(offset)? {
            0 => return message.get(HEADER_BYTES..offset + 5),
            // The first name in a message is never compressed.
            length if length < 64 => offset += usize::from(length) + 1,
            _ => return None,
        }
    }
}

/// Returns all resource records, or `None` if the message is malformed or does not contain exactly one question.
pub(crate) fn records(message: &[u8]) -> Option<Vec<RecordFields<'_>>> {
    if message.get(4..6)? != [0, 1] {
        return None;
    }
    let mut offset = HEADER_BYTES + question(message)?.len();
    let count: usize = (6..HEADER_BYTES)
        .step_by(2)
        .map(|field| usize::from(u16::from_be_bytes([message[field], message[field + 1]])))
        .sum();
    let mut records = Vec::new();
    for _ in 0..count {
        let header_offset = skip_name(message, offset)?;
        let header = message.get(header_offset..header_offset + RECORD_HEADER_BYTES)?;
        let length = usize::from(u16::from_be_bytes([header[8], header[9]]));
        let data_offset = header_offset + RECORD_HEADER_BYTES;
        let rdata = message.get(data_offset..data_offset + length)?;
        let record_type = u16::from_be_bytes([header[0], header[1]]);
        records.push(RecordFields { record_type, ttl_offset: header_offset + 4, rdata });
        offset = data_offset + length;
    }
    Some(records)
}

fn skip_name(message: &[u8], mut offset: usize) -> Option<usize> {
    loop {
        match *message.get(offset)? {
            0 => return Some(offset + 1),
            length if length < 64 => offset += usize::from(length) + 1,
            // A compression pointer terminates the name.
            length if length >= 192 => return Some(offset + 2),
            _ => return None,
        }
    }
}
