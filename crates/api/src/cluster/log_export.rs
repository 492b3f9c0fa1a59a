//! Validation of the cluster setting that exports all container logs with OTLP.

use http::{HeaderName, HeaderValue};

use crate::generated::LogExport;
use crate::redact::REDACTED;

/// Maximum total size of the setting in bytes. Every session message contains it.
const MAX_SIZE: usize = 32 << 10;
/// Path of the OTLP/HTTP logs service.
const LOGS_PATH: &str = "/v1/logs";

/// Error returned for an invalid log export setting. The messages do not contain credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogExportError {
    #[error("invalid log export endpoint: {0}")]
    Endpoint(NotHttpUrl),
    #[error("invalid log export endpoint: pass credentials and parameters as headers")]
    EndpointParameters,
    #[error("invalid log export header {0:?}")]
    Header(String),
    #[error("the value of the log export header {0} must be specified again")]
    Redacted(String),
    #[error("the log export CA must be a PEM certificate without a private key")]
    Certificate,
    #[error("the log export settings exceed {MAX_SIZE} bytes")]
    TooLarge,
}

/// Error returned for a URL that is not an HTTP URL. It omits the URL, which may have credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected an http:// or https:// URL")]
pub struct NotHttpUrl;

/// Returns whether `pem` is empty or contains certificates and no private key, which clients would
/// be able to read.
pub fn is_optional_ca_bundle(pem: &str) -> bool {
    pem.is_empty() || (pem.contains("BEGIN CERTIFICATE") && !pem.contains("PRIVATE KEY"))
}

/// Validates an HTTP URL.
pub fn http_url(text: &str) -> Result<String, NotHttpUrl> {
    let rest = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    let has_host = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/'));
    if !has_host || text.contains(char::is_whitespace) {
        return Err(NotHttpUrl);
    }
    Ok(text.to_owned())
}

impl LogExport {
    /// Validates the setting.
    pub fn validate(&self) -> Result<(), LogExportError> {
        if prost::Message::encoded_len(self) > MAX_SIZE {
            return Err(LogExportError::TooLarge);
        }

        http_url(&self.endpoint).map_err(LogExportError::Endpoint)?;
        if self.endpoint.contains(['@', '?', '#']) {
            return Err(LogExportError::EndpointParameters);
        }

        for (name, value) in &self.headers {
            if HeaderName::try_from(name).is_err() || HeaderValue::try_from(value).is_err() {
                return Err(LogExportError::Header(name.clone()));
            }
            if value == REDACTED {
                return Err(LogExportError::Redacted(name.clone()));
            }
        }

        if !is_optional_ca_bundle(&self.ca_pem) {
            return Err(LogExportError::Certificate);
        }
        Ok(())
    }

    /// Returns the URL that receives the logs.
    pub fn url(&self) -> String {
        let base = self.endpoint.trim_end_matches('/');
        format!("{}{LOGS_PATH}", base.strip_suffix(LOGS_PATH).unwrap_or(base))
    }
}
