//! The assignments of the HTTP proxy reach only the nodes that run it, and follow the objects that
//! they refer to.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::assignment::Item;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{
    Assignment, Certificate, Cluster, DomainConstraint, HttpBasicAuth, HttpMiddleware, HttpRoute,
    HttpServiceAssignment, IssuedCertificate, Secret, SecretSpec,
};
use swarm_orchestrator::testing::{annotations, task_template};

use super::*;
use crate::assignments::Scope;
use crate::assignments::cache::Desired;
use crate::assignments::http::HttpCache;

fn in_scope(
    cache: &mut HttpCache,
    node: &str,
    scope: &Scope,
) -> BTreeMap<AssignmentKey, Assignment> {
    let mut desired = Desired::default();
    cache.add_assignments(Id::new(node), scope, &mut desired);
    desired.into_assignments()
}

/// Advances `cache`, and returns the assignment of `web` for a node.
fn assigned(cache: &mut HttpCache, world: &World, node: &str) -> Option<HttpServiceAssignment> {
    cache.advance(&world.store.view());
    let mut all = in_scope(cache, node, &Scope::all());
    let service = all.remove(&AssignmentKey::HttpService(IdBuf::new("web")));
    assert_eq!(all.contains_key(&AssignmentKey::HttpSettings), service.is_some());
    match service?.item {
        Some(Item::HttpService(service)) => Some(service),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_selected_nodes_receive_routes_and_only_while_one_exists() {
    let (world, mut cache) = (World::unversioned(&["edge", "other"]), HttpCache::default());
    world.create_service("web", 1, |_| {});
    assert_eq!(assigned(&mut cache, &world, "edge"), None);
    world.update_service("web", |spec| spec.routes = vec![HttpRoute::default()]);
    assert!(assigned(&mut cache, &world, "other").is_some());
    assert!(cache.take_changes().all);
    let cluster_id = world.store.view().cluster().unwrap().id.clone();
    world.edit::<Cluster>(&cluster_id, |cluster| {
        let settings = cluster.spec.get_or_insert_default().http.get_or_insert_default();
        settings.constraints = vec!["node.id==edge".into()];
    });
    assert_eq!(assigned(&mut cache, &world, "other"), None);
    assert!(assigned(&mut cache, &world, "edge").is_some());
    assert!(cache.take_changes().all);
    world.update_service("web", |spec| spec.routes.clear());
    assert_eq!(assigned(&mut cache, &world, "edge"), None);
    assert!(cache.take_changes().all);
}

#[test]
fn excluded_node_receives_no_key_or_password_hash_of_a_domain() {
    let (world, mut cache) = (World::unversioned(&["edge", "other"]), HttpCache::default());
    let basic_auth = Some(HttpBasicAuth { users: vec!["a:hash".into()], ..Default::default() });
    let middleware = Some(HttpMiddleware { basic_auth, ..HttpMiddleware::default() });
    let bank = HttpRoute { host: "www.bank.test".into(), middleware, ..HttpRoute::default() };
    let shop = HttpRoute { host: "shop.test".into(), ..HttpRoute::default() };
    world.create_service("web", 1, |spec| spec.routes = vec![bank.clone(), shop.clone()]);
    for (id, host, name) in [
        ("bank", "www.bank.test", "www.bank.test"),
        ("shop", "shop.test", "shop.test"),
        ("wildcard", "blog.test", "*.test"),
    ] {
        let current = Some(IssuedCertificate { names: vec![name.into()], ..Default::default() });
        let annotations = annotations(host);
        world.create(Certificate { id: id.into(), annotations, current, ..Default::default() });
    }

    let cluster_id = world.store.view().cluster().unwrap().id.clone();
    world.edit::<Cluster>(&cluster_id, |cluster| {
        let settings = cluster.spec.get_or_insert_default().http.get_or_insert_default();
        settings.domain_constraints = vec![DomainConstraint {
            domain: "bank.test".into(),
            constraint: "node.id==edge".into(),
        }];
    });

    assert_eq!(assigned(&mut cache, &world, "edge").unwrap().routes, [bank, shop.clone()]);
    let routes = assigned(&mut cache, &world, "other").unwrap().routes;
    assert!(routes[0].disabled_reason().is_some() && !format!("{routes:?}").contains("hash"));
    assert_eq!(routes[1], shop);

    for (node, expected) in [("edge", &["bank", "shop", "wildcard"][..]), ("other", &["shop"])] {
        let mut all = in_scope(&mut cache, node, &Scope::all());
        all.retain(|key, _| matches!(key, AssignmentKey::Certificate(_)));
        let expected = expected.iter().map(|id| AssignmentKey::Certificate(IdBuf::new(*id)));
        assert_eq!(Vec::from_iter(all.into_keys()), Vec::from_iter(expected), "{node}");
    }
}

#[test]
fn only_changed_certificates_are_recomputed() {
    let (world, mut cache) = (World::unversioned(&["a"]), HttpCache::default());
    world.create_service("web", 1, |spec| spec.routes = vec![HttpRoute::default()]);
    for id in ["changed", "other"] {
        let (annotations, current) = (annotations(id), Some(IssuedCertificate::default()));
        world.create(Certificate { id: id.into(), annotations, current, ..Default::default() });
    }
    cache.advance(&world.store.view());
    let scope = Scope { certificates: [IdBuf::new("changed")].into(), ..Scope::default() };
    let desired = in_scope(&mut cache, "a", &scope);
    assert_eq!(
        Vec::from_iter(desired.into_keys()),
        [AssignmentKey::Certificate(IdBuf::new("changed"))]
    );
    assert!(scope.covers(&AssignmentKey::Challenge(IdBuf::new("changed"))));
    assert!(!scope.covers(&AssignmentKey::Certificate(IdBuf::new("other"))), "it would be removed");
}

#[test]
fn backends_exclude_stopping_tasks_and_nodes_that_are_down() {
    let (mut world, mut cache) = (World::unversioned(&["a", "b", "c"]), HttpCache::default());
    world.create_service("web", 3, |spec| spec.routes = vec![HttpRoute::default()]);
    world.converge();
    let mut backend_count = || assigned(&mut cache, &world, "a").unwrap().backends.len();
    assert_eq!(backend_count(), 3);
    let task = world.tasks("web").into_iter().find(|task| task.node_id == "a").unwrap();
    world.edit::<Task>(&task.id, |task| task.set_desired_state(TaskState::Shutdown));
    assert_eq!(backend_count(), 2);
    world.set_node_state("b", NodeState::NodeDown);
    assert_eq!(backend_count(), 1);
    world.set_node_state("c", NodeState::NodeDown);
    assert_eq!(backend_count(), 2, "tasks that are not replaced are the last resort");
}

#[test]
fn only_tasks_that_pass_their_traffic_check_get_connections() {
    let (mut world, mut cache) = (World::new(&["a"]), HttpCache::default());
    world.create_service("web", 2, |spec| spec.routes = vec![HttpRoute::default()]);
    world.converge();
    let ids: Vec<String> = world.tasks("web").into_iter().map(|task| task.id).collect();

    let report = |id: &str, verdict: Option<bool>| {
        world.edit::<Task>(id, |task| {
            let mut spec = task.spec.as_deref().unwrap().clone();
            let check =
                swarm_api::TaskCheck { name: "lead".into(), traffic: true, ..Default::default() };
            spec.container.as_mut().unwrap().checks = vec![check];
            task.spec = Some(spec.into());

            let observations = task.status.as_mut().unwrap().observations.get_or_insert_default();
            observations.checks = verdict.iter().map(|passes| ("lead".into(), *passes)).collect();
        });
    };
    let mut assert_serving = |expected: &[String]| {
        let backends = assigned(&mut cache, &world, "a").unwrap().backends;
        assert_eq!(Vec::from_iter(backends.into_iter().map(|backend| backend.task_id)), expected);

        let endpoints = crate::service_endpoints(&world.store.view(), &world.get_service("web"));
        let eligible = endpoints[0].backends.iter().filter(|task| task.ready || task.starting);
        assert_eq!(Vec::from_iter(eligible.map(|backend| backend.task_id.clone())), expected);
        assert_eq!(endpoints[0].backends.len(), 2);
    };

    report(&ids[0], Some(true));
    report(&ids[1], None);
    assert_serving(&ids[..1]);
    report(&ids[0], Some(false));
    assert_serving(&[]);
    report(&ids[1], Some(true));
    assert_serving(&ids[1..]);

    world.set_node_state("a", swarm_api::NodeState::NodeDown);
    assert_serving(&ids[1..]);

    // A stopping task keeps the virtual IP until another task passes.
    let ready = || {
        let endpoints = crate::service_endpoints(&world.store.view(), &world.get_service("web"));
        let ready = endpoints[0].backends.iter().filter(|backend| backend.ready);
        Vec::from_iter(ready.map(|backend| backend.task_id.clone()))
    };
    world.set_node_state("a", swarm_api::NodeState::NodeReady);
    world.edit::<Task>(&ids[1], |task| task.set_desired_state(TaskState::Shutdown));
    assert_eq!(ready(), &ids[1..]);
    report(&ids[0], Some(true));
    assert_eq!(ready(), &ids[..1]);
}

#[test]
fn unready_task_with_an_open_port_serves_only_without_a_ready_task() {
    let (mut world, mut cache) = (World::unversioned(&["a"]), HttpCache::default());
    world.create_service("web", 3, |spec| spec.routes = vec![HttpRoute::default()]);
    world.converge();
    let ids: Vec<String> = world.tasks("web").into_iter().map(|task| task.id).collect();

    let set_starting = |id: &str, address: &str| {
        world.report_state(id, TaskState::Starting);
        world.edit::<Task>(id, |task| {
            let observations = task.status.as_mut().unwrap().observations.get_or_insert_default();
            observations.listening.get_or_insert_default().addresses = vec![address.to_owned()];
        });
    };
    // Both the proxies and the routing mesh must select the task, and no other.
    let mut assert_serving = |id: &str| {
        let backends = assigned(&mut cache, &world, "a").unwrap().backends;
        assert_eq!(Vec::from_iter(backends.iter().map(|backend| backend.task_id.as_str())), [id]);

        let endpoints = crate::service_endpoints(&world.store.view(), &world.get_service("web"));
        let ready = endpoints[0].backends.iter().filter(|backend| backend.ready);
        assert_eq!(Vec::from_iter(ready.map(|backend| backend.task_id.as_str())), [id]);
    };

    set_starting(&ids[0], "0.0.0.0:80");
    set_starting(&ids[1], "127.0.0.1:80");
    assert_serving(&ids[2]);

    world.report_state(&ids[2], TaskState::Starting);
    assert_serving(&ids[0]);
}

#[test]
fn users_follow_their_secret() {
    let (world, mut cache) = (World::unversioned(&["a"]), HttpCache::default());
    let basic_auth = Some(HttpBasicAuth { secret: "users".into(), ..HttpBasicAuth::default() });
    let middleware = Some(HttpMiddleware { basic_auth, ..HttpMiddleware::default() });
    let route = HttpRoute { middleware, ..HttpRoute::default() };
    world.create_service("web", 1, |spec| spec.routes = vec![route.clone()]);
    let users = |cache: &mut HttpCache| {
        let route = assigned(cache, &world, "a").unwrap().routes.remove(0);
        route.middleware.unwrap().basic_auth.unwrap().users
    };
    assert!(users(&mut cache).is_empty());
    cache.take_changes();
    let data = b"\xef\xbb\xbfalice:hash\r\n# comment\r\n".to_vec();
    let spec = Some(SecretSpec { annotations: annotations("users"), data, ..Default::default() });
    world.create(Secret { id: "secret".into(), spec, ..Secret::default() });
    assert_eq!(users(&mut cache), ["alice:hash"]);
    assert_eq!(cache.take_changes().services, BTreeSet::from([IdBuf::new("web")]));
    world.remove::<Secret>("secret");
    assert!(users(&mut cache).is_empty());
}

#[test]
fn replaced_tasks_keep_the_previous_port_of_a_route() {
    let overrides = |old: [u32; 2], new: [u32; 2], image: &str| {
        let routes = |ports: [u32; 2]| -> Vec<HttpRoute> {
            let route = |(host, port): (&str, u32)| HttpRoute {
                host: host.into(),
                port,
                ..HttpRoute::default()
            };
            ["a.test", "b.test"].into_iter().zip(ports).map(route).collect()
        };
        let mut world = World::unversioned(&["a"]);
        world.create_service("web", 1, |spec| spec.routes = routes(old));
        world.converge();
        world.update_service("web", |spec| {
            spec.routes = routes(new);
            task_template(spec).container.as_mut().unwrap().image = image.into();
        });
        let mut service = assigned(&mut HttpCache::default(), &world, "a").unwrap();
        Vec::from_iter(service.backends.remove(0).port_overrides)
    };
    assert_eq!(overrides([80, 81], [90, 81], "app:2"), [(90, 80)]);
    assert!(overrides([80, 81], [90, 81], "app:1").is_empty(), "the task is not replaced");
    assert!(overrides([80, 81], [90, 90], "app:2").is_empty(), "the routes had different ports");
}

#[test]
fn site_arrives_with_its_revocations_and_is_disabled_for_older_proxies() {
    let (world, mut cache) = (World::unversioned(&["edge"]), HttpCache::default());
    let cluster_id = world.store.view().cluster().unwrap().id.clone();
    world.edit::<Cluster>(&cluster_id, |cluster| {
        cluster.cluster_version =
            swarm_api::cluster::version::MinorVersion::of_binary().to_string();
        cluster.root_ca.get_or_insert_default().key_pem = "secret".into();
    });
    let route = swarm_spec::route::parse("a.test,sign-in=true").unwrap();
    world.create_service("web", 1, |spec| spec.routes = vec![route.clone()]);

    let service = assigned(&mut cache, &world, "edge").unwrap();
    assert!(service.routes[0].sign_in().is_some() && service.routes[0].disabled_reason().is_some());
    assert_eq!(service.site_authority.unwrap().public_key.len(), 32);
    cache.take_changes();

    world.create(swarm_api::Person { id: "p1".into(), generation: 2, ..Default::default() });
    let authority = assigned(&mut cache, &world, "edge").unwrap().site_authority.unwrap();
    assert_eq!(authority.generation("p1"), 2);
    assert_eq!(cache.take_changes().services.len(), 1);
}
