//! A request in the form in which it is sent to a task. See [`crate::client`] for the form in which
//! it arrives.

use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::Scheme;
use http::{Extensions, HeaderMap, HeaderValue, Method, Request, Uri, Version};
use http_body::Body as _;
use hyper::upgrade::OnUpgrade;

use super::error::Error;
use super::socket::Liveness;
use super::transport::Protocol;
use super::upload::{Reader, Upload};
use crate::body::Body;

/// Size of a body that fits in the receive buffer of a task that is not reading.
const SMALL_BODY_BYTES: u64 = 32 * 1024;
/// Protocols that carry further HTTP requests, which would bypass routing and middleware in a
/// tunnel.
const DENIED_UPGRADES: [&str; 4] = ["h2c", "h2", "http", "tls"];

/// A request that can be sent more than once.
pub struct Outgoing {
    /// The protocol for the task.
    pub protocol: Protocol,
    /// Whether the request is a gRPC call.
    pub is_grpc: bool,
    /// The body.
    pub upload: Upload,
    /// The client's connection after a response with status 101, if the request asks for an
    /// upgrade.
    pub upgrade: Option<OnUpgrade>,
    is_small: bool,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    /// hyper's record of the case of the header names, and the relay for interim responses.
    extensions: Extensions,
}

impl Outgoing {
    /// Converts a request. With `h2c`, it uses HTTP/2, except for an upgrade.
    pub fn new(request: Request<Body>, h2c: bool) -> Result<Self, Error> {
        let (mut parts, body) = request.into_parts();
        if parts.method == Method::CONNECT {
            return Err(Error::InvalidRequest);
        }

        let length = declare_length(&parts.method, &mut parts.headers, &body);
        let upgrade = take_upgrade(&mut parts, length);
        let is_grpc = h2c && is_grpc(&parts.headers);
        let is_small = length.is_some_and(|length| length <= SMALL_BODY_BYTES);

        let protocol = if upgrade.is_none() && h2c {
            convert_to_http2(&mut parts, is_grpc).ok_or(Error::InvalidRequest)?;
            Protocol::Http2
        } else {
            if length.is_none() {
                // Without this header, hyper omits the body of a GET request.
                parts.headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
            }
            let strict = is_small && upgrade.is_none();
            Protocol::Http1(if strict { Liveness::Strict } else { Liveness::AllowBackpressure })
        };

        // An HTTP/2 task can reject any request as unprocessed after its body was sent.
        let upload = Upload::new(body, parts.method.is_idempotent() || protocol == Protocol::Http2);
        let Parts { method, uri, headers, extensions, .. } = parts;
        Ok(Self { protocol, is_grpc, upload, upgrade, is_small, method, uri, headers, extensions })
    }

    /// Returns the request for one attempt.
    pub fn request(&self) -> Request<Reader> {
        let mut request = Request::new(self.upload.reader());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        *request.extensions_mut() = self.extensions.clone();
        if self.protocol == Protocol::Http2 {
            *request.version_mut() = Version::HTTP_2;
        }
        request
    }

    /// Returns the `Host` header of an HTTP/1.1 request, or an empty string.
    pub fn host(&self) -> &str {
        self.headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
    }

    /// Returns whether the request may be sent again after the task may have processed it (RFC
    /// 9110, section 9.2.2).
    pub fn is_idempotent(&self) -> bool {
        self.method.is_idempotent()
    }

    /// Returns whether the request is idempotent and its body is small enough to be kept.
    pub fn is_repeatable(&self) -> bool {
        self.is_idempotent() && self.is_small
    }

    /// Returns whether the headers of a response with status 101 select one of the requested
    /// protocols.
    pub fn accepts_upgrade(&self, response: &HeaderMap) -> bool {
        let mut selected = protocols(response);
        let Some(protocol) = selected.next() else { return false };
        if selected.next().is_some() {
            return false;
        }
        protocols(&self.headers).any(|offered| offered.eq_ignore_ascii_case(protocol))
    }
}

/// Makes `Content-Length` agree with the body, and returns the length if it is known.
fn declare_length(method: &Method, headers: &mut HeaderMap, body: &Body) -> Option<u64> {
    if body.is_end_stream() {
        // Some servers respond with status 411 if these methods have no length.
        let expects_body = matches!(*method, Method::POST | Method::PUT | Method::PATCH);
        if expects_body || headers.contains_key(CONTENT_LENGTH) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        return Some(0);
    }

    // The server has sent the interim response by the time the body is read.
    headers.remove(EXPECT);
    let length = body.size_hint().exact().or_else(|| declared_length(headers));

    match length {
        Some(length) => headers.insert(CONTENT_LENGTH, HeaderValue::from(length)),
        None => headers.remove(CONTENT_LENGTH),
    };
    length
}

fn declared_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Returns the handle of an upgrade that may be tunneled. Any other upgrade request becomes an
/// ordinary request.
fn take_upgrade(parts: &mut Parts, length: Option<u64>) -> Option<OnUpgrade> {
    if !parts.headers.contains_key(UPGRADE) {
        return None;
    }

    let is_allowed = length == Some(0) && !protocols(&parts.headers).any(is_denied_upgrade);
    if let Some(upgrade) = parts.extensions.remove::<OnUpgrade>()
        && is_allowed
    {
        return Some(upgrade);
    }

    parts.headers.remove(UPGRADE);
    parts.headers.remove(CONNECTION);
    parts.headers.remove("http2-settings");
    None
}

/// `protocol` has the form `NAME[/VERSION]`.
fn is_denied_upgrade(protocol: &[u8]) -> bool {
    let name = protocol.split(|byte| *byte == b'/').next().unwrap_or_default().trim_ascii();
    DENIED_UPGRADES.iter().any(|denied| name.eq_ignore_ascii_case(denied.as_bytes()))
}

fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let lines = headers.get_all(UPGRADE).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Excludes gRPC-Web, which works with HTTP/1.1.
fn is_grpc(headers: &HeaderMap) -> bool {
    let suffix = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let suffix = suffix.and_then(|value| value.strip_prefix(b"application/grpc"));
    suffix.is_some_and(|suffix| matches!(suffix.first(), None | Some(b'+' | b';')))
}

fn convert_to_http2(parts: &mut Parts, is_grpc: bool) -> Option<()> {
    let host = parts.headers.remove(HOST)?;
    let uri = Uri::builder().scheme(Scheme::HTTP).authority(host.as_bytes());
    parts.uri = uri.path_and_query(parts.uri.path_and_query()?.clone()).build().ok()?;

    // Middleware may have added a header that HTTP/2 forbids.
    for name in ["connection", "keep-alive", "proxy-connection", "transfer-encoding"] {
        parts.headers.remove(name);
    }
    let accepts_trailers = parts.headers.remove(TE).is_some_and(|value| value == "trailers");
    if is_grpc || accepts_trailers {
        parts.headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    Some(())
}
