//! Matches request paths against the patterns of the access and audit tables.
//!
//! A pattern has at most one wildcard. `*` matches one path segment, and `**` matches one or more, because image names contain
//! slashes.

/// Returns the part of `path` that the wildcard matches, or an empty string if the pattern has no wildcard. Returns
/// `None` if the path does not match.
pub fn capture<'p>(pattern: &str, path: &'p str) -> Option<&'p str> {
    let Some((prefix, rest)) = pattern.split_once('*') else {
        return (pattern == path).then_some("");
    };
    let (matches_multiple_segments, suffix) =
        rest.strip_prefix('*').map_or((false, rest), |suffix| (true, suffix));
    let name = path.strip_prefix(prefix)?.strip_suffix(suffix)?;
    (matches_multiple_segments || !name.contains('/')).then_some(name)
}
