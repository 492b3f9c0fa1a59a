//! Docker Engine API client over a Unix socket. [`scenario`] creates the same small swarm on any
//! engine, and [`shape`] compares the structure of the responses.

mod cli;
mod reference;
pub mod scenario;
pub mod shape;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;

pub use self::cli::DockerCli;
pub use self::reference::ReferenceEngine;
use crate::cluster::Cluster;

/// Latest API version that the tests support.
const API_VERSION: &str = "v1.51";
/// Response timeout. Computing container and image sizes can be slow.
const TIMEOUT: Duration = Duration::from_secs(60);

impl Cluster {
    /// Returns the host path of a node's Docker API socket.
    pub fn docker_socket(&self, node: &str) -> PathBuf {
        self.lab().docker_socket_path(node).expect("node should exist in the lab")
    }
}

/// Client for one engine.
#[derive(Debug, Clone)]
pub struct Docker {
    socket: PathBuf,
}

/// An API response.
#[derive(Debug, Clone, PartialEq)]
pub struct ApiResponse {
    /// The status code.
    pub status: u16,
    /// The JSON body, or null if it is empty.
    pub body: Value,
}

impl Docker {
    /// Creates a client for the engine listening on `socket`.
    pub fn new(socket: &Path) -> Self {
        Self { socket: socket.to_owned() }
    }

    /// Sends a GET request. The query in `path` is percent-encoded automatically.
    pub fn get(&self, path: &str) -> Result<ApiResponse, String> {
        self.request_json("GET", path, &Value::Null)
    }

    /// Sends a POST request with `body`.
    pub fn post(&self, path: &str, body: &Value) -> Result<ApiResponse, String> {
        self.request_json("POST", path, body)
    }

    /// Sends a DELETE request.
    pub fn delete(&self, path: &str) -> Result<ApiResponse, String> {
        self.request_json("DELETE", path, &Value::Null)
    }

    /// Sends a GET request and returns the raw HTTP response.
    pub fn get_raw(&self, path: &str) -> Result<String, String> {
        self.request_raw("GET", path, &Value::Null)
    }

    fn request_raw(&self, method: &str, path: &str, body: &Value) -> Result<String, String> {
        let payload = if body.is_null() { String::new() } else { body.to_string() };
        // HTTP/1.0 avoids chunked encoding.
        let request = format!(
            "{method} /{API_VERSION}{} HTTP/1.0\r\nHost: docker\r\nContent-Type: \
             application/json\r\n\
             Content-Length: {}\r\n\r\n{payload}",
            percent_encode(path),
            payload.len()
        );
        self.exchange(&request).map_err(|error| format!("{method} {path}: {error}"))
    }

    fn exchange(&self, request: &str) -> std::io::Result<String> {
        let mut stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    fn request_json(&self, method: &str, path: &str, body: &Value) -> Result<ApiResponse, String> {
        let raw = self.request_raw(method, path, body)?;

        let invalid = || format!("{method} {path}: invalid HTTP response: {raw}");
        let (head, body) = raw.split_once("\r\n\r\n").ok_or_else(invalid)?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        let body = match body.trim() {
            "" => Value::Null,
            body => {
                serde_json::from_str(body).map_err(|error| format!("{path}: {error}: {body}"))?
            }
        };
        Ok(ApiResponse { status: status.ok_or_else(invalid)?, body })
    }
}

fn percent_encode(path: &str) -> String {
    let mut encoded = String::new();
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"/?&=-_.~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_encodes_filters() {
        assert_eq!(
            percent_encode(r#"/x?filters={"a":["b c"]}&all=1"#),
            "/x?filters=%7B%22a%22%3A%5B%22b%20c%22%5D%7D&all=1"
        );
    }
}
