use std::collections::BTreeMap;

use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, ContainerSpec, Kind, Network, NetworkAttachmentConfig, NetworkSpec, Node,
    NodeDescription, NodeState, NodeStatus, Secret, SecretReference, SecretSpec, Service,
    ServiceSpec, Task, TaskSpec, TaskState,
};

use super::*;
use crate::{Action, Lagged, ResolveError, Selector};

fn secret(id: &str, name: &str) -> Secret {
    let annotations = Annotations { name: name.to_owned(), labels: BTreeMap::new() };
    let spec =
        SecretSpec { annotations: Some(annotations), data: b"x".to_vec(), ..Default::default() };
    Secret { id: id.to_owned(), spec: Some(spec), ..Secret::default() }
}

async fn create(store: &Store, object: impl Stored) -> Result<(), StoreError> {
    store.transact(UnixTime::from_nanos(7), |tx| tx.create(object.clone())).await
}

#[tokio::test]
async fn write_sets_version_and_timestamps() {
    let store = Store::standalone();
    create(&store, secret("s1", "db")).await.unwrap();
    let view = store.view();
    let stored = view.get::<Secret>(Id::new("s1")).unwrap();
    assert_eq!(stored.version(), 1);
    assert_eq!(UnixTime::from(&stored.meta.unwrap().created_at.unwrap()), UnixTime::from_nanos(7));
    assert_eq!(view.by_name::<Secret>("db").unwrap().id, "s1");
    assert_eq!(view.count::<Secret>(), 1);
}

#[tokio::test]
async fn names_are_unique_per_kind_and_reusable() {
    let store = Store::standalone();
    create(&store, secret("s1", "db")).await.unwrap();
    let error = create(&store, secret("s2", "db")).await.unwrap_err();
    assert_eq!(error.to_string(), "secret db already exists");
    let spec = NetworkSpec {
        annotations: Some(Annotations { name: "db".into(), ..Annotations::default() }),
        ..NetworkSpec::default()
    };
    create(&store, Network { id: "n1".into(), spec: Some(spec), ..Network::default() })
        .await
        .unwrap();
    let swap = store.transact(UnixTime::from_nanos(8), |tx| {
        tx.remove::<Secret>(Id::new("s1"))?;
        tx.create(secret("s2", "db"))
    });
    swap.await.unwrap();
    assert_eq!(store.view().by_name::<Secret>("db").unwrap().id, "s2");
}

#[tokio::test]
async fn rejects_update_with_stale_version() {
    let store = Store::standalone();
    create(&store, secret("s1", "db")).await.unwrap();
    let old = store.view().get::<Secret>(Id::new("s1")).unwrap().clone();
    store.transact(UnixTime::from_nanos(8), |tx| tx.update(old.clone())).await.unwrap();
    let error =
        store.transact(UnixTime::from_nanos(9), |tx| tx.update(old.clone())).await.unwrap_err();
    assert!(matches!(error, StoreError::OutOfSequence { expected: 1, actual: 2, .. }), "{error}");
    let meta = store.view().get::<Secret>(Id::new("s1")).unwrap().meta.unwrap();
    assert_eq!(UnixTime::from(&meta.created_at.unwrap()), UnixTime::from_nanos(7));
    assert_eq!(UnixTime::from(&meta.updated_at.unwrap()), UnixTime::from_nanos(8));
}

#[tokio::test]
async fn failed_transaction_is_rolled_back() {
    let store = Store::standalone();
    let result = store.transact(UnixTime::from_nanos(1), |tx| {
        tx.create(secret("s1", "a"))?;
        tx.create(secret("s2", "a"))
    });
    result.await.unwrap_err();
    assert_eq!(store.view().version(), 0);
    store.transact(UnixTime::from_nanos(1), |_| Ok::<_, StoreError>(())).await.unwrap();
    assert_eq!(store.view().version(), 0);
}

