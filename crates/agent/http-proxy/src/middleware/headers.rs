//! Changes to the headers of requests and responses.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue};
use swarm_spec::route::middleware::check_header_name;

use super::error::StepError;

/// Headers to set, or to remove if they have no value.
pub struct HeaderChanges(Vec<(HeaderName, Option<HeaderValue>)>);

impl HeaderChanges {
    pub(super) fn new(spec: &BTreeMap<String, String>) -> Result<Self, StepError> {
        let mut changes = Vec::new();
        for (name, value) in spec {
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_| StepError::HeaderValue { name: name.clone() })?;
            changes.push((parse_name(name)?, (!value.is_empty()).then_some(value)));
        }
        Ok(Self(changes))
    }

    pub fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            remove(headers, name);
            if let Some(value) = value {
                headers.insert(name, value.clone());
            }
        }
    }
}

/// Parses the name of a header that middleware may change.
pub(super) fn parse_name(name: &str) -> Result<HeaderName, StepError> {
    check_header_name(name)?;
    HeaderName::from_bytes(name.as_bytes()).map_err(|_| StepError::HeaderName(name.to_owned()))
}

/// Removes the header `name` and its aliases. CGI, WSGI and PHP map `Remote-User`, `Remote_User`
/// and `Remote.User` to the same variable, so a client could otherwise forge a header that the
/// proxy sets.
pub fn remove(headers: &mut HeaderMap, name: &HeaderName) {
    headers.remove(name);
    let aliases: Vec<_> = headers.keys().filter(|other| is_alias(other, name)).cloned().collect();
    for alias in aliases {
        headers.remove(alias);
    }
}

/// Returns whether two names differ only in their punctuation.
fn is_alias(first: &HeaderName, second: &HeaderName) -> bool {
    let first = first.as_str().bytes().map(fold_punctuation);
    let second = second.as_str().bytes().map(fold_punctuation);
    first.len() == second.len() && first.eq(second)
}

fn fold_punctuation(byte: u8) -> u8 {
    if byte.is_ascii_alphanumeric() { byte } else { b'-' }
}

/// Returns the elements of all comma-separated lists in the headers `name`.
pub fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
