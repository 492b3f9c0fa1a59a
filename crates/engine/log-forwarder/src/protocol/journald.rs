//! The native protocol of systemd-journald, with the fields of Docker's driver.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/logger/journald/journald.go>.

use std::collections::BTreeMap;
use std::io;

use swarm_engine::LogLine;

use super::{Encoder, Fragments, Payload, random_id, severity, timestamp};
use crate::options::short_id;
use crate::origin::Origin;

/// Path of journald's datagram socket.
pub const SOCKET: &str = "/run/systemd/journal/socket";

/// Encoder for journald.
pub struct Journald {
    /// The encoded fields that all messages have.
    fields: Vec<u8>,
    fragments: Fragments,
    ordinal: u64,
}

impl Journald {
    pub fn new(origin: &Origin) -> Self {
        let epoch = random_id();
        let container = [
            ("CONTAINER_ID", short_id(&origin.id)),
            ("CONTAINER_ID_FULL", origin.id.as_str()),
            ("CONTAINER_NAME", origin.name.as_str()),
            ("CONTAINER_TAG", origin.tag.as_str()),
            ("CONTAINER_LOG_EPOCH", epoch.as_str()),
            ("IMAGE_NAME", origin.image.as_str()),
            ("SYSLOG_IDENTIFIER", origin.tag.as_str()),
        ];

        let mut values = BTreeMap::from(container.map(|(name, value)| (name.to_owned(), value)));
        values.extend(origin.log.attributes.iter().map(|(k, v)| (field_name(k), v.as_str())));

        let mut fields = Vec::new();
        for (name, value) in values.iter().filter(|(name, _)| !name.is_empty()) {
            push_field(&mut fields, name, value);
        }
        Self { fields, fragments: Fragments::default(), ordinal: 0 }
    }
}

/// Converts a key to a field name. A leading underscore is reserved for fields that journald adds.
fn field_name(key: &str) -> String {
    let name = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    name.trim_start_matches('_').to_ascii_uppercase()
}

fn push_field(out: &mut Vec<u8>, name: &str, value: impl AsRef<[u8]>) {
    let value = value.as_ref();
    out.extend_from_slice(name.as_bytes());
    if value.contains(&b'\n') {
        out.push(b'\n');
        out.extend_from_slice(&(value.len() as u64).to_le_bytes());
    } else {
        out.push(b'=');
    }
    out.extend_from_slice(value);
    out.push(b'\n');
}

impl Encoder for Journald {
    fn encode(&mut self, lines: &[LogLine]) -> io::Result<Payload> {
        let mut payload = Payload::default();
        for line in lines {
            let out = &mut payload.data;
            self.ordinal += 1;
            push_field(out, "MESSAGE", &line.data);
            push_field(out, "PRIORITY", severity(line).to_string());
            push_field(out, "SYSLOG_TIMESTAMP", timestamp(line.time).to_string());
            push_field(out, "CONTAINER_LOG_ORDINAL", self.ordinal.to_string());

            if let Some(fragment) = self.fragments.next(line) {
                push_field(out, "CONTAINER_PARTIAL_ID", &fragment.id);
                push_field(out, "CONTAINER_PARTIAL_ORDINAL", fragment.ordinal.to_string());
                push_field(out, "CONTAINER_PARTIAL_LAST", fragment.is_last.to_string());
                if !fragment.is_last {
                    push_field(out, "CONTAINER_PARTIAL_MESSAGE", "true");
                }
            }

            out.extend_from_slice(&self.fields);
            payload.end_message();
        }
        Ok(payload)
    }
}
