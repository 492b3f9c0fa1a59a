//! List filters, as used by `--filter`, the Docker API and the managers. All keys must match.
//! Multiple values for a key are alternatives, except for labels, which must all match.

mod object;
mod pattern;

use std::collections::BTreeMap;
use std::time::SystemTime;

pub use object::ObjectFilter;
pub use pattern::Patterns;
use pattern::{MAX_PATTERN_LEN, MAX_PATTERNS};
use serde_json::Value;
use swarm_api::Filters;
use swarm_api::text::timestamp;
use swarm_api::time::to_nanos;

/// Error returned for an invalid filter.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("invalid filter '{0}': expected key=value")]
    Syntax(String),
    /// The key, or the value of `key=value`, is not allowed.
    #[error("invalid filter '{filter}': expected one of {allowed}")]
    NotAllowed { filter: String, allowed: String },
    #[error("invalid filters: {0}")]
    Json(String),
    #[error("invalid filter '{key}'; supported filters: {allowed}")]
    UnsupportedKey { key: String, allowed: String },
    #[error("invalid filters: too many values ({0}, maximum {MAX_JSON_VALUES})")]
    TooManyValues(usize),
    #[error("more than one until filter specified")]
    RepeatedUntil,
    #[error(
        "invalid filter 'until={0}': expected a timestamp (e.g. 2026-01-02T15:04:05Z) or a \
         duration (e.g. 10m)"
    )]
    Until(String),
    #[error("invalid filter '{key}': {count} patterns, at most {MAX_PATTERNS} are allowed")]
    TooManyPatterns { key: String, count: usize },
    #[error(
        "invalid filter '{key}': a pattern has {bytes} bytes, at most {MAX_PATTERN_LEN} are allowed"
    )]
    PatternTooLong { key: String, bytes: usize },
    #[error(
        "invalid filter '{key}={pattern}': Unicode classes and the flags u and x are not \
         supported; use a class such as [a-z]"
    )]
    UnicodePattern { key: String, pattern: String },
    #[error("invalid filter '{key}={pattern}': too complex; use smaller repetition counts")]
    PatternTooComplex { key: String, pattern: String },
}

type Result<T> = std::result::Result<T, FilterError>;
type Labels = BTreeMap<String, String>;

/// Boolean values that Docker accepts in filters.
pub const BOOL_VALUES: &[&str] = &["true", "false", "1", "0"];

/// Returns whether a boolean filter value is true.
pub fn is_true(value: &str) -> bool {
    matches!(value, "true" | "1")
}

/// Maximum total number of values in the JSON form. `docker service ls` sends one per service.
const MAX_JSON_VALUES: usize = 2048;

/// A filter key with its allowed values. An empty list allows any value.
pub type FilterKey<'a> = (&'a str, &'a [&'a str]);

/// One `key=value` condition.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    key: String,
    value: String,
}

impl Filter {
    /// Parses `key=value`. Fails unless `keys` allows the key and the value.
    pub fn parse(text: &str, keys: &[FilterKey<'_>]) -> Result<Self> {
        let Some((key, value)) = text.split_once('=') else {
            return Err(FilterError::Syntax(text.to_owned()));
        };
        let filter = Self { key: key.trim().to_lowercase(), value: value.trim().to_owned() };

        let names: Vec<&str> = keys.iter().map(|(name, _)| *name).collect();
        if !names.contains(&filter.key.as_str()) {
            return Err(not_one_of(&filter.key, &names));
        }
        FilterSet::from(std::slice::from_ref(&filter)).validate(keys)?;
        Ok(filter)
    }
}

fn not_one_of(filter: &str, allowed: &[&str]) -> FilterError {
    FilterError::NotAllowed { filter: filter.to_owned(), allowed: allowed.join(", ") }
}

/// Filter values, grouped by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FilterSet(BTreeMap<String, Vec<String>>);

impl From<&[Filter]> for FilterSet {
    fn from(filters: &[Filter]) -> Self {
        filters.iter().fold(Self::default(), |set, Filter { key, value }| set.with(key, value))
    }
}

impl FilterSet {
    /// Parses the Docker API's `filters` parameter, in either the array form used by libraries
    /// (`{"label":["a=b"]}`) or the map form used by the CLI (`{"label":{"a=b":true}}`). Fails if
    /// it contains a key that is not in `allowed`.
    pub fn from_json(text: &str, allowed: &[&str]) -> Result<Self> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let invalid = || FilterError::Json(text.to_owned());
        let Ok(Value::Object(keys)) = serde_json::from_str(text) else { return Err(invalid()) };

