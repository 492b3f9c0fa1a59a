//! Finds the question and the records in the bytes of a message that is not decoded (RFC 1035 §4.1).

/// Size of the header of a message.
pub(crate) const HEADER_BYTES: usize = 12;

/// The flag in the third byte that every response has.
pub(crate) const RESPONSE_BIT: u8 = 0x80;

/// The flag in the third byte of a truncated reply.
pub(crate) const TRUNCATED_BIT: u8 = 0x02;

/// Size of the fields between the name and the data of a record: type, class, time to live, length.
const RECORD_HEADER_BYTES: usize = 10;

/// The fields of a record.
pub(crate) struct RecordFields<'a> {
    pub(crate) kind: u16,
    /// Offset of the time to live, which has four bytes.
    pub(crate) ttl_offset: usize,
    pub(crate) rdata: &'a [u8],
}

/// The bytes of the first question: name, type and class.
pub(crate) fn question(message: &[u8]) -> Option<&[u8]> {
    if message.get(4..6)? == [0, 0] {
        return None;
    }
    let mut offset = HEADER_BYTES;
    loop {
        match *message.get(offset)? {
            0 => return message.get(HEADER_BYTES..offset + 5),
            // The first name of a message is never compressed.
            length if length < 64 => offset += usize::from(length) + 1,
            _ => return None,
        }
    }
}

/// All records. None if the message is malformed, or does not have exactly one question.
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
        let kind = u16::from_be_bytes([header[0], header[1]]);
        records.push(RecordFields { kind, ttl_offset: header_offset + 4, rdata });
        offset = data_offset + length;
    }
    Some(records)
}

fn skip_name(message: &[u8], mut offset: usize) -> Option<usize> {
    loop {
        match *message.get(offset)? {
            0 => return Some(offset + 1),
            length if length < 64 => offset += usize::from(length) + 1,
            // A pointer ends the name.
            length if length >= 192 => return Some(offset + 2),
            _ => return None,
        }
    }
}
