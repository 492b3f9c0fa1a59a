//! Tests for applying updates.

use swarm_api::{ManagerStatus, Meta, Version};

use super::*;

fn node(version: u64) -> Node {
    let meta = Meta { version: Some(Version { index: version }), ..Meta::default() };
    let manager_status = Some(ManagerStatus::default());
    Node { id: "n".into(), meta: Some(meta), manager_status, ..Node::default() }
}

/// Applies one event and returns whether it was observed.
fn apply(cache: &mut Cache, action: ChangeAction, object: impl Stored) -> bool {
    let object = Some(object.into_object());
    let events = vec![WatchEvent { action: action.into(), object, previous: None }];
    let update = Update::Changed(WatchMessage { events, ..WatchMessage::default() });
    let mut is_observed = false;
    cache.apply_with(update, Instant::now(), |_, _| is_observed = true);
    is_observed
}

#[test]
fn outdated_event_does_not_overwrite_snapshot() {
    let mut cache = Cache { nodes: index_by_id([node(5)]), ..Cache::default() };
    assert!(!apply(&mut cache, ChangeAction::Updated, node(4)));
    assert_eq!(cache.nodes["n"], node(5));
    assert!(apply(&mut cache, ChangeAction::Updated, node(6)));
    assert_eq!(cache.nodes["n"], node(6));
    assert!(apply(&mut cache, ChangeAction::Removed, node(6)) && cache.nodes.is_empty());
}

#[test]
fn event_preserves_manager_status() {
    let mut cache = Cache { nodes: index_by_id([node(7)]), ..Cache::default() };
    let leader = Some(ManagerStatus { leader: true, ..ManagerStatus::default() });
    let confirmed = || Update::Confirmed(vec![Node { manager_status: leader.clone(), ..node(7) }]);
    assert!(cache.apply(confirmed(), Instant::now()) && !cache.apply(confirmed(), Instant::now()));
    apply(&mut cache, ChangeAction::Updated, node(8));
    assert_eq!(cache.nodes["n"].manager_status, leader);
}

#[test]
fn status_is_removed_with_its_service() {
    let service = Service { id: "s".into(), ..Service::default() };
    let mut cache = Cache { services: index_by_id([service.clone()]), ..Cache::default() };
    cache.statuses.insert("s".into(), ServiceStatus::default());
    apply(&mut cache, ChangeAction::Updated, service.clone());
    assert_eq!(cache.statuses.len(), 1);
    apply(&mut cache, ChangeAction::Removed, service);
    assert!(cache.statuses.is_empty());
}