#[tokio::test]
async fn transaction_reads_and_coalesces_its_writes() {
    let store = Store::standalone();
    create(&store, secret("s0", "zero")).await.unwrap();
    let mut subscription = store.subscribe();
    let work = store.transact(UnixTime::from_nanos(1), |tx| {
        tx.create(secret("s1", "a"))?;
        let mut object = tx.view().get::<Secret>(Id::new("s1")).unwrap().clone();
        object.spec.as_mut().unwrap().data = b"y".to_vec();
        tx.update(object)?;
        tx.create(secret("gone", "b"))?;
        tx.remove::<Secret>(Id::new("gone"))?;
        tx.remove::<Secret>(Id::new("s0"))?;
        tx.create(secret("s0", "nought"))
    });
    work.await.unwrap();
    let commit = subscription.next().await.unwrap();
    let actions: Vec<_> = commit.changes.iter().map(|c| c.action).collect();
    assert_eq!(actions, [Action::Created, Action::Updated]);
    assert!(store.view().by_name::<Secret>("zero").is_none());
    assert!(store.view().by_name::<Secret>("nought").is_some());
}

#[tokio::test]
async fn changes_since_returns_diff_between_views() {
    let store = Store::standalone();
    for (id, name) in [("s1", "a"), ("s2", "b"), ("s3", "c")] {
        create(&store, secret(id, name)).await.unwrap();
    }
    let before = store.view();
    let changed = store.transact(UnixTime::from_nanos(8), |tx| {
        let mut other = tx.view().get::<Secret>(Id::new("s2")).cloned().unwrap_or_default();
        other.spec.get_or_insert_default().data = b"y".to_vec();
        tx.update(other)?;
        tx.remove::<Secret>(Id::new("s1"))?;
        tx.create(secret("s4", "d"))
    });
    changed.await.unwrap();
    let after = store.view();
    let data = |secret: Option<&Secret>| secret.map(|s| s.spec.clone().unwrap().data);
    let changes = after.changes_since::<Secret>(&before).map(|(old, new)| (data(old), data(new)));
    let (x, y) = (Some(b"x".to_vec()), Some(b"y".to_vec()));
    assert_eq!(changes.collect::<Vec<_>>(), [(x.clone(), None), (x.clone(), y), (None, x)]);
    assert_eq!(after.changes_since::<Node>(&before).count(), 0);
}

#[tokio::test]
async fn forked_store_does_not_affect_original() {
    let store = Store::standalone();
    create(&store, secret("s1", "a")).await.unwrap();
    let fork = Store::from_view(&store.view());
    create(&fork, secret("s2", "b")).await.unwrap();
    assert_eq!((fork.view().count::<Secret>(), store.view().count::<Secret>()), (2, 1));
}

#[tokio::test]
async fn request_id_is_applied_once() {
    let store = Store::standalone();
    let create_secret = |tx: &mut Transaction| tx.create(secret("s1", "a"));
    store.transact_idempotent(UnixTime::from_nanos(1), Some("r1"), create_secret).await.unwrap();
    let error = store
        .transact_idempotent(UnixTime::from_nanos(1), Some("r1"), create_secret)
        .await
        .unwrap_err();
    assert_eq!(error, StoreError::DuplicateRequest { request_id: "r1".into(), version: 1 });
}

#[tokio::test]
async fn task_indexes_track_service_and_node() {
    let store = Store::standalone();
    let task = |node: &str| Task {
        id: "t1".into(),
        service_id: "svc".into(),
        node_id: node.into(),
        ..Task::default()
    };
    create(&store, task("")).await.unwrap();
    assert_eq!(store.view().unassigned_tasks().count(), 1);
    let assign = store.transact(UnixTime::from_nanos(1), |tx| {
        let mut task = tx.view().get::<Task>(Id::new("t1")).unwrap().clone();
        task.node_id = "n1".into();
        tx.update(task)
    });
    assign.await.unwrap();
    let view = store.view();
    assert_eq!(view.unassigned_tasks().count(), 0);
    assert_eq!(view.tasks_by_node(Id::new("n1")).count(), 1);
    assert_eq!(view.tasks_by_service(Id::new("svc")).next().unwrap().version(), 2);
    store.transact(UnixTime::from_nanos(1), |tx| tx.remove::<Task>(Id::new("t1"))).await.unwrap();
    assert_eq!(store.view().tasks_by_service(Id::new("svc")).count(), 0);
    assert_eq!(view.tasks_by_service(Id::new("svc")).count(), 1, "old view should be unchanged");
}

