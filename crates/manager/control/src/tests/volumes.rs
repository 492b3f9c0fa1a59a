//! Volume requests: moves, abandonment and removal.

use swarm_api::time::UnixTime;
use swarm_problem::Check;

use super::*;
use crate::testing::volumes::*;
use crate::volume::{abandon, copies, removal};

async fn cluster() -> ControlContext {
    let context = test_context().await;
    add_nodes(&context).await;
    context
}

#[tokio::test]
async fn move_requires_a_suitable_destination_and_a_ready_source() {
    let context = cluster().await;
    let mut spec = with_mounts("db", 1, &["src=data"]);
    spec.task.as_mut().unwrap().placement =
        Some(Placement { constraints: vec!["node.id!=b".into()], ..Placement::default() });
    create_service(&context, spec).await.unwrap();
    add_volume(&context, "data").await;
    let drain = |n: &mut Node| n.spec.as_mut().unwrap().set_availability(NodeAvailability::Drain);
    edit(&context, "c", drain).await;
    for (node, expected) in
        [("a", "already on"), ("b", "constraints of service db"), ("c", "draining")]
    {
        let error = message(move_to(&context, "data", node).await);
        assert!(error.contains(expected), "{error}");
    }
    set_down(&context, "a").await;
    assert!(message(move_to(&context, "data", "b").await).ends_with("which is not ready"));
}

#[tokio::test]
async fn data_is_given_up_only_on_request() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let request = AbandonVolumeRequest { volume: "data".into(), ..Default::default() };
    assert!(message(abandon::abandon(&context, request.clone()).await).contains("use --force"));
    set_down(&context, "a").await;
    let problems =
        volume::problems::VolumePlacement.problems(&context.store.view(), UnixTime::EPOCH);
    assert!(
        matches!(&problems[..], [problem] if problem.subject() == "volume data"),
        "{problems:?}"
    );
    let remove_node = RemoveNodeRequest { node: "a".into(), force: false };
    let error = message(node::remove(&context, remove_node.clone()).await);
    assert!(error.contains("only current copy of volume data"), "{error}");
    let volume = abandon::abandon(&context, request).await.unwrap().volume.unwrap();
    assert_eq!(
        (&*volume.node_id, volume.generation, volume.condition()),
        ("", 2, VolumeCondition::New)
    );
    assert_eq!((volume.retained[0].generation, volume.retained[0].expired), (1, false));
    node::remove(&context, remove_node).await.unwrap();
}

#[tokio::test]
async fn removal_requires_that_no_service_refers_to_the_volume() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    create_service(&context, with_mounts("db", 0, &["src=data"])).await.unwrap();
    let remove = async |volume: &str| {
        let request = RemoveVolumeRequest { volume: volume.into(), purge: false };
        removal::remove_volume(&context, request).await
    };
    assert_eq!(message(remove("data").await), "volume data is in use by service db");
    service::remove(&context, RemoveServiceRequest { service: "db".into() }).await.unwrap();
    assert_eq!(message(remove("id-da").await), "volume id-da not found");
    remove("data").await.unwrap();
    assert!(context.store.view().by_name::<Volume>("data").is_none());
    assert_eq!(copy_roles(&context).await, [VolumeCopyRole::Removed]);

    let purge = RemoveVolumeRequest { volume: "data".into(), purge: true };
    removal::remove_volume(&context, purge).await.unwrap();
    assert!(context.store.view().pending_delete::<Volume>().all(|v| v.retained[0].expired));
    assert_eq!(copy_roles(&context).await, []);
}

#[tokio::test]
async fn stored_volume_with_an_invalid_name_can_be_removed() {
    let context = cluster().await;
    for (name, reference) in [("a/./b", "a/./b"), ("c/./d", "id-c/./d")] {
        add_volume(&context, name).await;

        let request = RemoveVolumeRequest { volume: reference.into(), purge: true };
        removal::remove_volume(&context, request).await.unwrap();
        assert!(context.store.view().by_name::<Volume>(name).is_none());
    }
}

async fn list_copies(context: &ControlContext) -> Vec<VolumeCopy> {
    copies::list(context, ListVolumeCopiesRequest::default()).await.unwrap().copies
}

async fn copy_roles(context: &ControlContext) -> Vec<VolumeCopyRole> {
    list_copies(context).await.iter().map(VolumeCopy::role).collect()
}

