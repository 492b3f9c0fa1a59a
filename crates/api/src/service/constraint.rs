//! Placement constraints of the form `key==value` or `key!=value`. As in SwarmKit, values are
//! compared literally and case-insensitively, and a node must match all constraints.
//!
//! In SwarmKit: <https://github.com/moby/swarmkit/blob/v2.1.2/manager/constraint/constraint.go>.

use std::net::IpAddr;
use std::sync::LazyLock;

use ipnet::IpNet;
use regex::Regex;

use crate::generated::{Node, NodeRole};

/// Comparison operator of a constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
}

/// A parsed placement constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    /// Key as specified by the user.
    pub key: String,
    pub operator: Operator,
    /// Value as specified by the user.
    pub value: String,
}

/// Error returned for an invalid constraint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConstraintError {
    /// The expression contains neither `==` nor `!=`.
    #[error("invalid constraint \"{0}\": constraint expected one operator from ==, !=")]
    Operator(String),
    /// The key is malformed.
    #[error("invalid constraint \"{text}\": key '{key}' is invalid")]
    Key {
        /// The constraint expression.
        text: String,
        /// The invalid key.
        key: String,
    },
    /// The value is malformed.
    #[error("invalid constraint \"{text}\": value '{value}' is invalid")]
    Value {
        /// The constraint expression.
        text: String,
        /// The invalid value.
        value: String,
    },
    /// The key is not a node attribute.
    #[error("invalid constraint \"{text}\": unknown key {key}; did you mean {suggestion}?")]
    UnknownKey {
        /// The constraint expression.
        text: String,
        /// The unknown key.
        key: String,
        /// Suggested replacement for the key.
        suggestion: String,
    },
    /// The value can never match a node.
    #[error("invalid constraint \"{text}\": {key} must be {allowed}")]
    Unsatisfiable {
        /// The constraint expression.
        text: String,
        /// The constraint key.
        key: String,
        /// Description of the allowed values.
        allowed: &'static str,
    },
}

/// Node attributes available to constraints, excluding labels. Keep in sync with
/// `Constraint::matches`.
const NODE_ATTRIBUTE_KEYS: [&str; 6] =
    ["node.id", "node.hostname", "node.ip", "node.role", "node.platform.os", "node.platform.arch"];
/// Key prefixes for node labels (from the node spec) and engine labels (from the daemon's
/// configuration).
pub const LABEL_PREFIXES: [&str; 2] = ["node.labels.", "engine.labels."];

fn regex(pattern: &str) -> Regex {
    #[expect(clippy::expect_used, reason = "the patterns are constants covered by tests")]
    Regex::new(pattern).expect("regex should be valid")
}

static KEY_PATTERN: LazyLock<Regex> = LazyLock::new(|| regex(r"(?i)^[a-z_][a-z0-9\-_.]+$"));
static VALUE_PATTERN: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?i)^[a-z0-9:\-_\s\.\*\(\)\?\+\[\]\\\^\$\|/]+$"));

impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let operator = match self.operator {
            Operator::Equal => "==",
            Operator::NotEqual => "!=",
        };
        write!(f, "{}{operator}{}", self.key, self.value)
    }
}

impl Constraint {
    /// Parses a constraint expression.
    pub fn parse(text: &str) -> Result<Self, ConstraintError> {
        let (key, operator, value) = if let Some((key, value)) = text.split_once("==") {
            (key.trim(), Operator::Equal, value.trim())
        } else if let Some((key, value)) = text.split_once("!=") {
            (key.trim(), Operator::NotEqual, value.trim())
        } else {
            return Err(ConstraintError::Operator(text.to_owned()));
        };

        if !KEY_PATTERN.is_match(key) {
            return Err(ConstraintError::Key { text: text.to_owned(), key: key.to_owned() });
        }
        if !VALUE_PATTERN.is_match(value) {
            return Err(ConstraintError::Value { text: text.to_owned(), value: value.to_owned() });
        }
        Ok(Self { key: key.to_owned(), operator, value: value.to_owned() })
    }