#[tokio::test]
async fn first_task_per_service_returns_one_task_each() {
    let store = Store::standalone();
    for (id, service, spec_version) in [("t3", "a", 2), ("t2", "a", 1), ("t1", "b", 7)] {
        let (id, service_id) = (id.to_owned(), service.to_owned());
        create(&store, Task { id, service_id, spec_version, ..Task::default() }).await.unwrap();
    }
    let view = store.view();
    let first: Vec<&str> = view.first_task_per_service().map(|task| task.id.as_str()).collect();
    assert_eq!(first, ["t2", "t1"]);
}

#[tokio::test]
async fn pending_delete_hides_object_and_frees_name() {
    let store = Store::standalone();
    let network = |id: &str, pending_delete| {
        let annotations = Some(Annotations { name: "net".into(), ..Annotations::default() });
        let spec = Some(NetworkSpec { annotations, ..NetworkSpec::default() });
        Network { id: id.into(), spec, pending_delete, ..Network::default() }
    };
    create(&store, network("old", false)).await.unwrap();
    let mark = store.transact(UnixTime::from_nanos(1), |tx| {
        let stored = tx.view().get::<Network>(Id::new("old")).unwrap().clone();
        tx.update(Network { pending_delete: true, ..stored })
    });
    mark.await.unwrap();
    create(&store, network("new", false)).await.unwrap();
    let view = store.view();
    assert_eq!(view.by_name::<Network>("net").unwrap().id, "new");
    assert!(
        view.get::<Network>(Id::new("old")).is_none() && view.resolve::<Network>("old").is_err()
    );
    assert_eq!(view.all::<Network>().count(), 1);
    assert_eq!(view.get_including_deleted::<Network>(Id::new("old")).unwrap().spec_name(), "net");
    assert_eq!(view.pending_delete::<Network>().count(), 1);
    store
        .transact(UnixTime::from_nanos(1), |tx| tx.remove::<Network>(Id::new("old")))
        .await
        .unwrap();
    assert!(store.view().get_including_deleted::<Network>(Id::new("old")).is_none());
    assert_eq!(store.view().by_name::<Network>("net").unwrap().id, "new");
}

#[tokio::test]
async fn resolves_by_id_then_name_then_prefix() {
    let store = Store::standalone();
    create(&store, secret("abc1", "abc")).await.unwrap();
    create(&store, secret("abc2", "abc1")).await.unwrap();
    let view = store.view();
    assert_eq!(view.resolve::<Secret>("abc1").unwrap().id, "abc1");
    assert_eq!(view.resolve::<Secret>("abc").unwrap().id, "abc1");
    let error = view.resolve::<Secret>("ab").unwrap_err();
    let matches = "2 matches found: abc1 (abc), abc2 (abc1)";
    let expected = format!("secret ab is ambiguous ({matches}): specify the ID");
    assert_eq!(error.to_string(), expected);
    assert!(matches!(view.resolve::<Secret>("x"), Err(ResolveError::NotFound { .. })));
    let description = NodeDescription { hostname: "m1".into(), ..NodeDescription::default() };
    let node = Node { id: "n1".into(), description: Some(description), ..Node::default() };
    create(&store, node).await.unwrap();
    assert_eq!(store.view().resolve::<Node>("m1").unwrap().id, "n1");
}

#[tokio::test]
async fn hostname_resolves_to_only_ready_node() {
    let store = Store::standalone();
    let node = |id: &str, state: NodeState| Node {
        id: id.into(),
        description: Some(NodeDescription { hostname: "w1".into(), ..Default::default() }),
        status: Some(NodeStatus { state: state.into(), ..Default::default() }),
        ..Node::default()
    };
    create(&store, node("old", NodeState::NodeDown)).await.unwrap();
    assert_eq!(store.view().resolve::<Node>("w1").unwrap().id, "old");
    create(&store, node("older", NodeState::NodeDown)).await.unwrap();
    create(&store, node("new", NodeState::NodeReady)).await.unwrap();
    assert_eq!(store.view().resolve::<Node>("w1").unwrap().id, "new");
    create(&store, node("twin", NodeState::NodeReady)).await.unwrap();
    let error = store.view().resolve::<Node>("w1").unwrap_err().to_string();
    assert!(error.contains("4 matches found: new (w1 is ready), twin (w1 is ready)"), "{error}");
    assert!(error.contains("old (w1 is down)"), "{error}");
}

