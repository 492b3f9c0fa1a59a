//! The Fluent Forward protocol in message mode: `[tag, time, record, options]` in MessagePack.

use std::collections::BTreeMap;
use std::io;

use swarm_engine::LogLine;

use super::{Encoder, Fragments, Payload, random_id, stream_name};
use crate::origin::Origin;

const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// MessagePack marker of an array with four elements.
const ARRAY_OF_FOUR: u8 = 0x94;
/// MessagePack marker of a 32-bit unsigned integer.
const UINT32: u8 = 0xce;
/// MessagePack markers of Fluentd's `EventTime`: an 8-byte extension of type 0.
const EVENT_TIME: [u8; 2] = [0xd7, 0];

/// Encoder for Fluentd and Fluent Bit.
pub struct Fluentd {
    tag: String,
    /// The fields that all records have.
    fields: BTreeMap<String, String>,
    sub_second_precision: bool,
    request_ack: bool,
    fragments: Fragments,
}

impl Fluentd {
    pub fn new(origin: &Origin, sub_second_precision: bool, request_ack: bool) -> Self {
        let mut fields = BTreeMap::from([
            ("container_id".to_owned(), origin.id.clone()),
            ("container_name".to_owned(), format!("/{}", origin.name)),
        ]);
        fields.extend(origin.log.attributes.clone());
        let (tag, fragments) = (origin.tag.clone(), Fragments::default());
        Self { tag, fields, sub_second_precision, request_ack, fragments }
    }

    fn push_time(&self, out: &mut Vec<u8>, time: u64) {
        let seconds = u32::try_from(time / NANOS_PER_SECOND).unwrap_or(u32::MAX).to_be_bytes();
        if self.sub_second_precision {
            let nanos = ((time % NANOS_PER_SECOND) as u32).to_be_bytes();
            out.extend(EVENT_TIME.into_iter().chain(seconds).chain(nanos));
        } else {
            out.extend([UINT32].into_iter().chain(seconds));
        }
    }

    fn push_record(&mut self, out: &mut Vec<u8>, line: &LogLine) {
        let text = String::from_utf8_lossy(&line.data);
        let partial = self.fragments.next(line).map(|fragment| {
            [
                ("partial_message", "true".to_owned()),
                ("partial_id", fragment.id),
                ("partial_ordinal", fragment.ordinal.to_string()),
                ("partial_last", fragment.is_last.to_string()),
            ]
        });
        let mut record = BTreeMap::from([("source", stream_name(line)), ("log", &*text)]);
        record.extend(self.fields.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        record.extend(partial.iter().flatten().map(|(key, value)| (*key, value.as_str())));
        push_map(out, &record);
    }
}

impl Encoder for Fluentd {
    fn encode(&mut self, lines: &[LogLine]) -> io::Result<Payload> {
        let acknowledgment = self.request_ack.then(random_id);
        let mut data = Vec::new();
        for (index, line) in lines.iter().enumerate() {
            data.push(ARRAY_OF_FOUR);
            push_string(&mut data, &self.tag);
            self.push_time(&mut data, line.time);
            self.push_record(&mut data, line);
            // Messages are processed in order, so the acknowledgment of the last one covers the batch.
            let chunk = acknowledgment.as_deref().filter(|_| index + 1 == lines.len());
            push_map(&mut data, &chunk.map(|id| ("chunk", id)).into_iter().collect());
        }
        Ok(Payload { data, acknowledgment, ..Payload::default() })
    }
}

fn push_map(out: &mut Vec<u8>, map: &BTreeMap<&str, &str>) {
    push_length(out, map.len(), (0x80, 16), 0xde);
    for (key, value) in map {
        push_string(out, key);
        push_string(out, value);
    }
}

fn push_string(out: &mut Vec<u8>, text: &str) {
    push_length(out, text.len(), (0xa0, 32), 0xda);
    out.extend_from_slice(text.as_bytes());
}

/// Appends a type marker and a length. A length below `limit` is part of the marker `fixed`. The marker of a 32-bit
/// length follows `marker16`.
fn push_length(out: &mut Vec<u8>, length: usize, (fixed, limit): (u8, usize), marker16: u8) {
    match u16::try_from(length) {
        Ok(_) if length < limit => out.push(fixed | length as u8),
        Ok(length) => out.extend([marker16].into_iter().chain(length.to_be_bytes())),
        Err(_) => out.extend([marker16 + 1].into_iter().chain((length as u32).to_be_bytes())),
    }
}
