//! Node registration, heartbeat updates and session messages.

use ipnet::Ipv4Net;
use swarm_access::error::ApiError;
use swarm_api::id::IdBuf;
use swarm_api::text::sanitize::{escape_single_line, truncate_middle};
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{DiskPressure, Node, NodeDescription, NodeRole, NodeState, NodeTlsInfo, TunnelKey};
use swarm_identity::ca::{issuing_digest, trusted_roots};
use swarm_identity::hostname;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{ManagerPeer, SessionMessage, SessionRequest};

use crate::Shared;
use crate::session::Session;
use crate::session::liveness::{heartbeat_period, set_state};
use crate::session::machine::{Admitted, mark_volumes_reverted};
use crate::session::validate_node;
use crate::session::validate_node::AddressConflict;

/// The status message of a ready node, which replaces the reason that it was not ready.
const NO_MESSAGE: &str = "";

/// Stores the node's description and marks it ready. Skips the write if unchanged, so reconnecting
/// to a new leader causes no commits. A node with an address conflict or an unsupported version is
/// marked down and receives an error.
pub(crate) async fn register(
    shared: &Shared,
    session: &Session,
    request: &SessionRequest,
    admitted: Option<&Admitted>,
) -> Result<(), ApiError> {
    let description = request.description.as_ref();
    if let Some(description) = description {
        validate_node::check(description)?;
    }

    let now = shared.clock.now();
    let commit = shared.store.transact(now, |tx| {
        let Some(node) = tx.view().get::<Node>(&session.node_id).cloned() else {
            let message = format!("node {} is not in the cluster", session.node_id);
            return Err(ApiError::Denied(message));
        };
        if let Some(description) = description {
            validate_node::check_key_ownership(
                tx.view(),
                &node,
                &description.tunnel_keys,
                session.remote_addr,
            )?;
        }

        // This is part of the transaction, so that an old daemon cannot register just after a
        // finalization has checked the nodes.
        if let Some(description) = description
            && let Some(cluster) = tx.view().cluster()
        {
            let reported = description.engine.as_ref().map_or("", |engine| &engine.version);
            if let Err(error) = cluster.check_node_version(reported) {
                return reject_registration(tx, &node, error.to_string(), now);
            }
        }

        // Two nodes of a site must not have the same address. In a conflict, one of them is marked
        // down. Without a description, the stored addresses come into use again, so they are
        // checked.
        let conflict = description.or(node.description.as_ref()).and_then(|description| {
            AddressConflict::find(tx.view(), &node, description, session.remote_addr, now)
        });
        let Some(conflict) = conflict else {
            accept_registration(tx, &node, session, request, admitted, now)?;
            return Ok(Registration::Accepted);
        };

        if !owns_address(shared, session, &node, &conflict) {
            return reject_registration(tx, &node, conflict.rejection_message(), now);
        }

        if let Some(mut other) = tx.view().get::<Node>(&conflict.node_id).cloned() {
            set_state(&mut other, NodeState::NodeDown, &conflict.eviction_message(&node), now);
            tx.update(other)?;
        }
        accept_registration(tx, &node, session, request, admitted, now)?;
        Ok(Registration::Replaced(conflict.node_id))
    });

    let registration = commit.await?;
    record_move(shared, session, description);

    match registration {
        Registration::Accepted => {}
        Registration::Rejected(reason) => return Err(ApiError::Conflict(reason)),
        Registration::Replaced(other) => {
            if let Some(session) = shared.sessions.get(&other) {
                shared.sessions.close(&session);
            }
        }
    }

    if let Some(admitted) = admitted {
        shared.machines.reset_stamp(&session.node_id);
        if admitted.is_reverted {
            tracing::warn!(node = %session.node_id, "node was reverted to an older disk");
        }
    }
    Ok(())
}

/// Marks `node` as down, with `reason` as its status message.
fn reject_registration(
    tx: &mut Transaction,
    node: &Node,
    reason: String,
    now: UnixTime,
) -> Result<Registration, ApiError> {
    let mut rejected = node.clone();
    set_state(&mut rejected, NodeState::NodeDown, &reason, now);
    if rejected != *node {
        tx.update(rejected)?;
    }
    Ok(Registration::Rejected(reason))
}

/// Outcome of a registration.
enum Registration {
    Accepted,
    /// Another node owns one of the addresses, or the version of the daemon is not supported.
    Rejected(String),
    /// Accepted after evicting the given node, which had wrongly claimed one of the addresses.
    Replaced(IdBuf<Node>),
}

