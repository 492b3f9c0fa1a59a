//! Size-limited reading of registry responses and error bodies.

use std::error::Error;

use bytes::{Bytes, BytesMut};
use reqwest::Response;

/// Maximum size of an error body in bytes. Typical bodies are a few hundred bytes.
const MAX_ERROR_BYTES: u64 = 64 * 1024;

/// Reads the response body, returning `None` if it exceeds `limit` bytes. The timeout is set on the request.
pub async fn read_limited(mut response: Response, limit: u64) -> reqwest::Result<Option<Bytes>> {
    let mut bytes = BytesMut::new();
    while let Some(chunk) = response.chunk().await? {
        if (bytes.len() + chunk.len()) as u64 > limit {
            return Ok(None);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(Some(bytes.freeze()))
}

/// Error reported by a registry.
pub struct RegistryError {
    /// OCI distribution error code, such as `MANIFEST_UNKNOWN`. Empty if absent.
    pub code: String,
    /// Human-readable description.
    pub description: String,
}

/// Parses the error from a non-success response.
pub async fn read_error(response: Response) -> RegistryError {
    let bytes = read_limited(response, MAX_ERROR_BYTES).await.ok().flatten().unwrap_or_default();
    let document: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let first = &document["errors"][0];
    let field = |name: &str| first[name].as_str().unwrap_or_default().to_owned();
    let (code, message) = (field("code"), field("message"));
    let description = match (message.is_empty(), code.is_empty()) {
        (false, _) => message,
        (true, false) => code.clone(),
        (true, true) => "no error details provided".to_owned(),
    };
    RegistryError { code, description }
}

/// Describes why a request failed.
pub fn failure_reason(error: &reqwest::Error) -> String {
    if error.is_timeout() { "request timed out".to_owned() } else { root_cause(error) }
}

/// Returns the innermost error message. The outer errors only repeat the URL.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
