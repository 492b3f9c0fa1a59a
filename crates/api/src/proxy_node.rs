//! Selection of the nodes that run the HTTP proxy.

use crate::constraint::Constraint;
use crate::{HttpSettings, Node};

impl HttpSettings {
    /// Returns whether `node` runs the proxy while a route exists. An invalid constraint selects no
    /// node.
    pub fn selects(&self, node: &Node) -> bool {
        self.constraints
            .iter()
            .all(|text| Constraint::parse(text).is_ok_and(|constraint| constraint.matches(node)))
    }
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
}
