//! Stored objects. All kinds have an id, metadata and a kind, which the store and the managers' API use through [`Stored`].
//! The modules below answer questions about one kind each.

mod client;
mod network;
mod node;
mod service;
mod task;

use crate::generated::{
    Annotations, AuditBatch, Cluster, Config, Kind, Meta, Network, Node, Object, Secret, Service,
    Task, object,
};

/// The label by which a container of a task says whose it is, as with Docker.
pub const TASK_LABEL: &str = "com.docker.swarm.task.id";

/// An object as the store keeps it.
pub trait Stored: Clone + PartialEq + Send + Sync + 'static {
    /// The kind, as messages and the store name it.
    const KIND: Kind;
    /// Kind in words, for messages.
    const NOUN: &'static str;

    /// Id, unique within the kind.
    fn id(&self) -> &str;
    /// Version and times; `None` only before the first write.
    fn meta(&self) -> Option<&Meta>;
    /// Version and times, for the store to write.
    fn meta_mut(&mut self) -> &mut Option<Meta>;
    /// Name, unique within the kind; empty where the kind has none.
    fn name(&self) -> &str;
    /// Labels of the spec.
    fn labels(&self) -> Option<&std::collections::BTreeMap<String, String>>;
    /// Whether it was removed and is kept only for tasks that still use it. Such an object cannot be found by users, and
    /// its name is free.
    fn is_pending_delete(&self) -> bool;
    /// Wraps it as an object of any kind.
    fn into_object(self) -> Object;
    /// Unwraps an object of this kind.
    fn from_object(object: &Object) -> Option<&Self>;
    /// Like [`Self::from_object`], for changes in place.
    fn from_object_mut(object: &mut Object) -> Option<&mut Self>;

    /// Version index of its creation: a younger object has a higher one. 0 before the first write.
    fn created_index(&self) -> u64 {
        self.meta().map_or(0, |meta| meta.created_index)
    }

    /// Version index; 0 before the first write.
    fn version(&self) -> u64 {
        self.meta().and_then(|m| m.version).map_or(0, |v| v.index)
    }
}

fn annotation_name(annotations: Option<&Annotations>) -> &str {
    annotations.map_or("", |a| a.name.as_str())
}

macro_rules! impl_stored {
    ($type:ident, $kind:ident, $noun:literal, $variant:ident, $annotations:expr) => {
        impl_stored!($type, $kind, $noun, $variant, $annotations, |_| false);
    };
    ($type:ident, $kind:ident, $noun:literal, $variant:ident, $annotations:expr, $pending:expr) => {
        impl Stored for $type {
            const KIND: Kind = Kind::$kind;
            const NOUN: &'static str = $noun;

            fn id(&self) -> &str {
                &self.id
            }
            fn meta(&self) -> Option<&Meta> {
                self.meta.as_ref()
            }
            fn meta_mut(&mut self) -> &mut Option<Meta> {
                &mut self.meta
            }
            fn name(&self) -> &str {
                if self.is_pending_delete() {
                    return "";
                }
                let annotations: fn(&Self) -> Option<&Annotations> = $annotations;
                annotation_name(annotations(self))
            }
            fn is_pending_delete(&self) -> bool {
                let pending: fn(&Self) -> bool = $pending;
                pending(self)
            }
            fn labels(&self) -> Option<&std::collections::BTreeMap<String, String>> {
                let annotations: fn(&Self) -> Option<&Annotations> = $annotations;
                annotations(self).map(|a| &a.labels)
            }
            fn into_object(self) -> Object {
                Object { object: Some(object::Object::$variant(Box::new(self))) }
            }
            fn from_object(object: &Object) -> Option<&Self> {
                match &object.object {
                    Some(object::Object::$variant(inner)) => Some(inner),
                    _ => None,
                }
            }
            fn from_object_mut(object: &mut Object) -> Option<&mut Self> {
                match &mut object.object {
                    Some(object::Object::$variant(inner)) => Some(inner),
                    _ => None,
                }
            }
        }
    };
}

impl_stored!(Node, Node, "node", Node, |n| n.spec.as_ref()?.annotations.as_ref());
impl_stored!(Service, Service, "service", Service, |s| s.spec.as_ref()?.annotations.as_ref());
// A task has no name of its own: it is named by its service and slot.
impl_stored!(Task, Task, "task", Task, |_| None);
impl_stored!(
    Network,
    Network,
    "network",
    Network,
    |n| n.spec.as_ref()?.annotations.as_ref(),
    |n| n.pending_delete
);
impl_stored!(Secret, Secret, "secret", Secret, |s| s.spec.as_ref()?.annotations.as_ref());
impl_stored!(Config, Config, "config", Config, |c| c.spec.as_ref()?.annotations.as_ref());
impl_stored!(AuditBatch, AuditBatch, "audit page", AuditBatch, |_| None);
impl_stored!(Cluster, Cluster, "cluster", Cluster, |c| c.spec.as_ref()?.annotations.as_ref());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_variants_are_boxed() {
        assert!(size_of::<Object>() <= 16, "{} bytes", size_of::<Object>());
        let mut object = Task { id: "t1".into(), ..Task::default() }.into_object();
        Task::from_object_mut(&mut object).unwrap().slot = 7;
        assert_eq!(Task::from_object(&object).unwrap().slot, 7);
        assert!(Node::from_object_mut(&mut object).is_none());
    }
}
