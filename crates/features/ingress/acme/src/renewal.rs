//! ACME Renewal Information (RFC 9773). The library's implementation rejects a response without
//! Retry-After.

use std::time::Duration;

use instant_acme::CertificateIdentifier;
use jiff::Timestamp;
use rustls_pki_types::Der;
use serde::Deserialize;
use swarm_http_client::{Client, retry_after};

use crate::{AcmeError, transport};

/// Identifies a certificate to the server that issued it.
pub struct RenewalId(pub(crate) CertificateIdentifier<'static>);

impl RenewalId {
    /// Creates the ID from the authority key identifier and the encoded serial number.
    pub fn new(authority_key_id: &[u8], serial: &[u8]) -> Self {
        Self(CertificateIdentifier::new(Der::from_slice(authority_key_id), Der::from_slice(serial)))
    }
}

/// Period in which the server wants a certificate to be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RenewalWindow {
    /// Start in nanoseconds since the Unix epoch.
    pub start: i64,
    /// End, which is after the start.
    pub end: i64,
    /// Delay after which the window should be fetched again.
    pub retry_after: Option<Duration>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RenewalInfo {
    suggested_window: SuggestedWindow,
}

#[derive(Deserialize)]
struct SuggestedWindow {
    start: String,
    end: String,
}

/// Fetches the window of a certificate from the directory's `renewalInfo` URL.
pub(crate) async fn fetch(
    client: &Client,
    base_url: &str,
    id: &RenewalId,
) -> Result<RenewalWindow, AcmeError> {
    let request = client.get(format!("{}/{}", base_url.trim_end_matches('/'), id.0));
    let response = transport::send(request).await?;
    let retry_after = retry_after(response.headers());

    let Some((start, end)) = parse(response.body()) else {
        let message = format!("invalid renewal information, with status {}", response.status());
        return Err(AcmeError { retry_after, ..AcmeError::server(message) });
    };
    Ok(RenewalWindow { start, end, retry_after })
}

/// Returns the start and the end of the window, or `None` if it is malformed or empty.
fn parse(body: &[u8]) -> Option<(i64, i64)> {
    let window = serde_json::from_slice::<RenewalInfo>(body).ok()?.suggested_window;
    let start = parse_unix_nanos(&window.start)?;
    let end = parse_unix_nanos(&window.end)?;
    (0 <= start && start < end).then_some((start, end))
}

fn parse_unix_nanos(text: &str) -> Option<i64> {
    let time: Timestamp = text.parse().ok()?;
    i64::try_from(time.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_matches_rfc_9773() {
        let authority =
            b"\x69\x88\x5B\x6B\x87\x46\x40\x41\xE1\xB3\x7B\x84\x7B\xA0\xAE\x2C\xDE\x01\xC8\xD4";
        let id = RenewalId::new(authority, b"\x00\x87\x65\x43\x21");
        assert_eq!(id.0.to_string(), "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
    }

    #[test]
    fn window_must_not_be_empty() {
        let window = |end| {
            let times =
                format!(r#""start":"1970-01-01T00:00:01Z","end":"1970-01-01T00:00:{end}Z""#);
            parse(format!(r#"{{"suggestedWindow":{{{times}}}}}"#).as_bytes())
        };
        assert_eq!(window("02.5"), Some((1_000_000_000, 2_500_000_000)));
        assert_eq!(window("01"), None);
    }
}
