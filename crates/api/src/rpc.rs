//! Lists all gRPC methods and messages from the protobuf descriptors. Tests use the list to verify that every method has
//! an authorization rule.

use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorSet};

const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// A gRPC method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RpcMethod {
    /// Service name, such as `Control`.
    pub service: String,
    /// Request path, such as `/swarm.v1.Control/GetNode`.
    pub path: String,
}

/// Returns the methods of all services, in file order.
pub fn methods() -> Vec<RpcMethod> {
    let mut methods = Vec::new();
    for file in file_descriptors().file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                methods.push(RpcMethod { service: service.name().to_owned(), path });
            }
        }
    }
    methods
}

/// Returns the descriptors of all messages defined in `proto/`.
pub fn messages() -> Vec<DescriptorProto> {
    let swarm_files =
        file_descriptors().file.into_iter().filter(|f| f.package().starts_with("swarm."));
    swarm_files.flat_map(|f| f.message_type).collect()
}

pub(crate) fn file_descriptors() -> FileDescriptorSet {
    // The build script generates the descriptors, so decoding cannot fail.
    FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_methods_of_all_services() {
        let methods = methods();
        assert!(methods.len() > 50, "{}", methods.len());
        for path in ["/swarm.v1.Control/GetCluster", "/swarm.v1.Raft/Append"] {
            assert!(methods.iter().any(|c| c.path == path), "{path}");
        }
    }
}
