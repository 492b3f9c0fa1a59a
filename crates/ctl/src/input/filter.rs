//! `--filter key=value` parsing and matching. All keys must match; multiple values of a key are alternatives, except for
//! labels, which must all match.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command};
use swarm_api::Filters;

/// Filter key with its allowed values. An empty list allows any value.
pub type FilterKey = (&'static str, &'static [&'static str]);

/// Allowed values of boolean filters.
pub const BOOL_VALUES: &[&str] = &["true", "false", "1", "0"];

/// Filter keys of the `prune` commands.
pub const PRUNE_KEYS: FilterKeys = FilterKeys(&[("label", &[]), ("label!", &[]), ("until", &[])]);

/// Parsed `--filter` argument.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    key: String,
    value: String,
}

/// Value parser for a command's filters. Rejects unknown keys and values, listing the allowed alternatives.
#[derive(Clone, Copy, Debug)]
pub struct FilterKeys(pub &'static [FilterKey]);

impl FilterKeys {
    fn parse_filter(self, text: &str) -> Result<Filter, String> {
        let Some((key, value)) = text.split_once('=') else {
            return Err(format!("invalid filter '{text}': expected key=value"));
        };
        let (key, value) = (key.trim().to_lowercase(), value.trim().to_owned());
        let Some((_, values)) = self.0.iter().find(|(name, _)| *name == key) else {
            let names: Vec<&str> = self.0.iter().map(|(names, _)| *names).collect();
            return Err(format!("invalid filter '{key}': expected one of {}", names.join(", ")));
        };
        if !values.is_empty() && !values.contains(&value.as_str()) {
            let values = values.join(", ");
            return Err(format!("invalid filter '{key}={value}': expected one of {values}"));
        }
        Ok(Filter { key, value })
    }
}

impl TypedValueParser for FilterKeys {
    type Value = Filter;

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Filter, clap::Error> {
        self.parse_filter(&value.to_string_lossy()).map_err(|message| {
            clap::Error::raw(ErrorKind::ValueValidation, message + "\n").with_cmd(command)
        })
    }

    /// Lists the keys for help output and completion.
    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(self.0.iter().map(|(key, values)| match values {
            [] => PossibleValue::new(*key),
            values => PossibleValue::new(*key).help(values.join(", ")),
        })))
    }
}

/// Filters of one command, grouped by key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FilterSet(BTreeMap<String, Vec<String>>);

impl From<&[Filter]> for FilterSet {
    fn from(filters: &[Filter]) -> Self {
        let mut set = BTreeMap::<String, Vec<String>>::new();
        for Filter { key, value } in filters {
            set.entry(key.clone()).or_default().push(value.clone());
        }
        Self(set)
    }
}

impl FilterSet {
    /// Adds a filter.
    pub fn with(mut self, key: &str, value: &str) -> Self {
        self.0.entry(key.to_owned()).or_default().push(value.to_owned());
        self
    }

    /// Returns the values of `key`.
    pub fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns whether `key` is not filtered or any of its values satisfies `test`.
    pub fn allows(&self, key: &str, test: impl Fn(&str) -> bool) -> bool {
        let values = self.values(key);
        values.is_empty() || values.iter().any(|v| test(v))
    }

    /// Returns whether `labels` satisfies every `k` and `k=v` value of `key`.
    pub fn labels_match(&self, key: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.values(key).iter().all(|filter| {
            let (name, value) = match filter.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (filter.as_str(), None),
            };
            let actual = labels.and_then(|l| l.get(name));
            actual.is_some_and(|actual| value.is_none_or(|v| v == actual))
        })
    }

    /// Returns the filters in Docker API format.
    pub fn to_json(&self) -> serde_json::Value {
        serde_json::json!(self.0)
    }

    /// Returns the filters that the manager evaluates: ID and name prefixes.
    pub fn to_proto(&self) -> Option<Filters> {
        let filters = Filters {
            ids: self.values("id").to_vec(),
            name_prefixes: self.values("name").to_vec(),
            ..Filters::default()
        };
        (filters != Filters::default()).then_some(filters)
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    const KEYS: FilterKeys = FilterKeys(&[
        ("driver", &[]),
        ("id", &[]),
        ("label", &[]),
        ("label!", &[]),
        ("membership", &[]),
        ("name", &[]),
        ("role", &["manager", "worker"]),
    ]);

    /// Parses `--filter` values into a set.
    pub fn filter_set(flags: &[&str]) -> FilterSet {
        let filters: Vec<Filter> =
            flags.iter().map(|flag| KEYS.parse_filter(flag).unwrap()).collect();
        FilterSet::from(filters.as_slice())
    }

    #[test]
    fn values_of_same_key_are_alternatives() {
        let filters = filter_set(&["role=manager", "role=worker"]);
        assert!(filters.allows("role", |r| r == "worker"));
        assert!(!filters.allows("role", |r| r == "other"));
        assert!(filter_set(&[]).allows("role", |_| false));
    }

    #[test]
    fn all_labels_must_match() {
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        assert!(filter_set(&["label=a", "label=a=1"]).labels_match("label", Some(&labels)));
        assert!(!filter_set(&["label=a", "label=b"]).labels_match("label", Some(&labels)));
        assert!(!filter_set(&["label=a=2"]).labels_match("label", Some(&labels)));
    }

    #[test]
    fn rejects_unknown_keys_and_values() {
        let error = |text: &str| {
            FilterKeys(&[("id", &[]), ("dangling", BOOL_VALUES)]).parse_filter(text).unwrap_err()
        };
        assert_eq!(error("x=1"), "invalid filter 'x': expected one of id, dangling");
        assert_eq!(
            error("dangling=no"),
            "invalid filter 'dangling=no': expected one of true, false, 1, 0"
        );
        assert_eq!(error("id"), "invalid filter 'id': expected key=value");
    }
}
