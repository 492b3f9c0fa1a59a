//! Follows the log of a container as individual lines.

use std::io;

use bytes::{Buf, BytesMut};
use futures::{Stream, TryStreamExt};
use http_body_util::BodyExt;
use hyper::Method;
use swarm_rpc::{LogMessage, LogOptions, LogStream};
use tokio_util::codec::{Decoder, FramedRead};
use tokio_util::io::StreamReader;

use super::{Engine, Result, api_path};

/// Length of a frame header. The first byte is the stream ID, and the last four bytes are the
/// payload length.
const HEADER_LEN: usize = 8;
const STDOUT_STREAM_ID: u8 = 1;
/// Maximum length of a line in bytes. The rest of a longer line is returned as further lines.
const MAX_LINE_LEN: usize = 64 << 10;

impl Engine {
    /// Streams the lines of a container's log, selected by `follow`, `tail` and `since` of
    /// `options`.
    pub async fn container_logs(
        &self,
        id: &str,
        options: &LogOptions,
    ) -> Result<impl Stream<Item = io::Result<LogMessage>> + Send + use<>> {
        let has_tty = self.inspect_container(id).await?.config.tty;
        let since = options.since.map(|since| format!("{}.{:09}", since.seconds, since.nanos));

        let query = [
            ("stdout", "1"),
            ("stderr", "1"),
            ("timestamps", "1"),
            ("follow", if options.follow { "1" } else { "0" }),
            ("tail", &options.tail.to_string()),
            ("since", since.as_deref().unwrap_or("0")),
        ];

        let path = api_path(&["containers", id, "logs"], &query);
        let body = self.request(Method::GET, path).await?.into_body();
        let reader = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
        Ok(FramedRead::new(reader, LineDecoder { has_tty, ..LineDecoder::default() }))
    }
}

/// Splits a log response into lines. Each line is one frame, unless the container has a TTY.
#[derive(Default)]
struct LineDecoder {
    has_tty: bool,
    /// Bytes of the current frame that have not been returned yet.
    remaining: usize,
    is_error: bool,
    /// Timestamp of the last line that had one.
    timestamp: Option<prost_types::Timestamp>,
}

impl LineDecoder {
    /// Returns the length of the next line, if it is complete. Consumes the frame header.
    fn next_len(&mut self, buffer: &mut BytesMut) -> Option<usize> {
        if self.has_tty {
            return match buffer.iter().take(MAX_LINE_LEN).position(|byte| *byte == b'\n') {
                Some(newline) => Some(newline + 1),
                None if buffer.len() >= MAX_LINE_LEN => Some(MAX_LINE_LEN),
                None => None,
            };
        }

        if self.remaining == 0 {
            let [stream_id, _, _, _, length @ ..] = *buffer.first_chunk::<HEADER_LEN>()?;
            self.is_error = stream_id != STDOUT_STREAM_ID;
            self.remaining = u32::from_be_bytes(length) as usize;
            buffer.advance(HEADER_LEN);
        }

        let len = self.remaining.min(MAX_LINE_LEN);
        if buffer.len() < len {
            return None;
        }
        self.remaining -= len;
        Some(len)
    }

    fn parse_line(&mut self, line: &[u8]) -> LogMessage {
        let line = String::from_utf8_lossy(line);
        let mut text = line.trim_end_matches(['\r', '\n']);
        if let Some((prefix, rest)) = text.split_once(' ')
            && let Some(timestamp) = swarm_docker_types::time::parse(prefix)
        {
            self.timestamp = Some(timestamp);
            text = rest;
        }

        let stream = if self.is_error { LogStream::Stderr } else { LogStream::Stdout };
        LogMessage {
            timestamp: self.timestamp,
            stream: stream.into(),
            data: text.to_owned().into(),
            ..LogMessage::default()
        }
    }
}

impl Decoder for LineDecoder {
    type Item = LogMessage;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<LogMessage>> {
        let Some(len) = self.next_len(buffer) else { return Ok(None) };
        Ok(Some(self.parse_line(&buffer.split_to(len))))
    }

    fn decode_eof(&mut self, buffer: &mut BytesMut) -> io::Result<Option<LogMessage>> {
        match self.decode(buffer)? {
            // The last line of a TTY may have no newline.
            None if self.has_tty && !buffer.is_empty() => {
                Ok(Some(self.parse_line(&buffer.split())))
            }
            line => Ok(line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes input that arrives byte by byte. Returns the seconds, stream and text of each line.
    fn decode(has_tty: bool, input: &[u8]) -> Vec<(i64, LogStream, String)> {
        let mut decoder = LineDecoder { has_tty, ..LineDecoder::default() };
        let (mut buffer, mut lines) = (BytesMut::new(), Vec::new());
        for byte in input {
            buffer.extend([*byte]);
            lines.extend(decoder.decode(&mut buffer).unwrap());
        }
        lines.extend(decoder.decode_eof(&mut buffer).unwrap());
        let fields = |line: &LogMessage| {
            let text = String::from_utf8_lossy(&line.data).into_owned();
            (line.timestamp.unwrap().seconds, line.stream(), text)
        };
        lines.iter().map(fields).collect()
    }

    fn frame(stream: u8, text: &str) -> Vec<u8> {
        [&[stream, 0, 0, 0][..], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
    }

    #[test]
    fn splits_frames_and_bounds_line_length() {
        let long = format!("1970-01-01T00:00:02Z {}\n", "x".repeat(MAX_LINE_LEN));
        let input = [frame(1, "1970-01-01T00:00:01Z a b\n"), frame(2, &long)].concat();
        let lines = decode(false, &input);
        assert_eq!(lines[0], (1, LogStream::Stdout, "a b".into()));
        assert_eq!(lines[2..], [(2, LogStream::Stderr, "x".repeat(21))]);
    }

    #[test]
    fn splits_terminal_output_at_newlines() {
        let lines = decode(true, b"1970-01-01T00:00:01Z a\r\n1970-01-01T00:00:02Z b");
        assert_eq!(lines, [(1, LogStream::Stdout, "a".into()), (2, LogStream::Stdout, "b".into())]);
    }
}
