//! Conjunctions of Traefik matchers, in the form that a route can match.

use std::collections::BTreeMap;

use swarm_api::PathMatch;
use swarm_spec::route::{canonical_host, canonical_path, host_matches};

/// Patterns that accept any subdomain. They become a wildcard, which also accepts several labels.
const SUBDOMAIN_PATTERNS: [&str; 6] =
    [".+", ".*", "[^.]+", "[a-z0-9-]+", "[a-zA-Z0-9-]+", "[A-Za-z0-9-]+"];

/// A set of requests that includes all requests of a part of a rule.
#[derive(Clone, Debug, PartialEq)]
pub struct Term {
    pub host: String,
    pub path: String,
    /// Either exact or a string prefix.
    pub path_match: PathMatch,
    pub headers: BTreeMap<String, String>,
    /// If set, the term includes more requests than the rule, for this reason. It may then only be
    /// used to reject requests.
    pub widened: Option<String>,
}

impl Term {
    fn any() -> Self {
        Self {
            host: String::new(),
            path: "/".to_owned(),
            path_match: PathMatch::StringPrefix,
            headers: BTreeMap::new(),
            widened: None,
        }
    }

    /// Returns the term that includes all requests, in place of something that cannot be expressed.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self { widened: Some(reason.into()), ..Self::any() }
    }

    /// Returns the alternatives of a matcher. In Traefik v2, most matchers accept several values.
    pub fn from_matcher(matcher: &str, arguments: &[&str]) -> Vec<Self> {
        let values = arguments.iter().copied();
        match (matcher.to_ascii_lowercase().as_str(), arguments) {
            ("host" | "hostheader" | "hostsni", _) => values.map(Self::host).collect(),
            ("hostregexp" | "hostsniregexp", _) => values.flat_map(Self::host_pattern).collect(),
            ("path", _) => values.map(|text| Self::path(text, PathMatch::Exact)).collect(),
            ("pathprefix", _) => {
                values.map(|text| Self::path(text, PathMatch::StringPrefix)).collect()
            }
            ("pathregexp", _) => values.map(Self::path_pattern).collect(),
            ("header" | "headers", [name, value]) => {
                let headers = BTreeMap::from([(name.to_ascii_lowercase(), (*value).to_owned())]);
                vec![Self { headers, ..Self::any() }]
            }
            _ => vec![Self::unknown(format!("matcher {matcher} is not supported"))],
        }
    }

    /// Returns the requests that both terms include, if there are any.
    pub fn and(&self, other: &Self) -> Option<Self> {
        // Two hosts or two paths are either nested or disjoint, so the narrower one applies.
        let host = if host_matches(&self.host, &other.host) {
            &other.host
        } else if host_matches(&other.host, &self.host) {
            &self.host
        } else {
            return None;
        };
        let by_path = if self.includes_path_of(other) {
            other
        } else if other.includes_path_of(self) {
            self
        } else {
            return None;
        };

        let mut widened = self.widened.clone().or_else(|| other.widened.clone());
        let mut headers = self.headers.clone();
        for (name, value) in &other.headers {
            if headers.insert(name.clone(), value.clone()).is_some_and(|old| old != *value) {
                widened = Some(format!("header {name} cannot be matched against two values"));
            }
        }

        Some(Self {
            host: host.clone(),
            path: by_path.path.clone(),
            path_match: by_path.path_match,
            headers,
            widened,
        })
    }

    fn includes_path_of(&self, other: &Self) -> bool {
        match self.path_match {
            PathMatch::Exact => other.path_match == PathMatch::Exact && self.path == other.path,
            _ => other.path.starts_with(&self.path),
        }
    }

    fn host(text: &str) -> Self {
        match canonical_host(text) {
            Ok(host) if text.contains('*') || host.is_empty() => {
                Self { host, ..Self::unknown(format!("host {text:?} is not a single name")) }
            }
            Ok(host) => Self { host, ..Self::any() },
            Err(error) => Self::unknown(error.to_string()),
        }
    }

    fn host_pattern(pattern: &str) -> Vec<Self> {
        let hosts = template_hosts(pattern).or_else(|| regex_hosts(pattern));
        let hosts = hosts.and_then(|hosts| {
            hosts.iter().map(|host| canonical_host(host).ok()).collect::<Option<Vec<_>>>()
        });
        match hosts {
            Some(hosts) => hosts.into_iter().map(|host| Self { host, ..Self::any() }).collect(),
            None => vec![Self::unknown(format!(
                "host pattern `{pattern}` is not equivalent to a name or a wildcard"
            ))],
        }
    }

    fn path(text: &str, path_match: PathMatch) -> Self {
        if let Some((prefix, _)) = text.split_once('{') {
            return Self::below(prefix, "path templates are not supported");
        }
        match canonical_path(text, path_match) {
            Ok(path) => Self { path, path_match, ..Self::any() },
            Err(error) => Self::below(text.trim_end_matches('*'), &error.to_string()),
        }
    }

    /// Returns a widened term for the literal prefix that all matches of `pattern` start with.
    fn path_pattern(pattern: &str) -> Self {
        // Without an anchor or with alternatives, there is no such prefix.
        let anchored = match pattern.strip_prefix('^') {
            Some(anchored) if !anchored.contains('|') => anchored,
            _ => "",
        };
        let literal_end =
            anchored.find(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '/' | '-' | '_'));
        let (literal, rest) = anchored.split_at(literal_end.unwrap_or(anchored.len()));

        // A quantifier makes the preceding character optional.
        let has_quantifier = rest.starts_with(['?', '*', '{']);
        let length = if has_quantifier { literal.len().saturating_sub(1) } else { literal.len() };
        Self::below(&literal[..length], "matcher PathRegexp is not supported")
    }

    /// Returns a widened term for unknown paths that start with `prefix`.
    fn below(prefix: &str, reason: &str) -> Self {
        let path = canonical_path(prefix, PathMatch::StringPrefix);
        Self { path: path.unwrap_or_else(|_| "/".to_owned()), ..Self::unknown(reason) }
    }
}