#[tokio::test]
async fn conflicting_hostname_is_ambiguous() {
    let store = Store::standalone();
    let node = |id: &str, state: NodeState, hostname_conflict| Node {
        id: id.into(),
        description: Some(NodeDescription { hostname: "w1".into(), ..Default::default() }),
        status: Some(NodeStatus { state: state.into(), hostname_conflict, ..Default::default() }),
        ..Node::default()
    };
    create(&store, node("owner", NodeState::NodeDown, false)).await.unwrap();
    create(&store, node("other", NodeState::NodeReady, true)).await.unwrap();
    let error = store.view().resolve::<Node>("w1").unwrap_err().to_string();
    assert!(error.starts_with("node w1 is ambiguous (2 matches found"), "{error}");
    assert!(error.ends_with("specify the ID"), "{error}");
}

#[tokio::test]
async fn slow_subscriber_must_resync() {
    let store = Store::standalone();
    let mut subscription = store.subscribe();
    for n in 0..5000 {
        create(&store, Task { id: format!("t{n}"), ..Task::default() }).await.unwrap();
    }
    assert_eq!(subscription.next().await.unwrap_err(), Lagged);
    assert_eq!(subscription.next().await.unwrap_err(), Lagged);
    assert_eq!(subscription.resync().version(), 5000);
    create(&store, secret("s1", "a")).await.unwrap();
    assert_eq!(subscription.next().await.unwrap().version, 5001);
}

#[tokio::test]
async fn large_objects_limit_the_retained_changes() {
    for (size, is_retained) in [(100, true), (100_000, false)] {
        let store = Store::standalone();
        let mut subscription = store.subscribe();

        for number in 0..100 {
            let mut secret = secret(&format!("s{number}"), "name");
            secret.spec.get_or_insert_default().data = vec![0; size];
            create(&store, secret.clone()).await.unwrap();
            store.transact(UnixTime::EPOCH, |tx| tx.remove::<Secret>(secret.id())).await.unwrap();
        }

        assert_eq!(subscription.try_next().is_ok(), is_retained, "{size} bytes");
    }
}

#[tokio::test]
async fn rejects_oversized_transaction() {
    let store = Store::standalone();
    let mut large = secret("s1", "a");
    large.spec.as_mut().unwrap().data = vec![0; MAX_COMMAND_BYTES];
    let error = create(&store, large).await.unwrap_err();
    assert!(matches!(error, StoreError::TooLarge { .. }), "{error}");
}

#[tokio::test]
async fn subscription_resumes_from_retained_version() {
    let store = Store::standalone();
    for n in 1..=3 {
        create(&store, Task { id: format!("t{n}"), ..Task::default() }).await.unwrap();
    }
    let mut subscription = store.subscribe_after(1, Vec::new()).unwrap();
    assert_eq!(subscription.view().version(), 3);
    assert_eq!(subscription.next().await.unwrap().version, 2);
    assert_eq!(subscription.next().await.unwrap().version, 3);
    create(&store, secret("s1", "a")).await.unwrap();
    assert_eq!(subscription.next().await.unwrap().version, 4);
    assert!(store.subscribe_after(9, Vec::new()).is_err(), "future version should be rejected");
    for n in 0..5000 {
        create(&store, Task { id: format!("u{n}"), ..Task::default() }).await.unwrap();
    }
    assert!(store.subscribe_after(1, Vec::new()).is_err(), "evicted version should be rejected");
    assert!(store.subscribe_after(5000, Vec::new()).is_ok());

    let secrets = Selector { kind: Some(Kind::Secret), ..Selector::default() };
    let mut subscription = store.subscribe_after(1, vec![secrets]).unwrap();
    assert_eq!(subscription.next().await.unwrap().version, 4, "tasks should evict only tasks");
}

