//! The error documents of registries.

use swarm_http_client::Response;

/// Maximum size of an error body in bytes. Typical bodies are a few hundred bytes.
const MAX_ERROR_BYTES: u64 = 64 * 1024;

/// Error reported by a registry.
pub struct RegistryError {
    /// OCI distribution error code, such as `MANIFEST_UNKNOWN`. Empty if absent.
    pub code: String,
    /// Human-readable description, if the server has sent one.
    pub explanation: Option<String>,
}

impl RegistryError {
    /// Returns the explanation, or a placeholder.
    pub fn description(&self) -> &str {
        self.explanation.as_deref().unwrap_or("no error details provided")
    }
}

/// Parses the error from a non-success response.
pub async fn read_error(response: Response) -> RegistryError {
    let bytes = response.bytes(MAX_ERROR_BYTES).await.unwrap_or_default();
    let document: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let first = &document["errors"][0];
    let code = first["code"].as_str().unwrap_or_default().to_owned();

    // Token services use the other fields: that of Docker Hub, that of OAuth 2, and a common one.
    let texts = [
        &first["message"],
        &first["code"],
        &document["details"],
        &document["error_description"],
        &document["message"],
    ];
    let mut texts = texts.into_iter().filter_map(serde_json::Value::as_str);
    let explanation = texts.find(|text| !text.is_empty()).map(str::to_owned);
    RegistryError { code, explanation }
}
