//! Node JSON.

use serde_json::{Value, json};
use swarm_api::{
    ManagerStatus, Node, NodeAvailability, NodeDescription, NodeRole, NodeState, Reachability,
};

use crate::tls::RootCas;
use crate::{ObjectBuilder, map_to_json, object_header, to_json_array};

/// Returns `active`, `pause` or `drain`.
pub fn availability(availability: NodeAvailability) -> &'static str {
    match availability {
        NodeAvailability::Active => "active",
        NodeAvailability::Pause => "pause",
        NodeAvailability::Drain => "drain",
    }
}

/// Returns `unknown`, `down`, `ready` or `disconnected`.
pub fn state(state: NodeState) -> &'static str {
    match state {
        NodeState::NodeUnknown => "unknown",
        NodeState::NodeDown => "down",
        NodeState::NodeReady => "ready",
        NodeState::NodeDisconnected => "disconnected",
    }
}

/// Returns `worker` or `manager`.
pub fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Worker => "worker",
        NodeRole::Manager => "manager",
    }
}

/// Returns `unknown`, `unreachable` or `reachable`.
pub fn reachability(reachability: Reachability) -> &'static str {
    match reachability {
        Reachability::Unknown => "unknown",
        Reachability::Unreachable => "unreachable",
        Reachability::Reachable => "reachable",
    }
}

/// Converts a node to the `node inspect` format.
pub fn node(node: &Node) -> Value {
    node_with_roots(node, &RootCas::default())
}

/// Like [`node`], but also populates `TLSInfo` from the node's reported certificate and the cluster's root CAs.
pub fn node_with_roots(node: &Node, roots: &RootCas) -> Value {
    let spec = node.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.clone().unwrap_or_default();
    let spec = ObjectBuilder::default()
        .set_non_empty("Name", annotations.name)
        .set("Labels", map_to_json(&annotations.labels))
        .set("Role", role(spec.desired_role()))
        .set("Availability", availability(spec.availability()))
        .build();
    let status = node.status.clone().unwrap_or_default();
    let status = ObjectBuilder::default()
        .set("State", state(status.state()))
        .set_non_empty("Message", status.message)
        .set("Addr", status.addr)
        .set_non_empty("HostnameConflict", status.hostname_conflict)
        .build();
    object_header(&node.id, node.meta.as_ref())
        .set("Spec", spec)
        .set("Description", description(node.description.as_ref(), roots))
        .set("Status", status)
        .set_non_empty("ManagerStatus", node.manager_status.as_ref().map(manager_status))
        .build()
}

fn manager_status(status: &ManagerStatus) -> Value {
    ObjectBuilder::default()
        .set_non_empty("Leader", status.leader)
        .set("Reachability", reachability(status.reachability()))
        .set("Addr", status.addr.as_str())
        .build()
}

fn description(description: Option<&NodeDescription>, roots: &RootCas) -> Value {
    let Some(description) = description else { return json!({}) };
    let platform = description.platform.clone().unwrap_or_default();
    let resources = description.resources.clone().unwrap_or_default();
    let engine = description.engine.clone().unwrap_or_default();
    let tls = description.tls.as_ref().map_or_else(|| json!({}), |tls| roots.node_tls_info(tls));
    ObjectBuilder::default()
        .set("Hostname", description.hostname.as_str())
        .set("Platform", json!({"Architecture": platform.architecture, "OS": platform.os}))
        .set(
            "Resources",
            ObjectBuilder::default()
                .set("NanoCPUs", resources.nano_cpus)
                .set("MemoryBytes", resources.memory_bytes)
                .set_non_empty(
                    "GenericResources",
                    crate::spec::generic_resources(&resources.generic),
                )
                .build(),
        )
        .set(
            "Engine",
            ObjectBuilder::default()
                .set("EngineVersion", engine.version)
                .set_non_empty("Labels", map_to_json(&engine.labels))
                .set_non_empty(
                    "Plugins",
                    to_json_array(&engine.plugins, |p| json!({"Type": p.kind, "Name": p.name})),
                )
                .build(),
        )
        .set("TLSInfo", tls)
        .build()
}
