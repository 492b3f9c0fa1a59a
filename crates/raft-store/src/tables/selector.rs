//! Which changes a subscriber is told of.

use swarm_api::object::Stored;
use swarm_api::{Kind, Node, Object, Service, Task};

use super::object;
use crate::tables::change::Change;

/// Objects that all given fields fit; an empty field fits any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    /// Only objects of this kind.
    pub kind: Option<Kind>,
    /// Only the object with this id.
    pub id: String,
    /// Only objects with this name.
    pub name: String,
    /// The service of this id, and its tasks.
    pub service_id: String,
    /// The node of this id, and the tasks assigned to it.
    pub node_id: String,
}

fn field_matches(expected: &str, actual: Option<&str>) -> bool {
    expected.is_empty() || actual == Some(expected)
}

impl Selector {
    /// Whether it is one of those objects.
    pub fn matches(&self, object: &Object) -> bool {
        let task = Task::from_object(object);
        let service = || Service::from_object(object).map(|s| &*s.id);
        let node = || Node::from_object(object).map(|n| &*n.id);
        self.kind.is_none_or(|kind| object::kind(object) == kind)
            && field_matches(&self.id, Some(object::id(object)))
            && field_matches(&self.name, Some(object::name(object)))
            && field_matches(&self.service_id, task.map(|t| &*t.service_id).or_else(service))
            && field_matches(&self.node_id, task.map(|t| &*t.node_id).or_else(node))
    }

    /// Whether it is one of those objects, or was one before the change.
    pub(crate) fn matches_change(&self, change: &Change) -> bool {
        self.matches(&change.object) || change.old.as_deref().is_some_and(|old| self.matches(old))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_specified_fields_must_match() {
        let (id, service_id, node_id) = ("t1".into(), "s1".into(), "n1".into());
        let task = Task { id, service_id, node_id, ..Task::default() }.into_object();
        let node = Node { id: "n1".into(), ..Node::default() }.into_object();
        let by_node = Selector { node_id: "n1".into(), ..Selector::default() };
        assert!(by_node.matches(&task) && by_node.matches(&node));
        let tasks = Selector { kind: Some(Kind::Task), ..by_node.clone() };
        assert!(tasks.matches(&task) && !tasks.matches(&node));
        let other = Selector { service_id: "s2".into(), ..by_node };
        assert!(!other.matches(&task) && !other.matches(&node));
        assert!(Selector::default().matches(&node));
        assert!(!Selector { kind: Some(Kind::Unknown), ..Selector::default() }.matches(&node));
        assert!(!Selector { name: "web".into(), ..Selector::default() }.matches(&task));
    }
}
