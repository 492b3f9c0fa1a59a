//! Calls between different versions. Each request names the version of its sender.
//!
//! A server rejects a caller that is more than one minor version away. It also rejects a request of
//! a newer client that has unknown fields, because ignoring them would report a success for
//! something that was not done.

use swarm_api::cluster::version::{self, MinorVersion};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use crate::ErrorReason;
use crate::schema::{RequiredRole, required_role};

/// Metadata key of the caller's version.
pub const HEADER: &str = "swarm-version";

/// The call that serves every version, so that a client can show the version of the daemon.
const INFO_PATH: &str = "/swarm.v1.NodeControl/Info";

/// Handling of request fields that the server does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    Ignore,
    Reject,
}

/// Adds the version of this binary to the metadata of a request.
pub(crate) fn identify(metadata: &mut MetadataMap) {
    metadata.insert(HEADER, MetadataValue::from_static(version::binary()));
}

/// Returns the version of the caller, or `None` if it names none, like a third-party client.
pub fn caller_version(metadata: &MetadataMap) -> Option<MinorVersion> {
    metadata.get(HEADER)?.to_str().ok()?.parse().ok()
}

/// Checks that a daemon of the version `daemon` can serve the RPC at `path` to `caller`.
pub(crate) fn check(
    daemon: MinorVersion,
    caller: MinorVersion,
    path: &str,
) -> Result<UnknownFields, Status> {
    if caller == daemon || path == INFO_PATH {
        return Ok(UnknownFields::Ignore);
    }
    if !caller.is_within_skew(daemon) {
        return Err(skew_error(format!(
            "version {caller} cannot be used with swarmd {daemon}: versions may differ by only one \
             minor version; install version {daemon}"
        )));
    }

    // Nodes report what they know, and send anything essential only once its gate is open.
    let is_between_nodes = matches!(
        required_role(path),
        Some(RequiredRole::Nodes | RequiredRole::RaftPeers | RequiredRole::Anyone)
    );
    let is_newer_client = caller > daemon && !is_between_nodes;
    Ok(if is_newer_client { UnknownFields::Reject } else { UnknownFields::Ignore })
}

/// Returns the error for a request with fields that this version does not know.
pub(crate) fn unknown_fields_error() -> Status {
    skew_error(format!(
        "the request uses an option that swarmd {} does not support: omit it, or upgrade the \
         cluster",
        version::binary()
    ))
}

fn skew_error(message: String) -> Status {
    ErrorReason::VersionSkew.status(Code::FailedPrecondition, message, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serves_adjacent_versions_and_is_strict_only_with_newer_clients() {
        let client_call = "/swarm.v1.Services/CreateService";
        let node_call = "/swarm.v1.Dispatcher/Heartbeat";
        for (minor, path, expected) in [
            (3, client_call, None),
            (4, client_call, Some(UnknownFields::Ignore)),
            (5, client_call, Some(UnknownFields::Ignore)),
            (6, client_call, Some(UnknownFields::Reject)),
            (7, client_call, None),
            (6, node_call, Some(UnknownFields::Ignore)),
            (7, node_call, None),
            (7, INFO_PATH, Some(UnknownFields::Ignore)),
        ] {
            let result = check(MinorVersion::new(1, 5), MinorVersion::new(1, minor), path);
            assert_eq!(result.ok(), expected, "1.{minor} {path}");
        }
        assert!(required_role(INFO_PATH).is_some());
    }
}
