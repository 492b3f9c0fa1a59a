//! Registration of a node, and what its session tells it about the cluster.

use ipnet::Ipv4Net;
use swarm_api::time::to_proto;
use swarm_api::{
    DiskRoom, ManagerPeer, Node, NodeDescription, NodeRole, NodeState, NodeTlsInfo, SessionMessage,
    TunnelKey,
};
use swarm_raft_store::{Transaction, View};

use super::Shared;
use super::claim;
use super::claim::AddressConflict;
use super::liveness::{mark, period};
use super::session::Session;
use crate::error::ApiError;
use crate::identity::ca::{issuing_digest, trusted_roots};
use crate::identity::hostname;

/// Writes what the node says of itself, and that it is ready. Writes nothing if that is known: agents coming to a new
/// leader cost no commits. A node whose address is another one's is down, and told so.
pub(super) async fn register(
    shared: &Shared,
    session: &Session,
    description: Option<&NodeDescription>,
) -> Result<(), ApiError> {
    description.map_or(Ok(()), claim::check)?;
    let now = shared.clock.now_nanos();
    let written = shared.store.transact(now, |tx| {
        let Some(node) = tx.view().get::<Node>(&session.node_id).cloned() else {
            let text = format!("node {} is not in the cluster", session.node_id);
            return Err(ApiError::Denied(text));
        };
        if let Some(described) = description {
            let (view, keys) = (tx.view(), &described.tunnel_keys);
            claim::refuse_foreign_keys(view, &node, keys, session.remote)?;
        }
        let conflict = description.and_then(|described| {
            AddressConflict::find(tx.view(), &node, described, session.remote, now)
        });
        let Some(conflict) = conflict else {
            admit(tx, &node, session, description, now)?;
            return Ok(Registered::Alone);
        };
        if !is_rightful(shared, session, &conflict) {
            let why = conflict.refusal();
            let mut refused = node.clone();
            mark(&mut refused, NodeState::NodeDown, &why, now);
            if refused != node {
                tx.update(refused)?;
            }
            return Ok(Registered::Refused(why));
        }
        if let Some(mut other) = tx.view().get::<Node>(&conflict.node_id).cloned() {
            mark(&mut other, NodeState::NodeDown, &conflict.eviction(&node), now);
            tx.update(other)?;
        }
        admit(tx, &node, session, description, now)?;
        Ok(Registered::InPlaceOf(conflict.node_id))
    });
    match written.await? {
        Registered::Alone => Ok(()),
        Registered::Refused(why) => Err(ApiError::Conflict(why)),
        Registered::InPlaceOf(other) => {
            if let Some(session) = shared.sessions.of(&other) {
                shared.sessions.close(&session);
            }
            Ok(())
        }
    }
}

/// How a registration ended.
enum Registered {
    Alone,
    /// Another node has one of its addresses.
    Refused(String),
    /// This node had one of its addresses, without right.
    InPlaceOf(String),
}

/// Of two nodes that name one address, it is the one's that speaks from there; else the first one's, unless that is silent and
/// the other one speaks from its host: that has joined again.
fn is_rightful(shared: &Shared, session: &Session, conflict: &AddressConflict) -> bool {
    let theirs = shared.sessions.of(&conflict.node_id).and_then(|other| other.speaks_from());
    let follows = conflict.is_followed && theirs.is_none();
    follows || conflict.is_address_of(session.remote) && !conflict.is_address_of(theirs)
}

fn admit(
    tx: &mut Transaction,
    node: &Node,
    session: &Session,
    description: Option<&NodeDescription>,
    now: i64,
) -> Result<(), ApiError> {
    let mut fresh = node.clone();
    if let Some(description) = description {
        fresh.description = Some(sound(description, node));
    }
    let former = hostname::claim(tx.view(), node, &mut fresh, session.remote);
    let own = fresh.description.as_ref().map_or("", |d| d.data_path_addr.as_str());
    let remote = session.remote.map(|addr| addr.to_string()).unwrap_or_default();
    let addr = if own.is_empty() { remote } else { own.to_owned() };
    mark(&mut fresh, NodeState::NodeReady, "", now);
    fresh.status.get_or_insert_default().addr = addr;
    if fresh == *node {
        return Ok(());
    }
    let is_renamed = fresh.hostname() != node.hostname();
    tx.update(fresh)?;
    former.into_iter().try_for_each(|node| tx.update(node))?;
    if is_renamed {
        hostname::pass_on(tx, node)?;
    }
    Ok(())
}