    /// Parses a constraint expression and rejects it if no node could ever satisfy it.
    pub fn parse_satisfiable(text: &str) -> Result<Self, ConstraintError> {
        let constraint = Self::parse(text)?;
        let text = text.to_owned();
        let key = constraint.key.clone();
        if !is_valid_key(&key) {
            return Err(ConstraintError::UnknownKey { text, suggestion: suggest_key(&key), key });
        }

        let value = constraint.value.as_str();
        if key.eq_ignore_ascii_case("node.role") {
            let is_role =
                value.eq_ignore_ascii_case("manager") || value.eq_ignore_ascii_case("worker");
            if !is_role && constraint.operator == Operator::Equal {
                return Err(ConstraintError::Unsatisfiable {
                    text,
                    key,
                    allowed: "manager or worker",
                });
            }
        }
        if key.eq_ignore_ascii_case("node.ip")
            && value.parse::<IpAddr>().is_err()
            && value.parse::<IpNet>().is_err()
        {
            let allowed = "an IP address or a subnet";
            return Err(ConstraintError::Unsatisfiable { text, key, allowed });
        }
        Ok(constraint)
    }

    /// Returns whether `values` satisfy the constraint: `==` requires at least one equal value, and
    /// `!=` requires none.
    pub fn matches_any(&self, values: &[&str]) -> bool {
        let has_match = values.iter().any(|v| v.eq_ignore_ascii_case(&self.value));
        has_match == (self.operator == Operator::Equal)
    }

    /// Returns whether `node` satisfies the constraint. An unknown key never matches.
    pub fn matches(&self, node: &Node) -> bool {
        let description = node.description.as_ref();
        let platform = description.and_then(|d| d.platform.as_ref());

        // Avoid allocations here: this runs for thousands of nodes in a row.
        let key_is = |name: &str| self.key.eq_ignore_ascii_case(name);
        if key_is("node.id") {
            self.matches_any(&[&node.id])
        } else if key_is("node.hostname") {
            let hostname = description.map_or("", |d| d.hostname.as_str());
            match self.operator {
                // A node with a conflicting hostname must not receive the tasks pinned to it.
                Operator::Equal => !node.has_hostname_conflict() && self.matches_any(&[hostname]),
                // A node must not escape its exclusion by reporting another hostname.
                Operator::NotEqual => self.matches_any(&[hostname, &node.join_hostname]),
            }
        } else if key_is("node.ip") {
            self.matches_ip(node.status.as_ref().map_or("", |s| &s.addr))
        } else if key_is("node.role") {
            self.matches_any(&[match node.role() {
                NodeRole::Manager => "manager",
                NodeRole::Worker => "worker",
            }])
        } else if key_is("node.platform.os") {
            self.matches_any(&[platform.map_or("", |p| &p.os)])
        } else if key_is("node.platform.arch") {
            let actual = normalize_arch(platform.map_or("", |platform| &platform.architecture));
            let equal = actual.eq_ignore_ascii_case(normalize_arch(&self.value));
            equal == (self.operator == Operator::Equal)
        } else {
            self.matches_label(node)
        }
    }

    fn matches_label(&self, node: &Node) -> bool {
        self.label_value(node).is_some_and(|value| self.matches_any(&[value]))
    }

    /// Returns the value of the label selected by the key, or an empty string if the node does not
    /// have that label. Returns `None` if the key is not a label key. Label names are
    /// case-sensitive.
    pub fn label_value<'n>(&self, node: &'n Node) -> Option<&'n str> {
        let value = if let Some(name) = strip_prefix_ignoring_case(&self.key, "node.labels.") {
            let annotations = node.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
            annotations.and_then(|annotations| annotations.labels.get(name))
        } else {
            let name = strip_prefix_ignoring_case(&self.key, "engine.labels.")?;
            let engine =
                node.description.as_ref().and_then(|description| description.engine.as_ref());
            engine.and_then(|engine| engine.labels.get(name))
        };
        Some(value.map_or("", String::as_str))
    }

    /// Matches `addr` against the value, which must be an IP address or a subnet. Any other value
    /// never matches.
    fn matches_ip(&self, addr: &str) -> bool {
        let ip = addr
            .parse::<IpAddr>()
            .ok()
            .or_else(|| addr.parse::<std::net::SocketAddr>().ok().map(|socket| socket.ip()));
        let Some(actual) = ip else { return false };

        let inside = if let Ok(expected) = self.value.parse::<IpAddr>() {
            expected == actual
        } else if let Ok(net) = self.value.parse::<IpNet>() {
            net.contains(&actual)
        } else {
            return false;
        };
        inside == (self.operator == Operator::Equal)
    }
}