#[tokio::test]
async fn promotion_starts_a_new_generation_and_retains_the_other_copies() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let promote = async |index: usize| {
        let copy_id = list_copies(&context).await.remove(index).id;
        copies::promote(&context, PromoteVolumeCopyRequest { volume: "data".into(), copy_id }).await
    };
    assert!(message(promote(0).await).contains("already current"));

    let newer = CopyRef { node_id: "b".into(), volume_id: "id-data".into(), generation: 2 };
    edit::<Volume>(&context, "id-data", |volume| {
        volume.conflicts = vec![newer.clone()];
        volume.last_generation = 2;
    })
    .await;
    assert!(message(move_to(&context, "data", "c").await).contains("conflicting copies"));

    let volume = promote(1).await.unwrap().volume.unwrap();
    assert_eq!((volume.node_id.as_str(), volume.generation), ("b", 3));
    assert_eq!((volume.promoted_from, volume.conflicts.len()), (Some(newer), 0));
    assert_eq!(volume.retained.iter().filter(|copy| !copy.expired).count(), 2);

    set_down(&context, "a").await;
    assert!(message(promote(2).await).ends_with("node a, which is not ready"));
}

/// Makes a node report the first generation of each of the volumes.
async fn report_copies(context: &ControlContext, node: &str, names: &[&str]) {
    let local = |name: &&str| LocalVolume {
        name: (*name).into(),
        volume_id: format!("id-{name}"),
        generation: 1,
        ..LocalVolume::default()
    };
    edit::<Node>(context, node, |node| node.volumes = names.iter().map(local).collect()).await;
}

/// Returns a cluster in which `a` is down, and `b` has joined with its hostname and its volume.
/// `loser` is the one of the two that does not own the hostname.
async fn cluster_with_claimed_volume(loser: &str) -> ControlContext {
    let context = cluster().await;
    add_volume(&context, "data").await;
    set_down(&context, "a").await;

    edit::<Node>(&context, "b", |b| b.description.as_mut().unwrap().hostname = "a".into()).await;
    edit::<Node>(&context, loser, |n| n.status.as_mut().unwrap().hostname_conflict = true).await;
    report_copies(&context, "b", &["data"]).await;
    context
}

/// Records the conflicts that the orchestrator finds if the nodes satisfy the constraints.
async fn set_conflicts(context: &ControlContext, nodes: &[&str]) {
    let copy = |node: &&str| CopyRef {
        node_id: (*node).into(),
        volume_id: "id-data".into(),
        generation: 1,
    };
    edit::<Volume>(context, "id-data", |v| v.conflicts = nodes.iter().map(copy).collect()).await;
}

async fn remove_node_a(context: &ControlContext) -> Result<RemoveNodeResponse, ApiError> {
    node::remove(context, RemoveNodeRequest { node: "a".into(), force: false }).await
}

#[tokio::test]
async fn removal_of_the_old_entry_transfers_the_volumes_of_a_rejoined_host() {
    let context = cluster_with_claimed_volume("a").await;
    assert!(message(remove_node_a(&context).await).contains("--label-add"));

    set_conflicts(&context, &["b", "c"]).await;
    assert!(message(remove_node_a(&context).await).contains("only current copy"));

    set_conflicts(&context, &["b"]).await;
    let view = context.store.view();
    let mut problems = volume::problems::VolumePlacement.problems(&view, UnixTime::EPOCH);
    problems.extend(node::problems::DownNodes.problems(&view, UnixTime::EPOCH));
    problems.retain(|problem| problem.caused_by.is_empty());
    assert_eq!(problems.len(), 1);
    assert!(problems[0].remedy.ends_with("'swarmctl node rm a'"), "{problems:?}");

    remove_node_a(&context).await.unwrap();
    let volume = stored(&context, "data");
    assert_eq!((volume.node_id.as_str(), volume.is_in_doubt()), ("b", false));
}

#[tokio::test]
async fn worker_cannot_claim_a_volume_by_reporting_the_hostname_of_its_node() {
    let context = cluster_with_claimed_volume("b").await;
    set_conflicts(&context, &["b"]).await;

    assert!(message(remove_node_a(&context).await).contains("only current copy"));
    assert_eq!(stored(&context, "data").node_id, "a");
}

