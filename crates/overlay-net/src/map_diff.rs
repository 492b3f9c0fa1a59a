//! Computes the difference between two ordered maps. Tables with thousands of entries typically
//! change by one endpoint at a time, so a merge walk is cheaper than a lookup per key.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter;

/// A key with its old and new values. The values differ, so at least one is `Some`.
pub(crate) type Difference<'a, K, V> = (&'a K, Option<&'a V>, Option<&'a V>);

/// Returns the differing entries in key order.
pub(crate) fn differences<'a, K: Ord, V: PartialEq>(
    before: &'a BTreeMap<K, V>,
    after: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = Difference<'a, K, V>> {
    let mut before = before.iter().peekable();
    let mut after = after.iter().peekable();

    // Each step advances the side with the smaller key, or both if their keys are equal.
    let pairs = iter::from_fn(move || {
        let order = match (before.peek(), after.peek()) {
            (Some((old, _)), Some((new, _))) => old.cmp(new),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };

        let old = if order.is_le() { before.next() } else { None };
        let new = if order.is_ge() { after.next() } else { None };
        // If both sides are exhausted, this ends the iteration.
        let (key, _) = old.or(new)?;
        Some((key, old.map(|(_, value)| value), new.map(|(_, value)| value)))
    });

    pairs.filter(|(_, old, new)| old != new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yields_only_added_removed_and_changed_keys() {
        let before = BTreeMap::from([(1, 'a'), (2, 'b'), (3, 'c'), (5, 'e')]);
        let after = BTreeMap::from([(0, 'z'), (2, 'b'), (3, 'x'), (6, 'f')]);
        let actual: Vec<_> = differences(&before, &after).collect();
        let expected = [
            (&0, None, Some(&'z')),
            (&1, Some(&'a'), None),
            (&3, Some(&'c'), Some(&'x')),
            (&5, Some(&'e'), None),
            (&6, None, Some(&'f')),
        ];
        assert_eq!(actual, expected);
        assert_eq!(differences(&after, &after).count(), 0);
    }
}
