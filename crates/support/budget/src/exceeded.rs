//! Error type and rejection counters for exceeded budgets.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::Status;
use tonic::metadata::MetadataValue;

/// Metadata key that distinguishes an exceeded budget from other `RESOURCE_EXHAUSTED` errors, such
/// as a full disk.
const MARKER_HEADER: &str = "swarm-budget-exceeded";

/// A limited resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Connections,
    Requests,
    MessageSize,
    RequestBytes,
    ResponseBytes,
    BodyTimeout,
    Cpu,
}

impl Resource {
    /// Returns the label value used in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::MessageSize => "message_size",
            Self::RequestBytes => "request_bytes",
            Self::ResponseBytes => "response_bytes",
            Self::BodyTimeout => "body_time",
            Self::Cpu => "cpu",
        }
    }
}

/// Error returned when a caller exceeds its budget. Maps to `RESOURCE_EXHAUSTED` in gRPC and 429 in
/// HTTP.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{caller} exceeded its budget: {limit}")]
pub struct Exceeded {
    /// Name of the caller.
    pub caller: String,
    /// The resource that ran out.
    pub resource: Resource,
    /// Description of the limit.
    pub limit: String,
}

impl From<Exceeded> for Status {
    fn from(exceeded: Exceeded) -> Self {
        let mut status = Self::resource_exhausted(exceeded.to_string());
        status
            .metadata_mut()
            .insert(MARKER_HEADER, MetadataValue::from_static(exceeded.resource.name()));
        status
    }
}

/// Returns whether `status` was created from an [`Exceeded`], on this node or another.
pub fn is_exceeded(status: &Status) -> bool {
    status.metadata().contains_key(MARKER_HEADER)
}

/// Counts rejections by class of caller and resource. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct Rejections(Arc<Mutex<BTreeMap<(&'static str, Resource), u64>>>);

impl Rejections {
    pub(crate) fn record(&self, class: &'static str, resource: Resource) {
        *self.0.lock().entry((class, resource)).or_default() += 1;
    }

    /// Returns all counters that are not zero.
    pub fn snapshot(&self) -> Vec<(&'static str, Resource, u64)> {
        self.0.lock().iter().map(|(&(class, resource), &count)| (class, resource, count)).collect()
    }
}
