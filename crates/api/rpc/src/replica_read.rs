//! Replica reads, which any manager may serve from its local copy of the state. Intended for
//! clients that poll frequently and tolerate slightly stale data. Writes sent through the same
//! manager are always visible.

use tonic::Request;
use tonic::metadata::MetadataValue;

/// Metadata key with which a client opts in to replica reads.
pub const OPT_IN_HEADER: &str = "swarm-replica-read";

/// Metadata key in which the leader reports the minimum store version reflected in its response.
pub const STORE_VERSION_HEADER: &str = "swarm-store-version";

/// Allows a replica read for `request`. Writes and leader-only calls are still forwarded to the
/// leader.
pub fn allow<T>(request: &mut Request<T>) {
    request.metadata_mut().insert(OPT_IN_HEADER, MetadataValue::from_static("true"));
}
