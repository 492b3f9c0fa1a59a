//! Lists all gRPC methods and messages from the protobuf descriptors. Tests use the list to verify that every method is
//! covered by a rule.

use prost::Message;
use prost_types::{DescriptorProto, FileDescriptorSet};

const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// A gRPC method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rpc {
    /// Service name, such as `Control`.
    pub service: String,
    /// Request path, such as `/swarm.v1.Control/GetNode`.
    pub path: String,
}

/// Returns the methods of all services, in file order.
pub fn all() -> Vec<Rpc> {
    let mut calls = Vec::new();
    for file in files().file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                calls.push(Rpc { service: service.name().to_owned(), path });
            }
        }
    }
    calls
}

/// Returns the descriptors of all messages defined in `proto/`.
pub fn messages() -> Vec<DescriptorProto> {
    let swarm_files = files().file.into_iter().filter(|f| f.package().starts_with("swarm."));
    swarm_files.flat_map(|f| f.message_type).collect()
}

fn files() -> FileDescriptorSet {
    // The build script generates the descriptors, so decoding cannot fail.
    FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_methods_of_all_services() {
        let calls = all();
        assert!(calls.len() > 50, "{}", calls.len());
        for path in ["/swarm.v1.Control/GetCluster", "/swarm.v1.Raft/Append"] {
            assert!(calls.iter().any(|c| c.path == path), "{path}");
        }
    }
}
