//! Query string and filter parsing.

mod matching;
mod pattern;

use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use serde_json::Value;

use crate::error::{Error, Result};

pub use matching::{BOOL_VALUES, is_true};
pub use pattern::Patterns;

/// Maximum total number of filter values. `docker service ls` sends one per service.
const MAX_FILTER_VALUES: usize = 2048;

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

    /// Parses a Unix timestamp with up to nine fractional digits into nanoseconds. Returns `None` if the parameter is
    /// absent or empty.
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

    /// Parses the object `version` parameter required by update requests. `noun` is the object type for error messages.
    pub fn object_version(&self, noun: &str) -> Result<swarm_api::Version> {
        let text = self.get("version");
        let index = text.parse().map_err(|_| {
            Error::invalid(format!("invalid {noun} version '{text}': expected an integer"))
        })?;
        Ok(swarm_api::Version { index })
    }

    /// Parses the `filters` parameter. Fails if it contains a key that is not in `allowed`.
    pub fn filters(&self, allowed: &[&str]) -> Result<Filters> {
        let filters = Filters::parse(self.get("filters"))?;
        let count: usize = filters.0.values().map(Vec::len).sum();
        if count > MAX_FILTER_VALUES {
            let message =
                format!("invalid filters: too many values ({count}, maximum {MAX_FILTER_VALUES})");
            return Err(Error::invalid(message));
        }
        match filters.0.keys().find(|key| !allowed.contains(&key.as_str())) {
            Some(unknown) => Err(Error::invalid(format!(
                "invalid filter '{unknown}'; supported filters: {}",
                allowed.join(", ")
            ))),
            None => Ok(filters),
        }
    }
}

fn parse_unix_nanos(text: &str) -> Option<i64> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_fraction = fraction.len() <= 9 && fraction.bytes().all(|byte| byte.is_ascii_digit());
    let fraction = is_fraction.then(|| format!("{fraction:0<9}"))?;
    seconds.parse::<i64>().ok()?.checked_mul(1_000_000_000)?.checked_add(fraction.parse().ok()?)
}

/// Filter values by key. All keys must match. Multiple values for a key are alternatives, except for labels.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Parses either the array form used by libraries (`{"label":["a=b"]}`) or the map form used by the CLI
    /// (`{"label":{"a=b":true}}`).
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let invalid = || Error::invalid(format!("invalid filters: {text}"));
        let Ok(Value::Object(keys)) = serde_json::from_str(text) else { return Err(invalid()) };
        let parse_values = |value: Value| match value {
            Value::Array(list) => list
                .into_iter()
                .map(|value| value.as_str().map(str::to_owned).ok_or_else(invalid))
                .collect(),
            Value::Object(set) => Ok(set
                .into_iter()
                .filter(|(_, enabled)| enabled != &Value::Bool(false))
                .map(|(value, _)| value)
                .collect()),
            _ => Err(invalid()),
        };
        keys.into_iter()
            .map(|(key, value)| Ok((key, parse_values(value)?)))
            .collect::<Result<_>>()
            .map(Self)
    }

    /// Converts to the filters that the managers evaluate: ID prefixes, name prefixes and labels.
    pub fn to_object_filters(&self) -> swarm_api::Filters {
        let parse_label = |text: &String| match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), value.to_owned()),
            None => (text.clone(), String::new()),
        };
        swarm_api::Filters {
            ids: self.values("id").to_vec(),
            name_prefixes: self.values("name").to_vec(),
            labels: self.values("label").iter().map(parse_label).collect(),
            ..swarm_api::Filters::default()
        }
    }

    /// Returns the values for `key`.
    pub fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }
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

    #[test]
    fn parses_array_and_map_filters() {
        let list = Filters::parse(r#"{"label":["a=b"],"id":["x","y"]}"#).unwrap();
        let set = r#"{"label":{"a=b":true,"c":false},"id":{"x":true,"y":true}}"#;
        assert_eq!(Filters::parse(set).unwrap(), list);
        assert_eq!(list.values("id"), ["x", "y"]);
        for invalid in ["x", "[]", r#"{"id":"x"}"#, r#"{"id":[1]}"#] {
            assert!(Filters::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn rejects_unknown_filter() {
        let query = Query(vec![("filters".into(), r#"{"nam":["x"]}"#.into())]);
        let message = query.filters(&["id", "name"]).unwrap_err().message;
        assert_eq!(message, "invalid filter 'nam'; supported filters: id, name");
    }
}
