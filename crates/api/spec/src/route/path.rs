//! Paths of routes. They are stored in the form to which the proxy normalizes the paths of
//! requests.

use swarm_api::PathMatch;

use super::RouteError;

const MAX_PATH_LEN: usize = 1024;
/// Characters other than letters and digits that never need percent-encoding (RFC 3986, section
/// 2.3).
const UNRESERVED: &[u8] = b"-._~";
/// Other characters that a path may contain literally.
const DELIMITERS: &[u8] = b"/!$&'()*+,;=:@";

/// The reason that a path is invalid.
#[derive(Debug, thiserror::Error)]
enum PathError {
    #[error("must start with a slash")]
    Relative,
    #[error("wildcards are not supported: a path also matches the paths below it")]
    Wildcard,
    #[error("a path has at most {MAX_PATH_LEN} characters")]
    TooLong,
    #[error("cannot contain empty, '.' or '..' segments")]
    Segment,
    #[error("'%' must be followed by two hexadecimal digits")]
    Encoding,
    #[error("a route cannot match a query or a fragment")]
    QueryOrFragment,
    #[error("cannot contain control characters or backslashes")]
    Character,
}

/// Returns the canonical form of a path. Rejects a path that no normalized request can match.
pub fn canonical_path(text: &str, path_match: PathMatch) -> Result<String, RouteError> {
    let invalid = |reason: PathError| RouteError::invalid("path", text, reason);
    if text.is_empty() {
        return Ok("/".to_owned());
    }
    if !text.starts_with('/') {
        return Err(invalid(PathError::Relative));
    }
    if text.ends_with('*') {
        return Err(invalid(PathError::Wildcard));
    }

    let mut path = normalize_encoding(text).map_err(invalid)?;
    if path.len() > MAX_PATH_LEN {
        return Err(invalid(PathError::TooLong));
    }

    // The last segment of a string prefix is incomplete: `/.` matches `/.env`.
    let complete = match path_match {
        PathMatch::StringPrefix => path.rsplit_once('/').map_or("", |(head, _)| head),
        PathMatch::Prefix | PathMatch::Exact => path.as_str(),
    };
    if path.contains("//") || complete.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(invalid(PathError::Segment));
    }

    if path_match == PathMatch::Prefix && path.len() > 1 && path.ends_with('/') {
        path.pop();
    }
    Ok(path)
}

/// Decodes the unreserved characters, and encodes the characters that a URL cannot contain.
fn normalize_encoding(text: &str) -> Result<String, PathError> {
    let mut path = String::new();
    let mut bytes = text.bytes();
    while let Some(mut byte) = bytes.next() {
        let is_encoded = byte == b'%';
        if is_encoded {
            byte = read_hex_byte(&mut bytes).ok_or(PathError::Encoding)?;
        } else if matches!(byte, b'?' | b'#') {
            return Err(PathError::QueryOrFragment);
        }
        if byte.is_ascii_control() || byte == b'\\' {
            return Err(PathError::Character);
        }

        let is_literal = byte.is_ascii_alphanumeric()
            || UNRESERVED.contains(&byte)
            || (!is_encoded && DELIMITERS.contains(&byte));
        if is_literal {
            path.push(char::from(byte));
        } else {
            path.push_str(&format!("%{byte:02X}"));
        }
    }
    Ok(path)
}

fn read_hex_byte(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    let high = char::from(bytes.next()?).to_digit(16)?;
    let low = char::from(bytes.next()?).to_digit(16)?;
    u8::try_from(high * 16 + low).ok()
}
