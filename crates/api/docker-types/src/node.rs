//! Node JSON.

use swarm_api::{self as api, NodeAvailability, NodeRole, NodeState, Reachability};

use crate::header::Header;
use crate::spec::task::GenericResources;
use crate::tls::{RootCas, TlsInfo};
use crate::wire::decode::{DecodeError, Result};
use crate::wire::name::{Name, names};
use crate::wire::value::OrEmpty;
use crate::wire::{Mirror, StringMap, objects};

names! {
    NodeAvailability as availability { Active => "active", Pause => "pause", Drain => "drain" }
    NodeRole as role { Worker => "worker", Manager => "manager" }
    NodeState as state {
        NodeUnknown => "unknown",
        NodeDown => "down",
        NodeReady => "ready",
        NodeDisconnected => "disconnected",
    }
    Reachability as reachability {
        Unknown => "unknown", Unreachable => "unreachable", Reachable => "reachable",
    }
}

objects! {
    /// A node, as returned by `node inspect` and the node list.
    pub struct Node {
        #[serde(flatten)]
        header: Header,
        spec: NodeSpec,
        description: OrEmpty<NodeDescription>,
        status: NodeStatus,
        manager_status: Option<ManagerStatus> [omitempty],
    }

    /// The desired state of a node.
    pub struct NodeSpec {
        name: String [omitempty],
        labels: StringMap,
        role: Option<Name<NodeRole>>,
        availability: Option<Name<NodeAvailability>>,
    }

    /// The properties that a node reports.
    pub struct NodeDescription {
        hostname: String,
        platform: Platform,
        resources: Resources,
        engine: Engine,
        tls_info: TlsInfo as "TLSInfo",
    }

    /// The platform of a node.
    pub struct Platform {
        architecture: String,
        os: String as "OS",
    }

    /// The capacity of a node.
    pub struct Resources {
        nano_cpus: i64 as "NanoCPUs",
        memory_bytes: i64,
        generic_resources: GenericResources [omitempty],
    }

    /// The container engine of a node.
    pub struct Engine mirrors api::EngineDescription {
        version: String as "EngineVersion",
        labels: StringMap [omitempty],
        plugins: Vec<Plugin> [omitempty],
        runtimes: Vec<String> [omitempty],
    }

    /// A driver that an engine provides.
    pub struct Plugin mirrors api::Plugin {
        kind: String as "Type",
        name: String,
    }

    /// The observed state of a node.
    pub struct NodeStatus {
        state: Name<NodeState>,
        message: String [omitempty],
        addr: String,
        hostname_conflict: bool [omitempty],
    }

    /// The Raft status of a manager.
    pub struct ManagerStatus {
        leader: bool [omitempty],
        reachability: Name<Reachability>,
        addr: String,
    }
}

impl Mirror for NodeSpec {
    type Api = api::NodeSpec;

    fn from_api(spec: &api::NodeSpec) -> Self {
        let api::Annotations { name, labels } = spec.annotations.clone().unwrap_or_default();
        Self {
            name,
            labels,
            role: Some(Name(spec.desired_role())),
            availability: Some(Name(spec.availability())),
        }
    }

    fn into_api(self) -> Result<api::NodeSpec> {
        // Require both keys: their defaults would demote a manager or reactivate a drained node.
        let missing = |key| DecodeError::Invalid(format!("invalid node spec: {key} is required"));
        Ok(api::NodeSpec {
            annotations: Some(api::Annotations { name: self.name, labels: self.labels }),
            desired_role: self.role.ok_or_else(|| missing("Role"))?.into_api()?,
            availability: self.availability.ok_or_else(|| missing("Availability"))?.into_api()?,
        })
    }
}

/// Converts a node, without its `TLSInfo`.
pub fn node(node: &api::Node) -> Node {
    node_with_roots(node, &RootCas::default())
}

/// Like [`node`], but also populates `TLSInfo` from the node's reported certificate and the
/// cluster's root CAs.
pub fn node_with_roots(node: &api::Node, roots: &RootCas) -> Node {
    let status = node.status.clone().unwrap_or_default();
    Node {
        header: Header::new(&node.id, node.meta.as_ref()),
        spec: NodeSpec::from_api(&node.spec.clone().unwrap_or_default()),
        description: OrEmpty { object: node.description.clone().map(|d| description(d, roots)) },
        status: NodeStatus {
            state: Name(status.state()),
            message: status.message,
            addr: status.addr,
            hostname_conflict: status.hostname_conflict,
        },
        manager_status: node.manager_status.as_ref().map(|status| ManagerStatus {
            leader: status.leader,
            reachability: Name(status.reachability()),
            addr: status.addr.clone(),
        }),
    }
}

fn description(description: api::NodeDescription, roots: &RootCas) -> NodeDescription {
    let api::Platform { architecture, os } = description.platform.unwrap_or_default();
    let resources = description.resources.unwrap_or_default();
    NodeDescription {
        hostname: description.hostname,
        platform: Platform { architecture, os },
        resources: Resources {
            nano_cpus: resources.nano_cpus,
            memory_bytes: resources.memory_bytes,
            generic_resources: Mirror::from_api(&resources.generic),
        },
        engine: Engine::from_api(&description.engine.unwrap_or_default()),
        tls_info: description.tls.map(|tls| roots.node_tls_info(&tls)).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::wire::decode::decode;

    #[test]
    fn rejects_spec_without_role() {
        let parse = |json| decode::<NodeSpec>(json)?.into_api();
        let spec = parse(json!({"Role": "manager", "Availability": "drain"})).unwrap();
        assert_eq!(spec.desired_role(), NodeRole::Manager);
        assert_eq!(spec.availability(), NodeAvailability::Drain);
        let error = parse(json!({"Availability": "active"})).unwrap_err();
        assert_eq!(error.to_string(), "invalid node spec: Role is required");
        let error = parse(json!({"Role": "king", "Availability": "active"})).unwrap_err();
        assert_eq!(error.to_string(), "invalid Role \"king\": expected worker or manager");
    }
}
