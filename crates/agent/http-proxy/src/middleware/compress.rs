//! Negotiation of response compression.

use std::sync::Arc;

use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_TYPE, ETAG, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response};
use http_body::Body as _;
use tokio::sync::Semaphore;

use super::headers;
use crate::body::Body;

mod encoder;

use encoder::{Compressed, Encoding};

/// Smaller bodies gain too little.
const MIN_BODY_BYTES: u64 = 1024;
/// Maximum number of responses that are compressed at the same time. Each needs up to about 0.6 MB.
const MAX_ENCODERS: usize = 128;
/// Compressible media types other than `text/*`, `*+json` and `*+xml`.
const COMPRESSIBLE_TYPES: [&str; 12] = [
    "application/javascript",
    "application/json",
    "application/vnd.ms-fontobject",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "application/yaml",
    "font/otf",
    "font/ttf",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];
/// Headers that are only valid for the original bytes.
const STALE_HEADERS: [&str; 4] = ["content-digest", "content-md5", "digest", "repr-digest"];

/// The encoding that a request asks for.
#[derive(Clone, Copy)]
pub struct Preference(Option<Encoding>);

impl Preference {
    /// Selects the encoding with the highest weight in Accept-Encoding. `*` allows only gzip, which
    /// every client decodes.
    pub fn of(head: &Parts) -> Self {
        let headers = &head.headers;
        let zstd = weight(headers, "zstd").unwrap_or(0.0);
        let gzip = weight(headers, "gzip").or_else(|| weight(headers, "*")).unwrap_or(0.0);
        let (encoding, best) =
            if zstd >= gzip { (Encoding::Zstd, zstd) } else { (Encoding::Gzip, gzip) };

        let is_preferred = best > 0.0 && best >= weight(headers, "identity").unwrap_or(0.0);
        Self((is_preferred && head.method != Method::HEAD).then_some(encoding))
    }
}

/// Returns the weight of `coding` if Accept-Encoding lists it. A malformed weight counts as 0.
fn weight(headers: &HeaderMap, coding: &str) -> Option<f32> {
    for item in headers::list(headers, ACCEPT_ENCODING) {
        let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
        if name.trim().eq_ignore_ascii_case(coding) {
            let weight = parameter.split_once('=').map_or("", |(_, weight)| weight.trim());
            return Some(weight.parse().unwrap_or(0.0));
        }
    }
    None
}

/// Compresses the responses of all routes.
pub struct Compressor {
    encoders: Arc<Semaphore>,
}

impl Default for Compressor {
    fn default() -> Self {
        Self { encoders: Arc::new(Semaphore::new(MAX_ENCODERS)) }
    }
}

impl Compressor {
    /// Compresses `response` if it is eligible and an encoder is available.
    pub fn apply(&self, preference: Preference, mut response: Response<Body>) -> Response<Body> {
        let status = response.status().as_u16();
        if status == 304 {
            add_vary(response.headers_mut());
        }
        if matches!(status, 100..=199 | 204..=206 | 304) || !is_compressible(response.headers()) {
            return response;
        }
        add_vary(response.headers_mut());

        let Some(encoding) = preference.0 else { return response };
        if response.body().size_hint().upper().is_some_and(|size| size < MIN_BODY_BYTES) {
            return response;
        }

        let Ok(permit) = Arc::clone(&self.encoders).try_acquire_owned() else { return response };
        let Ok(encoder) = encoding.encoder() else { return response };
        mark_encoded(response.headers_mut(), encoding);
        response.map(|body| Body::boxed(Compressed::new(body, encoder, permit)))
    }
}

fn is_compressible(headers: &HeaderMap) -> bool {
    let is_fixed = headers.contains_key(CONTENT_ENCODING)
        || headers.contains_key(CONTENT_RANGE)
        || headers::list(headers, CACHE_CONTROL)
            .any(|directive| directive.eq_ignore_ascii_case("no-transform"));

    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = content_type.and_then(|text| text.split(';').next()).unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();

    if is_fixed || media_type == "text/event-stream" || media_type.starts_with("application/grpc") {
        return false;
    }
    media_type.starts_with("text/")
        || media_type.ends_with("+json")
        || media_type.ends_with("+xml")
        || COMPRESSIBLE_TYPES.contains(&media_type.as_str())
}

fn add_vary(headers: &mut HeaderMap) {
    let is_covered = headers::list(headers, VARY)
        .any(|name| name == "*" || name.eq_ignore_ascii_case("accept-encoding"));
    if !is_covered {
        headers.append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
}

fn mark_encoded(headers: &mut HeaderMap, encoding: Encoding) {
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding.name()));
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    for name in STALE_HEADERS {
        headers.remove(name);
    }

    // A strong validator promises identical bytes.
    if let Some(tag) = headers.get(ETAG).map(HeaderValue::as_bytes)
        && !tag.starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[&b"W/"[..], tag].concat())
    {
        headers.insert(ETAG, weak);
    }
}
