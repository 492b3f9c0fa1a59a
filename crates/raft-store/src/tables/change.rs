//! Change events that are published to subscribers.

use std::sync::Arc;

use swarm_api::Object;
use swarm_api::object::Stored;

use super::object;

/// Type of change to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The object was created.
    Created,
    /// The object was updated.
    Updated,
    /// The object was removed.
    Removed,
}

/// Change to a single object.
#[derive(Clone)]
pub struct Change {
    /// Type of change.
    pub action: Action,
    /// New object, or its last state if it was removed.
    pub object: Arc<Object>,
    /// Previous object, or `None` if it was created.
    pub old: Option<Arc<Object>>,
}

impl std::fmt::Debug for Change {
    // Omit the object, which may contain a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = object::kind_name(object::kind(&self.object));
        write!(f, "{:?} {kind} {}", self.action, object::id(&self.object))
    }
}

impl Change {
    /// Returns the object if it is of kind `T`.
    pub fn object<T: Stored>(&self) -> Option<&T> {
        T::from_object(&self.object)
    }

    /// Returns the previous object if it is of kind `T`.
    pub fn old<T: Stored>(&self) -> Option<&T> {
        T::from_object(self.old.as_deref()?)
    }
}

/// All changes from one command.
#[derive(Debug, Clone)]
pub struct Commit {
    /// Log index of the command, which is also the version of every object it wrote.
    pub version: u64,
    /// Changes in the order of the command's actions.
    pub changes: Vec<Change>,
}
