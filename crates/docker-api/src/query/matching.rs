//! Whether objects pass filters. Several values of one key are alternatives; of labels, all must be there.

use std::collections::BTreeMap;
use std::time::SystemTime;

use swarm_api::time::nanos_of;

use super::Filters;
use crate::error::{Error, Result};

type Labels = BTreeMap<String, String>;

/// Docker's words for yes and no.
pub const TRUTH: &[&str] = &["true", "false", "1", "0"];

/// Whether a filter's value is one of the words for yes.
pub fn is_true(value: &str) -> bool {
    matches!(value, "true" | "1")
}

impl Filters {
    /// Refuses values that nothing could pass: `known` has those that there are, by key.
    pub fn check(&self, known: &[(&str, &[&str])]) -> Result<()> {
        for (key, known) in known {
            if let Some(wrong) = self.of(key).iter().find(|value| !known.contains(&value.as_str()))
            {
                let known = known.join(", ");
                let text = format!("invalid filter '{key}={wrong}': allowed are {known}");
                return Err(Error::invalid(text));
            }
        }
        Ok(())
    }

    /// Whether `key` is not filtered by, or one of its values passes.
    pub fn allow(&self, key: &str, passes: impl Fn(&str) -> bool) -> bool {
        let values = self.of(key);
        values.is_empty() || values.iter().any(|value| passes(value))
    }

    /// Whether all labels that `key` asks for are there, as `NAME` or `NAME=VALUE`.
    pub fn have_labels(&self, key: &str, labels: Option<&Labels>) -> bool {
        self.of(key).iter().all(|wanted| {
            let (name, value) = wanted.split_once('=').unzip();
            let found = labels.and_then(|labels| labels.get(name.unwrap_or(wanted)));
            found.is_some_and(|found| value.is_none_or(|value| value == found))
        })
    }

    /// Whether something with these labels may be pruned: it has all of `label`, and not all of `label!`.
    pub fn prune_labels(&self, labels: Option<&Labels>) -> bool {
        let is_kept = !self.of("label!").is_empty() && self.have_labels("label!", labels);
        !is_kept && self.have_labels("label", labels)
    }

    /// Before which time something must have been made, in nanoseconds since 1970: given as RFC 3339, as seconds since 1970 or as
    /// an age.
    pub fn until(&self) -> Result<Option<i64>> {
        let Some(text) = self.of("until").first() else { return Ok(None) };
        let seconds = text.parse::<i64>().ok().and_then(|s| s.checked_mul(1_000_000_000));
        let age = || {
            let age = swarm_api::duration::parse(text).ok()?;
            Some(nanos_of(SystemTime::now().checked_sub(age)?))
        };
        let time = || i64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond()).ok();
        let until = seconds.or_else(age).or_else(time).ok_or_else(|| {
            Error::invalid(format!(
                "invalid filter 'until={text}': want a time as 2026-01-02T15:04:05Z or an age \
                 as 10m"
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
        Query::of(&[("filters", json)]).filters(&["label", "label!", "name", "until"]).unwrap()
    }

    #[test]
    fn a_value_that_nothing_could_pass_is_refused_with_those_that_there_are() {
        let known: &[(&str, &[&str])] = &[("name", TRUTH), ("label", &[])];
        assert!(filters(r#"{"name":["true","0"]}"#).check(known).is_ok());
        let said = filters(r#"{"name":["maybe"]}"#).check(known).unwrap_err().message;
        assert_eq!(said, "invalid filter 'name=maybe': allowed are true, false, 1, 0");
    }

    #[test]
    fn all_labels_must_be_there() {
        let labels: Labels = [("a", "1"), ("b", "2")].map(|(k, v)| (k.into(), v.into())).into();
        let have = |json: &str| filters(json).have_labels("label", Some(&labels));
        assert!(have(r#"{"label":["a=1","b"]}"#));
        assert!(!have(r#"{"label":["a=2"]}"#) && !have(r#"{"label":["a","c"]}"#));
        let pruned = |json: &str| filters(json).prune_labels(Some(&labels));
        assert!(pruned("") && pruned(r#"{"label!":["c"]}"#));
        assert!(!pruned(r#"{"label!":["a"]}"#) && !pruned(r#"{"label":["c"]}"#));
    }

    #[test]
    fn a_time_may_be_given_in_three_ways() {
        assert_eq!(filters("").until().unwrap(), None);
        assert_eq!(filters(r#"{"until":["12"]}"#).until().unwrap(), Some(12_000_000_000));
        let time = filters(r#"{"until":["1970-01-01T00:00:01Z"]}"#).until().unwrap();
        assert_eq!(time, Some(1_000_000_000));
        assert!(filters(r#"{"until":["10m"]}"#).until().unwrap() > time);
        assert!(filters(r#"{"until":["soon"]}"#).until().is_err());
    }
}
