//! The error documents of registries.

use swarm_http_client::Response;

/// Maximum size of an error body in bytes. Typical bodies are a few hundred bytes.
const MAX_ERROR_BYTES: u64 = 64 * 1024;

/// Error reported by a registry.
pub struct RegistryError {
    /// OCI distribution error code, such as `MANIFEST_UNKNOWN`. Empty if absent.
    pub code: String,
    /// Human-readable description.
    pub description: String,
}

/// Parses the error from a non-success response.
pub async fn read_error(response: Response) -> RegistryError {
    let bytes = response.bytes(MAX_ERROR_BYTES).await.unwrap_or_default();
    let document: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let first = &document["errors"][0];
    let code = first["code"].as_str().unwrap_or_default().to_owned();
    let message = first["message"].as_str().unwrap_or_default();

    let description = if !message.is_empty() {
        message.to_owned()
    } else if !code.is_empty() {
        code.clone()
    } else {
        "no error details provided".to_owned()
    };
    RegistryError { code, description }
}
