//! Query string parsing.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use swarm_spec::filter::FilterSet;

use crate::error::{Error, Result};

/// Query parameters in request order. Keys may be repeated.
#[derive(Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl<S: Sync> FromRequestParts<S> for Query {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Self::from_uri(&parts.uri)
    }
}

impl Query {
    /// Parses the query string of `uri`.
    pub fn from_uri(uri: &axum::http::Uri) -> Result<Self> {
        axum::extract::Query::try_from_uri(uri)
            .map(|axum::extract::Query(pairs)| Query(pairs))
            .map_err(|error| Error::invalid(error.to_string()))
    }

    /// Creates a query from key-value pairs.
    #[cfg(test)]
    pub fn from_pairs(pairs: &[(&str, &str)]) -> Self {
        Query(pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect())
    }

    /// Returns the first value of `name`, or an empty string if absent.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Returns all values of `name`.
    pub fn get_all(&self, name: &str) -> Vec<&str> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str()).collect()
    }

    /// Returns whether `name` is set to a value that Docker interprets as true.
    pub fn flag(&self, name: &str) -> bool {
        !matches!(self.get(name).to_ascii_lowercase().as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Parses a Unix timestamp with up to nine fractional digits into nanoseconds. Returns `None`
    /// if the parameter is absent or empty.
    pub fn time(&self, name: &str) -> Result<Option<i64>> {
        let text = self.get(name);
        if text.is_empty() {
            return Ok(None);
        }

        parse_unix_nanos(text).map(Some).ok_or_else(|| {
            Error::invalid(format!(
                "invalid {name} '{text}': expected a Unix timestamp such as 1700000000.5"
            ))
        })
    }

    /// Parses the object `version` parameter required by update requests. `noun` is the object type
    /// for error messages.
    pub fn object_version(&self, noun: &str) -> Result<swarm_api::Version> {
        let text = self.get("version");
        let index = text.parse().map_err(|_| {
            Error::invalid(format!("invalid {noun} version '{text}': expected an integer"))
        })?;
        Ok(swarm_api::Version { index })
    }

    /// Parses the `filters` parameter. Fails if it contains a key that is not in `allowed`.
    pub fn filters(&self, allowed: &[&str]) -> Result<FilterSet> {
        Ok(FilterSet::from_json(self.get("filters"), allowed)?)
    }
}

fn parse_unix_nanos(text: &str) -> Option<i64> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let seconds: i64 = seconds.parse().ok()?;
    let nanos: i64 = format!("{fraction:0<9}").parse().ok()?;
    seconds.checked_mul(1_000_000_000)?.checked_add(nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timestamps_with_nanosecond_precision() {
        assert_eq!(parse_unix_nanos("12"), Some(12_000_000_000));
        assert_eq!(parse_unix_nanos("12.5"), Some(12_500_000_000));
        assert_eq!(parse_unix_nanos("1.000000001"), Some(1_000_000_001));
        for invalid in ["", "x", "1.x", "1.0000000001", "99999999999999", "2024-01-01T00:00:00Z"] {
            assert_eq!(parse_unix_nanos(invalid), None, "{invalid}");
        }
    }
}