/// Returns whether `key` is a valid node attribute or label key.
fn is_valid_key(key: &str) -> bool {
    let is_attribute =
        NODE_ATTRIBUTE_KEYS.iter().any(|candidate| candidate.eq_ignore_ascii_case(key));
    let label = LABEL_PREFIXES.iter().find_map(|prefix| strip_prefix_ignoring_case(key, prefix));
    is_attribute || label.is_some_and(|name| !name.is_empty())
}

fn strip_prefix_ignoring_case<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// Suggests a replacement for an unknown key: a node attribute with the same last component, or
/// else a node label.
fn suggest_key(key: &str) -> String {
    let lower = key.to_ascii_lowercase();
    let unprefixed =
        ["node.", "engine."].iter().find_map(|p| lower.strip_prefix(p)).unwrap_or(&lower);
    let last_component = unprefixed.rsplit('.').next().unwrap_or(unprefixed);
    let last_component = match last_component {
        "host" | "name" => "hostname",
        "architecture" => "arch",
        "address" | "addr" => "ip",
        other => other,
    };

    if let Some(candidate) = NODE_ATTRIBUTE_KEYS
        .iter()
        .find(|candidate| candidate.rsplit('.').next() == Some(last_component))
    {
        return (*candidate).to_owned();
    }

    // Label names are case-sensitive, so the name is taken from the original key.
    let label = key.get(key.len() - unprefixed.len()..).unwrap_or(key);
    let label = ["labels.", "label."].iter().find_map(|p| label.strip_prefix(p)).unwrap_or(label);
    format!("node.labels.{}", if matches!(label, "labels" | "label") { "KEY" } else { label })
}

/// Returns whether `text` is a valid spread descriptor: a node label or an engine label.
pub fn is_spread_descriptor(text: &str) -> bool {
    LABEL_PREFIXES
        .iter()
        .any(|prefix| text.strip_prefix(prefix).is_some_and(|name| !name.is_empty()))
}

