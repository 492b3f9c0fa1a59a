//! Filter matching. Multiple values for a key are ORed, except for labels, which must all match.

use std::collections::BTreeMap;
use std::time::SystemTime;

use swarm_api::time::unix_nanos;

use super::Filters;
use crate::error::{Error, Result};

type Labels = BTreeMap<String, String>;

/// Boolean values that Docker accepts in filters.
pub const BOOL_VALUES: &[&str] = &["true", "false", "1", "0"];

/// Returns whether a boolean filter value is true.
pub fn is_true(value: &str) -> bool {
    matches!(value, "true" | "1")
}

impl Filters {
    /// Validates filter values against `allowed`, which lists the valid values for each key.
    pub fn validate(&self, allowed: &[(&str, &[&str])]) -> Result<()> {
        for (key, allowed) in allowed {
            if let Some(invalid) =
                self.values(key).iter().find(|value| !allowed.contains(&value.as_str()))
            {
                let allowed = allowed.join(", ");
                let message =
                    format!("invalid filter '{key}={invalid}': expected one of {allowed}");
                return Err(Error::invalid(message));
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
        self.values(key).iter().all(|filter| {
            let (name, value) = filter.split_once('=').unzip();
            let actual = labels.and_then(|labels| labels.get(name.unwrap_or(filter)));
            actual.is_some_and(|actual| value.is_none_or(|value| value == actual))
        })
    }

    /// Returns whether an object with these labels can be pruned: it must match `label` and must not match `label!`.
    pub fn match_prune_labels(&self, labels: Option<&Labels>) -> bool {
        let is_excluded = !self.values("label!").is_empty() && self.match_labels("label!", labels);
        !is_excluded && self.match_labels("label", labels)
    }

    /// Parses the `until` filter into nanoseconds since the Unix epoch. Accepts an RFC 3339 timestamp, a Unix timestamp
    /// in seconds, or a duration relative to the current time.
    pub fn until(&self) -> Result<Option<i64>> {
        let Some(text) = self.values("until").first() else { return Ok(None) };
        let from_unix_seconds = text.parse::<i64>().ok().and_then(|s| s.checked_mul(1_000_000_000));
        let from_duration = || {
            let age = swarm_api::duration::parse(text).ok()?;
            Some(unix_nanos(SystemTime::now().checked_sub(age)?))
        };
        let from_rfc3339 =
            || i64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok();
        let until =
            from_unix_seconds.or_else(from_duration).or_else(from_rfc3339).ok_or_else(|| {
                Error::invalid(format!(
                    "invalid filter 'until={text}': expected a timestamp (e.g. \
                 2026-01-02T15:04:05Z) or a duration (e.g. 10m)"
                ))
            })?;
        Ok(Some(until))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Query;
    use super::*;

    fn filters(json: &str) -> Filters {
        Query::from_pairs(&[("filters", json)])
            .filters(&["label", "label!", "name", "until"])
            .unwrap()
    }

    #[test]
    fn invalid_filter_value_error_lists_allowed_values() {
        let allowed: &[(&str, &[&str])] = &[("name", BOOL_VALUES), ("label", &[])];
        assert!(filters(r#"{"name":["true","0"]}"#).validate(allowed).is_ok());
        let message = filters(r#"{"name":["maybe"]}"#).validate(allowed).unwrap_err().message;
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
