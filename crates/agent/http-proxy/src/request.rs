//! Validates a request and converts it to the form that [`crate::client`] describes.

mod forwarding;
pub(crate) mod hop_by_hop;
pub(crate) mod host;
pub mod path;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{CONTENT_LENGTH, COOKIE, HOST};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, Version};
use parking_lot::Mutex;

use self::forwarding::Forwarding;
pub(crate) use self::forwarding::TrustedProxies;
use self::host::Host;
use crate::client::ClientInfo;
use crate::limits::MAX_HEADERS;

/// The values that are derived from a request's authority.
#[derive(Debug)]
pub(crate) struct Destination {
    /// The authority as the client sent it.
    authority: Box<[u8]>,
    pub host: Host,
    forwarding: Forwarding,
}

/// Normalizes the requests of one connection.
#[derive(Debug)]
pub(crate) struct Normalizer {
    peer: ClientInfo,
    local_address: SocketAddr,
    /// Destination of the previous request, which is usually that of the next one.
    previous: Mutex<Option<Arc<Destination>>>,
}

impl Normalizer {
    pub fn new(peer: ClientInfo, local_address: SocketAddr) -> Self {
        Self { peer, local_address, previous: Mutex::new(None) }
    }

    /// Normalizes `request`, or returns the status with which to reject it.
    pub fn normalize(
        &self,
        request: &mut Parts,
        trusted: &TrustedProxies,
    ) -> Result<(ClientInfo, Arc<Destination>), StatusCode> {
        let destination = self.destination(request).ok_or(StatusCode::BAD_REQUEST)?;
        normalize_uri(&mut request.uri).ok_or(StatusCode::BAD_REQUEST)?;

        let headers = &mut request.headers;
        if request.version == Version::HTTP_2 {
            merge_split_headers(headers)?;
        }

        // This comes first, so that `Connection` cannot remove a header that the proxy sets.
        hop_by_hop::remove_from_request(headers, request.version)?;
        headers.insert(HOST, destination.host.header.clone());
        Ok((destination.forwarding.apply(headers, trusted), destination))
    }

    /// Determines the host according to RFC 9112, section 3.2, and RFC 9113, section 8.3.1.
    fn destination(&self, request: &Parts) -> Option<Arc<Destination>> {
        let mut values = request.headers.get_all(HOST).iter().map(HeaderValue::as_bytes);
        let header = values.next();
        if values.next().is_some() {
            return None;
        }

        // HTTP/1.1 requires the header, even if the URI has an authority.
        if request.version == Version::HTTP_11 && header.is_none() {
            return None;
        }

        let authority = request.uri.authority().map(|authority| authority.as_str().as_bytes());
        if request.version == Version::HTTP_2
            && let (Some(authority), Some(header)) = (authority, header)
            && !authority.eq_ignore_ascii_case(header)
        {
            return None;
        }

        match authority.or(header) {
            Some(authority) => self.parse(authority),
            None if request.version == Version::HTTP_10 => {
                self.parse(self.local_address.to_string().as_bytes())
            }
            None => None,
        }
    }

    fn parse(&self, authority: &[u8]) -> Option<Arc<Destination>> {
        let mut previous = self.previous.lock();
        if previous.as_ref().is_none_or(|previous| *previous.authority != *authority) {
            let host = Host::parse(authority)?;
            let forwarding = Forwarding::new(self.peer, &host)?;
            let authority = authority.into();
            *previous = Some(Arc::new(Destination { authority, host, forwarding }));
        }
        previous.clone()
    }
}

/// Converts `uri` to origin form with a normalized path.
fn normalize_uri(uri: &mut Uri) -> Option<()> {
    if !matches!(uri.scheme_str(), None | Some("http" | "https" | "ws" | "wss")) {
        return None;
    }

    let original = uri.path_and_query()?;
    let path = path::normalize(uri.path()).ok()?;

    // An absolute URI may have an empty path, which must become `/`.
    let is_normalized = matches!(path, Cow::Borrowed(_)) && original.as_str().starts_with('/');
    if is_normalized && uri.authority().is_none() {
        return Some(());
    }

    let normalized = if is_normalized {
        original.clone()
    } else if let Some(query) = uri.query() {
        PathAndQuery::try_from(format!("{path}?{query}")).ok()?
    } else {
        PathAndQuery::try_from(path.into_owned()).ok()?
    };
    *uri = normalized.into();
    Some(())
}

/// Merges the headers that HTTP/2 can repeat but HTTP/1.1 cannot (RFC 9113, section 8.2.3).
fn merge_split_headers(headers: &mut HeaderMap) -> Result<(), StatusCode> {
    if headers.len() > headers.keys_len() {
        let cookies: Vec<_> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if cookies.len() > 1 {
            let cookie = HeaderValue::try_from(cookies.join(&b"; "[..]));
            headers.insert(COOKIE, cookie.map_err(|_| StatusCode::BAD_REQUEST)?);
        }

        // h2 has verified that all lengths are equal.
        if let Some(length) = headers.get(CONTENT_LENGTH).cloned() {
            headers.insert(CONTENT_LENGTH, length);
        }
    }

    if headers.len() > MAX_HEADERS {
        return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    }
    Ok(())
}
