//! Sends HTTP requests to lab hosts.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Response timeout. It is short because tests retry until a condition is met.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of an [`HttpConnection`]. It is longer than the proxy holds a request while a task
/// starts.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(40);

/// Returns the body of `http://ADDRESS:PORT/`.
pub fn get(address: &str, port: u16) -> Result<String, String> {
    fetch(address, port, &format!("{address}/"))
}

/// Returns the response body for `url`, which has the form `HOST/PATH` (for example,
/// `shop.test/cart`), from the server at `address` and `port`.
pub fn fetch(address: &str, port: u16, url: &str) -> Result<String, String> {
    let (host, path) = url.split_once('/').ok_or("expected HOST/PATH")?;
    let target = SocketAddr::new(address.parse().map_err(|e| format!("{address}: {e}"))?, port);
    let response = exchange(target, host, path).map_err(|error| format!("{target}: {error}"))?;

    let (head, body) = response.split_once("\r\n\r\n").ok_or("invalid HTTP response")?;
    match head.split(' ').nth(1) {
        Some("200") => Ok(body.to_owned()),
        _ => Err(head.to_owned()),
    }
}

/// Sends a GET request on a new connection and returns the whole response.
fn exchange(target: SocketAddr, host: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    // HTTP/1.0 avoids chunked encoding.
    write!(stream, "GET /{path} HTTP/1.0\r\nHost: {host}\r\n\r\n")?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// A response that [`HttpConnection`] has received.
#[derive(Debug, Default)]
pub struct HttpResponse {
    pub status: u16,
    /// Values by lowercase name.
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

/// An HTTP/1.1 connection for several requests.
#[derive(Debug)]
pub struct HttpConnection {
    /// Carries the other protocol after an upgrade.
    pub stream: BufReader<TcpStream>,
}

impl HttpConnection {
    /// Connects to a server.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, CONNECTION_TIMEOUT)?;
        stream.set_read_timeout(Some(CONNECTION_TIMEOUT))?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Requests `HOST/PATH` with additional header lines. Fails with `ConnectionAborted` if the
    /// connection ends first.
    pub fn get(&mut self, url: &str, headers: &[&str]) -> io::Result<HttpResponse> {
        self.send(url, headers)?;
        self.receive()
    }

    /// The first half of [`Self::get`].
    pub fn send(&mut self, url: &str, headers: &[&str]) -> io::Result<()> {
        let (host, path) = url.split_once('/').expect("expected HOST/PATH");
        let headers = headers.iter().flat_map(|header| [*header, "\r\n"]).collect::<String>();
        let request = format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n");
        self.stream.get_mut().write_all(request.as_bytes())
    }

    /// The second half of [`Self::get`].
    pub fn receive(&mut self) -> io::Result<HttpResponse> {
        if self.stream.fill_buf()?.is_empty() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        let status = self.read_line()?.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.ok_or(io::ErrorKind::InvalidData)?;
        let mut response = HttpResponse { status, ..HttpResponse::default() };

        // The empty line after the headers has no colon.
        while let Some((name, value)) = self.read_line()?.split_once(':') {
            response.headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }

        if let Some(length) = response.headers.get("content-length") {
            response.body = self.read_text(length.parse().map_err(io::Error::other)?)?;
        } else if response.headers.contains_key("transfer-encoding") {
            response.body = self.read_chunks()?;
        }
        Ok(response)
    }

    fn read_chunks(&mut self) -> io::Result<String> {
        let mut body = String::new();
        loop {
            // Each chunk is a hexadecimal size, the data and a line break. The last has size 0.
            let size = usize::from_str_radix(&self.read_line()?, 16).map_err(io::Error::other)?;
            body += &self.read_text(size)?;
            self.read_line()?;
            if size == 0 {
                return Ok(body);
            }
        }
    }

    /// Reads a line without its terminator.
    pub fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_owned()),
        }
    }

    fn read_text(&mut self, length: usize) -> io::Result<String> {
        let mut data = vec![0; length];
        self.stream.read_exact(&mut data)?;
        Ok(String::from_utf8_lossy(&data).into_owned())
    }
}
