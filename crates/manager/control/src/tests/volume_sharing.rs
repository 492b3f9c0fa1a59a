//! Changes that would give a managed volume a second writer, or that move the volume of another
//! service.

use super::placement::converge;
use super::*;
use crate::testing::volumes::*;

/// Returns a cluster of three nodes, in which service `db` has one replica and the volume `data`.
async fn cluster_with_db() -> ControlContext {
    let context = test_context().await;
    add_nodes(&context).await;
    add_volume(&context, "data").await;
    create_service(&context, with_mounts("db", 1, &["src=data"])).await.unwrap();
    context
}

/// Updates the service with the name in `spec`, and returns the warnings.
async fn update(context: &ControlContext, spec: ServiceSpec) -> Result<Vec<String>, ApiError> {
    let service_id = spec.name().to_owned();
    let request = UpdateServiceRequest { service_id, spec: Some(spec), ..Default::default() };
    Ok(service::update(context, request).await?.warnings)
}

fn with_placement(mut spec: ServiceSpec, placement: Placement) -> ServiceSpec {
    spec.task.as_mut().unwrap().placement = Some(placement);
    spec
}

#[tokio::test]
async fn second_writer_is_rejected_with_the_choices() {
    let context = cluster_with_db().await;
    let version = context.store.view().version();

    let error = message(update(&context, with_mounts("db", 2, &["src=data"])).await);

    assert_eq!(
        error,
        "\
2 replicas of service db would write to the volume data. Nothing was changed.
    Two database servers on the same files corrupt them. Choose one of these for the volume:
    - One volume for each replica: set 'name: data{{.Task.SlotSuffix}}'.
    - One volume on each node: add the label swarm.sharing=per-node.
    - One shared volume, never for a database: add the label swarm.sharing=all.
    In each case, the first replica keeps the existing data.
    Without a Compose file, change the mount:
      --mount-add 'target=/m0,source=data{{.Task.SlotSuffix}}'
      --mount-add target=/m0,source=data,volume-label=swarm.sharing=VALUE"
    );
    assert_eq!(context.store.view().version(), version);
}

#[tokio::test]
async fn each_choice_is_accepted_without_a_warning() {
    for mount in [
        "src=data{{.Task.SlotSuffix}}",
        "src=data,volume-label=swarm.sharing=per-node",
        "src=data,volume-label=swarm.sharing=all",
    ] {
        let context = cluster_with_db().await;

        let warnings = update(&context, with_mounts("db", 2, &[mount])).await.unwrap();

        assert_eq!(warnings, [""; 0], "{mount}");
    }
}

#[tokio::test]
async fn choice_does_not_silently_remove_a_standby_copy() {
    let context = cluster_with_db().await;
    let protected = ["src=data,volume-label=swarm.standby.every=1m"];
    update(&context, with_mounts("db", 1, &protected)).await.unwrap();

    let error = message(update(&context, with_mounts("db", 2, &protected)).await);
    assert!(error.ends_with("repeat the mount's backup and standby labels."), "{error}");

    let per_replica = with_mounts("db", 2, &["src=data{{.Task.SlotSuffix}}"]);
    let warnings = update(&context, per_replica).await.unwrap().concat();
    assert!(warnings.contains("removes the standby copy of volume data"), "{warnings}");
}

#[tokio::test]
async fn every_way_to_add_a_writer_is_rejected() {
    let context = cluster_with_db().await;
    let assert_rejected = |error: String| assert!(error.contains("would write to"), "{error}");

    let mut autoscaled = with_mounts("db", 1, &["src=data"]);
    autoscaled.task.as_mut().unwrap().resources.get_or_insert_default().reservations =
        Some(Resources { nano_cpus: 1_000_000_000, ..Resources::default() });
    autoscaled.autoscale =
        Some(Autoscale { min: 1, max: 3, cpu_percent: 50, ..Autoscale::default() });
    assert_rejected(message(update(&context, autoscaled).await));

    let mut job = with_mounts("import", 1, &["src=data"]);
    let parallel = ReplicatedJobMode { max_concurrent: 2, total_completions: 2 };
    job.mode = Some(service_spec::Mode::ReplicatedJob(parallel));
    assert_rejected(message(create_service(&context, job).await));

    // A service with one replica would make the volume of the other service managed.
    create_service(&context, with_mounts("web", 2, &["src=uploads"])).await.unwrap();
    let cron = with_mounts("cron", 1, &["src=uploads"]);
    assert_rejected(message(create_service(&context, cron).await));

    // With one replica, the volume becomes managed, so the way back is closed.
    update(&context, with_mounts("web", 1, &["src=uploads"])).await.unwrap();
    let service_id = "web".to_owned();
    let rollback = UpdateServiceRequest { service_id, rollback: true, ..Default::default() };
    assert_rejected(message(service::update(&context, rollback).await));
}

#[tokio::test]
async fn other_services_readers_and_external_volumes_need_no_choice() {
    let context = cluster_with_db().await;
    let share = LocalVolume { name: "nfs".into(), external: true, ..LocalVolume::default() };
    edit::<Node>(&context, "a", |node| node.volumes = vec![share.clone()]).await;

    create_service(&context, with_mounts("backup", 1, &["src=data"])).await.unwrap();
    create_service(&context, with_mounts("readers", 3, &["src=data,ro"])).await.unwrap();
    create_service(&context, with_mounts("web", 1, &["src=nfs"])).await.unwrap();
    update(&context, with_mounts("web", 3, &["src=nfs"])).await.unwrap();
}

#[tokio::test]
async fn replicas_that_do_not_fit_on_the_node_of_the_volume_are_rejected() {
    let context = cluster_with_db().await;
    let one_per_node = || Placement { max_replicas: 1, ..Placement::default() };
    let spec = |mount| with_placement(with_mounts("db", 3, &[mount]), one_per_node());

    for mount in ["src=data", "src=data,volume-label=swarm.sharing=all"] {
        let error = message(update(&context, spec(mount)).await);
        assert!(error.contains("and remove max_replicas_per_node"), "{error}");
    }
    update(&context, spec("src=data{{.Task.SlotSuffix}}")).await.unwrap();
}

#[tokio::test]
async fn service_with_one_node_gets_one_warning() {
    let context = cluster_with_db().await;
    let on_a = || Placement { constraints: vec!["node.id==a".into()], ..Placement::default() };
    let spec = |replicas| with_placement(with_mounts("db", replicas, &["src=data"]), on_a());

    let warnings = update(&context, spec(2)).await.unwrap();
    assert!(warnings.concat().contains("write to the same volume data"), "{warnings:?}");

    assert_eq!(update(&context, spec(3)).await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn sidecar_announces_the_move_of_the_smaller_volume() {
    let context = cluster_with_db().await;
    add_volume(&context, "uploads").await;
    edit::<Volume>(&context, "id-data", |volume| volume.size_bytes = 4_000).await;
    edit::<Volume>(&context, "id-uploads", |volume| {
        volume.node_id = "b".into();
        volume.hostname = "b".into();
        volume.size_bytes = 200_000_000;
    })
    .await;
    converge(&context).await;

    let spec = Some(with_mounts("backup", 1, &["src=data,ro", "src=uploads,ro"]));
    let request = CreateServiceRequest { spec, ..Default::default() };
    let warnings = service::create(&context, request).await.unwrap().warnings;

    let expected = "volume data (4kB) will move from node a to node b, because service \
                    backup needs it there. These services stop briefly and move with it: db.";
    assert_eq!(warnings, [expected]);

    converge(&context).await;
    assert_eq!(stored(&context, "data").node_id, "b");
}
