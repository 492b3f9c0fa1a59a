//! Minimal Redis client that implements only `INCR`.
//!
//! Each visit opens a new connection, which keeps the code small and demonstrates that the service
//! address is load-balanced and survives rescheduling.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

/// Total timeout for name resolution, connection and response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum response length in bytes.
const MAX_RESPONSE_BYTES: u64 = 1024;

/// Increments the counter `key` on the server at `address` (`host:port`) and returns the new value.
pub async fn increment(address: &str, key: &str) -> io::Result<i64> {
    let request = async {
        let mut stream = BufReader::new(TcpStream::connect(address).await?);
        stream.write_all(&encode_command(&["INCR", key])).await?;

        let mut line = String::new();
        (&mut stream).take(MAX_RESPONSE_BYTES).read_line(&mut line).await?;
        parse_integer(&line)
    };

    match tokio::time::timeout(TIMEOUT, request).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "no response within 2s")),
    }
}

/// Encodes a command as a RESP array of bulk strings.
fn encode_command(args: &[&str]) -> Vec<u8> {
    let mut text = format!("*{}\r\n", args.len());
    for arg in args {
        text.push_str(&format!("${}\r\n{arg}\r\n", arg.len()));
    }
    text.into_bytes()
}

/// Parses a RESP integer (`:<number>`). Error replies start with `-`.
fn parse_integer(line: &str) -> io::Result<i64> {
    let line = line.trim_end();
    match line.strip_prefix(':').map(str::parse) {
        Some(Ok(number)) => Ok(number),
        _ if line.is_empty() => {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed"))
        }
        _ => Err(io::Error::other(format!("unexpected response \"{line}\""))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_command_as_bulk_strings() {
        assert_eq!(encode_command(&["INCR", "hits"]), b"*2\r\n$4\r\nINCR\r\n$4\r\nhits\r\n");
    }

    #[test]
    fn accepts_only_integer_responses() {
        assert_eq!(parse_integer(":42\r\n").unwrap(), 42);
        let error = parse_integer("-ERR wrong\r\n").unwrap_err();
        assert_eq!(error.to_string(), "unexpected response \"-ERR wrong\"");
        assert_eq!(parse_integer("").unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
