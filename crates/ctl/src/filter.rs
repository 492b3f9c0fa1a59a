//! `--filter key=value`: different keys must all match, values of one key are alternatives, labels
//! must all match.

use std::collections::BTreeMap;
use std::ffi::OsStr;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Arg, Command};
use regex::Regex;
use swarm_api::Filters;

/// A key by which a command filters, and its values if there are few.
pub type Key = (&'static str, &'static [&'static str]);

/// Words for yes and no.
pub const BOOL_VALUES: &[&str] = &["true", "false", "1", "0"];

/// Keys of all commands that remove what nobody needs.
pub const PRUNE_KEYS: FilterKeys = FilterKeys(&[("label", &[]), ("label!", &[]), ("until", &[])]);

/// One filter that was given.
#[derive(Clone, Debug, PartialEq)]
pub struct Filter {
    key: String,
    value: String,
}

/// Reads the filters of a command. Keys and values that there are not are refused with those that there are.
#[derive(Clone, Copy, Debug)]
pub struct FilterKeys(pub &'static [Key]);

impl FilterKeys {
    fn parse_filter(self, text: &str) -> Result<Filter, String> {
        let Some((key, value)) = text.split_once('=') else {
            return Err(format!("invalid filter '{text}': use key=value"));
        };
        let (key, value) = (key.trim().to_lowercase(), value.trim().to_owned());
        let Some((_, values)) = self.0.iter().find(|(name, _)| *name == key) else {
            let name: Vec<&str> = self.0.iter().map(|(name, _)| *name).collect();
            return Err(format!("invalid filter '{key}': allowed are {}", name.join(", ")));
        };
        if !values.is_empty() && !values.contains(&value.as_str()) {
            let values = values.join(", ");
            return Err(format!("invalid filter '{key}={value}': allowed are {values}"));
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

    /// The keys, for the help and for completion.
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
    /// Values of `key`.
    pub fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whether there is no filter for `key`, or one of its values passes `test`.
    pub fn allows(&self, key: &str, test: impl Fn(&str) -> bool) -> bool {
        let values = self.values(key);
        values.is_empty() || values.iter().any(|v| test(v))
    }

    /// The same for values that are regular expressions, which need not cover the whole text.
    pub fn matches(&self, key: &str, text: &str) -> bool {
        let is_match = |pattern: &str| Regex::new(pattern).is_ok_and(|regex| regex.is_match(text));
        self.allows(key, |value| value == text || is_match(value))
    }

    /// Whether all `label=k` and `label=k=v` of `key` match.
    pub fn labels_match(&self, key: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.values(key).iter().all(|filter| {
            let (name, value) = match filter.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (filter.as_str(), None),
            };
            let actual = labels.and_then(|l| l.get(name));
            actual.is_some_and(|f| value.is_none_or(|v| v == f))
        })
    }

    /// The filters as Docker's API takes them.
    pub fn json(&self) -> serde_json::Value {
        serde_json::json!(self.0)
    }

    /// The filters that the manager applies: ids and names, by prefix.
    pub fn request(&self) -> Option<Filters> {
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

    /// What `--filter` makes of these.
    pub fn set(flags: &[&str]) -> FilterSet {
        let filters: Vec<Filter> =
            flags.iter().map(|flag| KEYS.parse_filter(flag).unwrap()).collect();
        FilterSet::from(filters.as_slice())
    }

    #[test]
    fn values_of_same_key_are_alternatives() {
        let filters = set(&["role=manager", "role=worker"]);
        assert!(filters.allows("role", |r| r == "worker"));
        assert!(!filters.allows("role", |r| r == "other"));
        assert!(set(&[]).allows("role", |_| false));
    }

    #[test]
    fn all_labels_must_match() {
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        assert!(set(&["label=a", "label=a=1"]).labels_match("label", Some(&labels)));
        assert!(!set(&["label=a", "label=b"]).labels_match("label", Some(&labels)));
        assert!(!set(&["label=a=2"]).labels_match("label", Some(&labels)));
    }

    #[test]
    fn names_match_as_patterns() {
        assert!(set(&["name=^we.$", "name=x"]).matches("name", "web"));
        assert!(
            set(&["name=e"]).matches("name", "web") && !set(&["name=^e"]).matches("name", "web")
        );
        // No pattern, but a name.
        assert!(set(&["name=a(b"]).matches("name", "a(b"));
    }

    #[test]
    fn rejects_unknown_keys_and_values() {
        let error = |text: &str| {
            FilterKeys(&[("id", &[]), ("dangling", BOOL_VALUES)]).parse_filter(text).unwrap_err()
        };
        assert_eq!(error("x=1"), "invalid filter 'x': allowed are id, dangling");
        assert_eq!(
            error("dangling=no"),
            "invalid filter 'dangling=no': allowed are true, false, 1, 0"
        );
        assert_eq!(error("id"), "invalid filter 'id': use key=value");
    }
}