/// A node that is heard of is ready, even if it was declared otherwise meanwhile. Costs nothing if it is.
pub(super) async fn revive(shared: &Shared, session: &Session) -> Result<(), ApiError> {
    let lost = |view: &View| {
        let node = view.get::<Node>(&session.node_id)?;
        (!node.is_ready()).then(|| node.clone())
    };
    if lost(&shared.store.view()).is_none() {
        return Ok(());
    }
    let now = shared.clock.now_nanos();
    shared
        .store
        .transact(now, |tx| {
            let Some(mut node) = lost(tx.view()) else { return Ok(()) };
            if shared.sessions.find(&session.node_id, &session.id).is_some() {
                mark(&mut node, NodeState::NodeReady, "", now);
                tx.update(node)?;
            }
            Ok(())
        })
        .await
}

/// What a heartbeat says of its node.
pub(super) struct Heartbeat {
    /// Absent if nothing has changed.
    pub(super) description: Option<NodeDescription>,
    pub(super) tls: Option<NodeTlsInfo>,
    /// Absent if nothing has changed.
    pub(super) tunnel_keys: Vec<TunnelKey>,
    /// Milliseconds that the node's clock is ahead of ours.
    pub(super) skew_ms: Option<i64>,
    /// Absent if nothing has changed.
    pub(super) disk: Option<DiskRoom>,
}

/// So many subnets are kept of each node; nodes tell no more.
const HOST_ROUTES_MAX: usize = 256;
/// So many ports for clients are kept of each node.
const CLIENT_ADDRS_MAX: usize = 16;
/// So many ports of programs on its host are kept of each node.
const HOST_PORTS_MAX: usize = 256;
/// A node that led more than this elsewhere would leave nothing to networks.
const HOST_ROUTE_WIDEST: u8 = 8;

/// What a node says of itself, without what cannot be. A daemon that has just started does not know its keys yet: those that are
/// known stay its own, or another node could take them meanwhile.
fn sound(told: &NodeDescription, node: &Node) -> NodeDescription {
    let mut sound =
        NodeDescription { host_routes: sound_routes(&told.host_routes), ..told.clone() };
    sound.client_addrs.truncate(CLIENT_ADDRS_MAX);
    sound.client_ports.truncate(CLIENT_ADDRS_MAX);
    sound.host_ports.truncate(HOST_PORTS_MAX);
    sound.host_udp_ports.truncate(HOST_PORTS_MAX);
    if let Some(known) = node.description.as_ref().filter(|_| told.tunnel_keys.is_empty()) {
        sound.tunnel_keys.clone_from(&known.tunnel_keys);
    }
    sound
}

/// The subnets that its host reaches.
fn sound_routes(told: &[String]) -> Vec<String> {
    let parsed = told.iter().take(HOST_ROUTES_MAX).filter_map(|text| text.parse::<Ipv4Net>().ok());
    let sound = parsed.filter(|route| route.prefix_len() >= HOST_ROUTE_WIDEST);
    sound.map(|route| route.trunc().to_string()).collect()
}

/// A difference of clocks below this, milliseconds, may as well be a message that was slow.
const SKEW_MIN_MS: i64 = 2_000;
/// A known difference is written anew when it has moved by this much, milliseconds.
const SKEW_STEP_MS: u64 = 1_000;

