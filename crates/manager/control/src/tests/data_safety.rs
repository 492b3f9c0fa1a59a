//! Changes that affect data are rejected unless they are accepted.

use swarm_spec::volume::accept;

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

fn on_node(spec: ServiceSpec, node: &str) -> ServiceSpec {
    let constraints = vec![format!("node.id=={node}")];
    with_placement(spec, Placement { constraints, ..Placement::default() })
}

fn with_label(mut spec: ServiceSpec, names: &str) -> ServiceSpec {
    spec.annotations.as_mut().unwrap().labels.insert(accept::LABEL.into(), names.into());
    spec
}

/// Gives the service a program that no other service runs.
fn with_command(mut spec: ServiceSpec) -> ServiceSpec {
    let name = spec.name().to_owned();
    spec.task.as_mut().unwrap().container.as_mut().unwrap().args = vec![name];
    spec
}

/// Returns the context of a request with `--accept NAMES`.
pub(super) fn accepting(context: &ControlContext, names: &str) -> ControlContext {
    let mut request = tonic::Request::new(());
    request.metadata_mut().insert(swarm_rpc::accept::HEADER, names.parse().unwrap());
    context.for_request("test", &request).unwrap()
}

/// Returns the names of the effects for which a request was rejected. Empty if it has succeeded.
#[track_caller]
fn effects<T>(result: Result<T, ApiError>) -> String {
    match result {
        Ok(_) => String::new(),
        Err(ApiError::UnacceptedEffects(_, names)) => names,
        Err(error) => panic!("{error}"),
    }
}

async fn roll_back(context: &ControlContext, name: &str) -> Result<(), ApiError> {
    let service_id = name.to_owned();
    let request = UpdateServiceRequest { service_id, rollback: true, ..Default::default() };
    service::update(context, request).await.map(drop)
}

async fn report_copies(context: &ControlContext, name: &str, nodes: &[&str]) {
    let copy = LocalVolume { name: name.into(), ..LocalVolume::default() };
    for id in nodes {
        edit::<Node>(context, id, |node| node.volumes.push(copy.clone())).await;
    }
}

