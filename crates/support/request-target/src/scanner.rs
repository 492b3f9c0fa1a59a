//! Finds the request lines of an HTTP/1.1 connection.
//!
//! A change inside a body would move the start of the next request, which permits smuggling. The
//! scanner therefore never interprets headers. It stops after them, and learns the framing of the
//! body from the request that hyper has parsed.

use std::sync::Arc;

use http::header::UPGRADE;
use http::{Method, Request, StatusCode};
use parking_lot::Mutex;

/// Maximum number of digits in the size of a chunk that the scanner follows.
const MAX_SIZE_DIGITS: usize = 15;
const LINE_BREAK: &[u8] = b"\r\n";

/// The decision about the next bytes of a connection.
pub enum Step {
    /// Nothing, until there are more. The scanner must bound the amount that it waits for.
    Wait,
    /// This many remain unchanged. It may exceed the input, and is not zero.
    Keep(u64),
    /// The first byte is replaced.
    Replace(&'static [u8]),
}

impl Step {
    /// Leaves the rest of the connection unchanged.
    const KEEP_ALL: Self = Self::Keep(u64::MAX);
}

/// The part of a URL in which a byte is.
#[derive(Clone, Copy)]
enum Component {
    Path,
    Query,
}

impl Component {
    /// Returns the encoded form of the next byte, if the `http` crate requires it.
    fn encode(&mut self, byte: u8) -> Option<&'static [u8]> {
        match (*self, byte) {
            (_, b'<') => Some(b"%3C"),
            (_, b'>') => Some(b"%3E"),
            (Self::Path, b'`') => Some(b"%60"),
            (Self::Query, b'"') => Some(b"%22"),
            (_, b'?') => {
                *self = Self::Query;
                None
            }
            _ => None,
        }
    }
}

/// The bytes that follow the headers of a request.
#[derive(Clone, Copy)]
enum Framing {
    Length(u64),
    Chunks,
}

/// Facts about the request that hyper has parsed last.
#[derive(Default)]
struct LastRequest {
    /// Set until the scanner takes it.
    framing: Option<Framing>,
    /// Whether a tunnel may follow the body, such as the stdin of `docker exec`.
    may_start_tunnel: bool,
}

/// Tells the transport of a connection where its requests end.
#[derive(Clone, Default)]
pub struct SharedFraming(Arc<Mutex<LastRequest>>);

impl SharedFraming {
    /// Must be called for each request, before the connection is read again.
    pub fn note_request(&self, request: &Request<impl http_body::Body>) {
        let framing = request.body().size_hint().exact().map_or(Framing::Chunks, Framing::Length);
        let may_start_tunnel =
            request.method() == Method::CONNECT || request.headers().contains_key(UPGRADE);

        *self.0.lock() = LastRequest { framing: Some(framing), may_start_tunnel };
    }

    /// Must be called before the response is written.
    pub fn note_response(&self, status: StatusCode) {
        if status != StatusCode::SWITCHING_PROTOCOLS {
            self.0.lock().may_start_tunnel = false;
        }
    }
}

#[derive(Clone, Copy)]
enum Position {
    /// Before the first space of a request. Empty lines may precede the method.
    Method,
    /// In the rest of the request line.
    Target(Component),
    /// In a header line that may turn out to be empty.
    LineStart,
    Header,
    /// After the empty line.
    Body,
    /// Before the size of a chunk.
    Chunk,
}

/// The scanner of one connection.
pub struct Scanner {
    position: Position,
    framing: SharedFraming,
}

impl Scanner {
    pub fn new(framing: SharedFraming) -> Self {
        Self { position: Position::Method, framing }
    }

    /// Decides about the start of `input`, which is not empty and follows the previous step.
    pub fn scan(&mut self, input: &[u8]) -> Step {
        match self.position {
            Position::Body => self.scan_body(input),
            Position::Chunk => self.scan_chunk(input),
            _ => self.scan_head(input),
        }
    }

    /// Scans up to the first byte that must be encoded, or to the end of the headers.
    fn scan_head(&mut self, input: &[u8]) -> Step {
        if self.framing.0.lock().may_start_tunnel {
            return Step::KEEP_ALL;
        }

        for (index, &byte) in input.iter().enumerate() {
            self.position = match (self.position, byte) {
                (Position::Method, b' ') => Position::Target(Component::Path),
                (Position::Target(_) | Position::Header, b'\n') => Position::LineStart,
                (Position::Target(mut component), _) => match component.encode(byte) {
                    None => Position::Target(component),
                    Some(_) if index > 0 => return Step::Keep(index as u64),
                    Some(encoded) => return Step::Replace(encoded),
                },
                // Like hyper, accept a line break without a carriage return.
                (Position::LineStart, b'\n') => {
                    self.position = Position::Body;
                    return Step::Keep(index as u64 + 1);
                }
                (Position::LineStart, byte) if byte != b'\r' => Position::Header,
                (position, _) => position,
            };
        }
        Step::Keep(input.len() as u64)
    }

    fn scan_body(&mut self, input: &[u8]) -> Step {
        self.position = Position::Method;
        let framing = self.framing.0.lock().framing.take();
        match framing {
            Some(Framing::Length(0)) => self.scan_head(input),
            Some(Framing::Length(length)) => Step::Keep(length),
            Some(Framing::Chunks) => {
                self.position = Position::Chunk;
                self.scan_chunk(input)
            }
            None => Step::KEEP_ALL,
        }
    }

    /// Skips a chunk. Gives up at extensions and trailers, about which parsers disagree.
    fn scan_chunk(&mut self, input: &[u8]) -> Step {
        let mut digits = 0;
        let mut size = 0;
        while let Some(digit) = input.get(digits).and_then(|byte| char::from(*byte).to_digit(16)) {
            if digits == MAX_SIZE_DIGITS {
                return Step::KEEP_ALL;
            }
            size = size * 16 + u64::from(digit);
            digits += 1;
        }

        let rest = &input[digits..];
        let expected: &[u8] = if size == 0 { b"\r\n\r\n" } else { LINE_BREAK };
        if !rest.starts_with(expected) {
            return if expected.starts_with(rest) { Step::Wait } else { Step::KEEP_ALL };
        }

        // hyper closes the connection if there are no digits, or no line break after the data.
        if size == 0 {
            self.position = Position::Method;
        }
        Step::Keep((digits + 2 * LINE_BREAK.len()) as u64 + size)
    }
}
