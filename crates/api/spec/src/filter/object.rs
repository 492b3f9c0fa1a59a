//! The filters of the managers' list requests. A filter is compiled once per request, so matching
//! an object costs a binary search rather than a scan of all values.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::Filters;
use swarm_api::object::Stored;

use super::has_label;

/// A compiled filter. Every key must match; multiple IDs or names are alternatives, and all labels
/// must match.
#[derive(Default)]
pub struct ObjectFilter<'a> {
    ids: Prefixes<'a>,
    names: BTreeSet<&'a str>,
    name_prefixes: Prefixes<'a>,
    /// A label without a value only has to exist.
    labels: Vec<(&'a str, Option<&'a str>)>,
}

impl<'a> ObjectFilter<'a> {
    /// Compiles `filters`.
    pub fn new(filters: &'a Filters) -> Self {
        let Filters { ids, names, name_prefixes, labels } = filters;
        let labels = labels
            .iter()
            .map(|(name, value)| (name.as_str(), (!value.is_empty()).then_some(value.as_str())))
            .collect();
        Self {
            ids: Prefixes::new(ids),
            names: names.iter().map(String::as_str).collect(),
            name_prefixes: Prefixes::new(name_prefixes),
            labels,
        }
    }

    /// Returns whether the filter matches every object.
    pub fn is_empty(&self) -> bool {
        let has_no_prefix = self.ids.0.is_empty() && self.name_prefixes.0.is_empty();
        has_no_prefix && self.names.is_empty() && self.labels.is_empty()
    }

    /// Returns whether `object` with the given names matches.
    pub fn matches<T: Stored>(&self, object: &T, names: &[&str]) -> bool {
        self.matches_fields(object.id(), names, object.labels())
    }

    /// Returns whether an object with the given ID, names and labels matches.
    pub fn matches_fields(
        &self,
        id: &str,
        names: &[&str],
        labels: Option<&BTreeMap<String, String>>,
    ) -> bool {
        self.ids.matches_or_empty(id)
            && (self.names.is_empty() || names.iter().any(|name| self.names.contains(name)))
            && names.iter().any(|name| self.name_prefixes.matches_or_empty(name))
            && self.labels.iter().all(|(key, value)| has_label(labels, key, *value))
    }
}

/// Sorted prefixes, none of which starts with another. A string can therefore match only the last
/// prefix that sorts at or before it, which a binary search finds.
#[derive(Default)]
struct Prefixes<'a>(Vec<&'a str>);

impl<'a> Prefixes<'a> {
    fn new(values: &'a [String]) -> Self {
        let mut sorted: Vec<&str> = values.iter().map(String::as_str).collect();
        sorted.sort_unstable();
        sorted.dedup_by(|later, earlier| later.starts_with(*earlier));
        Self(sorted)
    }

    /// Returns whether there are no prefixes, or `value` starts with one.
    fn matches_or_empty(&self, value: &str) -> bool {
        let before = &self.0[..self.0.partition_point(|prefix| *prefix <= value)];
        self.0.is_empty() || before.last().is_some_and(|prefix| value.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_api::{Annotations, Secret, SecretSpec};

    fn secret() -> Secret {
        let labels = [("tier".to_owned(), "db".to_owned())].into();
        let annotations = Some(Annotations { name: "password".into(), labels });
        let spec = Some(SecretSpec { annotations, data: Vec::new(), ..Default::default() });
        Secret { id: "abc".into(), spec, ..Secret::default() }
    }

    fn is_match(filters: Filters) -> bool {
        ObjectFilter::new(&filters).matches(&secret(), &["password"])
    }

    proptest::proptest! {
        #[test]
        fn prefix_search_matches_linear_scan(
            prefixes in proptest::collection::vec("[ab]{0,3}", 1..6),
            input in "[ab]{0,4}",
        ) {
            let expected = prefixes.iter().any(|prefix| input.starts_with(prefix));
            proptest::prop_assert_eq!(Prefixes::new(&prefixes).matches_or_empty(&input), expected);
        }
    }

    #[test]
    fn all_keys_must_match_and_values_of_one_key_are_alternatives() {
        let ids = vec!["x".to_owned(), "ab".to_owned()];
        assert!(is_match(Filters { ids: ids.clone(), ..Filters::default() }));
        assert!(!is_match(Filters { ids, names: vec!["other".into()], ..Filters::default() }));
        assert!(is_match(Filters { name_prefixes: vec!["pass".into()], ..Filters::default() }));
        assert!(!is_match(Filters { names: vec!["pass".into()], ..Filters::default() }));
    }

    #[test]
    fn empty_label_value_matches_key() {
        let labels = |k: &str, v: &str| Filters {
            labels: [(k.to_owned(), v.to_owned())].into(),
            ..Filters::default()
        };
        assert!(is_match(labels("tier", "")));
        assert!(is_match(labels("tier", "db")));
        assert!(!is_match(labels("tier", "web")));
        assert!(!is_match(labels("zone", "")));
    }
}
