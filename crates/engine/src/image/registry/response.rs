//! Reads the answers of registries up to a limit of bytes, and the errors in them.

use std::error::Error;

use bytes::{Bytes, BytesMut};
use reqwest::Response;

/// Most bytes of an error document. Real ones have a few hundred.
const MAX_ERROR_BYTES: u64 = 64 * 1024;

/// Reads the whole answer. Returns `None` if it is longer than `limit` bytes. The request sets the time limit.
pub async fn read(mut response: Response, limit: u64) -> reqwest::Result<Option<Bytes>> {
    let mut bytes = BytesMut::new();
    while let Some(chunk) = response.chunk().await? {
        if (bytes.len() + chunk.len()) as u64 > limit {
            return Ok(None);
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(Some(bytes.freeze()))
}

/// An error that a registry reports.
pub struct RegistryError {
    /// The protocol's code, such as `MANIFEST_UNKNOWN`. Empty if there is none.
    pub code: String,
    /// The description for users.
    pub description: String,
}

/// The error in an answer that is no success.
pub async fn read_error(response: Response) -> RegistryError {
    let bytes = read(response, MAX_ERROR_BYTES).await.ok().flatten().unwrap_or_default();
    let document: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let first = &document["errors"][0];
    let field = |name: &str| first[name].as_str().unwrap_or_default().to_owned();
    let (code, message) = (field("code"), field("message"));
    let description = match (message.is_empty(), code.is_empty()) {
        (false, _) => message,
        (true, false) => code.clone(),
        (true, true) => "it does not say why".to_owned(),
    };
    RegistryError { code, description }
}

/// Why a request has no answer.
pub fn reason(error: &reqwest::Error) -> String {
    if error.is_timeout() { "it did not answer in time".to_owned() } else { root_cause(error) }
}

/// The innermost error, because the outer ones only repeat the address.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
