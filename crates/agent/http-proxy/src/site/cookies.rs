//! The proxy's two cookies. The verifier is a random value, whose digest the ticket contains. A ticket
//! passes through a URL, but is useless without the verifier, which does not.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::{COOKIE, SET_COOKIE};
use http::{HeaderMap, HeaderValue};

/// Browsers accept a cookie with `__Host-` only over HTTPS, and not from another host of the domain.
const PREFIX: &[u8] = b"__Host-swarm-site-";
const VERIFIER: &str = "__Host-swarm-site-verifier=";
const TICKET: &str = "__Host-swarm-site-ticket=";
/// With `SameSite=Strict`, the redirect from the web UI would arrive without the verifier.
const ATTRIBUTES: &str = "; Path=/; Secure; HttpOnly; SameSite=Lax";

/// The values of the cookies of a request. A missing cookie is empty.
#[derive(Clone, Default)]
pub struct Cookies {
    pub(super) verifier: Bytes,
    pub(super) ticket: Bytes,
}

impl Cookies {
    /// Removes the proxy's cookies from the headers of a request. Returns `None`, and changes nothing,
    /// if there are none.
    pub fn take(headers: &mut HeaderMap) -> Option<Self> {
        if !pairs(headers).any(|pair| pair.starts_with(PREFIX)) {
            return None;
        }

        let mut cookies = Self::default();
        let mut others = Vec::new();
        for pair in pairs(headers) {
            if let Some(value) = pair.strip_prefix(VERIFIER.as_bytes()) {
                cookies.verifier = Bytes::copy_from_slice(value);
            } else if let Some(value) = pair.strip_prefix(TICKET.as_bytes()) {
                cookies.ticket = Bytes::copy_from_slice(value);
            } else if !pair.is_empty() {
                others.push(pair);
            }
        }

        let remaining = HeaderValue::try_from(others.join(&b"; "[..])).ok();
        match remaining.filter(|value| !value.is_empty()) {
            Some(value) => headers.insert(COOKIE, value),
            None => headers.remove(COOKIE),
        };
        Some(cookies)
    }

    /// Returns the challenge for a new ticket. Sets a verifier in `response` if the browser has none;
    /// replacing one would break a sign-in in another tab.
    pub(super) fn prepare_challenge(&self, response: &mut HeaderMap) -> String {
        if !self.verifier.is_empty() {
            return challenge(&self.verifier);
        }

        let verifier = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        set(response, format!("{VERIFIER}{verifier}{ATTRIBUTES}"));
        challenge(verifier.as_bytes())
    }
}

/// Returns the digest of a verifier, as a ticket has it.
pub(super) fn challenge(verifier: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier))
}

/// Stores a ticket, whose signature must have been verified, until the browser is closed.
pub(super) fn set_ticket(response: &mut HeaderMap, ticket: &str) {
    set(response, format!("{TICKET}{ticket}{ATTRIBUTES}"));
}

pub(super) fn remove_ticket(response: &mut HeaderMap) {
    set(response, format!("{TICKET}{ATTRIBUTES}; Max-Age=0"));
}

fn set(response: &mut HeaderMap, cookie: String) {
    // Both values are in Base64.
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        response.append(SET_COOKIE, cookie);
    }
}

/// Returns the `NAME=VALUE` pairs as bytes, because the other cookies need not be UTF-8.
fn pairs(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(COOKIE).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii)
}
