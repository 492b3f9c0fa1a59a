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

/// The MessagePack markers that precede a value of variable length.
struct LengthMarkers {
    /// Marker whose low bits hold a length below `fixed_limit`.
    fixed: u8,
    fixed_limit: usize,
    /// Markers that are followed by a 16-bit and a 32-bit length.
    with_u16: u8,
    with_u32: u8,
}

const MAP: LengthMarkers =
    LengthMarkers { fixed: 0x80, fixed_limit: 16, with_u16: 0xde, with_u32: 0xdf };
const STRING: LengthMarkers =
    LengthMarkers { fixed: 0xa0, fixed_limit: 32, with_u16: 0xda, with_u32: 0xdb };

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
        Self {
            tag: origin.tag.clone(),
            fields,
            sub_second_precision,
            request_ack,
            fragments: Fragments::default(),
        }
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

            // Messages are processed in order, so acknowledging the last one covers the batch.
            let mut options = BTreeMap::new();
            if let Some(id) = &acknowledgment
                && index + 1 == lines.len()
            {
                options.insert("chunk", id.as_str());
            }
            push_map(&mut data, &options);
        }
        Ok(Payload { data, acknowledgment, ..Payload::default() })
    }
}

fn push_map(out: &mut Vec<u8>, map: &BTreeMap<&str, &str>) {
    push_length(out, map.len(), &MAP);
    for (key, value) in map {
        push_string(out, key);
        push_string(out, value);
    }
}

fn push_string(out: &mut Vec<u8>, text: &str) {
    push_length(out, text.len(), &STRING);
    out.extend_from_slice(text.as_bytes());
}

/// Appends a type marker and a length, in the shortest form.
fn push_length(out: &mut Vec<u8>, length: usize, markers: &LengthMarkers) {
    if length < markers.fixed_limit {
        out.push(markers.fixed | length as u8);
    } else if let Ok(length) = u16::try_from(length) {
        out.push(markers.with_u16);
        out.extend(length.to_be_bytes());
    } else {
        out.push(markers.with_u32);
        out.extend((length as u32).to_be_bytes());
    }
}
