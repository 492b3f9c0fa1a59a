use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use swarm_api::id::{Id, IdBuf};
use swarm_api::time::{UnixTime, to_proto};
use swarm_api::{Annotations, Cluster, NodeSpec, NodeState, NodeStatus};
use swarm_raft_store::{Member, StoreError};

use super::*;

const START: UnixTime = UnixTime::EPOCH;
const SECOND: Duration = Duration::from_secs(1);
const REPLACE_AFTER: Duration = Duration::from_secs(600);

fn node(id: &str, role: NodeRole, is_spare: bool) -> Node {
    let labels = if is_spare {
        [(SPARE_MANAGER_LABEL.to_owned(), "true".to_owned())].into()
    } else {
        [].into()
    };
    let annotations = Some(Annotations { labels, ..Annotations::default() });
    let spec = NodeSpec { annotations, desired_role: role.into(), ..NodeSpec::default() };
    let status = NodeStatus { state: NodeState::NodeReady.into(), ..NodeStatus::default() };
    Node {
        id: id.into(),
        spec: Some(spec),
        role: role.into(),
        status: Some(status),
        ..Node::default()
    }
}

/// Returns members `m1` (the leader), `m2`, and so on. Members listed in `down` are unreachable.
fn members(count: usize, down: &[&str]) -> Vec<MemberState> {
    let state = |n: usize| {
        let node_id = format!("m{n}");
        MemberState {
            reachable: !down.contains(&node_id.as_str()),
            is_voter: true,
            is_leader: n == 1,
            member: Member { raft_id: n as u64, node_id: IdBuf::new(node_id), addr: String::new() },
        }
    };
    (1..=count).map(state).collect()
}

/// Returns a store with `nodes` and a target manager count of `target`.
async fn store(target: u64, nodes: &[Node]) -> Store {
    let store = Store::standalone();
    let annotations = Some(Annotations { name: "default".into(), ..Annotations::default() });
    let spec = ClusterSpec { annotations, target_manager_count: target, ..ClusterSpec::default() };
    let cluster = Cluster { id: "c1".into(), spec: Some(spec), ..Cluster::default() };
    let result = store.transact(UnixTime::EPOCH, |tx| {
        tx.create(cluster.clone())?;
        nodes.iter().try_for_each(|node| tx.create(node.clone()))
    });
    result.await.map_err(|e: StoreError| e).unwrap();
    store
}

fn with_three_managers(workers: &[Node]) -> Vec<Node> {
    let managers = ["m1", "m2", "m3"].map(|id| node(id, NodeRole::Manager, false));
    managers.into_iter().chain(workers.iter().cloned()).collect()
}

/// Returns the role change after `members` have been unchanged for `elapsed`.
fn change_after(view: &View, members: &[MemberState], elapsed: Duration) -> Option<RoleChange> {
    let mut outages = Outages::default();
    outages.update(members, UnixTime::from_nanos(7));
    next_role_change(view, members, &outages, UnixTime::from_nanos(7) + elapsed)
}

#[tokio::test]
async fn promotes_spare_after_threshold_only_if_enabled() {
    let workers = [node("w1", NodeRole::Worker, false), node("w2", NodeRole::Worker, true)];
    let nodes = with_three_managers(&workers);
    let one_down = members(3, &["m3"]);
    let enabled = store(3, &nodes).await.view();
    assert_eq!(
        change_after(&enabled, &one_down, REPLACE_AFTER),
        Some(RoleChange::Promote(vec![IdBuf::new("w2")]))
    );
    assert_eq!(change_after(&enabled, &one_down, REPLACE_AFTER - Duration::from_nanos(1)), None);
    assert_eq!(change_after(&enabled, &members(3, &[]), REPLACE_AFTER), None);
    let disabled = store(0, &nodes).await.view();
    assert_eq!(change_after(&disabled, &one_down, REPLACE_AFTER), None);
}

#[tokio::test]
async fn demotes_unreachable_manager_once_spare_is_reachable() {
    let mut nodes = with_three_managers(&[]);
    nodes.push(node("m4", NodeRole::Manager, true));
    let view = store(3, &nodes).await.view();
    assert_eq!(
        change_after(&view, &members(4, &["m3"]), REPLACE_AFTER),
        Some(RoleChange::Demote(IdBuf::new("m3")))
    );
}

#[tokio::test]
async fn brief_outage_during_a_replacement_promotes_no_second_spare() {
    let replacement = node("m4", NodeRole::Manager, true);
    let spare = node("w1", NodeRole::Worker, true);
    let view = store(3, &with_three_managers(&[replacement, spare])).await.view();

    let mut outages = Outages::default();
    outages.update(&members(4, &["m3"]), START);
    let now = START + REPLACE_AFTER;
    let two_down = members(4, &["m2", "m3"]);
    outages.update(&two_down, now);

    assert_eq!(next_role_change(&view, &two_down, &outages, now), None);
}