/// Converts the Traefik v2 patterns `{name:.+}` and `{name:.+}.example.com`.
fn template_hosts(pattern: &str) -> Option<Vec<String>> {
    let (variable, suffix) = pattern.strip_prefix('{')?.split_once('}')?;
    let expression = variable.split_once(':').map_or("[^.]+", |(_, expression)| expression);
    let is_wildcard = match suffix {
        "" => matches!(expression, ".+" | ".*"),
        _ => suffix.starts_with('.') && SUBDOMAIN_PATTERNS.contains(&expression),
    };
    is_wildcard.then(|| vec![format!("*{suffix}")])
}

/// Converts the Traefik v3 patterns `.+`, `^.+\.example\.com$`, `^example\.com$` and
/// `^(www\.)?example\.com$`.
fn regex_hosts(pattern: &str) -> Option<Vec<String>> {
    let unanchored = pattern.strip_prefix('^').unwrap_or(pattern);
    if matches!(unanchored.trim_end_matches('$'), ".+" | ".*") {
        return Some(vec![String::new()]);
    }

    if let Some(rest) = SUBDOMAIN_PATTERNS.iter().find_map(|any| unanchored.strip_prefix(*any)) {
        return Some(vec![format!("*.{}", literal_host(rest.strip_prefix(r"\.")?)?)]);
    }

    let rest = pattern.strip_prefix('^')?;
    match rest.strip_prefix(r"(www\.)?") {
        Some(rest) => literal_host(rest).map(|host| vec![format!("www.{host}"), host]),
        None => literal_host(rest).map(|host| vec![host]),
    }
}

/// Returns the name that a pattern such as `example\.com$` matches.
fn literal_host(pattern: &str) -> Option<String> {
    let labels: Vec<&str> = pattern.strip_suffix('$')?.split(r"\.").collect();
    let is_literal = |label: &&str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    labels.iter().all(is_literal).then(|| labels.join("."))
}