#[tokio::test]
async fn reverted_node_is_one_problem_with_one_remedy() {
    let context = cluster().await;
    for name in ["data", "wal", "newer"] {
        add_volume(&context, name).await;
        edit::<Volume>(&context, &format!("id-{name}"), |volume| {
            volume.reverted_generation = 1;
            volume.set_condition(VolumeCondition::Missing);
        })
        .await;
    }
    // The third volume was created after the snapshot of the disk.
    report_copies(&context, "a", &["data", "wal"]).await;

    let mut problems =
        volume::problems::VolumePlacement.problems(&context.store.view(), UnixTime::EPOCH);
    problems.retain(|problem| problem.caused_by.is_empty());
    problems.sort_by_key(Problem::subject);
    let subjects: Vec<String> = problems.iter().map(Problem::subject).collect();
    assert_eq!(subjects, ["node a", "volume newer"]);
    assert!(problems[0].remedy.contains("'swarmctl volume copy promote --node a'"), "{problems:?}");

    let promote = async |node: &str| {
        copies::promote_reverted(&context, PromoteRevertedCopiesRequest { node: node.into() }).await
    };
    assert!(message(promote("b").await).contains("has no volume"));
    assert_eq!(promote("a").await.unwrap().volumes, ["data", "wal"]);
    let reverted = ["data", "wal", "newer"].map(|name| stored(&context, name).is_reverted());
    assert_eq!(reverted, [false, false, true]);
}

#[tokio::test]
async fn promotion_of_the_current_copy_ends_the_wait_after_a_recovery() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    edit::<Volume>(&context, "id-data", |volume| volume.awaits_inventories = true).await;
    assert!(message(move_to(&context, "data", "c").await).contains("cluster was recovered"));
    let request = AbandonVolumeRequest { volume: "data".into(), ..Default::default() };
    assert!(message(abandon::abandon(&context, request).await).contains("use --force"));

    let copy_id = list_copies(&context).await.remove(0).id;
    let request = PromoteVolumeCopyRequest { volume: "data".into(), copy_id };
    assert!(!copies::promote(&context, request).await.unwrap().volume.unwrap().is_in_doubt());
}

#[tokio::test]
async fn move_requires_the_platform_and_the_resources_of_the_services() {
    let context = cluster().await;
    create_service(&context, with_mounts("db", 1, &["src=data"])).await.unwrap();
    let id = context.store.view().by_name::<Service>("db").unwrap().id.clone();
    add_volume(&context, "data").await;
    let platform = Platform { os: "linux".into(), architecture: "arm64".into() };
    let resources = Resources { memory_bytes: 1 << 30, ..Resources::default() };
    edit::<Service>(&context, &id, |service| {
        let task = service.spec.as_mut().unwrap().task.as_mut().unwrap();
        task.placement.get_or_insert_default().platforms = vec![platform.clone()];
        task.resources.get_or_insert_default().reservations = Some(resources.clone());
    })
    .await;
    assert!(message(move_to(&context, "data", "b").await).ends_with("platforms of service db"));
    edit::<Node>(&context, "b", |n| {
        n.description.as_mut().unwrap().platform = Some(platform.clone())
    })
    .await;
    assert!(message(move_to(&context, "data", "b").await).contains("too few resources"));
    edit::<Node>(&context, "b", |n| {
        n.description.as_mut().unwrap().resources = Some(resources.clone())
    })
    .await;
    move_to(&context, "data", "b").await.unwrap();
}

/// Creates a service, and returns the warnings.
async fn creation_warnings(replicas: u64, mount: &str) -> Vec<String> {
    let context = cluster().await;
    add_volume(&context, "data").await;

    let spec = Some(with_mounts("db", replicas, &[mount]));
    let request = CreateServiceRequest { spec, ..Default::default() };
    service::create(&context, request).await.unwrap().warnings
}

#[tokio::test]
async fn warns_that_scheduled_backups_without_a_dump_stop_the_service() {
    let manual = "src=data,volume-label=swarm.backup.target=nas";
    let scheduled = format!("{manual},volume-label=swarm.backup.schedule=0 3 * * *");
    let dumped = format!("{scheduled},volume-label=swarm.backup.before=true");

    for (mount, is_expected) in [(manual, false), (&scheduled, true), (&dumped, false)] {
        let warnings = creation_warnings(1, mount).await.concat();
        assert_eq!(warnings.contains("briefly stops the service"), is_expected, "{mount}");
    }
}

#[tokio::test]
async fn warns_about_the_placement_of_other_users_of_a_managed_volume() {
    for (replicas, mount, expected) in [
        (2, "src=data,ro", Some("all tasks run on the node")),
        (1, "src=data,volume-label=swarm.on-node-loss=recreate", Some("do not follow")),
        (2, "src=other,volume-label=swarm.on-node-loss=recreate", None),
        (2, "src=other,volume-label=swarm.sharing=per-node", None),
    ] {
        let warnings = creation_warnings(replicas, mount).await;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{mount}: {warnings:?}");
        assert!(warnings.concat().contains(expected.unwrap_or_default()), "{warnings:?}");
    }
}

