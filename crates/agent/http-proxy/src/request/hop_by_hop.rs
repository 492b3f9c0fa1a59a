//! Headers that apply to one connection and must not be forwarded (RFC 9110, section 7.6.1).

use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Version};

use super::forwarding;

/// Returns the elements of a header that is a comma-separated list.
fn elements(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    let elements = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    elements.map(<[u8]>::trim_ascii)
}

fn has_element(headers: &HeaderMap, name: HeaderName, expected: &str) -> bool {
    elements(headers, name).any(|element| element.eq_ignore_ascii_case(expected.as_bytes()))
}

fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection"
            | "http2-settings"
            | "keep-alive"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "proxy-connection"
            | "te"
            | "transfer-encoding"
            | "upgrade"
    )
}

/// Removes the hop-by-hop headers, including those that `Connection` lists. `Connection` cannot
/// remove the host, the length or the forwarding headers of a trusted proxy.
pub fn remove(headers: &mut HeaderMap) {
    if !headers.keys().any(is_hop_by_hop) {
        return;
    }

    let listed = elements(headers, CONNECTION)
        .filter(|element| !element.eq_ignore_ascii_case(b"keep-alive"))
        .filter_map(|element| HeaderName::from_bytes(element).ok())
        .filter(|name| name != HOST && name != CONTENT_LENGTH && headers.contains_key(name))
        .filter(|name| !forwarding::is_forwarding_header(name));
    for name in listed.collect::<Vec<_>>() {
        headers.remove(name);
    }

    while let Some(name) = headers.keys().find(|name| is_hop_by_hop(name)).cloned() {
        headers.remove(name);
    }
}

/// Like [`remove`], but keeps `TE: trailers`, which gRPC requires, and an upgrade.
pub fn remove_from_request(headers: &mut HeaderMap, version: Version) -> Result<(), StatusCode> {
    if !headers.keys().any(is_hop_by_hop) {
        return Ok(());
    }

    // hyper has verified that the last coding is `chunked`, and decodes only that one.
    if elements(headers, TRANSFER_ENCODING).count() > 1 {
        return Err(StatusCode::NOT_IMPLEMENTED);
    }

    let accepts_trailers = has_element(headers, TE, "trailers");
    let is_upgrade = version == Version::HTTP_11 && has_element(headers, CONNECTION, "upgrade");
    let upgrade = if is_upgrade { headers.get(UPGRADE).cloned() } else { None };

    remove(headers);
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(protocol) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, protocol);
    }
    Ok(())
}
