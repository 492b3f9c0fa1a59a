//! Computation of node assignments from a view.

use futures::FutureExt;
use prost::bytes::Bytes;
use swarm_api::assignment::Item;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Config, ConfigReference, EndpointAssignment, PeerAssignment, Secret, SecretReference,
    SecretSpec, ServiceSpec,
};
use swarm_orchestrator::testing::{on_network, publish_port, task_template};

use super::*;
use crate::assignments::Scope;
use crate::assignments::affected::Affected;
use crate::assignments::endpoint::EndpointCache;
use crate::assignments::peer_list::PeerList;

fn create_secret(world: &World, id: &str) {
    let spec = Some(SecretSpec { data: id.as_bytes().to_vec(), ..Default::default() });
    world.create(Secret { id: id.into(), spec, ..Default::default() });
}

fn add_secret_and_config(spec: &mut ServiceSpec, secret: &str) {
    let container = task_template(spec).container.as_mut().unwrap();
    container.secrets.push(SecretReference { secret_id: secret.into(), ..Default::default() });
    container.configs.push(ConfigReference { config_id: "conf".into(), ..Default::default() });
}

fn endpoint(world: &World, node: &str, key: (&str, &str)) -> Option<EndpointAssignment> {
    let key = AssignmentKey::Endpoint(IdBuf::new(key.0), IdBuf::new(key.1));
    match node_assignments(&world.store.view(), Id::new(node)).remove(&key)?.item? {
        Item::Endpoint(endpoint) => Some(endpoint),
        _ => None,
    }
}

fn assignment_keys(world: &World, node: &str) -> Vec<AssignmentKey> {
    node_assignments(&world.store.view(), Id::new(node)).into_keys().collect()
}

fn peers_in(shared_changes: Bytes) -> Vec<PeerAssignment> {
    let message =
        AssignmentsMessage { shared_changes, ..Default::default() }.merge_shared_changes().unwrap();
    let items = message.changes.into_iter().filter_map(|change| change.assignment?.item);
    items.filter_map(|item| if let Item::Peer(peer) = item { Some(peer) } else { None }).collect()
}

/// Runs `web` on node `a` in network `app`, with a secret and a published port. Node `b` is idle.
fn world_with_web_service() -> World {
    let mut world = World::unversioned(&["a"]);
    world.create_network("app", |_| {});
    world.create_network("other", |_| {});
    create_secret(&world, "mine");
    create_secret(&world, "foreign");
    world.create(Config { id: "conf".into(), ..Default::default() });
    world.create_service("web", 1, |s| {
        on_network(s, "app");
        task_template(s).networks[0].aliases = vec!["www".into()];
        publish_port(s, 80, 8080);
        add_secret_and_config(s, "mine");
    });
    world.converge();
    world.add_node("b");
    world.run_passes();
    world
}

#[test]
fn node_receives_only_its_tasks_and_dependencies() {
    let world = world_with_web_service();
    let owned = |id: &str| id.to_owned();
    assert_eq!(
        assignment_keys(&world, "a"),
        [
            AssignmentKey::Secret(IdBuf::new(owned("mine"))),
            AssignmentKey::Config(IdBuf::new(owned("conf"))),
            AssignmentKey::Network(IdBuf::new(owned("app"))),
            AssignmentKey::Network(IdBuf::new(owned("ingress"))),
            AssignmentKey::NetworkNodes(IdBuf::new(owned("app"))),
            AssignmentKey::NetworkNodes(IdBuf::new(owned("ingress"))),
            AssignmentKey::Endpoint(IdBuf::new(owned("web")), IdBuf::new(owned("app"))),
            AssignmentKey::Endpoint(IdBuf::new(owned("web")), IdBuf::new(owned("ingress"))),
            AssignmentKey::Task(IdBuf::new(owned("t0001"))),
        ]
    );
    assert_eq!(
        assignment_keys(&world, "b"),
        [
            AssignmentKey::Network(IdBuf::new(owned("ingress"))),
            AssignmentKey::NetworkNodes(IdBuf::new(owned("ingress"))),
            AssignmentKey::Endpoint(IdBuf::new(owned("web")), IdBuf::new(owned("ingress")))
        ]
    );
}