#[tokio::test]
async fn failed_move_is_reported_only_while_a_move_is_needed() {
    let context = cluster().await;
    create_service(&context, with_mounts("db", 1, &["src=data"])).await.unwrap();
    add_volume(&context, "data").await;
    let id = context.store.view().by_name::<Volume>("data").unwrap().id.clone();
    edit(&context, &id, |volume: &mut Volume| {
        let kind = VolumeOperationKind::Move.into();
        volume.operation = Some(VolumeOperation { kind, automatic: true, ..Default::default() });
        volume.end_operation(VolumePhase::Failed, "no space", UnixTime::EPOCH);
    })
    .await;

    for (availability, count) in [(NodeAvailability::Drain, 1), (NodeAvailability::Active, 0)] {
        let set = |node: &mut Node| node.spec.as_mut().unwrap().set_availability(availability);
        edit(&context, "a", set).await;
        let view = context.store.view();
        let problems = volume::problems::VolumePlacement.problems(&view, UnixTime::EPOCH);
        assert_eq!(problems.len(), count, "{problems:?}");
    }
}

#[tokio::test]
async fn doctor_names_unprotected_data() {
    let context = cluster().await;
    create_service(&context, with_mounts("db", 1, &["src=data"])).await.unwrap();
    let mounts = ["src=uploads", "type=bind,src=/srv/web", "type=bind,src=/srv/static,ro"];
    let context = super::data_safety::accepting(&context, "diverging:uploads");
    create_service(&context, with_mounts("web", 2, &mounts)).await.unwrap();
    super::placement::converge(&context).await;

    let view = context.store.view();
    let problems = volume::local_data::UnprotectedData.problems(&view, UnixTime::EPOCH);
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert_eq!(problem.subject(), "service web");
    assert!(problem.cause.ends_with(": volume uploads, host path /srv/web"), "{problem:?}");
}

#[tokio::test]
async fn standby_policy_requires_one_managed_volume_and_a_singleton_for_automatic_failover() {
    let context = cluster().await;
    let manual = "src=data,volume-label=swarm.standby.every=1m";
    for (mounts, expected) in [
        (&["src=data,volume-label=swarm.standby.failover=auto"][..], "requires a singleton"),
        (&["src=data,ro,volume-label=swarm.standby.every=1m"], "mounts it read-only"),
        (&["src=data,volume-label=swarm.standby.every=0s"], "invalid standby interval"),
        (&[manual, "src=wal"], "also writes to volume wal"),
    ] {
        let error = message(create_service(&context, with_mounts("db", 1, mounts)).await);
        assert!(error.contains(expected), "{error}");
    }
    create_service(&context, with_mounts("db", 1, &[manual, "src=seed,ro"])).await.unwrap();
}

#[tokio::test]
async fn failover_needs_a_copy_and_is_forced_while_a_second_writer_is_possible() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let fail_over = |force| {
        let request = FailoverVolumeRequest { volume: "data".into(), force };
        volume::standby::fail_over(&context, request)
    };
    assert!(message(fail_over(true).await).contains("no complete standby copy"));

    let captured_at = Some(UnixTime::EPOCH.into());
    let standby = Standby { node_id: "b".into(), generation: 2, captured_at, ..Standby::default() };
    edit::<Volume>(&context, "id-data", |v| v.standby = Some(Box::new(standby.clone()))).await;
    assert!(message(fail_over(false).await).contains("is available on node a"));

    let request = ListVolumeCopiesRequest { volume: "data".into() };
    let copy_id = copies::list(&context, request).await.unwrap().copies.remove(1).id;
    let request = PromoteVolumeCopyRequest { volume: "data".into(), copy_id };
    assert!(message(copies::promote(&context, request).await).contains("volume failover data"));

    let task = Task {
        id: "t1".into(),
        node_id: "a".into(),
        volumes: vec![stored(&context, "data").binding()],
        status: Some(TaskStatus { state: TaskState::Running.into(), ..TaskStatus::default() }),
        ..Task::default()
    };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(task.clone())).await.unwrap();
    set_down(&context, "a").await;
    assert!(message(fail_over(false).await).contains("may still be running on node a"));

    fail_over(true).await.unwrap();
    assert_eq!(stored(&context, "data").operation.unwrap().node_id, "b");
}