#[tokio::test]
async fn lagging_subscriber_catches_up_with_diff() {
    let store = Store::standalone();
    let task = |id: &str| Task { id: id.into(), ..Task::default() };
    for id in ["kept", "changed", "gone"] {
        create(&store, task(id)).await.unwrap();
    }
    let mut subscription = store.subscribe();
    let changed =
        Task { slot: 7, ..store.view().get::<Task>(Id::new("changed")).cloned().unwrap() };
    store.transact(UnixTime::from_nanos(1), |tx| tx.update(changed.clone())).await.unwrap();
    assert_eq!(subscription.next().await.unwrap().changes.len(), 1);
    store.transact(UnixTime::from_nanos(1), |tx| tx.remove::<Task>(Id::new("gone"))).await.unwrap();
    for n in 0..5000 {
        create(&store, task(&format!("new{n}"))).await.unwrap();
    }
    assert!(subscription.next().await.is_err());
    let commit = subscription.catch_up();
    assert_eq!((commit.version, commit.changes.len()), (store.view().version(), 5001));
    let removal = commit.changes.iter().find(|c| c.action == Action::Removed).unwrap();
    assert_eq!(removal.old::<Task>().unwrap().id, "gone");
    assert!(
        commit.changes.iter().all(|c| c.action != Action::Updated),
        "update should not be repeated"
    );
    create(&store, secret("s1", "a")).await.unwrap();
    assert_eq!(subscription.next().await.unwrap().version, commit.version + 1);
}

#[tokio::test]
async fn indexes_tasks_by_desired_state() {
    let store = Store::standalone();
    let task = |id: &str, desired: TaskState| Task {
        id: id.into(),
        desired_state: desired as i32,
        ..Task::default()
    };
    for task in [
        task("old", TaskState::Shutdown),
        task("new", TaskState::Running),
        task("two", TaskState::Running),
    ] {
        create(&store, task).await.unwrap();
    }
    let view = store.view();
    let ids = |tasks: Vec<&Task>| tasks.iter().map(|t| t.id.clone()).collect::<Vec<_>>();
    let running = ids(view.tasks_by_desired_state(TaskState::Running).collect());
    assert_eq!(running, ["new", "two"]);
    store.transact(UnixTime::from_nanos(1), |tx| tx.remove::<Task>(Id::new("new"))).await.unwrap();
    assert_eq!(ids(store.view().tasks_by_desired_state(TaskState::Running).collect()), ["two"]);
}

#[tokio::test]
async fn indexes_services_by_references() {
    let store = Store::standalone();
    let spec_with = |secrets: &[&str]| {
        let secrets = secrets
            .iter()
            .map(|s| SecretReference { secret_id: (*s).into(), ..SecretReference::default() });
        let container = ContainerSpec { secrets: secrets.collect(), ..ContainerSpec::default() };
        let networks = vec![NetworkAttachmentConfig {
            target: "net".into(),
            ..NetworkAttachmentConfig::default()
        }];
        let task = TaskSpec { container: Some(container), networks, ..TaskSpec::default() };
        Some(ServiceSpec { task: Some(task), ..ServiceSpec::default() })
    };
    let service = Service { id: "svc".into(), spec: spec_with(&["a", "b"]), ..Service::default() };
    create(&store, service).await.unwrap();
    assert_eq!(store.view().services_using_secret(Id::new("a")).count(), 1);
    assert_eq!(store.view().services_using_network(Id::new("net")).count(), 1);
    let change = store.transact(UnixTime::from_nanos(2), |tx| {
        let mut service = tx.view().get::<Service>(Id::new("svc")).unwrap().clone();
        service.spec = spec_with(&["b", "c"]);
        tx.update(service)
    });
    change.await.unwrap();
    let count_services = |id: &str| store.view().services_using_secret(Id::new(id)).count();
    assert_eq!((count_services("a"), count_services("b"), count_services("c")), (0, 1, 1));
    assert_eq!(store.view().services_using_config(Id::new("a")).count(), 0);
}

