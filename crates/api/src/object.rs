//! Stored objects. The store and the control API use the [`Stored`] trait to access the ID,
//! metadata and kind of any object. The submodules add accessors for each kind.

mod client;
mod network;
mod node;
mod service;
mod stack;
mod task;

use crate::generated::{
    Annotations, AuditBatch, Certificate, Cluster, Config, Kind, Meta, Network, Node,
    NotificationTarget, Object, Person, Secret, Service, Stack, StackManifest, StackMigration,
    StoredClient, StoredProvider, StoredSession, Task, UsedToken, Volume, object,
};
use crate::id::Id;

/// Container label that holds the task ID. Matches Docker.
pub const TASK_LABEL: &str = "com.docker.swarm.task.id";

/// An object that can be saved in the cluster store.
pub trait Stored: Clone + PartialEq + Send + Sync + 'static {
    /// Object kind used in API messages and in the store.
    const KIND: Kind;
    /// Human-readable name of the kind.
    const NOUN: &'static str;

    /// Returns the ID, which is unique within the kind.
    fn id(&self) -> &Id<Self>;
    /// Returns the version and timestamps, or `None` before the first write.
    fn meta(&self) -> Option<&Meta>;
    /// Returns the metadata for the store to update.
    fn meta_mut(&mut self) -> &mut Option<Meta>;
    /// Returns the name, which is unique within the kind, or an empty string for unnamed kinds.
    fn name(&self) -> &str;
    /// Returns the labels from the spec.
    fn labels(&self) -> Option<&std::collections::BTreeMap<String, String>>;
    /// Returns whether the object was removed but is retained for tasks that still use it. Such an
    /// object is hidden from users and its name can be reused.
    fn is_pending_delete(&self) -> bool;
    /// Wraps the value in an [`Object`].
    fn into_object(self) -> Object;
    /// Returns the inner value if `object` is of this kind.
    fn from_object(object: &Object) -> Option<&Self>;
    /// Mutable variant of [`Self::from_object`].
    fn from_object_mut(object: &mut Object) -> Option<&mut Self>;

    /// Returns the version index at creation, or 0 before the first write. Newer objects have
    /// higher indexes.
    fn created_index(&self) -> u64 {
        self.meta().map_or(0, |meta| meta.created_index)
    }

    /// Returns the current version index, or 0 before the first write.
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
        impl $type {
            /// Returns the ID. This is [`Stored::id`] for callers that do not import the trait.
            pub fn id(&self) -> &Id<Self> {
                Stored::id(self)
            }
        }

        impl Stored for $type {
            const KIND: Kind = Kind::$kind;
            const NOUN: &'static str = $noun;

            fn id(&self) -> &Id<Self> {
                Id::new(&self.id)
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
// Tasks have no annotations; their display name is derived from the service and slot.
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
impl_stored!(AuditBatch, AuditBatch, "audit batch", AuditBatch, |_| None);
impl_stored!(Stack, Stack, "stack", Stack, |s| s.annotations.as_ref());
impl_stored!(StackManifest, StackManifest, "stack manifest", StackManifest, |m| m
    .annotations
    .as_ref());
impl_stored!(Volume, Volume, "volume", Volume, |v| v.annotations.as_ref(), |v| v.pending_delete);
impl_stored!(
    NotificationTarget,
    NotificationTarget,
    "notification target",
    NotificationTarget,
    |target| target.annotations.as_ref()
);
impl_stored!(Certificate, Certificate, "certificate", Certificate, |c| c.annotations.as_ref());
impl_stored!(StackMigration, StackMigration, "stack migration", StackMigration, |m| m
    .annotations
    .as_ref());
impl_stored!(StoredClient, StoredClient, "client", StoredClient, |_| None);
impl_stored!(StoredSession, StoredSession, "session", StoredSession, |_| None);
impl_stored!(StoredProvider, StoredProvider, "identity provider", StoredProvider, |_| None);
impl_stored!(UsedToken, UsedToken, "ID token", UsedToken, |_| None);
impl_stored!(Person, Person, "person", Person, |_| None);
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