#[tokio::test]
async fn waits_for_quorum_spare_and_pending_changes() {
    let one_down = members(3, &["m3"]);
    // Spares that are down, drained or already being promoted are not eligible.
    let mut down = node("w1", NodeRole::Worker, true);
    down.status.as_mut().unwrap().set_state(NodeState::NodeDown);
    let mut drained = node("w2", NodeRole::Worker, true);
    drained.spec.as_mut().unwrap().set_availability(NodeAvailability::Drain);
    let view = store(3, &with_three_managers(&[down, drained])).await.view();
    assert_eq!(change_after(&view, &one_down, REPLACE_AFTER), None);
    let mut promoting = node("w1", NodeRole::Worker, true);
    promoting.spec.as_mut().unwrap().set_desired_role(NodeRole::Manager);
    let spare = node("w2", NodeRole::Worker, true);
    let view = store(3, &with_three_managers(&[promoting, spare])).await.view();
    assert_eq!(change_after(&view, &one_down, REPLACE_AFTER), None);
    // A node that was promoted while it is down may never return.
    let mut absent = node("w1", NodeRole::Worker, false);
    absent.spec.as_mut().unwrap().set_desired_role(NodeRole::Manager);
    absent.status.as_mut().unwrap().set_state(NodeState::NodeDown);
    let spare = node("w2", NodeRole::Worker, true);
    let view = store(3, &with_three_managers(&[absent, spare])).await.view();
    assert!(change_after(&view, &one_down, REPLACE_AFTER).is_some());
    // Promoted, but not a voter yet.
    let view = store(3, &with_three_managers(&[node("m4", NodeRole::Manager, true)])).await.view();
    assert_eq!(change_after(&view, &one_down, REPLACE_AFTER), None);
    // With two of four managers down, demoting one leaves a quorum of two out of three. With three
    // down, no demotion restores quorum.
    let mut nodes = with_three_managers(&[]);
    nodes.push(node("m4", NodeRole::Manager, false));
    let view = store(2, &nodes).await.view();
    let role_change = change_after(&view, &members(4, &["m3", "m4"]), REPLACE_AFTER);
    assert_eq!(role_change, Some(RoleChange::Demote(IdBuf::new("m3"))));
    let view = store(1, &nodes).await.view();
    assert_eq!(change_after(&view, &members(4, &["m2", "m3", "m4"]), REPLACE_AFTER), None);
}

#[test]
fn recovery_resets_outage_timer() {
    let mut outages = Outages::default();
    outages.update(&members(3, &["m2", "m3"]), START);
    outages.update(&members(3, &["m3"]), START + SECOND);
    outages.update(&members(3, &["m2", "m3"]), START + 2 * SECOND);
    assert_eq!(
        outages.unreachable_for(START + REPLACE_AFTER, DEFAULT_REPLACE_AFTER),
        ["m3"].map(Id::new)
    );
    assert_eq!(
        outages.unreachable_for(START + REPLACE_AFTER + 2 * SECOND, DEFAULT_REPLACE_AFTER),
        ["m3", "m2"].map(Id::new)
    );
}

#[tokio::test(start_paused = true)]
async fn sets_desired_role_and_honors_configured_threshold() {
    let store = store(3, &with_three_managers(&[node("w1", NodeRole::Worker, true)])).await;
    let change = store.transact(UnixTime::EPOCH, |tx| {
        let mut cluster = tx.view().cluster().cloned().unwrap();
        let spec = cluster.spec.as_mut().unwrap();
        spec.manager_replace_after = Some(to_proto(Duration::from_secs(60)));
        tx.update(cluster)
    });
    change.await.map_err(|e: StoreError| e).unwrap();
    let controller =
        SpareManagerController::new(store.clone(), Managers::Standalone, Clock::system(), None);
    controller.apply(&RoleChange::Promote(vec![IdBuf::new("w1")])).await.unwrap();
    let desired_role = |id: &str| {
        store.view().get::<Node>(Id::new(id)).unwrap().spec.as_ref().unwrap().desired_role()
    };
    assert_eq!(desired_role("w1"), NodeRole::Manager);
    // Use a fake clock to cross the 60 s threshold.
    let time = Arc::new(AtomicI64::new(0));
    let one_down = members(3, &["m3"]);
    let mut outages = Outages::default();
    outages.update(&one_down, UnixTime::from_nanos(time.load(Ordering::Relaxed)));
    controller.apply(&RoleChange::Demote(IdBuf::new("w1"))).await.unwrap();
    time.store((START + 59 * SECOND).as_nanos(), Ordering::Relaxed);
    let now = || UnixTime::from_nanos(time.load(Ordering::Relaxed));
    assert_eq!(next_role_change(&store.view(), &one_down, &outages, now()), None);
    time.store((START + 60 * SECOND).as_nanos(), Ordering::Relaxed);
    let role_change = next_role_change(&store.view(), &one_down, &outages, now());
    assert_eq!(role_change, Some(RoleChange::Promote(vec![IdBuf::new("w1")])));
}
