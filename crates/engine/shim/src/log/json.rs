//! The record format of Docker's `json-file` driver:
//! `{"log":"text\n","stream":"stdout","attrs":{…},"time":"…"}`.
//!
//! Two fields are extensions, which other readers ignore. `raw` holds the data in hexadecimal if it
//! is not valid UTF-8, and `notice` marks a message from the engine.
//!
//! In Docker:
//! <https://github.com/moby/moby/blob/v28.5.2/daemon/logger/jsonfilelog/jsonlog/jsonlog.go>.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::unix::fs::FileExt;

use jiff::Timestamp;
use memchr::memrchr;
use serde::Deserialize;

use super::{Ending, LogLine, LogStream, MAX_ATTRIBUTES_SIZE, MAX_PAYLOAD_SIZE, Record};

/// Upper bound for the size of a record. Each input byte takes at most 8 bytes: six when escaped as
/// `\u00XX`, and two hexadecimal digits in `raw`. The field names, the stream and the time fit in
/// the remaining 256 bytes.
pub const MAX_RECORD_SIZE: u64 = 8 * (MAX_PAYLOAD_SIZE + MAX_ATTRIBUTES_SIZE) as u64 + 256;
/// Number of bytes that are first searched for the start of a record.
const INITIAL_WINDOW: u64 = 512;
/// Factor by which the window grows while it does not contain the start of the record.
const WINDOW_GROWTH: u64 = 8;

/// Encodes the records of one container.
pub(super) struct Encoder {
    /// The encoded `attrs` field, or empty.
    attributes: String,
    /// The last timestamp and its encoding. All lines of one read have the same timestamp.
    time: Option<(u64, String)>,
}

impl Encoder {
    pub fn new(attributes: &BTreeMap<String, String>) -> Self {
        let attributes = match serde_json::to_string(attributes) {
            Ok(object) if !attributes.is_empty() => format!(",\"attrs\":{object}"),
            _ => String::new(),
        };
        Self { attributes, time: None }
    }

    /// Appends a record to `out`. `data` must not exceed [`MAX_PAYLOAD_SIZE`] bytes.
    pub fn encode(
        &mut self,
        out: &mut Vec<u8>,
        time: u64,
        stream: LogStream,
        ending: Ending,
        data: &[u8],
    ) {
        let text = String::from_utf8_lossy(data);
        out.extend_from_slice(b"{\"log\":");
        // Writing a string to a vector cannot fail.
        let _ = serde_json::to_writer(&mut *out, &*text);
        if ending == Ending::Newline {
            // Insert the newline before the closing quote.
            out.pop();
            out.extend_from_slice(b"\\n\"");
        }

        out.extend_from_slice(match stream {
            LogStream::Stdout => b",\"stream\":\"stdout\"",
            LogStream::Stderr => b",\"stream\":\"stderr\"",
            LogStream::Engine => b",\"stream\":\"stderr\",\"notice\":true",
        });
        // The conversion copies the data only if it has to replace invalid UTF-8.
        if matches!(text, Cow::Owned(_)) {
            out.extend_from_slice(format!(",\"raw\":\"{}\"", hex::encode(data)).as_bytes());
        }
        out.extend_from_slice(self.attributes.as_bytes());

        if self.time.as_ref().is_some_and(|(cached, _)| *cached != time) {
            self.time = None;
        }
        let (_, suffix) = self.time.get_or_insert_with(|| {
            let timestamp = Timestamp::from_nanosecond(time.into()).unwrap_or_default();
            (time, format!(",\"time\":\"{timestamp}\"}}\n"))
        });
        out.extend_from_slice(suffix.as_bytes());
    }
}

#[derive(Deserialize)]
struct Fields<'a> {
    log: String,
    stream: &'a str,
    time: &'a str,
    raw: Option<&'a str>,
    #[serde(default)]
    notice: bool,
}

/// Decodes records.
#[derive(Default)]
pub struct Decoder {
    buffer: Vec<u8>,
    /// The last timestamp and its value.
    time: Option<(String, u64)>,
}

impl Decoder {
    /// Reads the next record. Returns `None` at EOF or if the record is incomplete.
    pub(super) fn next_record(&mut self, reader: &mut impl BufRead) -> io::Result<Option<Record>> {
        self.buffer.clear();
        let size = reader.take(MAX_RECORD_SIZE).read_until(b'\n', &mut self.buffer)? as u64;
        // Without a newline, the writer is still appending the record. An overlong one is corrupt,
        // and is returned so that the reader can move past it.
        let is_complete = self.buffer.ends_with(b"\n") || size == MAX_RECORD_SIZE;
        if !is_complete {
            return Ok(None);
        }
        Ok(Some(Record { size, line: self.decode_from(0) }))
    }

    /// Reads the record that precedes offset `end`, which must not be 0.
    pub(super) fn record_before(&mut self, file: &File, end: u64) -> io::Result<Record> {
        let limit = end.min(MAX_RECORD_SIZE);
        let mut window = INITIAL_WINDOW.min(limit);
        loop {
            self.buffer.resize(window as usize, 0);
            file.read_exact_at(&mut self.buffer, end - window)?;

            // The last byte is the record's own newline.
            let newline = memrchr(b'\n', &self.buffer[..self.buffer.len() - 1]);
            if newline.is_some() || window == limit {
                let start = newline.map_or(0, |index| index + 1);
                return Ok(Record { size: window - start as u64, line: self.decode_from(start) });
            }
            window = (window * WINDOW_GROWTH).min(limit);
        }
    }

    fn decode_from(&mut self, start: usize) -> Option<LogLine> {
        let buffer = std::mem::take(&mut self.buffer);
        let line = self.decode(&buffer[start..]);
        self.buffer = buffer;
        line
    }

    /// Decodes one record. Returns `None` if it is corrupt, which a power loss can cause.
    pub fn decode(&mut self, record: &[u8]) -> Option<LogLine> {
        let fields: Fields<'_> = serde_json::from_slice(record).ok()?;

        let time = match &self.time {
            Some((text, time)) if text == fields.time => *time,
            _ => {
                let time = fields.time.parse::<Timestamp>().ok()?.as_nanosecond();
                let time = u64::try_from(time).ok()?;
                self.time = Some((fields.time.to_owned(), time));
                time
            }
        };

        let stream = match fields.stream {
            _ if fields.notice => LogStream::Engine,
            "stderr" => LogStream::Stderr,
            _ => LogStream::Stdout,
        };

        let mut data = fields.log.into_bytes();
        let partial = !data.ends_with(b"\n");
        if !partial {
            data.pop();
        }
        if let Some(raw) = fields.raw {
            data = hex::decode(raw).ok()?;
        }
        Some(LogLine { time, stream, data: data.into(), partial })
    }
}
