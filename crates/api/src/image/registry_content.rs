//! Names of the images in the cluster registry, and its retention settings.

use std::fmt;
use std::time::Duration;

use crate::generated::{RegistryImageName, RegistryRetention, RetentionRule};
use crate::time::to_std;

/// Directory in which the registry container stores images.
pub const STORAGE_PATH: &str = "/var/lib/registry";
/// Prefix of the retention rule that applies to all repositories.
pub const ANY_REPOSITORY: &str = "*";
/// Time between garbage collections if a rule exists and no interval is set.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Timeout of one call to the node that stores the registry.
pub const STORAGE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Maximum size in bytes of a message of that call.
pub const MAX_STORAGE_MESSAGE_SIZE: usize = 64 << 20;

/// Formats the name as `repository[:tag][@digest]`.
impl fmt::Display for RegistryImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.repository)?;
        if !self.tag.is_empty() {
            write!(f, ":{}", self.tag)?;
        }
        if !self.digest.is_empty() {
            write!(f, "@{}", self.digest)?;
        }
        Ok(())
    }
}

impl RegistryImageName {
    /// Returns `repository:tag`, or `repository@digest` for an untagged image.
    pub fn short(&self) -> String {
        match self.tag.as_str() {
            "" => self.to_string(),
            tag => format!("{}:{tag}", self.repository),
        }
    }
}

/// Returns whether `prefix` is `*`, or consists of the first path components of `repository`.
pub fn has_prefix(repository: &str, prefix: &str) -> bool {
    let rest = repository.strip_prefix(prefix);
    prefix == ANY_REPOSITORY || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Removes a registry host in `hosts` and a trailing `/` or `/*` from a repository prefix.
pub fn normalize_prefix<'a>(text: &'a str, hosts: &[String]) -> &'a str {
    let text = text.strip_suffix("/*").or_else(|| text.strip_suffix('/')).unwrap_or(text);
    let (first, rest) = text.split_once('/').unwrap_or((text, ANY_REPOSITORY));
    if hosts.iter().any(|host| host == first) { rest } else { text }
}

/// Returns the rule with the longest prefix that matches `repository`.
pub fn rule_for<'a>(rules: &'a [RetentionRule], repository: &str) -> Option<&'a RetentionRule> {
    let matching = rules.iter().filter(|rule| has_prefix(repository, &rule.prefix));
    matching.max_by_key(|rule| (rule.prefix != ANY_REPOSITORY, rule.prefix.len()))
}

impl RegistryRetention {
    /// Returns the time between scheduled garbage collections, or `None` if they are disabled.
    pub fn period(&self) -> Option<Duration> {
        let default = (!self.rules.is_empty()).then_some(DEFAULT_INTERVAL);
        self.interval.as_ref().map(to_std).or(default).filter(|period| !period.is_zero())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_prefix_of_whole_components_applies() {
        let rule = |prefix: &str| RetentionRule { prefix: prefix.into(), ..Default::default() };
        let rules = ["a", "*", "a/b"].map(rule);
        for (repository, prefix) in [("a", "a"), ("a/bc", "a"), ("a/b/c", "a/b"), ("ab", "*")] {
            assert_eq!(rule_for(&rules, repository).unwrap().prefix, prefix, "{repository}");
        }
        assert_eq!(rule_for(&rules[..1], "b"), None);
    }

    #[test]
    fn prefix_may_include_registry_host() {
        let hosts = ["m1:5000".to_owned()];
        for (text, prefix) in [("m1:5000/a/*", "a"), ("m1:5000/", "*"), ("a/", "a"), ("*", "*")] {
            assert_eq!(normalize_prefix(text, &hosts), prefix, "{text}");
        }
    }
}