/// Converts a kernel architecture name to its Go (`GOARCH`) equivalent.
pub fn normalize_arch(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{
        Annotations, EngineDescription, NodeDescription, NodeSpec, NodeStatus, Platform,
    };

    fn node() -> Node {
        let engine = EngineDescription {
            labels: [("disk".into(), "ssd".into())].into(),
            ..Default::default()
        };
        let labels = [("Zone".into(), "East".into())].into();
        let annotations = Some(Annotations { labels, ..Default::default() });
        Node {
            id: "n-1".into(),
            spec: Some(NodeSpec { annotations, ..Default::default() }),
            description: Some(NodeDescription {
                hostname: "EDge1".into(),
                engine: Some(engine),
                platform: Some(Platform { os: "linux".into(), architecture: "x86_64".into() }),
                ..Default::default()
            }),
            status: Some(NodeStatus { addr: "186.17.9.41".into(), ..Default::default() }),
            ..Default::default()
        }
    }

    fn satisfies(text: &str) -> bool {
        Constraint::parse(text).unwrap().matches(&node())
    }

    #[test]
    fn conflicting_hostname_does_not_match() {
        let mut duplicate = node();
        duplicate.status.as_mut().unwrap().hostname_conflict = true;
        let matches = |text: &str| Constraint::parse(text).unwrap().matches(&duplicate);
        assert!(!matches("node.hostname==edge1") && !matches("node.hostname!=edge1"));
        assert!(matches("node.hostname!=edge2") && matches("node.id==n-1"));
    }

    #[test]
    fn renamed_node_stays_excluded() {
        let renamed = Node { join_hostname: "dmz1".into(), ..node() };
        let matches = |text: &str| Constraint::parse(text).unwrap().matches(&renamed);
        assert!(!matches("node.hostname!=dmz1") && !matches("node.hostname==dmz1"));
        assert!(matches("node.hostname==edge1") && matches("node.hostname!=dmz2"));
    }

    #[test]
    fn parses_operator_and_trims_whitespace() {
        let constraint = Constraint::parse(" zone != east ").unwrap();
        assert_eq!((constraint.key.as_str(), constraint.value.as_str()), ("zone", "east"));
        assert_eq!(constraint.operator, Operator::NotEqual);
    }

    #[test]
    fn parse_error_identifies_invalid_part() {
        let operator = "constraint expected one operator from ==, !=";
        for (text, reason) in [
            ("", operator),
            ("diskssd", operator),
            ("zone ~ a", operator),
            ("zone=a", operator),
            ("zone>=2", operator),
            ("zo ne==a", "key 'zo ne' is invalid"),
            ("==b", "key '' is invalid"),
            ("1a==b", "key '1a' is invalid"),
            ("a==b", "key 'a' is invalid"),
            ("zone==", "value '' is invalid"),
            ("zone==a,b", "value 'a,b' is invalid"),
        ] {
            let message = Constraint::parse(text).unwrap_err().to_string();
            assert_eq!(message, format!("invalid constraint \"{text}\": {reason}"));
        }
    }

    /// Values and attribute keys are case-insensitive; label names are not.
    #[test]
    fn each_key_matches_its_attribute() {
        for (text, expected) in [
            ("node.id==N-1", true),
            ("NODE.ID==n-2", false),
            ("node.hostname==edge1", true),
            ("node.role==worker", true),
            ("node.role!=manager", true),
            ("node.platform.os==Linux", true),
            ("node.platform.arch==x86_64", true),
            // `amd64` is an alias of `x86_64`.
            ("node.platform.arch==amd64", true),
            ("node.platform.arch!=amd64", false),
            ("Node.Labels.Zone==east", true),
            ("node.labels.zone==east", false),
            ("engine.labels.disk!=ssd", false),
        ] {
            assert_eq!(satisfies(text), expected, "{text}");
        }
    }

    #[test]
    fn values_match_literally_ignoring_case() {
        assert!(satisfies("node.hostname==edge1") && !satisfies("node.hostname!=edge1"));
        assert!(!satisfies("node.hostname==edge*"));
    }

    #[test]
    fn missing_label_matches_only_inequality() {
        assert!(!satisfies("node.labels.disk==ssd") && satisfies("node.labels.disk!=ssd"));
        assert!(satisfies("engine.labels.disk==ssd"));
    }

    #[test]
    fn node_ip_matches_addresses_and_subnets() {
        assert!(satisfies("node.ip==186.17.9.41") && satisfies("node.ip==186.17.0.0/16"));
        assert!(!satisfies("node.ip==186.17.9.41/34") && !satisfies("node.ip!=266.17.9.41"));
    }

    #[test]
    fn rejects_unsatisfiable_constraint_with_suggestion() {
        for (text, reason) in [
            ("rack==large", "unknown key rack; did you mean node.labels.rack?"),
            ("node.Rack!=large", "unknown key node.Rack; did you mean node.labels.Rack?"),
            ("node.label.rack==a", "unknown key node.label.rack; did you mean node.labels.rack?"),
            ("node.labels==a", "unknown key node.labels; did you mean node.labels.KEY?"),
            ("node.name==w1", "unknown key node.name; did you mean node.hostname?"),
            ("hostname==w1", "unknown key hostname; did you mean node.hostname?"),
            ("node.arch==amd64", "unknown key node.arch; did you mean node.platform.arch?"),
            ("node.role==boss", "node.role must be manager or worker"),
            ("node.ip!=w1", "node.ip must be an IP address or a subnet"),
        ] {
            let message = Constraint::parse_satisfiable(text).unwrap_err().to_string();
            assert_eq!(message, format!("invalid constraint \"{text}\": {reason}"));
        }
        for text in ["NODE.Role==Manager", "node.labels.a==b", "engine.labels.a!=b", "node.id==x"] {
            assert!(Constraint::parse_satisfiable(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn unknown_key_never_matches() {
        assert!(!satisfies("node.colour==red") && !satisfies("node.colour!=red"));
    }
}