#[tokio::test]
async fn selector_matches_objects_before_and_after_change() {
    let store = Store::standalone();
    let kind = Some(Kind::Task);
    let on_n1 = Selector { kind, node_id: Some(IdBuf::new("n1")), ..Selector::default() };
    let mut subscription = store.subscribe().with_selectors(vec![on_n1]);
    create(&store, secret("s1", "a")).await.unwrap();
    let task =
        |id: &str, node: &str| Task { id: id.into(), node_id: node.into(), ..Task::default() };
    let both = store.transact(UnixTime::from_nanos(1), |tx| {
        tx.create(task("t2", "n2"))?;
        tx.create(task("t1", "n1"))
    });
    both.await.unwrap();
    let commit = subscription.next().await.unwrap();
    assert_eq!((commit.version, commit.changes.len()), (2, 1));
    assert_eq!(commit.changes[0].object::<Task>().unwrap().id, "t1");
    let reassign = store.transact(UnixTime::from_nanos(2), |tx| {
        let mut task = tx.view().get::<Task>(Id::new("t1")).unwrap().clone();
        task.node_id = "n2".into();
        tx.update(task)
    });
    reassign.await.unwrap();
    assert_eq!(
        subscription.next().await.unwrap().changes[0].object::<Task>().unwrap().node_id,
        "n2"
    );
    store.transact(UnixTime::from_nanos(3), |tx| tx.remove::<Task>(Id::new("t1"))).await.unwrap();
    create(&store, task("t3", "n1")).await.unwrap();
    assert_eq!(subscription.next().await.unwrap().version, 5);
    assert_eq!(subscription.version(), 5);
    for n in 0..5000 {
        create(&store, secret(&format!("x{n}"), &format!("x{n}"))).await.unwrap();
    }
    assert_eq!(
        subscription.next().await.unwrap_err(),
        Lagged,
        "should lag even if no missed commit matched"
    );
    subscription.resync();
    create(&store, secret("y", "y")).await.unwrap();
    create(&store, task("t4", "n1")).await.unwrap();
    assert_eq!(subscription.next().await.unwrap().changes[0].object::<Task>().unwrap().id, "t4");
}

#[tokio::test]
async fn conflict_error_includes_object_and_versions() {
    let store = Store::standalone();
    create(&store, secret("s1", "db")).await.unwrap();
    let old = store.view().get::<Secret>(Id::new("s1")).unwrap().clone();
    store.transact(UnixTime::from_nanos(8), |tx| tx.update(old.clone())).await.unwrap();
    let error =
        store.transact(UnixTime::from_nanos(9), |tx| tx.update(old.clone())).await.unwrap_err();
    let expected = "update out of sequence: the change to secret s1 is \
                    based on version 1, current version is 2";
    assert_eq!(error.to_string(), expected);
    let mut without_meta = old.clone();
    without_meta.meta = None;
    let error = store
        .transact(UnixTime::from_nanos(9), |tx| tx.update(without_meta.clone()))
        .await
        .unwrap_err();
    assert!(error.to_string().ends_with("based on version 0, current version is 2"), "{error}");
}

#[tokio::test]
async fn task_changes_do_not_evict_commits_from_a_subscription_without_tasks() {
    let store = Store::standalone();
    let selector = Selector { kind: Some(Kind::Secret), ..Selector::default() };
    let (mut secrets, mut all) =
        (store.subscribe().with_selectors(vec![selector]), store.subscribe());
    create(&store, secret("s1", "db")).await.unwrap();
    let task = |number: u32| Task { id: format!("t{number}"), ..Task::default() };
    store
        .transact(UnixTime::from_nanos(8), |tx| (0..5000).try_for_each(|n| tx.create(task(n))))
        .await
        .unwrap();
    assert_eq!(all.try_next().err(), Some(Lagged));
    assert_eq!(secrets.try_next().unwrap().unwrap().version, 1);
    create(&store, task(5000)).await.unwrap();
    assert!(secrets.try_next().unwrap().is_none());
    assert_eq!((secrets.version(), secrets.view().version()), (3, 3));
}

#[tokio::test]
async fn few_changes_to_other_objects_outlast_the_task_changes() {
    let store = Store::standalone();
    let selector = Selector { kind: Some(Kind::Secret), ..Selector::default() };
    let mut secrets = store.subscribe().with_selectors(vec![selector]);
    for name in (0..1000).map(|number| format!("s{number}")) {
        create(&store, secret(&name, &name)).await.unwrap();
    }
    assert_eq!(secrets.try_next().unwrap().unwrap().version, 1);
    let task = |number: u32| Task { id: format!("t{number}"), ..Task::default() };
    store
        .transact(UnixTime::from_nanos(8), |tx| (0..5000).try_for_each(|n| tx.create(task(n))))
        .await
        .unwrap();
    assert_eq!(secrets.try_next().err(), Some(Lagged));
}
