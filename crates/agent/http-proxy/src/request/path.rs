//! Path normalization. Routing, authentication and the task all receive the same normalized path.
//!
//! Servers disagree about `%2F`, `\` and `;`. These are forwarded, because applications use them.
//! Instead, a path is rejected if they conceal a dot segment, and routing verifies that none of the
//! [`interpretations`] belongs to another route.

use std::borrow::Cow;

/// The path is malformed, or its meaning depends on the server.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidPath;

/// Decodes unreserved characters, converts other escapes to uppercase, encodes backslashes, merges
/// slashes and resolves dot segments (RFC 3986, section 6.2.2). Allocates only if the path contains
/// `%`, `\`, `;`, `//` or `/.`.
pub fn normalize(path: &str) -> Result<Cow<'_, str>, InvalidPath> {
    if !path.starts_with('/') {
        return Err(InvalidPath);
    }
    if is_plain(path.as_bytes()) {
        return Ok(Cow::Borrowed(path));
    }

    let normalized = resolve_segments(&normalize_escapes(path)?);
    if conceals_dot_segment(&normalized) {
        return Err(InvalidPath);
    }
    Ok(if normalized == path { Cow::Borrowed(path) } else { Cow::Owned(normalized) })
}

/// Like [`normalize`], but keeps repeated slashes. Those at the start are still merged, because a
/// server could read `//a/admin` as a host and a path. Returns `None` for a path with dot segments,
/// whose meaning depends on whether a server merges slashes first.
pub fn normalize_keeping_slashes(path: &str) -> Option<String> {
    let rest = normalize_escapes(path.trim_start_matches('/')).ok()?;
    let has_dot_segment = rest.split('/').any(|segment| matches!(segment, "." | ".."));
    (!has_dot_segment && !conceals_dot_segment(&rest)).then(|| format!("/{rest}"))
}

/// Returns whether `path` is certainly in normalized form.
fn is_plain(path: &[u8]) -> bool {
    let mut follows_slash = false;
    for &byte in path {
        match byte {
            b'%' | b'\\' | b';' => return false,
            b'/' | b'.' if follows_slash => return false,
            _ => follows_slash = byte == b'/',
        }
    }
    true
}

fn normalize_escapes(path: &str) -> Result<String, InvalidPath> {
    let mut output = String::with_capacity(path.len());
    let mut characters = path.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => output.push_str("%5C"),
            '%' => {
                let digits = [characters.next(), characters.next()];
                let [Some(high), Some(low)] = digits else { return Err(InvalidPath) };
                match decode(high, low) {
                    None | Some(0) => return Err(InvalidPath),
                    Some(byte) if is_unreserved(byte) => output.push(char::from(byte)),
                    Some(_) => output.extend(['%', high, low].map(|c| c.to_ascii_uppercase())),
                }
            }
            _ => output.push(character),
        }
    }
    Ok(output)
}

fn decode(high: char, low: char) -> Option<u8> {
    u8::try_from(high.to_digit(16)? * 16 + low.to_digit(16)?).ok()
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// Removes empty and dot segments. A path that refers to a directory keeps its trailing slash.
fn resolve_segments(path: &str) -> String {
    let mut output = String::with_capacity(path.len());
    let mut is_directory = false;
    for segment in path.split('/') {
        is_directory = matches!(segment, "" | "." | "..");
        if segment == ".." {
            output.truncate(output.rfind('/').unwrap_or(0));
        } else if !is_directory {
            output.push('/');
            output.push_str(segment);
        }
    }

    if is_directory {
        output.push('/');
    }
    output
}

/// Returns whether a server that decodes separators or removes parameters would find a dot segment,
/// as in `/a/..;/b`.
fn conceals_dot_segment(path: &str) -> bool {
    if !has_disputed_character(path) {
        return false;
    }

    let decoded = path.replace("%2F", "/").replace("%5C", "/").replace("%3B", ";");
    decoded.split('/').any(|segment| matches!(without_parameters(segment), "." | ".."))
}

/// Returns whether a normalized path contains a character that only some servers treat as a
/// delimiter.
fn has_disputed_character(path: &str) -> bool {
    path.contains(';')
        || path.split('%').skip(1).any(|escape| matches!(escape.get(..2), Some("2F" | "5C" | "3B")))
}

fn without_parameters(segment: &str) -> &str {
    segment.split_once(';').map_or(segment, |(name, _)| name)
}

fn remove_parameters(path: &str) -> String {
    path.split('/').map(without_parameters).collect::<Vec<_>>().join("/")
}

/// Returns the other paths that a server may derive from a normalized path, by decoding `%2F` or
/// `%5C` to a slash, and by removing parameters before or after decoding. Returns nothing for a
/// path without these characters.
pub fn interpretations(path: &str) -> Vec<String> {
    if !has_disputed_character(path) {
        return Vec::new();
    }

    let steps: [fn(&str) -> String; 4] = [
        remove_parameters,
        |path| path.replace("%2F", "/"),
        |path| path.replace("%5C", "/"),
        |path| remove_parameters(&path.replace("%3B", ";")),
    ];

    // Each step is optional, so there are at most 16 results.
    let mut paths = vec![path.to_owned()];
    for step in steps {
        let derived: Vec<String> = paths.iter().map(|path| step(path)).collect();
        for path in derived {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
    }

    paths.iter().skip(1).map(|path| resolve_segments(path)).collect()
}

/// Returns the form in which normalized paths are compared. It is decoded, so `/%40a` equals `/@a`,
/// except for the escapes that are not equivalent to their character.
pub fn comparable(path: &str) -> Cow<'_, [u8]> {
    let mut rest = path.as_bytes();
    if !rest.contains(&b'%') {
        return Cow::Borrowed(rest);
    }

    let mut output = Vec::with_capacity(rest.len());
    while let [first, tail @ ..] = rest {
        let decoded = match rest {
            [b'%', high, low, ..] => decode(char::from(*high), char::from(*low)),
            _ => None,
        };
        match decoded.filter(|byte| !matches!(byte, b'/' | b'%' | b'\\')) {
            Some(byte) => {
                output.push(byte);
                rest = &tail[2..];
            }
            None => {
                output.push(*first);
                rest = tail;
            }
        }
    }
    Cow::Owned(output)
}

#[cfg(test)]
mod tests;
