//! Paths of routes. They are stored in the form to which the proxy normalizes the paths of requests.

use swarm_api::PathMatch;

use super::RouteError;

const MAX_PATH_LEN: usize = 1024;
/// Characters other than letters and digits that never need percent-encoding (RFC 3986, section 2.3).
const UNRESERVED: &[u8] = b"-._~";
/// Other characters that a path may contain literally.
const DELIMITERS: &[u8] = b"/!$&'()*+,;=:@";

/// Returns the canonical form of a path. Rejects a path that no normalized request can match.
pub fn canonical_path(text: &str, path_match: PathMatch) -> Result<String, RouteError> {
    let invalid = |reason: &str| RouteError::invalid("path", text, reason);
    if text.is_empty() {
        return Ok("/".to_owned());
    }
    if !text.starts_with('/') {
        return Err(invalid("must start with a slash"));
    }
    if text.ends_with('*') {
        return Err(invalid("wildcards are not supported: a path also matches the paths below it"));
    }
    let mut path = normalize_encoding(text).map_err(invalid)?;
    if path.len() > MAX_PATH_LEN {
        return Err(invalid("a path has at most 1024 characters"));
    }
    // The last segment of a string prefix is incomplete: `/.` matches `/.env`.
    let complete = match path_match {
        PathMatch::StringPrefix => path.rsplit_once('/').map_or("", |(head, _)| head),
        PathMatch::Prefix | PathMatch::Exact => path.as_str(),
    };
    if path.contains("//") || complete.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(invalid("cannot contain empty, '.' or '..' segments"));
    }
    if path_match == PathMatch::Prefix && path.len() > 1 && path.ends_with('/') {
        path.pop();
    }
    Ok(path)
}

/// Decodes the unreserved characters, and encodes the characters that a URL cannot contain.
fn normalize_encoding(text: &str) -> Result<String, &'static str> {
    let mut path = String::new();
    let mut bytes = text.bytes();
    while let Some(mut byte) = bytes.next() {
        let is_encoded = byte == b'%';
        if is_encoded {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            let value = digit().zip(digit()).map(|(high, low)| high * 16 + low);
            let value = value.and_then(|value| u8::try_from(value).ok());
            byte = value.ok_or("'%' must be followed by two hexadecimal digits")?;
        } else if matches!(byte, b'?' | b'#') {
            return Err("a route cannot match a query or a fragment");
        }
        if byte.is_ascii_control() || byte == b'\\' {
            return Err("cannot contain control characters or backslashes");
        }
        let is_literal = byte.is_ascii_alphanumeric()
            || UNRESERVED.contains(&byte)
            || (!is_encoded && DELIMITERS.contains(&byte));
        match is_literal {
            true => path.push(char::from(byte)),
            false => path.push_str(&format!("%{byte:02X}")),
        }
    }
    Ok(path)
}