/// Returns whether the registering `node` wins an address conflict. It wins in three cases:
///
/// - The other node is disconnected, and its host has rejoined as `node`, which is then new.
/// - The other node has given up the address, by asking for another one.
/// - It connects from the disputed address, or from the site that the other node only claims.
fn owns_address(
    shared: &Shared,
    session: &Session,
    node: &Node,
    conflict: &AddressConflict,
) -> bool {
    let other_remote =
        shared.sessions.get(&conflict.node_id).and_then(|other| other.active_remote_addr());
    let has_rejoined = !node.has_registered() && conflict.is_same_host && other_remote.is_none();
    let has_other_moved =
        conflict.is_not_ready && shared.moved_nodes.lock().contains(&conflict.node_id);
    let has_better_proof = conflict.matches_source_ip(session.remote_addr)
        && !conflict.matches_source_ip(other_remote)
        && !conflict.is_other_in_site();

    has_rejoined || has_other_moved || has_better_proof
}

/// Records whether the node has asked for other addresses than those that are stored after its
/// registration, which means that it was rejected. Two hosts of a site can exchange their addresses
/// through DHCP, and each would otherwise be blocked by the reservation of the other.
fn record_move(shared: &Shared, session: &Session, description: Option<&NodeDescription>) {
    let view = shared.store.view();
    let has_moved = match (view.get::<Node>(&session.node_id), description) {
        (Some(node), Some(description)) => !validate_node::has_same_addresses(node, description),
        _ => false,
    };

    let mut moved_nodes = shared.moved_nodes.lock();
    if has_moved {
        moved_nodes.retain(|id| view.get::<Node>(id).is_some());
        moved_nodes.insert(session.node_id.clone());
    } else {
        moved_nodes.remove(&session.node_id);
    }
}

/// Stores the node's description, hostname claim and address, and marks it ready.
fn accept_registration(
    tx: &mut Transaction,
    node: &Node,
    session: &Session,
    request: &SessionRequest,
    admitted: Option<&Admitted>,
    now: UnixTime,
) -> Result<(), ApiError> {
    let mut updated = node.clone();
    if let Some(admitted) = admitted {
        updated.status.get_or_insert_default().machine = Some(admitted.machine.clone());
        if admitted.is_reverted {
            mark_volumes_reverted(tx, node.id())?;
        }
    }
    if let Some(description) = &request.description {
        updated.description = Some(sanitize_description(description, node));
    }
    if request.is_first {
        updated.status.get_or_insert_default().daemon_started_at = Some(now.into());
    }
    // Other nodes that lose their claim to the hostname must be written too.
    let previous_owners = hostname::claim(tx.view(), node, &mut updated, session.remote_addr);

    let observed_addr = validate_node::observed_addr(node, &updated, session.remote_addr);
    updated.status.get_or_insert_default().observed_addr = observed_addr;
    let addr = status_addr(&updated, session);
    set_state(&mut updated, NodeState::NodeReady, NO_MESSAGE, now);
    updated.status.get_or_insert_default().addr = addr;

    if updated == *node {
        return Ok(());
    }

    let is_renamed = updated.hostname() != node.hostname();
    tx.update(updated)?;
    for previous_owner in previous_owners {
        tx.update(previous_owner)?;
    }
    if is_renamed {
        hostname::release(tx, node)?;
    }
    Ok(())
}

/// Returns the address that lists show and `node.ip` constraints match. A worker can claim any
/// address, so as in Docker, it gets one from which it has connected. Behind NAT, that remains the
/// router's while a manager in the same site sees the local one.
fn status_addr(node: &Node, session: &Session) -> String {
    let description = node.description.clone().unwrap_or_default();
    let is_manager = node.role() == NodeRole::Manager;

    if is_manager && !description.public_addr.is_empty() {
        return description.public_addr;
    }
    if !node.observed_addr().is_empty() {
        return node.observed_addr().to_owned();
    }

    // A worker with several local addresses can connect to each manager from another one. It keeps
    // the first for as long as it has it, so that a new leader evicts none of its tasks.
    let stored = node.status.as_ref().map_or("", |status| status.addr.as_str());
    let is_still_local =
        stored.parse().is_ok_and(|ip| node.has_address(ip) || stored == description.secondary_addr);
    if !is_manager && is_still_local {
        return stored.to_owned();
    }

    // The session of a manager can be local, and only a local call has no address.
    match session.remote_addr {
        Some(remote) if !is_manager || description.data_path_addr.is_empty() => remote.to_string(),
        _ => description.data_path_addr,
    }
}

