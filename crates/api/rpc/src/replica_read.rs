//! Replica reads, which any manager may serve from its local copy of the state. Intended for
//! clients that poll frequently. Like all reads, they include every acknowledged write, or fail.

use tonic::Request;
use tonic::metadata::MetadataValue;

/// Metadata key with which a client opts in to replica reads.
pub const OPT_IN_HEADER: &str = "swarm-replica-read";

/// Allows a replica read for `request`. Writes and leader-only calls are still forwarded to the
/// leader.
pub fn allow<T>(request: &mut Request<T>) {
    request.metadata_mut().insert(OPT_IN_HEADER, MetadataValue::from_static("true"));
}