        let mut set = BTreeMap::new();
        for (key, values) in keys {
            let values: Vec<String> = match values {
                Value::Object(values) => {
                    let enabled = values.into_iter().filter(|(_, on)| *on != Value::Bool(false));
                    enabled.map(|(value, _)| value).collect()
                }
                list => serde_json::from_value(list).map_err(|_| invalid())?,
            };

            if !allowed.contains(&key.as_str()) {
                return Err(FilterError::UnsupportedKey { key, allowed: allowed.join(", ") });
            }
            set.insert(key, values);
        }

        let count = set.values().map(Vec::len).sum();
        if count > MAX_JSON_VALUES {
            return Err(FilterError::TooManyValues(count));
        }
        Ok(Self(set))
    }

    /// Returns the filters in the format of the Docker API.
    pub fn to_json(&self) -> Value {
        serde_json::json!(self.0)
    }

    /// Converts to the filters that the managers evaluate: ID prefixes, name prefixes and labels.
    pub fn to_object_filters(&self) -> Filters {
        let labels = self
            .values("label")
            .iter()
            .map(|filter| split_label(filter))
            .map(|(name, value)| (name.to_owned(), value.unwrap_or_default().to_owned()))
            .collect();
        Filters {
            ids: self.values("id").to_vec(),
            name_prefixes: self.values("name").to_vec(),
            labels,
            names: Vec::new(),
        }
    }

    /// Adds a value for `key`.
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.0.entry(key.to_owned()).or_default().push(value.to_owned());
        self
    }

    /// Returns the values of `key`.
    pub fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Fails if one of `keys` has a value that it does not allow.
    pub fn validate(&self, keys: &[FilterKey<'_>]) -> Result<()> {
        for (key, allowed) in keys.iter().filter(|(_, allowed)| !allowed.is_empty()) {
            let mut values = self.values(key).iter();
            if let Some(invalid) = values.find(|value| !allowed.contains(&value.as_str())) {
                return Err(not_one_of(&format!("{key}={invalid}"), allowed));
            }
        }
        Ok(())
    }

    /// Returns whether `key` has no values or `predicate` accepts at least one value.
    pub fn match_any(&self, key: &str, predicate: impl Fn(&str) -> bool) -> bool {
        let values = self.values(key);
        values.is_empty() || values.iter().any(|value| predicate(value))
    }

    /// Returns whether `labels` matches every `NAME` or `NAME=VALUE` filter for `key`.
    pub fn match_labels(&self, key: &str, labels: Option<&Labels>) -> bool {
        let mut filters = self.values(key).iter().map(|filter| split_label(filter));
        filters.all(|(name, value)| has_label(labels, name, value))
    }

    /// Returns whether an object with these labels can be pruned: it must match `label` and must
    /// not match `label!`.
    pub fn match_prune_labels(&self, labels: Option<&Labels>) -> bool {
        let is_excluded = !self.values("label!").is_empty() && self.match_labels("label!", labels);
        !is_excluded && self.match_labels("label", labels)
    }

    /// Parses the `until` filter into nanoseconds since the Unix epoch. See [`timestamp::parse`]
    /// for the formats.
    pub fn until(&self) -> Result<Option<i64>> {
        let text = match self.values("until") {
            [] => return Ok(None),
            [text] => text,
            _ => return Err(FilterError::RepeatedUntil),
        };

        let until = timestamp::parse(text, SystemTime::now())
            .ok_or_else(|| FilterError::Until(text.clone()))?;
        Ok(Some(to_nanos(&until)))
    }
}