/// Marks a node ready again after a heartbeat. Performs no write if it is already ready.
pub(crate) async fn ensure_ready(shared: &Shared, session: &Session) -> Result<(), ApiError> {
    let needs_update =
        shared.store.view().get::<Node>(&session.node_id).is_some_and(|n| !n.is_ready());
    if !needs_update {
        return Ok(());
    }

    let now = shared.clock.now();
    shared
        .store
        .transact(now, |tx| {
            let node = tx.view().get::<Node>(&session.node_id);
            let Some(mut node) = node.filter(|node| !node.is_ready()).cloned() else {
                return Ok(());
            };

            // The session may have timed out or been replaced while this write was queued.
            if shared.sessions.find(&session.node_id, &session.id).is_some() {
                set_state(&mut node, NodeState::NodeReady, NO_MESSAGE, now);
                tx.update(node)?;
            }
            Ok(())
        })
        .await
}

/// Node state reported in a heartbeat.
pub(crate) struct Heartbeat {
    /// Omitted if unchanged.
    pub(crate) description: Option<NodeDescription>,
    pub(crate) tls: Option<NodeTlsInfo>,
    /// Empty if unchanged.
    pub(crate) tunnel_keys: Vec<TunnelKey>,
    /// Offset of the node's clock from the leader's in milliseconds; positive if ahead.
    pub(crate) skew_ms: Option<i64>,
    /// Omitted if unchanged.
    pub(crate) disk: Option<DiskPressure>,
}

/// Maximum number of host routes stored per node. Nodes apply the same limit.
const MAX_HOST_ROUTES: usize = 256;
/// Maximum number of client addresses and ports stored per node.
const MAX_CLIENT_ADDRS: usize = 16;
/// Maximum number of interface addresses stored per node.
const MAX_INTERFACE_ADDRS: usize = 64;
/// Maximum number of relayed paths stored per node.
const MAX_RELAYED_PATHS: usize = 16;
/// Maximum length of the error of a node's HTTP proxy, in bytes.
const MAX_PROXY_ERROR_LEN: usize = 400;
/// Minimum prefix length of a host route. Wider routes would leave no address space for networks.
const MIN_ROUTE_PREFIX_LEN: u8 = 8;

/// Truncates lists and drops invalid routes. A newly started daemon has not loaded its keys yet, so
/// the stored keys are preserved to prevent another node from claiming them.
fn sanitize_description(reported: &NodeDescription, node: &Node) -> NodeDescription {
    let mut sanitized =
        NodeDescription { host_routes: sanitize_routes(&reported.host_routes), ..reported.clone() };
    sanitized.client_addrs.truncate(MAX_CLIENT_ADDRS);
    sanitized.interface_addrs.retain(|addr| addr.parse::<std::net::IpAddr>().is_ok());
    sanitized.interface_addrs.truncate(MAX_INTERFACE_ADDRS);
    sanitized
        .relayed_paths
        .retain(|path| is_plain_id(&path.node_id) && is_plain_id(&path.relay_id));
    sanitized.relayed_paths.truncate(MAX_RELAYED_PATHS);
    sanitized.client_ports.truncate(MAX_CLIENT_ADDRS);
    swarm_api::network::floating_address::sanitize(&mut sanitized.floating_addresses);
    swarm_api::network::port_owner::sanitize(&mut sanitized.port_owners);
    sanitized.cdi_devices.retain(|name| swarm_api::container::host_access::is_cdi_name(name));
    sanitized.cdi_devices.truncate(swarm_api::container::gpu::MAX_NODE_DEVICES);
    if let Some(engine) = &mut sanitized.engine {
        engine.runtimes.retain(|name| swarm_api::container::runtime::check_name(name).is_ok());
        engine.runtimes.truncate(swarm_api::container::runtime::MAX_NODE_RUNTIMES);
    }

    swarm_api::network::firewall::sanitize(&mut sanitized.firewall_blocks);
    swarm_api::network::firewall::sanitize_closed(&mut sanitized.closed_ports);
    sanitized.http_proxy_error = escape_single_line(&reported.http_proxy_error).into_owned();
    truncate_middle(&mut sanitized.http_proxy_error, MAX_PROXY_ERROR_LEN);

    if reported.tunnel_keys.is_empty()
        && let Some(stored) = &node.description
    {
        sanitized.tunnel_keys.clone_from(&stored.tunnel_keys);
    }
    sanitized
}

