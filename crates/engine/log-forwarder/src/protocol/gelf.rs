//! GELF 1.1, the protocol of Graylog, with the fields of Docker's driver.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/logger/gelf/gelf.go>.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write};

use flate2::write::{GzEncoder, ZlibEncoder};
use serde::Serialize;
use swarm_engine::LogLine;
use swarm_spec::log_driver::destination::Compression;

use super::{Encoder, Payload, severity, timestamp};
use crate::origin::Origin;

/// Maximum size of a datagram in bytes, which fits in an Ethernet frame.
const DATAGRAM_SIZE: usize = 1420;
const CHUNK_MAGIC: [u8; 2] = [0x1e, 0x0f];
/// Size of a chunk's header: the magic bytes, the message ID, the chunk's index and the number of
/// chunks.
const CHUNK_HEADER_SIZE: usize = 12;

/// Encoder for GELF.
pub struct Gelf {
    host: String,
    /// The additional fields, whose names start with an underscore.
    fields: BTreeMap<String, String>,
    /// The compression of datagrams, or `None` for TCP.
    datagrams: Option<(Compression, flate2::Compression)>,
}

#[derive(Serialize)]
struct Message<'a> {
    version: &'static str,
    host: &'a str,
    short_message: Cow<'a, str>,
    timestamp: f64,
    level: u8,
    #[serde(flatten)]
    fields: &'a BTreeMap<String, String>,
}

impl Gelf {
    /// Creates an encoder for UDP if `compression` is set, and for TCP otherwise.
    pub fn new(origin: &Origin, compression: Option<Compression>, level: Option<u32>) -> Self {
        let created = timestamp(origin.created_at).to_string();
        let container = [
            ("container_id", &origin.id),
            ("container_name", &origin.name),
            ("image_id", &origin.image_id),
            ("image_name", &origin.image),
            ("command", &origin.command),
            ("tag", &origin.tag),
            ("created", &created),
        ];

        let attributes = origin.log.attributes.iter().map(|(key, value)| (key.as_str(), value));
        let fields = container.into_iter().chain(attributes).map(|(key, value)| {
            (format!("_{}", key.strip_prefix('_').unwrap_or(key)), value.clone())
        });

        let level = level.map_or(flate2::Compression::fast(), flate2::Compression::new);
        let datagrams = compression.map(|compression| (compression, level));
        Self { host: origin.hostname.clone(), fields: fields.collect(), datagrams }
    }
}

impl Encoder for Gelf {
    fn encode(&mut self, lines: &[LogLine]) -> io::Result<Payload> {
        let mut payload = Payload::default();
        for line in lines.iter().filter(|line| !line.data.is_empty()) {
            let json = serde_json::to_vec(&Message {
                version: "1.1",
                host: &self.host,
                short_message: String::from_utf8_lossy(&line.data),
                timestamp: timestamp(line.time).as_millisecond() as f64 / 1000.0,
                level: severity(line),
                fields: &self.fields,
            })?;

            match self.datagrams {
                Some((kind, level)) => push_datagrams(&mut payload, &compress(json, kind, level)?),
                None => payload.data.extend(json.into_iter().chain([0])),
            }
        }
        Ok(payload)
    }
}

fn compress(data: Vec<u8>, kind: Compression, level: flate2::Compression) -> io::Result<Vec<u8>> {
    match kind {
        Compression::None => Ok(data),
        Compression::Gzip => {
            let mut encoder = GzEncoder::new(Vec::new(), level);
            encoder.write_all(&data).and_then(|()| encoder.finish())
        }
        Compression::Zlib => {
            let mut encoder = ZlibEncoder::new(Vec::new(), level);
            encoder.write_all(&data).and_then(|()| encoder.finish())
        }
    }
}

fn push_datagrams(payload: &mut Payload, message: &[u8]) {
    if message.len() <= DATAGRAM_SIZE {
        payload.data.extend_from_slice(message);
        return payload.end_message();
    }

    let chunks = message.chunks(DATAGRAM_SIZE - CHUNK_HEADER_SIZE);
    let count = u8::try_from(chunks.len()).unwrap_or(u8::MAX);
    let id = rand::random::<[u8; 8]>();
    for (index, chunk) in (0..count).zip(chunks) {
        payload.data.extend(CHUNK_MAGIC.into_iter().chain(id).chain([index, count]));
        payload.data.extend_from_slice(chunk);
        payload.end_message();
    }
}
