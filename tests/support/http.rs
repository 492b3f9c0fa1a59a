//! Sends HTTP requests to lab hosts.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Response timeout. It is short because tests retry until a condition is met.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the body of `http://ADDRESS:PORT/`.
pub fn get(address: &str, port: u16) -> Result<String, String> {
    fetch(address, port, &format!("{address}/"))
}

/// Returns the response body for `url`, which has the form `HOST/PATH` (for example, `shop.test/cart`), from the server
/// at `address` and `port`.
pub fn fetch(address: &str, port: u16, url: &str) -> Result<String, String> {
    let (host, path) = url.split_once('/').ok_or("expected HOST/PATH")?;
    let target = SocketAddr::new(address.parse().map_err(|e| format!("{address}: {e}"))?, port);
    let attempt = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        // HTTP/1.0 avoids chunked encoding.
        write!(stream, "GET /{path} HTTP/1.0\r\nHost: {host}\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    let response = attempt().map_err(|e| format!("{target}: {e}"))?;
    let (head, body) = response.split_once("\r\n\r\n").ok_or("invalid HTTP response")?;
    match head.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        _ => Err(head.to_owned()),
    }
}