/// Returns whether a node ID from a description is safe to print.
fn is_plain_id(id: &str) -> bool {
    id.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Returns the valid host routes in canonical form.
fn sanitize_routes(reported: &[String]) -> Vec<String> {
    let parsed =
        reported.iter().take(MAX_HOST_ROUTES).filter_map(|text| text.parse::<Ipv4Net>().ok());
    let valid = parsed.filter(|route| route.prefix_len() >= MIN_ROUTE_PREFIX_LEN);
    valid.map(|route| route.trunc().to_string()).collect()
}

/// Minimum recorded clock skew in milliseconds. Smaller values may be network latency.
const MIN_SKEW_MS: i64 = 2_000;
/// Minimum change in milliseconds before the recorded skew is updated.
const SKEW_STEP_MS: u64 = 1_000;

/// Stores changes reported in a heartbeat, such as hostname, resources, certificates, keys or clock
/// skew. Writes are limited to one per second per session.
pub(crate) async fn record_heartbeat(
    shared: &Shared,
    session: &Session,
    heartbeat: &Heartbeat,
) -> Result<(), ApiError> {
    let view = shared.store.view();
    if let Some(node) = view.get::<Node>(&session.node_id) {
        let description_keys = heartbeat.description.as_ref().map_or(&[][..], |d| &d.tunnel_keys);
        for keys in [description_keys, &heartbeat.tunnel_keys[..]] {
            validate_node::check_key_ownership(&view, node, keys, session.remote_addr)?;
        }
    }

    // Most heartbeats change nothing. Those that do are applied again inside the transaction.
    if apply_heartbeat(&view, session, heartbeat).is_none() || !session.try_reserve_write() {
        return Ok(());
    }

    shared
        .store
        .transact(shared.clock.now(), |tx| {
            let Some(updated) = apply_heartbeat(tx.view(), session, heartbeat) else {
                return Ok(());
            };
            let stored = tx.view().get::<Node>(&session.node_id).cloned();
            let renamed = stored.filter(|stored| stored.hostname() != updated.hostname());
            tx.update(updated)?;
            if let Some(stored) = renamed {
                hostname::release(tx, &stored)?;
            }
            Ok(())
        })
        .await
}

/// Returns the node with the heartbeat's changes applied, or `None` if the node is unchanged or was
/// removed.
fn apply_heartbeat(view: &View, session: &Session, heartbeat: &Heartbeat) -> Option<Node> {
    let node = view.get::<Node>(&session.node_id)?;
    let mut updated = node.clone();

    if let Some(description) = &heartbeat.description
        && validate_node::check(description).is_ok()
    {
        // Addresses are validated, and can change, only at registration.
        let NodeDescription { data_path_addr, listen_addr, public_addr, tls, .. } =
            updated.description.take().unwrap_or_default();
        updated.description = Some(NodeDescription {
            data_path_addr,
            listen_addr,
            public_addr,
            tls,
            ..sanitize_description(description, node)
        });
        let remote_addr = None;
        hostname::claim(view, node, &mut updated, remote_addr);
    }

    if let Some(tls) = &heartbeat.tls
        && validate_node::is_within_size_limit(tls)
    {
        updated.description.get_or_insert_default().tls = Some(tls.clone());
    }

    if !heartbeat.tunnel_keys.is_empty() {
        updated.description.get_or_insert_default().tunnel_keys.clone_from(&heartbeat.tunnel_keys);
    }

    let stored = updated.status.as_ref().map_or(0, |s| s.clock_skew_ms);
    if let Some(skew) = heartbeat.skew_ms.and_then(|skew| skew_update(stored, skew)) {
        updated.status.get_or_insert_default().clock_skew_ms = skew;
    }

    // Available space changes constantly, so the node reports it only when relevant.
    if let Some(disk) = &heartbeat.disk
        && validate_node::is_within_size_limit(disk)
    {
        let stored = &mut updated.status.get_or_insert_default().disk;
        // An absent value is equivalent to the default, which therefore causes no write.
        if stored.clone().unwrap_or_default() != *disk {
            *stored = Some(disk.clone());
        }
    }

    if updated == *node { None } else { Some(updated) }
}

/// Returns the skew to store, or `None` if it does not differ significantly from `stored`.
fn skew_update(stored: i64, skew: i64) -> Option<i64> {
    if skew.abs() < MIN_SKEW_MS {
        // The clock is correct, so a stored skew is cleared.
        return if stored == 0 { None } else { Some(0) };
    }

    let is_significant = stored == 0 || stored.abs_diff(skew) >= SKEW_STEP_MS;
    if is_significant { Some(skew) } else { None }
}

/// Builds the session message. Returns `None` if the node was removed.
pub(crate) fn session_message(
    view: &View,
    managers: Vec<ManagerPeer>,
    session: &Session,
) -> Option<SessionMessage> {
    let node = view.get::<Node>(&session.node_id)?;
    let cluster = view.cluster();
    let root = cluster.and_then(|c| c.root_ca.as_ref());

    let mut registry = cluster.and_then(|c| c.registry.clone());
    if node.role() != NodeRole::Manager
        && let Some(registry) = &mut registry
    {
        // These credentials allow push and delete. Workers pull through the managers instead.
        registry.auth = None;
    }

    let spec = cluster.and_then(|c| c.spec.as_ref());
    let remote_access = spec.and_then(|spec| spec.remote_access.clone());
    Some(SessionMessage {
        session_id: session.id.clone(),
        node: Some(node.clone()),
        managers,
        root_ca_pem: root.map(trusted_roots).unwrap_or_default(),
        issuer: root.map(issuing_digest).unwrap_or_default(),
        data_path_port: cluster.map_or(0, |c| c.data_path_port),
        heartbeat_period: Some(to_proto(heartbeat_period(view))),
        api_clients: view
            .clients()
            .filter(|client| !client.visitor)
            .map(|client| client_for(node, client))
            .collect(),
        registry,
        registry_caches: cluster.map(|c| c.registry_caches.clone()).unwrap_or_default(),
        default_log_driver: spec.and_then(|spec| spec.default_log_driver.clone()),
        log_export: spec.and_then(|spec| spec.log_export.clone()),
        remote_access: remote_access.filter(|_| node.role() == NodeRole::Manager),
        inline_encryption: spec.is_some_and(swarm_api::ClusterSpec::inline_encryption),
        trust_policy: cluster.and_then(swarm_api::Cluster::node_trust_policy),
        cluster_version: cluster.map(|c| c.cluster_version.clone()).unwrap_or_default(),
    })
}

/// Returns what `node` may know about a client. Managers have the whole store anyway.
fn client_for(node: &Node, client: &swarm_api::ApiClient) -> swarm_api::ApiClient {
    let mut client = client.clone();
    if node.role() != NodeRole::Manager && client.kind() == swarm_api::ClientKind::Session {
        // The name is often an email address, and so is the subject behind the digest.
        client.name.clone_from(&client.id);
        client.subject_digest.clear();
    }
    client
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_does_not_learn_who_has_signed_in() {
        let session = swarm_api::ApiClient {
            id: "s1".into(),
            name: "corp:ann@example.com".into(),
            kind: swarm_api::ClientKind::Session.into(),
            subject_digest: "digest-of-ann".into(),
            ..Default::default()
        };

        let sent = client_for(&Node::default(), &session);
        assert_eq!((sent.name.as_str(), sent.subject_digest.as_str()), ("s1", ""));
    }

    #[test]
    fn sanitizes_host_routes() {
        let reported = ["10.0.32.5/24", "0.0.0.0/0", "nonsense", "fd00::/64"].map(str::to_owned);
        assert_eq!(sanitize_routes(&reported), ["10.0.32.0/24"]);
        let many: Vec<String> =
            (0..=255).flat_map(|n| [format!("10.{n}.0.0/24"), format!("11.{n}.0.0/24")]).collect();
        assert_eq!(sanitize_routes(&many).len(), MAX_HOST_ROUTES);
    }

    #[test]
    fn records_only_significant_clock_skew_changes() {
        assert_eq!(skew_update(0, 1_900), None);
        assert_eq!(skew_update(0, -2_500), Some(-2_500));
        assert_eq!(skew_update(-2_500, -3_000), None);
        assert_eq!(skew_update(-2_500, -3_500), Some(-3_500));
        assert_eq!(skew_update(-2_500, 100), Some(0));
        assert_eq!(skew_update(i64::MIN, i64::MAX), Some(i64::MAX));
    }
}
