//! Lookup of values by host pattern.

use fnv::FnvHashMap;

/// Values by host pattern. A pattern is a host, `*.` and a suffix, or empty for all hosts.
#[derive(Debug)]
pub struct HostMap<T> {
    exact: FnvHashMap<Box<str>, T>,
    /// Keyed by the suffix with its leading dot, or the empty string.
    wildcards: FnvHashMap<Box<str>, T>,
}

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        Self { exact: FnvHashMap::default(), wildcards: FnvHashMap::default() }
    }
}

impl<T> HostMap<T> {
    /// Returns the value for `pattern`, which is created if it does not exist.
    pub fn get_or_insert_with(&mut self, pattern: &str, create: impl FnOnce() -> T) -> &mut T {
        let (map, key) = match pattern.strip_prefix('*') {
            Some(suffix) => (&mut self.wildcards, suffix),
            None if pattern.is_empty() => (&mut self.wildcards, pattern),
            None => (&mut self.exact, pattern),
        };
        map.entry(key.into()).or_insert_with(create)
    }

    /// Returns the values whose pattern matches `host`, starting with the most specific.
    pub fn matches<'a>(&'a self, host: &str) -> impl Iterator<Item = &'a T> {
        // For `a.example.com`, these are `.example.com`, `.com` and the empty string.
        let suffixes = host.match_indices('.').map(move |(index, _)| &host[index..]).chain([""]);
        let wildcards = suffixes.filter_map(move |suffix| self.wildcards.get(suffix));
        self.exact.get(host).into_iter().chain(wildcards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_pattern_comes_first() {
        let mut map = HostMap::default();
        for pattern in ["", "*.test", "*.b.test", "a.b.test", "b.test"] {
            map.get_or_insert_with(pattern, || pattern);
        }
        let matches = |host: &str| map.matches(host).copied().collect::<Vec<_>>();
        assert_eq!(matches("a.b.test"), ["a.b.test", "*.b.test", "*.test", ""]);
        assert_eq!(matches("x.y.b.test"), ["*.b.test", "*.test", ""]);
        assert_eq!(matches("ab.test"), ["*.test", ""]);
        assert_eq!(matches("test"), [""]);
    }
}