/// Writes down what is new in a heartbeat: another hostname or more memory, other certificates or keys, a clock that has moved
/// against ours. A session may do so once a second, whatever its node says.
pub(super) async fn note(
    shared: &Shared,
    session: &Session,
    heard: &Heartbeat,
) -> Result<(), ApiError> {
    let view = shared.store.view();
    if let Some(node) = view.get::<Node>(&session.node_id) {
        let described = heard.description.as_ref().map_or(&[][..], |d| &d.tunnel_keys);
        for keys in [described, &heard.tunnel_keys[..]] {
            claim::refuse_foreign_keys(&view, node, keys, session.remote)?;
        }
    }
    let news = |view: &View| {
        let node = view.get::<Node>(&session.node_id)?;
        let mut fresh = node.clone();
        if let Some(described) = heard.description.as_ref().filter(|d| claim::check(d).is_ok()) {
            // Whether its addresses are its own is looked at when it registers.
            let NodeDescription { data_path_addr, listen_addr, tls, .. } =
                fresh.description.take().unwrap_or_default();
            fresh.description = Some(NodeDescription {
                data_path_addr,
                listen_addr,
                tls,
                ..sound(described, node)
            });
            hostname::claim(view, node, &mut fresh, None);
        }
        if let Some(tls) = heard.tls.as_ref().filter(|tls| claim::is_short(*tls)) {
            fresh.description.get_or_insert_default().tls = Some(tls.clone());
        }
        if !heard.tunnel_keys.is_empty() {
            fresh.description.get_or_insert_default().tunnel_keys.clone_from(&heard.tunnel_keys);
        }
        let known = fresh.status.as_ref().map_or(0, |s| s.clock_skew_ms);
        if let Some(skew) = heard.skew_ms.and_then(|skew| moved(known, skew)) {
            fresh.status.get_or_insert_default().clock_skew_ms = skew;
        }
        // What is left differs all the time; the node says it anew when that matters.
        if let Some(disk) = heard.disk.as_ref().filter(|disk| claim::is_short(*disk)) {
            let known = &mut fresh.status.get_or_insert_default().disk;
            if known.clone().unwrap_or_default() != *disk {
                *known = Some(disk.clone());
            }
        }
        (fresh != *node).then_some(fresh)
    };
    if news(&view).is_none() || !session.may_note() {
        return Ok(());
    }
    shared
        .store
        .transact(shared.clock.now_nanos(), |tx| {
            let Some(fresh) = news(tx.view()) else { return Ok(()) };
            let known = tx.view().get::<Node>(&session.node_id).cloned();
            let renamed = known.filter(|known| known.hostname() != fresh.hostname());
            tx.update(fresh)?;
            if let Some(known) = renamed {
                hostname::pass_on(tx, &known)?;
            }
            Ok(())
        })
        .await
}

/// The skew to write down instead of the `known` one, if that is news.
fn moved(known: i64, skew: i64) -> Option<i64> {
    let skew = if skew.abs() < SKEW_MIN_MS { 0 } else { skew };
    let same =
        if skew == 0 { known == 0 } else { known != 0 && known.abs_diff(skew) < SKEW_STEP_MS };
    (!same).then_some(skew)
}

/// What the session's node must know of the cluster; `None` if the node is gone.
pub(super) fn message(
    view: &View,
    managers: Vec<ManagerPeer>,
    session: &Session,
) -> Option<SessionMessage> {
    let node = view.get::<Node>(&session.node_id)?;
    let cluster = view.cluster();
    let root = cluster.and_then(|c| c.root_ca.as_ref());
    let mut registry = cluster.and_then(|c| c.registry.clone());
    if let Some(registry) = registry.as_mut().filter(|_| node.role() != NodeRole::Manager) {
        // The login can push and delete. Workers pull through the managers instead.
        registry.auth = None;
    }
    Some(SessionMessage {
        session_id: session.id.clone(),
        node: Some(node.clone()),
        managers,
        root_ca_pem: root.map(trusted_roots).unwrap_or_default(),
        issuer: root.map(issuing_digest).unwrap_or_default(),
        data_path_port: cluster.map_or(0, |c| c.data_path_port),
        heartbeat_period: Some(to_proto(period(view))),
        api_clients: cluster.map(|c| c.api_clients.clone()).unwrap_or_default(),
        registry,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_what_a_node_says_that_it_reaches_only_what_can_be_is_kept() {
        let told = ["10.0.32.5/24", "0.0.0.0/0", "nonsense", "fd00::/64"].map(str::to_owned);
        assert_eq!(sound_routes(&told), ["10.0.32.0/24"]);
        let many: Vec<String> =
            (0..=255).flat_map(|n| [format!("10.{n}.0.0/24"), format!("11.{n}.0.0/24")]).collect();
        assert_eq!(sound_routes(&many).len(), HOST_ROUTES_MAX);
    }

    #[test]
    fn a_clock_counts_as_off_from_two_seconds_on_and_is_noted_again_when_it_moves() {
        assert_eq!(moved(0, 1_900), None);
        assert_eq!(moved(0, -2_500), Some(-2_500));
        assert_eq!(moved(-2_500, -3_000), None);
        assert_eq!(moved(-2_500, -3_500), Some(-3_500));
        assert_eq!(moved(-2_500, 100), Some(0));
        assert_eq!(moved(i64::MIN, i64::MAX), Some(i64::MAX));
    }
}
