//! Changes to the headers of requests and responses.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName, HeaderValue};
use swarm_spec::route::middleware::check_header_name;

/// Headers to set, or to remove if they have no value.
pub struct HeaderChanges(Vec<(HeaderName, Option<HeaderValue>)>);

impl HeaderChanges {
    pub fn new(spec: &BTreeMap<String, String>) -> Result<Self, String> {
        let changes = spec.iter().map(|(name, value)| {
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|_| format!("the value of {name} is invalid"))?;
            Ok((parse_name(name)?, Some(value).filter(|value| !value.is_empty())))
        });
        changes.collect::<Result<_, String>>().map(Self)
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
pub fn parse_name(name: &str) -> Result<HeaderName, String> {
    check_header_name(name)?;
    HeaderName::from_bytes(name.as_bytes()).map_err(|_| format!("invalid name {name:?}"))
}

/// Removes the header `name` and its aliases. CGI, WSGI and PHP map `Remote-User`, `Remote_User` and `Remote.User` to the
/// same variable, so a client could otherwise forge a header that the proxy sets.
pub fn remove(headers: &mut HeaderMap, name: &HeaderName) {
    headers.remove(name);
    let aliases: Vec<_> = headers.keys().filter(|other| is_alias(other, name)).cloned().collect();
    for alias in aliases {
        headers.remove(alias);
    }
}

fn is_alias(first: &HeaderName, second: &HeaderName) -> bool {
    let (first, second) = (first.as_str(), second.as_str());
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    first.len() == second.len() && first.bytes().map(fold).eq(second.bytes().map(fold))
}

/// Returns the elements of all comma-separated lists in the headers `name`.
pub fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}
