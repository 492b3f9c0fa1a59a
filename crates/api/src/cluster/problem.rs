//! Accessors of problems. The `swarm-problem` crate finds them.

use crate::object::Stored;
use crate::stack::NAMESPACE_LABEL;
use crate::{Problem, ProblemObject, ProblemSeverity};

impl Problem {
    /// Describes the object, such as "service web".
    pub fn subject(&self) -> String {
        match &self.object {
            Some(object) if object.name.is_empty() => object.kind.clone(),
            Some(object) => format!("{} {}", object.kind, object.name),
            None => String::new(),
        }
    }

    /// Returns the ID of the object, which is empty unless it is stored.
    pub fn object_id(&self) -> &str {
        self.object.as_ref().map_or("", |object| &object.id)
    }

    /// Returns whether the problem makes `doctor` fail.
    pub fn is_unhealthy(&self) -> bool {
        !matches!(self.severity(), ProblemSeverity::Note | ProblemSeverity::Event)
    }

    /// Removes quoted commands, files and output from the cause. The remedy can quote them too.
    pub fn redact(&mut self) {
        if let Some(cause) = self.redacted_cause.take() {
            self.cause = cause;
            self.remedy = "run 'swarmctl doctor' for the details and the remedy".to_owned();
        }
    }
}

impl ProblemObject {
    /// Refers to a stored object.
    pub fn of<T: Stored>(object: &T) -> Self {
        let stack = object.labels().and_then(|labels| labels.get(NAMESPACE_LABEL));
        Self {
            kind: T::NOUN.into(),
            name: object.name().into(),
            id: object.id().into(),
            stack: stack.cloned().unwrap_or_default(),
        }
    }

    /// Refers to something that is not stored, such as a container.
    pub fn named(kind: &str, name: impl Into<String>) -> Self {
        Self { kind: kind.into(), name: name.into(), ..Self::default() }
    }

    /// Refers to the only object of its kind, such as the registry.
    pub fn only(kind: &str) -> Self {
        Self::named(kind, "")
    }
}

impl ProblemSeverity {
    /// Returns the name used in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
            Self::Event => "event",
        }
    }
}
