//! Minimal HTTP client.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

/// Maximum time for a healthy stack to respond on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(15);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum response size in bytes. All demo pages are smaller.
const MAX_RESPONSE_SIZE: u64 = 1 << 20;

/// Returns the body of `GET /` for `host` on port 80 of `address`, retrying until the timeout
/// expires.
pub fn fetch(address: &str, host: &str) -> Result<String> {
    let peer: SocketAddr = format!("{address}:80").parse().context("invalid address")?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt(peer, host) {
            Ok(body) => return Ok(body),
            Err(error) if Instant::now() > deadline => return Err(error),
            Err(_) => std::thread::sleep(RETRY_DELAY),
        }
    }
}

fn attempt(peer: SocketAddr, host: &str) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&peer, ATTEMPT_TIMEOUT)?;
    stream.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
    stream.write_all(format!("GET / HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())?;

    let mut response = Vec::new();
    match stream.take(MAX_RESPONSE_SIZE).read_to_end(&mut response) {
        // On Unix, an expired read timeout is reported as `WouldBlock`.
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            bail!("timed out waiting for a response")
        }
        other => other.context("failed to read response")?,
    };
    parse_body(&String::from_utf8_lossy(&response))
}

fn parse_body(response: &str) -> Result<String> {
    let (head, body) = response.split_once("\r\n\r\n").context("invalid HTTP response")?;
    let status = head.lines().next().unwrap_or_default();
    if status.split_whitespace().nth(1) != Some("200") {
        bail!("unexpected status: {status}");
    }
    Ok(body.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unsuccessful_and_invalid_responses() {
        assert_eq!(parse_body("HTTP/1.1 200 OK\r\nA: b\r\n\r\nhello\n").unwrap(), "hello\n");
        let error = parse_body("HTTP/1.1 502 Bad Gateway\r\n\r\n").unwrap_err();
        assert_eq!(error.to_string(), "unexpected status: HTTP/1.1 502 Bad Gateway");
        assert!(parse_body("garbage").is_err());
    }
}
