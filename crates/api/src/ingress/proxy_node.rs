//! Selection of the nodes that run the HTTP proxy, and of the domains that each one serves.

use crate::ingress::certificate::is_in_domain;
use crate::service::constraint::Constraint;
use crate::{HttpSettings, Node};

/// The domains that a node must not serve, and whose keys and middleware it must not receive.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExcludedDomains<'a>(Vec<&'a str>);

impl ExcludedDomains<'_> {
    /// Returns whether the host of a route, which may be a wildcard, is in one of the domains.
    pub fn contains(&self, host: &str) -> bool {
        self.0.iter().any(|domain| is_in_domain(host, domain))
    }

    /// Returns whether a certificate for `name` could impersonate a host in one of the domains.
    /// That includes `*.example.com` for the domain `bank.example.com`.
    pub fn overlaps_certificate(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let Some(wildcard_parent) = name.strip_prefix("*.") else { return self.contains(&name) };

        let mut parents = self.0.iter().filter_map(|domain| Some(domain.split_once('.')?.1));
        self.contains(&name) || parents.any(|parent| parent == wildcard_parent)
    }

    /// Returns whether the key of a certificate for `host` is valid for one of the domains. The host
    /// alone does not tell, because a certificate from a secret can have further `names`.
    pub fn withholds_key(&self, host: &str, names: &[String]) -> bool {
        self.contains(host) || names.iter().any(|name| self.overlaps_certificate(name))
    }
}

impl HttpSettings {
    /// Returns whether `node` runs the proxy while a route exists. An invalid constraint selects no
    /// node.
    pub fn selects(&self, node: &Node) -> bool {
        self.constraints.iter().all(|text| satisfies(node, text))
    }

    /// Returns the domains that have a constraint which `node` does not satisfy.
    pub fn excluded_domains(&self, node: &Node) -> ExcludedDomains<'_> {
        let violated =
            self.domain_constraints.iter().filter(|entry| !satisfies(node, &entry.constraint));
        ExcludedDomains(violated.map(|entry| entry.domain.as_str()).collect())
    }
}

fn satisfies(node: &Node, constraint: &str) -> bool {
    Constraint::parse(constraint).is_ok_and(|constraint| constraint.matches(node))
}

impl Node {
    /// Returns why the proxy of a ready node does not serve all of its ports.
    pub fn http_proxy_error(&self) -> Option<&str> {
        let error = &self.description.as_ref()?.http_proxy_error;
        (self.is_ready() && !error.is_empty()).then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_must_satisfy_all_constraints() {
        let node = Node { id: "a".to_owned(), ..Node::default() };
        let selects = |constraints: &[&str]| {
            let constraints = constraints.iter().map(|text| (*text).to_owned()).collect();
            HttpSettings { constraints, ..HttpSettings::default() }.selects(&node)
        };
        assert!(selects(&[]));
        assert!(selects(&["node.id==a", "node.labels.edge!=no"]));
        assert!(!selects(&["node.id==a", "node.labels.edge==yes"]));
        assert!(!selects(&["invalid"]));
    }

    #[test]
    fn excluded_domain_covers_its_subdomains_and_the_wildcard_above_it() {
        let excluded = ExcludedDomains(vec!["bank.example.com"]);
        for (name, is_contained, overlaps) in [
            ("bank.example.com", true, true),
            ("a.b.bank.example.com", true, true),
            ("*.bank.example.com", true, true),
            ("*.Example.com", false, true),
            ("*.com", false, false),
            ("example.com", false, false),
            ("mybank.example.com", false, false),
            ("", false, false),
        ] {
            assert_eq!(excluded.contains(name), is_contained, "{name}");
            assert_eq!(excluded.overlaps_certificate(name), overlaps, "{name}");
        }
    }
}