/// Returns a cluster in which `web` has a replica and a separate volume `uploads` on each node.
async fn cluster_with_diverging_replicas() -> ControlContext {
    let context = test_context().await;
    add_nodes(&context).await;
    let web = with_mounts("web", 3, &["src=uploads"]);
    create_service(&accepting(&context, "diverging:uploads"), web).await.unwrap();
    converge(&context).await;
    context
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
    - One volume and at most one replica on each node: add the label swarm.sharing=per-node.
    - One shared volume, never for a database: add the label swarm.sharing=all.
    In each case, the first replica keeps the existing data.
    Without a Compose file, give --mount or --mount-add one of these values:
      'target=/m0,source=data{{.Task.SlotSuffix}}'
      target=/m0,source=data,volume-label=swarm.sharing=VALUE
    To continue anyway, add --accept shared:data
    With docker or Git, give service db the label swarm.accept=shared:data (in a Compose file, \
under deploy.labels)"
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
async fn every_way_to_add_a_writer_is_rejected() {
    let context = cluster_with_db().await;

    let pinned = on_node(with_mounts("db", 2, &["src=data"]), "a");
    assert_eq!(effects(update(&context, pinned).await), "shared:data");

    let mut autoscaled = with_mounts("db", 1, &["src=data"]);
    autoscaled.task.as_mut().unwrap().resources.get_or_insert_default().reservations =
        Some(Resources { nano_cpus: 1_000_000_000, ..Resources::default() });
    autoscaled.autoscale =
        Some(Autoscale { min: 1, max: 3, cpu_percent: 50, ..Autoscale::default() });
    assert_eq!(effects(update(&context, autoscaled).await), "shared:data");

    let mut job = with_command(with_mounts("import", 1, &["src=data"]));
    let parallel = ReplicatedJobMode { max_concurrent: 2, total_completions: 2 };
    job.mode = Some(service_spec::Mode::ReplicatedJob(parallel));
    assert_eq!(effects(create_service(&context, job).await), "shared:data");

    let renamed = with_mounts("postgres", 1, &["src=data"]);
    assert_eq!(effects(create_service(&context, renamed).await), "second-writer:data");

    update(&context, with_mounts("db", 0, &["src=data"])).await.unwrap();
    assert_eq!(effects(update(&context, with_mounts("db", 2, &["src=data"])).await), "shared:data");
}

#[tokio::test]
async fn one_writer_of_unmanaged_storage_does_not_become_several() {
    for (mount, expected) in [
        ("src=nfs,volume-opt=type=nfs,volume-opt=device=:/db", "shared:nfs"),
        ("type=bind,src=/srv/db/", "shared:/srv/db"),
        ("type=bind,src=/srv/app.sqlite", "shared:/srv/app.sqlite"),
        ("src=db-{{.Node.Hostname}}", "shared:db-NODE"),
        ("src=cache,volume-label=swarm.on-node-loss=recreate", "shared:cache"),
    ] {
        let context = cluster_with_db().await;
        create_service(&context, with_mounts("one", 1, &[mount])).await.unwrap();
        create_service(&context, with_command(with_mounts("many", 2, &[mount]))).await.unwrap();

        assert_eq!(effects(update(&context, with_mounts("one", 2, &[mount])).await), expected);
        update(&context, with_command(with_mounts("many", 3, &[mount]))).await.unwrap();
    }
}

#[tokio::test]
async fn safe_mounts_need_no_choice() {
    for mount in [
        "src=data,ro",
        "src=own-{{.Task.Slot}}",
        "src=scratch-{{.Task.ID}}",
        "src=memory,volume-opt=type=tmpfs,volume-opt=device=tmpfs",
        "type=volume",
        "type=tmpfs",
        "type=bind,src=/srv/static,ro",
        "type=bind,src=/srv/db-{{.Task.Slot}}",
        "type=bind,src=/srv/nginx.conf",
        "type=bind,src=/",
        "type=bind,src=/var/run/docker.sock",
    ] {
        let context = cluster_with_db().await;
        create_service(&context, with_mounts("web", 1, &[mount])).await.unwrap();
        assert_eq!(effects(update(&context, with_mounts("web", 3, &[mount])).await), "", "{mount}");
    }

    let context = cluster_with_db().await;
    create_service(&context, with_command(with_mounts("cron", 1, &["src=data"]))).await.unwrap();

    let mut global = with_mounts("agent", 1, &["src=state"]);
    global.mode = Some(service_spec::Mode::Global(GlobalMode {}));
    create_service(&context, global).await.unwrap();

    for node in ["b", "c"] {
        let member = on_node(with_mounts(&format!("etcd-{node}"), 1, &["src=etcd"]), node);
        create_service(&context, member).await.unwrap();
        converge(&context).await;
    }
}

#[tokio::test]
async fn new_replicas_with_one_volume_name_need_a_choice_on_any_number_of_nodes() {
    let context = cluster_with_db().await;
    let web = with_mounts("web", 2, &["src=uploads"]);

    for spec in [web.clone(), on_node(web, "a")] {
        assert_eq!(effects(create_service(&context, spec).await), "diverging:uploads");
    }
}

#[tokio::test]
async fn existing_replicas_keep_running_until_a_change_has_a_new_effect() {
    let context = cluster_with_diverging_replicas().await;
    let web = |replicas| with_mounts("web", replicas, &["src=uploads"]);

    let cron = with_command(with_mounts("cron", 1, &["src=uploads"]));
    assert_eq!(effects(create_service(&context, cron).await), "shared:uploads");
    assert_eq!(effects(update(&context, web(1)).await), "other-copy:uploads");
    assert_eq!(effects(update(&context, on_node(web(3), "a")).await), "left-behind:uploads");

    for spec in [with_command(web(3)), web(5), web(0), web(3)] {
        assert_eq!(update(&context, spec).await.unwrap(), [""; 0]);
    }
}

#[tokio::test]
async fn drain_is_rejected_if_it_leaves_a_volume_behind() {
    let context = cluster_with_diverging_replicas().await;
    let drain = async |context: &ControlContext, id: &str, labels: &[(&str, &str)]| {
        let labels = labels.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        let spec = Some(NodeSpec {
            annotations: Some(Annotations { name: String::new(), labels }),
            availability: NodeAvailability::Drain.into(),
            ..NodeSpec::default()
        });
        effects(
            node::update(context, UpdateNodeRequest { node_id: id.into(), version: None, spec })
                .await,
        )
    };

    let request = ListUnprotectedDataRequest { node: "a".into() };
    let preview = volume::local_data::list_for_drain(&context, request).await.unwrap().warnings;
    assert!(preview.concat().contains("would leave node a"), "{preview:?}");

    let name = "left-behind:uploads";
    assert_eq!(drain(&context, "a", &[]).await, name);
    assert_eq!(drain(&accepting(&context, name), "a", &[]).await, "");
    assert_eq!(drain(&context, "b", &[(accept::LABEL, name)]).await, "");
}

#[tokio::test]
async fn other_data_at_a_path_is_rejected() {
    for (mounts, expected) in [
        (&["src=data-{{.Task.Slot}}"][..], "unmounted:data"),
        (&["src=data,volume-subpath=17"], "unmounted:data"),
        (&["type=bind,src=/srv/db"], "unmounted:data"),
        (&["src=logs", "src=data"], "unmounted:data"),
        (&[], "unmounted:data"),
        (&["src=data,ro"], ""),
        (&["src=data", "src=logs"], ""),
    ] {
        let context = cluster_with_db().await;
        let result = update(&context, with_mounts("db", 1, mounts)).await;
        assert_eq!(effects(result), expected, "{mounts:?}");
    }

    let context = cluster_with_db().await;
    let mut nested = with_mounts("db", 1, &["src=data", "src=tables"]);
    nested.task.as_mut().unwrap().container.as_mut().unwrap().mounts[1].target = "/m0/base".into();
    assert_eq!(effects(update(&context, nested).await), "unmounted:data");
}

#[tokio::test]
async fn existing_data_must_be_reachable_and_unambiguous() {
    let context = cluster_with_db().await;
    report_copies(&context, "old", &["a", "b"]).await;
    let app = || with_mounts("app", 1, &["src=old"]);

    assert_eq!(effects(create_service(&context, app()).await), "other-copy:old");
    assert_eq!(effects(create_service(&context, on_node(app(), "c")).await), "empty:old");

    create_service(&context, on_node(app(), "b")).await.unwrap();
    converge(&context).await;
    assert_eq!(stored(&context, "old").node_id, "b");
}

#[tokio::test]
async fn volumes_that_readers_have_created_are_not_ambiguous() {
    let context = cluster_with_db().await;
    create_service(&context, with_mounts("nginx", 3, &["src=site,ro"])).await.unwrap();
    converge(&context).await;
    report_copies(&context, "site", &["a", "b", "c"]).await;

    create_service(&context, with_mounts("app", 1, &["src=site"])).await.unwrap();
}

#[tokio::test]
async fn return_to_the_managed_copy_is_rejected_if_another_may_be_newer() {
    let context = cluster_with_db().await;
    let cache = ["src=data,volume-label=swarm.on-node-loss=recreate"];
    update(&context, with_mounts("db", 1, &cache)).await.unwrap();
    report_copies(&context, "data", &["b"]).await;

    let result = update(&context, with_mounts("db", 1, &["src=data"])).await;

    assert_eq!(effects(result), "other-copy:data");
}

#[tokio::test]
async fn backups_and_standby_copies_end_only_on_request() {
    let backups = "volume-label=swarm.backup.target=s3,volume-label=swarm.backup.schedule=@daily";
    let standby = "volume-label=swarm.standby.every=1m";
    let protected = format!("src=data,{backups},{standby}");

    for (mount, expected) in [
        ("src=data".to_owned(), "no-backups:data,no-standby:data"),
        (format!("src=data{{{{.Task.SlotSuffix}}}},{backups}"), "no-standby:data"),
        ("src=data,volume-label=swarm.backup=off".to_owned(), "no-standby:data"),
        (format!("src=data,{backups},volume-label=swarm.standby=off"), ""),
        (format!("src=new,{standby}"), "unmounted:data,no-backups:new"),
    ] {
        let context = cluster_with_db().await;
        update(&context, with_mounts("db", 1, &[&protected])).await.unwrap();

        assert!(message(roll_back(&context, "db").await).contains("protection of a volume"));
        assert_eq!(effects(update(&context, with_mounts("db", 1, &[&mount])).await), expected);
    }
}

#[tokio::test]
async fn acceptance_covers_only_its_effect_and_its_request() {
    let context = cluster_with_db().await;
    let spec = || with_mounts("db", 2, &["src=data"]);

    for other in ["shared:logs", "unmounted:data"] {
        assert_eq!(effects(update(&accepting(&context, other), spec()).await), "shared:data");
    }

    let warnings = update(&accepting(&context, "shared:data"), spec()).await.unwrap();
    assert!(warnings.concat().ends_with("to the volume data (shared:data)"), "{warnings:?}");

    update(&context, with_mounts("db", 1, &["src=data"])).await.unwrap();
    assert_eq!(effects(roll_back(&context, "db").await), "shared:data");
}

#[tokio::test]
async fn label_counts_only_in_the_change_that_adds_it() {
    let context = cluster_with_db().await;
    add_volume(&context, "new").await;
    let db = |mount, names| with_label(with_mounts("db", 1, &[mount]), names);

    update(&context, db("src=new", "unmounted:data")).await.unwrap();
    update(&context, db("src=data", "unmounted:data,unmounted:new")).await.unwrap();

    let error = message(update(&context, db("src=new", "unmounted:data")).await);
    assert!(error.ends_with("remove the old one first."), "{error}");

    // The rollback would add the label again.
    update(&accepting(&context, "unmounted:data"), db("src=new", "")).await.unwrap();
    assert_eq!(effects(roll_back(&context, "db").await), "unmounted:new");

    let error = message(update(&context, db("src=new", "everything")).await);
    assert!(error.starts_with("label swarm.accept: invalid effect"), "{error}");
}

#[tokio::test]
async fn dry_run_has_the_same_effects() {
    let context = cluster_with_db().await;
    let simulate = async |context: &ControlContext| {
        let spec = Some(with_mounts("db", 2, &["src=data"]));
        let update = UpdateServiceRequest { service_id: "db".into(), spec, ..Default::default() };
        let change = Some(simulate_change_request::Change::UpdateService(update));
        dry_run::simulate(context, SimulateChangeRequest { change, validate_only: true }).await
    };

    assert_eq!(effects(simulate(&context).await), "shared:data");

    let warnings = simulate(&accepting(&context, "shared:data")).await.unwrap().warnings;
    assert!(warnings.concat().ends_with("(shared:data)"), "{warnings:?}");
}

#[tokio::test]
async fn replicas_that_do_not_fit_on_the_node_of_the_volume_are_rejected() {
    let context = cluster_with_db().await;
    let one_per_node = || Placement { max_replicas: 1, ..Placement::default() };
    let spec = |mount| with_placement(with_mounts("db", 3, &[mount]), one_per_node());

    let shared = spec("src=data,volume-label=swarm.sharing=all");
    assert_eq!(effects(update(&context, shared).await), "node-limit:data");
    update(&context, spec("src=data{{.Task.SlotSuffix}}")).await.unwrap();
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
