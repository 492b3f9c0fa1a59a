//! Filters for subscriptions.

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::{Kind, Node, Object, Service, Task};

use super::object;
use crate::tables::change::Change;

/// Object filter. All specified fields must match; `None` matches any object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    /// Matches objects of this kind.
    pub kind: Option<Kind>,
    /// Matches the object with this ID, which is text because the object can be of any kind.
    pub id: Option<String>,
    /// Matches objects with this name.
    pub name: Option<String>,
    /// Matches the service with this ID and its tasks.
    pub service_id: Option<IdBuf<Service>>,
    /// Matches the node with this ID and the tasks assigned to it.
    pub node_id: Option<IdBuf<Node>>,
}

fn field_matches<T: PartialEq + ?Sized>(expected: Option<&T>, actual: Option<&T>) -> bool {
    expected.is_none() || actual == expected
}

/// Returns the ID of a service, or of a task's service.
fn service_id(object: &Object) -> Option<&Id<Service>> {
    match Task::from_object(object) {
        Some(task) => Some(task.service_id()),
        None => Some(Service::from_object(object)?.id()),
    }
}

/// Returns the ID of a node, or of a task's node.
fn node_id(object: &Object) -> Option<&Id<Node>> {
    match Task::from_object(object) {
        Some(task) => task.node_id(),
        None => Some(Node::from_object(object)?.id()),
    }
}

impl Selector {
    /// Returns whether the object matches the selector.
    pub fn matches(&self, object: &Object) -> bool {
        self.kind.is_none_or(|kind| object::kind(object) == kind)
            && field_matches(self.id.as_deref(), Some(object::id(object)))
            && field_matches(self.name.as_deref(), Some(object::name(object)))
            && field_matches(self.service_id.as_deref(), service_id(object))
            && field_matches(self.node_id.as_deref(), node_id(object))
    }

    /// Returns whether the object matches before or after the change.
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
        let by_node = Selector { node_id: Some(IdBuf::new("n1")), ..Selector::default() };
        assert!(by_node.matches(&task) && by_node.matches(&node));
        let tasks = Selector { kind: Some(Kind::Task), ..by_node.clone() };
        assert!(tasks.matches(&task) && !tasks.matches(&node));
        let other = Selector { service_id: Some(IdBuf::new("s2")), ..by_node };
        assert!(!other.matches(&task) && !other.matches(&node));
        assert!(Selector::default().matches(&node));
        assert!(!Selector { kind: Some(Kind::Unknown), ..Selector::default() }.matches(&node));
        assert!(!Selector { name: Some("web".into()), ..Selector::default() }.matches(&task));
    }
}