#[test]
fn endpoint_lists_addresses_and_ready_backends() {
    let world = world_with_web_service();
    let app = endpoint(&world, "a", ("web", "app")).unwrap();
    assert_eq!((app.id.as_str(), app.service_name.as_str()), ("web/app", "web"));
    assert_eq!(app.virtual_ip, "10.0.1.254");
    assert_eq!(app.aliases, ["www"]);
    assert!(app.ports.is_empty(), "ports belong to the ingress network");
    let backend = &app.backends[0];
    assert_eq!(backend.task_name, "web.1.t0001");
    assert!(backend.ready && !backend.address.is_empty() && backend.node_id == "a");
    let ingress = endpoint(&world, "b", ("web", "ingress")).unwrap();
    assert_eq!(ingress.ports[0].published, 8080);
}

#[test]
fn stopping_task_is_not_ready() {
    let world = world_with_web_service();
    let ready = |w: &World| endpoint(w, "b", ("web", "ingress")).unwrap().backends[0].ready;
    assert!(ready(&world));
    world.edit::<Task>("t0001", |t| t.set_desired_state(TaskState::Shutdown));
    assert!(!ready(&world), "task should be routable for existing connections but not ready");
    world.report_state("t0001", TaskState::Shutdown);
    assert!(endpoint(&world, "b", ("web", "ingress")).unwrap().backends.is_empty());
}

#[test]
fn task_on_down_node_is_ready_only_as_the_last_resort() {
    let mut world = World::unversioned(&["a", "b"]);
    world.create_service("web", 2, |spec| spec.routes = vec![Default::default()]);
    world.converge();
    let ready_nodes = |world: &World| {
        let endpoints = crate::service_endpoints(&world.store.view(), &world.get_service("web"));
        let ready = endpoints[0].backends.iter().filter(|backend| backend.ready);
        let mut nodes: Vec<String> = ready.map(|backend| backend.node_id.clone()).collect();
        nodes.sort();
        nodes
    };

    world.set_node_state("a", NodeState::NodeDown);
    assert_eq!(ready_nodes(&world), ["b"]);
    world.set_node_state("b", NodeState::NodeDown);
    assert_eq!(ready_nodes(&world), ["a", "b"]);

    let given_up = world.tasks("web").into_iter().find(|task| task.node_id == "a").unwrap();
    world.edit::<Task>(&given_up.id, |task| task.set_desired_state(TaskState::Shutdown));
    assert_eq!(ready_nodes(&world), ["b"]);
}

#[test]
fn removed_service_remains_until_tasks_stop() {
    let mut world = world_with_web_service();
    let web_endpoint = |world: &World, node: &str, network| endpoint(world, node, ("web", network));
    let before = web_endpoint(&world, "a", "app").unwrap();
    world.remove::<swarm_api::Service>("web");
    world.run_passes();
    let after = web_endpoint(&world, "a", "app").unwrap();
    assert!(
        after.pending_delete && after.backends[0].ready,
        "other stopping tasks should still reach it"
    );
    assert_eq!(after.backends[0].address, before.backends[0].address);
    assert_eq!((after.virtual_ip, after.aliases), (before.virtual_ip, before.aliases));
    let published = web_endpoint(&world, "b", "ingress").unwrap();
    assert!(published.ports.is_empty(), "ports should be released for other services");
    world.report_state("t0001", TaskState::Shutdown);
    assert_eq!(web_endpoint(&world, "a", "app"), None);
}

#[test]
fn cached_endpoints_match_fresh_after_service_removal() {
    let mut world = world_with_web_service();
    let mut cache = AssignmentCache::default();
    cache.desired(&world.store.view(), Id::new("a"), &Scope::all());
    world.remove::<swarm_api::Service>("web");
    let mut assert_consistent = |world: &World| {
        let view = world.store.view();
        let cached = cache.desired(&view, Id::new("a"), &Scope::all()).into_assignments();
        assert_eq!(cached, node_assignments(&view, Id::new("a")));
    };
    world.run_passes();
    assert_consistent(&world);
    world.report_state("t0001", TaskState::Shutdown);
    assert_consistent(&world);
    world.run_passes();
    assert_consistent(&world);
}

#[test]
fn abandoned_task_on_down_node_is_unroutable() {
    let world = world_with_web_service();
    let has_backend =
        |world: &World| !endpoint(world, "b", ("web", "ingress")).unwrap().backends.is_empty();
    world.set_node_state("a", NodeState::NodeDown);
    assert!(has_backend(&world), "task should remain until it is replaced");
    world.edit::<Task>("t0001", |t| t.set_desired_state(TaskState::Shutdown));
    assert!(!has_backend(&world));
    world.set_node_state("a", NodeState::NodeReady);
    assert!(has_backend(&world), "task on a recovered node should be drained normally");
}

