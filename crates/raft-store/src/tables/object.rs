//! Accessors that dispatch the [`Stored`] methods on an [`Object`] of any kind.

use std::collections::BTreeMap;

use swarm_api::object::Stored;
use swarm_api::{
    AuditBatch, Certificate, Cluster, Config, Kind, Meta, Network, Node, NotificationTarget,
    Object, Person, Secret, Service, Stack, StackManifest, StackMigration, StoredClient,
    StoredProvider, StoredSession, Task, UsedToken, Volume,
};

/// Number of kinds including `Unknown`, used to size arrays indexed by kind.
pub(crate) const KIND_COUNT: usize = 20;

// Evaluates `$body` with `$inner` bound to the typed content of the object `$value`, or `$default`
// if the object is empty. Tasks are checked first, because they are the most common objects.
macro_rules! dispatch {
    ($value:expr, $default:expr, $inner:ident => $body:expr) => {
        dispatch!($value, $default, $inner => $body,
            Task, Node, Service, Network, Secret, Config, Cluster, AuditBatch, Stack, StackManifest,
            Volume, NotificationTarget, Certificate, StackMigration, StoredClient, StoredSession,
            StoredProvider, UsedToken, Person)
    };
    ($value:expr, $default:expr, $inner:ident => $body:expr, $($type:ident),*) => {
        $(if let Some($inner) = $type::from_object($value) { $body } else)* { $default }
    };
}

fn kind_of<T: Stored>(_: &T) -> Kind {
    T::KIND
}

/// Returns the object's kind, or `Unknown` if it is empty or from a newer version.
pub(crate) fn kind(object: &Object) -> Kind {
    dispatch!(object, Kind::Unknown, x => kind_of(x))
}

/// Returns the object's ID, or an empty string for an empty object.
pub(crate) fn id(object: &Object) -> &str {
    dispatch!(object, "", x => x.id().as_str())
}

/// Returns the object's name, or an empty string if it has none.
pub(crate) fn name(object: &Object) -> &str {
    dispatch!(object, "", x => x.name())
}

/// Returns the labels from the object's spec.
pub(crate) fn labels(object: &Object) -> Option<&BTreeMap<String, String>> {
    dispatch!(object, None, x => x.labels())
}

/// Returns the version index, or 0 before the first write.
pub(crate) fn version(object: &Object) -> u64 {
    dispatch!(object, 0, x => x.version())
}

/// Returns the version and timestamps.
pub(crate) fn meta(object: &Object) -> Option<&Meta> {
    dispatch!(object, None, x => x.meta())
}

/// Sets the version and timestamps.
pub(crate) fn set_meta(object: &mut Object, meta: Meta) {
    macro_rules! set {
        ($($type:ident),*) => {
            $(if let Some(inner) = $type::from_object_mut(object) {
                *inner.meta_mut() = Some(meta);
                return;
            })*
        };
    }
    set!(
        Task,
        Node,
        Service,
        Network,
        Secret,
        Config,
        Cluster,
        AuditBatch,
        Stack,
        StackManifest,
        Volume,
        NotificationTarget,
        Certificate,
        StackMigration,
        StoredClient,
        StoredSession,
        StoredProvider,
        UsedToken,
        Person
    );
}

/// Returns the human-readable name of a kind.
pub(crate) fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Unknown => "object",
        Kind::Node => Node::NOUN,
        Kind::Service => Service::NOUN,
        Kind::Task => Task::NOUN,
        Kind::Network => Network::NOUN,
        Kind::Secret => Secret::NOUN,
        Kind::Config => Config::NOUN,
        Kind::Cluster => Cluster::NOUN,
        Kind::AuditBatch => AuditBatch::NOUN,
        Kind::Stack => Stack::NOUN,
        Kind::StackManifest => StackManifest::NOUN,
        Kind::Volume => Volume::NOUN,
        Kind::NotificationTarget => NotificationTarget::NOUN,
        Kind::Certificate => Certificate::NOUN,
        Kind::StackMigration => StackMigration::NOUN,
        Kind::StoredClient => StoredClient::NOUN,
        Kind::StoredSession => StoredSession::NOUN,
        Kind::StoredProvider => StoredProvider::NOUN,
        Kind::UsedToken => UsedToken::NOUN,
        Kind::Person => Person::NOUN,
    }
}
