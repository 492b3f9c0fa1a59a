//! Describes all gRPC methods and messages. The rules of a method are options in its `.proto` file;
//! see `proto/rpc/rules.proto`.

use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorSet};
use swarm_api::{ApiClient, ClientRole};
use tonic::{Code, Status};

use crate::ErrorReason;

const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

#[allow(clippy::all, dead_code, reason = "generated code")]
mod options {
    include!(concat!(env!("OUT_DIR"), "/swarm.rs"));
}

pub use options::{Effect, ReadKind, RequiredRole};

/// Sorted by path.
static METHODS: &[Method] = include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// A gRPC method and its rules.
#[derive(Debug, PartialEq, Eq)]
pub struct Method {
    /// Request path, such as `/swarm.v1.Nodes/GetNode`.
    pub path: &'static str,
    /// Service name, such as `Nodes`.
    pub service: &'static str,
    /// Full name of the request message, such as `.swarm.v1.GetNodeRequest`.
    pub request_type: &'static str,
    /// Full name of the response message.
    pub response_type: &'static str,
    /// The role required to call the method.
    pub role: RequiredRole,
    /// Whether calls are audited.
    pub effect: Effect,
    /// `None` if a follower must not serve the call from its replica.
    pub replica_read: Option<ReadKind>,
    /// Whether the decoded size of a request is charged to the caller's budget.
    pub has_large_requests: bool,
    /// Whether the caller sends any number of request messages.
    pub takes_stream: bool,
}

/// Returns the methods of all services, sorted by path.
pub fn methods() -> &'static [Method] {
    METHODS
}

/// Returns the method at `path` (`/swarm.v1.SERVICE/METHOD`), or `None` for an unknown RPC.
pub fn method(path: &str) -> Option<&'static Method> {
    let index = METHODS.binary_search_by(|method| method.path.cmp(path)).ok()?;
    Some(&METHODS[index])
}

/// Returns the role required for the RPC at `path`, or `None` for an unknown RPC.
pub fn required_role(path: &str) -> Option<RequiredRole> {
    Some(method(path)?.role)
}

/// Returns the effect of the RPC at `path`, or `None` for an unknown RPC.
pub fn effect(path: &str) -> Option<Effect> {
    Some(method(path)?.effect)
}

impl RequiredRole {
    /// Denies a client that does not have this role. `path` is used in the error message.
    pub fn check_client(self, client: &ApiClient, path: &str) -> Result<(), Status> {
        let role = client.role();
        let (allowed_callers, is_allowed) = match self {
            Self::Anyone | Self::Viewers => return Ok(()),
            Self::Operators => ("operators and admins", role != ClientRole::Viewer),
            Self::Admins => ("admins", role == ClientRole::Admin),
            Self::LocalRoot => ("root on the local node", false),
            Self::Nodes | Self::RaftPeers => ("nodes", false),
        };
        if is_allowed {
            return Ok(());
        }

        let method = path.rsplit('/').next().unwrap_or_default();
        let message = format!(
            "client {} has the role {}: {method} is restricted to {allowed_callers}",
            client.name,
            role.as_str()
        );
        let no_cause = "";
        Err(ErrorReason::RoleDenied.status(Code::PermissionDenied, message, no_cause))
    }
}

/// Returns the descriptors of all messages defined in `proto/`.
pub fn messages() -> Vec<DescriptorProto> {
    let swarm_files =
        file_descriptors().file.into_iter().filter(|f| f.package().starts_with("swarm."));
    swarm_files.flat_map(|f| f.message_type).collect()
}

/// Returns the descriptors of the files in `proto/rpc` and of their imports.
pub fn file_descriptors() -> FileDescriptorSet {
    // The build script generates the descriptors, so decoding cannot fail.
    FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_every_method_by_path() {
        assert!(methods().len() > 50);
        for expected in methods() {
            assert_eq!(method(expected.path), Some(expected));
        }
        assert_eq!(method("/swarm.v1.Nodes/GetService"), None);
    }

    #[test]
    fn only_reads_are_served_by_replicas() {
        let kind = |path| method(path).unwrap().replica_read;
        assert_eq!(kind("/swarm.v1.Services/ListServices"), Some(ReadKind::Objects));
        assert_eq!(kind("/swarm.v1.Nodes/GetNode"), Some(ReadKind::ManagerStatuses));
        assert_eq!(kind("/swarm.v1.Ingress/GetCanary"), None);

        for method in methods().iter().filter(|method| method.replica_read.is_some()) {
            let is_read = ["/Get", "/List", "/Watch"].iter().any(|verb| method.path.contains(verb));
            assert!(is_read, "{}", method.path);
        }
    }
}