/// Splits `NAME` or `NAME=VALUE`.
fn split_label(filter: &str) -> (&str, Option<&str>) {
    filter.split_once('=').map_or((filter, None), |(name, value)| (name, Some(value)))
}

/// Returns whether the label `name` exists and, if `value` is specified, has that value.
fn has_label(labels: Option<&Labels>, name: &str, value: Option<&str>) -> bool {
    let actual = labels.and_then(|labels| labels.get(name));
    actual.is_some_and(|actual| value.is_none_or(|value| value == actual))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(json: &str) -> FilterSet {
        FilterSet::from_json(json, &["id", "label", "label!", "name", "until"]).unwrap()
    }

    #[test]
    fn parses_array_and_map_filters() {
        let list = filters(r#"{"label":["a=b"],"id":["x","y"]}"#);
        assert_eq!(filters(r#"{"label":{"a=b":true,"c":false},"id":{"x":true,"y":true}}"#), list);
        assert_eq!(filters(&list.to_json().to_string()), list);
        assert_eq!(list.values("id"), ["x", "y"]);
        for invalid in ["x", "[]", r#"{"id":"x"}"#, r#"{"id":[1]}"#] {
            assert!(FilterSet::from_json(invalid, &["id"]).is_err(), "{invalid}");
        }
        let error = FilterSet::from_json(r#"{"nam":["x"]}"#, &["id", "name"]).unwrap_err();
        assert_eq!(error.to_string(), "invalid filter 'nam'; supported filters: id, name");
    }

    #[test]
    fn rejects_unknown_keys_and_values() {
        let error = |text| {
            Filter::parse(text, &[("id", &[]), ("dangling", BOOL_VALUES)]).unwrap_err().to_string()
        };
        assert_eq!(error("x=1"), "invalid filter 'x': expected one of id, dangling");
        assert_eq!(
            error("dangling=no"),
            "invalid filter 'dangling=no': expected one of true, false, 1, 0"
        );
        assert_eq!(error("id"), "invalid filter 'id': expected key=value");
    }

    #[test]
    fn values_of_same_key_are_alternatives() {
        let names = filters(r#"{"name":["a","b"]}"#);
        assert!(names.match_any("name", |name| name == "b"));
        assert!(!names.match_any("name", |name| name == "c"));
        assert!(names.match_any("id", |_| false));
    }

    #[test]
    fn invalid_filter_value_error_lists_allowed_values() {
        let allowed: &[(&str, &[&str])] = &[("name", BOOL_VALUES), ("label", &[])];
        assert!(filters(r#"{"name":["true","0"]}"#).validate(allowed).is_ok());
        let message = filters(r#"{"name":["maybe"]}"#).validate(allowed).unwrap_err().to_string();
        assert_eq!(message, "invalid filter 'name=maybe': expected one of true, false, 1, 0");
    }

    #[test]
    fn all_label_filters_must_match() {
        let labels: Labels = [("a", "1"), ("b", "2")].map(|(k, v)| (k.into(), v.into())).into();
        let matches = |json: &str| filters(json).match_labels("label", Some(&labels));
        assert!(matches(r#"{"label":["a=1","b"]}"#));
        assert!(!matches(r#"{"label":["a=2"]}"#) && !matches(r#"{"label":["a","c"]}"#));
        let is_pruned = |json: &str| filters(json).match_prune_labels(Some(&labels));
        assert!(is_pruned("") && is_pruned(r#"{"label!":["c"]}"#));
        assert!(!is_pruned(r#"{"label!":["a"]}"#) && !is_pruned(r#"{"label":["c"]}"#));
    }

    #[test]
    fn until_accepts_unix_time_rfc3339_and_duration() {
        assert_eq!(filters("").until().unwrap(), None);
        assert_eq!(filters(r#"{"until":["12"]}"#).until().unwrap(), Some(12_000_000_000));
        let time = filters(r#"{"until":["1970-01-01T00:00:01Z"]}"#).until().unwrap();
        assert_eq!(time, Some(1_000_000_000));
        assert!(filters(r#"{"until":["10m"]}"#).until().unwrap() > time);
        assert!(filters(r#"{"until":["soon"]}"#).until().is_err());
    }
}
