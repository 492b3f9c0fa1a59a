//! HTTP basic authentication (RFC 7617) with htpasswd entries.

use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use swarm_api::HttpBasicAuth;
use swarm_spec::route::htpasswd::{self, Entry};
use zeroize::Zeroizing;

use super::error::StepError;
use super::headers;
use crate::body::Body;
use crate::client::ClientInfo;
use crate::response;

mod verifier;

pub use verifier::Verifier;
use verifier::{Attempt, Outcome};

const DEFAULT_REALM: &str = "Restricted";
/// Maximum size of the encoded credentials. The time of MD5-based hashes grows with the password.
const MAX_CREDENTIALS_BYTES: usize = 1024;

/// The basic authentication of one route.
pub struct BasicAuth {
    /// Sorted by name. Never empty.
    users: Vec<Entry>,
    challenge: HeaderValue,
    removes_header: bool,
    user_header: Option<HeaderName>,
}

impl BasicAuth {
    pub(super) fn new(spec: &HttpBasicAuth) -> Result<Self, StepError> {
        let mut users = htpasswd::parse(spec.users.iter().map(String::as_str))?;
        // As in Traefik, the last entry of a user applies.
        users.reverse();
        users.sort_by(|a, b| a.name.cmp(&b.name));
        users.dedup_by(|a, b| a.name == b.name);

        let realm = if spec.realm.is_empty() { DEFAULT_REALM } else { &spec.realm };
        let challenge = HeaderValue::from_bytes(format!("Basic realm=\"{realm}\"").as_bytes())
            .map_err(|_| StepError::Realm)?;

        let user_header = match spec.user_header.as_str() {
            "" => None,
            name => Some(headers::parse_name(name)?),
        };

        Ok(Self { users, challenge, removes_header: spec.remove_header, user_header })
    }

    /// Authenticates a request and updates its headers. Returns the rejection if it fails.
    pub async fn check(
        &self,
        verifier: &Verifier,
        headers: &mut HeaderMap,
        client: ClientInfo,
    ) -> Option<Response<Body>> {
        let Some(attempt) = self.attempt(headers) else { return Some(self.unauthorized()) };
        let name = attempt.entry.name.as_bytes();
        match verifier.verify(attempt, client.address).await {
            Outcome::Valid => {}
            Outcome::Invalid => return Some(self.unauthorized()),
            Outcome::Overloaded => {
                let mut response = response::error(StatusCode::SERVICE_UNAVAILABLE);
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
                return Some(response);
            }
        }

        if self.removes_header {
            headers.remove(AUTHORIZATION);
        }
        if let Some(header) = &self.user_header {
            headers::remove(headers, header);
            if let Ok(name) = HeaderValue::from_bytes(name) {
                headers.insert(header, name);
            }
        }
        None
    }

    /// Parses the credentials. With several Authorization headers, the task might read another one
    /// than the proxy.
    fn attempt(&self, headers: &HeaderMap) -> Option<Attempt<'_>> {
        let mut values = headers.get_all(AUTHORIZATION).iter();
        let value = values.next()?;
        if values.next().is_some() {
            return None;
        }

        let (scheme, encoded) = value.to_str().ok()?.split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > MAX_CREDENTIALS_BYTES {
            return None;
        }

        let decoded = Zeroizing::new(STANDARD.decode(encoded.trim_start()).ok()?);
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        let name = &decoded[..colon];
        let password = &decoded[colon + 1..];

        // The decoy is also computed for a known user, so that both cases take the same time.
        let decoy = self.decoy_index(name);
        let index = self.users.binary_search_by(|user| user.name.as_bytes().cmp(name));
        Some(Attempt {
            entry: &self.users[index.unwrap_or(decoy)],
            is_decoy: index.is_err(),
            password: Zeroizing::new(password.to_vec()),
        })
    }

    /// Selects the entry that is verified for an unknown user, so that the time does not reveal
    /// whether a user exists, even if the entries have different costs. The choice is the same on
    /// all nodes, and clients cannot predict it.
    fn decoy_index(&self, name: &[u8]) -> usize {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(self.users[0].hash.as_bytes());
        context.update(name);
        let digest = context.finish();
        let bytes = digest.as_ref();
        usize::from(u16::from_le_bytes([bytes[0], bytes[1]])) % self.users.len()
    }

    fn unauthorized(&self) -> Response<Body> {
        let mut response = response::error(StatusCode::UNAUTHORIZED);
        response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
        response
    }
}
