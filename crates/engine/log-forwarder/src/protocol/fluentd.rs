//! The Fluent Forward protocol in message mode: `[tag, time, record, options]` in MessagePack.

use std::collections::BTreeMap;
use std::io;

use rmp::encode::{write_array_len, write_ext_meta, write_map_len, write_str, write_u32};
use swarm_engine::LogLine;

use super::{Encoder, Fragments, Payload, random_id, stream_name};
use crate::origin::Origin;

const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// MessagePack extension type of Fluentd's `EventTime`, which has 32-bit seconds and nanoseconds.
const EVENT_TIME: i8 = 0;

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

    fn push_time(&self, out: &mut Vec<u8>, time: u64) -> io::Result<()> {
        let seconds = u32::try_from(time / NANOS_PER_SECOND).unwrap_or(u32::MAX);
        if !self.sub_second_precision {
            return Ok(write_u32(out, seconds)?);
        }

        let nanos = (time % NANOS_PER_SECOND) as u32;
        write_ext_meta(out, u64::BITS / 8, EVENT_TIME)?;
        out.extend(seconds.to_be_bytes());
        out.extend(nanos.to_be_bytes());
        Ok(())
    }

    fn push_record(&mut self, out: &mut Vec<u8>, line: &LogLine) -> io::Result<()> {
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
        push_map(out, &record)
    }
}

impl Encoder for Fluentd {
    fn encode(&mut self, lines: &[LogLine]) -> io::Result<Payload> {
        let acknowledgment = self.request_ack.then(random_id);
        let mut data = Vec::new();
        for (index, line) in lines.iter().enumerate() {
            write_array_len(&mut data, 4)?;
            write_str(&mut data, &self.tag)?;
            self.push_time(&mut data, line.time)?;
            self.push_record(&mut data, line)?;

            // Messages are processed in order, so acknowledging the last one covers the batch.
            let mut options = BTreeMap::new();
            if let Some(id) = &acknowledgment
                && index + 1 == lines.len()
            {
                options.insert("chunk", id.as_str());
            }
            push_map(&mut data, &options)?;
        }
        Ok(Payload { data, acknowledgment, ..Payload::default() })
    }
}

fn push_map(out: &mut Vec<u8>, map: &BTreeMap<&str, &str>) -> io::Result<()> {
    write_map_len(out, map.len() as u32)?;
    for (key, value) in map {
        write_str(out, key)?;
        write_str(out, value)?;
    }
    Ok(())
}