#[test]
fn terminal_task_remains_assigned_without_secrets() {
    let world = world_with_web_service();
    world.report_state("t0001", TaskState::Complete);
    let keys = assignment_keys(&world, "a");
    assert!(keys.contains(&AssignmentKey::Task(IdBuf::new("t0001"))));
    assert!(!keys.iter().any(|k| matches!(k, AssignmentKey::Secret(_) | AssignmentKey::Config(_))));
}

#[test]
fn peer_list_sends_full_set_then_changes() {
    let mut world = world_with_web_service();
    let mut peers = PeerList::default();
    peers.advance(&world.store.view());
    let all = peers_in(peers.changes_since(0));
    assert_eq!(
        all.iter().map(|p| (p.id.as_str(), p.ready)).collect::<Vec<_>>(),
        [("a", true), ("b", true)]
    );
    let last = peers.last_change();
    world.set_node_state("b", NodeState::NodeDown);
    world.converge();
    peers.advance(&world.store.view());
    let changes = peers_in(peers.changes_since(last));
    assert_eq!(
        changes.iter().map(|p| (p.id.as_str(), p.ready)).collect::<Vec<_>>(),
        [("b", false)]
    );
    assert!(peers.changed_since(Id::new("b"), last) && !peers.changed_since(Id::new("a"), last));
    assert!(peers.changes_since(peers.last_change()).is_empty());
}

#[test]
fn endpoints_are_cached_until_changed() {
    let mut world = world_with_web_service();
    world.create_service("lonely", 1, |_| {});
    world.converge();
    let mut endpoints = EndpointCache::default();
    let mut lookup = |world: &World| {
        endpoints.advance(&world.store.view());
        endpoints.get(Id::new("web")).first().map(|(_, endpoint)| Arc::clone(endpoint))
    };
    let mut endpoint = |world: &World| lookup(world).unwrap();
    let first = endpoint(&world);
    assert!(Arc::ptr_eq(&first, &endpoint(&world)));
    let other_task =
        world.store.view().tasks_by_service(Id::new("lonely")).next().unwrap().id.clone();
    world.report_state(&other_task, TaskState::Complete);
    assert!(
        Arc::ptr_eq(&first, &endpoint(&world)),
        "another service should not invalidate the cache"
    );
    world.create_network("unrelated", |_| {});
    world.run_passes();
    assert!(Arc::ptr_eq(&first, &endpoint(&world)), "nor should another network");
    world.set_node_state("b", NodeState::NodeDown);
    assert!(
        Arc::ptr_eq(&first, &endpoint(&world)),
        "a node without its tasks should not invalidate the cache"
    );
    world.set_node_state("a", NodeState::NodeDown);
    assert!(!Arc::ptr_eq(&first, &endpoint(&world)));
    world.remove::<swarm_api::Service>("web");
    assert!(matches!(endpoint(&world).item(), Item::Endpoint(e) if e.pending_delete));
    world.report_state("t0001", TaskState::Shutdown);
    assert!(lookup(&world).is_none());
}

#[test]
fn task_change_recomputes_only_its_own_secrets_and_keeps_those_in_use() {
    let mut world = World::unversioned(&["a"]);
    world.create(Config { id: "conf".into(), ..Default::default() });
    for name in ["web", "db"] {
        create_secret(&world, name);
        world.create_service(name, 1, |spec| add_secret_and_config(spec, name));
    }
    world.converge();

    let mut events = world.store.subscribe();
    let task_id = world.tasks("web").remove(0).id;
    world.report_state(&task_id, TaskState::Failed);

    let view = world.store.view();
    let mut affected = Affected::default();
    for change in &events.next().now_or_never().unwrap().unwrap().changes {
        affected.record(&view, change);
    }
    let scope = affected.scope_for(&view, Id::new("a"));
    let desired = AssignmentCache::default().desired(&view, Id::new("a"), &scope);

    // The config remains for `db`. The secret is in the scope but not desired, so it is removed.
    assert_eq!(
        Vec::from_iter(desired.own.into_keys()),
        [AssignmentKey::Config(IdBuf::new("conf")), AssignmentKey::Task(IdBuf::new(task_id))]
    );
    assert!(scope.covers(&AssignmentKey::Secret(IdBuf::new("web"))));
    assert!(!scope.covers(&AssignmentKey::Secret(IdBuf::new("db"))));
}
