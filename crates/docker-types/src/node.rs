//! Node JSON.

use serde_json::{Value, json};
use swarm_api::{
    ManagerStatus, Node, NodeAvailability, NodeDescription, NodeRole, NodeState, Reachability,
};

use crate::tls::RootCas;
use crate::{ObjectBuilder, list, map, object_header};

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
    with_roots(node, &RootCas::default())
}

/// Like [`node`], but also populates `TLSInfo` from the node's reported certificate and the cluster's root CAs.
pub fn with_roots(node: &Node, roots: &RootCas) -> Value {
    let spec = node.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.clone().unwrap_or_default();
    let spec = ObjectBuilder::default()
        .opt("Name", annotations.name)
        .set("Labels", map(&annotations.labels))
        .set("Role", role(spec.desired_role()))
        .set("Availability", availability(spec.availability()))
        .build();
    let status = node.status.clone().unwrap_or_default();
    let status = ObjectBuilder::default()
        .set("State", state(status.state()))
        .opt("Message", status.message)
        .set("Addr", status.addr)
        .opt("HostnameConflict", status.hostname_conflict)
        .build();
    object_header(&node.id, node.meta.as_ref())
        .set("Spec", spec)
        .set("Description", description(node.description.as_ref(), roots))
        .set("Status", status)
        .opt("ManagerStatus", node.manager_status.as_ref().map(manager))
        .build()
}

fn manager(status: &ManagerStatus) -> Value {
    ObjectBuilder::default()
        .opt("Leader", status.leader)
        .set("Reachability", reachability(status.reachability()))
        .set("Addr", status.addr.as_str())
        .build()
}

fn description(description: Option<&NodeDescription>, roots: &RootCas) -> Value {
    let Some(d) = description else { return json!({}) };
    let platform = d.platform.clone().unwrap_or_default();
    let resources = d.resources.clone().unwrap_or_default();
    let engine = d.engine.clone().unwrap_or_default();
    let tls = d.tls.as_ref().map_or_else(|| json!({}), |tls| roots.node_tls_info(tls));
    ObjectBuilder::default()
        .set("Hostname", d.hostname.as_str())
        .set("Platform", json!({"Architecture": platform.architecture, "OS": platform.os}))
        .set(
            "Resources",
            ObjectBuilder::default()
                .set("NanoCPUs", resources.nano_cpus)
                .set("MemoryBytes", resources.memory_bytes)
                .opt("GenericResources", crate::spec::generic(&resources.generic))
                .build(),
        )
        .set(
            "Engine",
            ObjectBuilder::default()
                .set("EngineVersion", engine.version)
                .opt("Labels", map(&engine.labels))
                .opt("Plugins", list(&engine.plugins, |p| json!({"Type": p.kind, "Name": p.name})))
                .build(),
        )
        .set("TLSInfo", tls)
        .build()
}
