//! Volume requests: moves, backups, adoption, abandonment and removal.

mod authorization;
mod restores;
mod targets;

use swarm_problem::Check;

use super::services::{create_service, spec};
use super::*;
use crate::control::volume::{abandon, backup, list, movement, operation, removal};

fn message<T>(result: Result<T, ApiError>) -> String {
    result.err().expect("the request should fail").to_string()
}

async fn edit<T: Stored>(context: &ControlContext, id: &str, change: impl Fn(&mut T) + Sync) {
    let write = context.store.transact(0, |tx| {
        let mut object = tx.view().get::<T>(id).cloned().unwrap();
        change(&mut object);
        tx.update(object)
    });
    write.await.unwrap();
}

/// Adds the ready nodes `a`, `b` and `c`, and the backup target `s3`.
async fn populate(context: &ControlContext) {
    for id in ["a", "b", "c"] {
        let description = Some(NodeDescription { hostname: id.into(), ..Default::default() });
        let status = Some(NodeStatus { state: NodeState::NodeReady.into(), ..Default::default() });
        let spec = Some(NodeSpec::default());
        let node = Node { id: id.into(), spec, description, status, ..Node::default() };
        context.store.transact(0, |tx| tx.create(node.clone())).await.unwrap();
    }
    backup_target::set(context, targets::create_request("s3")).await.unwrap();
}

async fn cluster() -> ControlContext {
    let context = test_context().await;
    populate(&context).await;
    context
}

async fn set_down(context: &ControlContext, node: &str) {
    edit::<Node>(context, node, |n| n.status.as_mut().unwrap().set_state(NodeState::NodeDown))
        .await;
}

/// Creates a managed volume on node `a`, with the ID `id-NAME`.
async fn add_volume(context: &ControlContext, name: &str) {
    let volume = Volume {
        id: format!("id-{name}"),
        annotations: annotations(name),
        node_id: "a".into(),
        hostname: "a".into(),
        generation: 1,
        condition: VolumeCondition::Present.into(),
        ..Volume::default()
    };
    context.store.transact(0, |tx| tx.create(volume.clone())).await.unwrap();
}

fn stored(context: &ControlContext, name: &str) -> Volume {
    context.store.view().by_name::<Volume>(name).unwrap().clone()
}

/// Returns a spec with mounts in the syntax of `--mount`, without their targets.
fn with_mounts(name: &str, replicas: u64, mounts: &[&str]) -> ServiceSpec {
    let mut spec = spec(name);
    spec.mode = Some(service_spec::Mode::Replicated(ReplicatedMode { replicas }));
    let parse = |(n, text)| mount::parse_csv(&format!("target=/m{n},{text}")).unwrap();
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.mounts = mounts.iter().enumerate().map(parse).collect();
    spec
}

type Started = Result<VolumeOperationResponse, ApiError>;

async fn move_to(context: &ControlContext, volume: &str, node: &str) -> Started {
    let request =
        MoveVolumeRequest { volume: volume.into(), node: node.into(), bandwidth_limit: 0 };
    movement::start(context, request).await
}

async fn back_up(context: &ControlContext, volume: &str) -> Started {
    backup::back_up(context, BackupVolumeRequest { volume: volume.into(), ..Default::default() })
        .await
}

async fn cancel(context: &ControlContext, volume: &str) -> Started {
    operation::cancel(context, CancelVolumeOperationRequest { volume: volume.into() }).await
}

#[tokio::test]
async fn volumes_of_a_slot_move_and_are_canceled_together() {
    let context = cluster().await;
    let mounts = ["src=data-{{.Task.Slot}}", "src=wal-{{.Task.Slot}}"];
    create_service(&context, with_mounts("db", 2, &mounts)).await.unwrap();
    for name in ["data-1", "data-2", "wal-1", "wal-2"] {
        add_volume(&context, name).await;
    }
    let call = with_request_id(&context, "move_volume", "r1");
    let started = move_to(&call, "wal-2", "b").await.unwrap();
    assert_eq!(started.volumes.iter().map(Volume::name).collect::<Vec<_>>(), ["wal-2", "data-2"]);
    let operation = stored(&context, "data-2").operation.unwrap();
    assert_eq!((&operation.id, operation.generation), (&started.operation_id, 2));
    assert_eq!(move_to(&call, "wal-2", "b").await.unwrap(), started, "a retry has the same result");
    assert!(message(back_up(&context, "data-2").await).starts_with("a move of volume data-2"));
    assert_eq!(cancel(&context, "data-2").await.unwrap().volumes.len(), 2);
    assert_eq!(stored(&context, "wal-2").history[0].phase(), VolumePhase::Canceled);
    back_up(&context, "data-1").await.unwrap();
    assert!(message(move_to(&context, "wal-1", "b").await).contains("must move together"));
    assert_eq!(stored(&context, "wal-1").operation, None);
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
async fn backup_follows_the_policy_and_preempts_a_scheduled_verification() {
    let context = cluster().await;
    backup_target::set(&context, targets::create_request("other")).await.unwrap();
    add_volume(&context, "data").await;
    assert!(message(back_up(&context, "data").await).ends_with("expected one of other, s3"));
    let mount = "src=data,volume-label=swarm.backup.target=s3,volume-label=swarm.backup.keep=3,\
                 volume-label=swarm.backup.before=dump";
    create_service(&context, with_mounts("db", 1, &[mount])).await.unwrap();
    let kind = VolumeOperationKind::Verify.into();
    let verification = VolumeOperation { kind, automatic: true, ..Default::default() };
    edit::<Volume>(&context, "id-data", |v| v.operation = Some(verification.clone())).await;
    let volume = back_up(&context, "data").await.unwrap().volumes.remove(0);
    let operation = volume.operation.unwrap();
    assert_eq!((&*operation.target, &*operation.before), ("s3", "dump"));
    assert_eq!(operation.retention.unwrap().last, 3);
    assert!(volume.backup.unwrap().next_verify_at.is_some());
    cancel(&context, "data").await.unwrap();
    let request =
        BackupVolumeRequest { volume: "data".into(), target: "other".into(), before: "x".into() };
    backup::back_up(&context, request).await.unwrap();
    let operation = stored(&context, "data").operation.unwrap();
    assert_eq!((&*operation.before, operation.retention), ("x", None));
}

#[tokio::test]
async fn adopts_only_plain_volumes_with_one_copy() {
    let context = cluster().await;
    let local = |name: &str| LocalVolume {
        name: name.into(),
        external: name == "nfs",
        ..Default::default()
    };
    let names = ["nfs", "plain", "shared", "twice"];
    edit::<Node>(&context, "b", |node| node.volumes = names.map(local).into()).await;
    edit::<Node>(&context, "c", |node| node.volumes = vec![local("twice")]).await;
    create_service(&context, with_mounts("web", 3, &["src=shared"])).await.unwrap();
    for (name, expected) in [
        ("nfs", "network filesystem"),
        ("shared", "service web runs several tasks"),
        ("twice", "including b and c"),
        ("absent", "not found"),
        ("../cluster", "invalid name"),
    ] {
        let error = message(back_up(&context, name).await);
        assert!(error.contains(expected), "{error}");
    }
    let adopted = back_up(&context, "plain").await.unwrap().volumes.remove(0);
    assert_eq!((&*adopted.node_id, adopted.condition()), ("b", VolumeCondition::New));
    let volumes = list::list(&context, ListVolumesRequest::default()).await.unwrap().volumes;
    let row = |v: &VolumeSummary| {
        format!("{} {} {} {:?}", v.name, v.hostname, v.volume.is_some(), v.services)
    };
    let expected = [
        "nfs b false []",
        "plain b true []",
        "shared b false [\"web\"]",
        "twice b false []",
        "twice c false []",
    ];
    assert_eq!(volumes.iter().map(row).collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn data_is_given_up_only_on_request() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let request = AbandonVolumeRequest { volume: "data".into(), force: false };
    assert!(message(abandon::abandon(&context, request.clone()).await).contains("use --force"));
    set_down(&context, "a").await;
    let problems = volume::problems::VolumePlacement.problems(&context.store.view(), 0);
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
        removal::remove_volume(&context, RemoveVolumeRequest { volume: volume.into() }).await
    };
    assert_eq!(message(remove("data").await), "volume data is in use by service db");
    service::remove(&context, RemoveServiceRequest { service: "db".into() }).await.unwrap();
    assert_eq!(message(remove("id-da").await), "volume id-da not found");
    remove("data").await.unwrap();
    assert!(context.store.view().pending_delete::<Volume>().all(|v| v.retained[0].expired));
    assert!(context.store.view().by_name::<Volume>("data").is_none());
}

#[tokio::test]
async fn rejects_invalid_policies() {
    let context = cluster().await;
    for (replicas, options, expected) in [
        (1, "volume-label=swarm.on-node-loss=maybe", "expected wait or recreate"),
        (1, "volume-label=swarm.backup.schedule=daily", "invalid schedule"),
        (
            1,
            "volume-label=swarm.backup.verify=* * * * *,volume-label=swarm.backup.timezone=X",
            "time zone",
        ),
        (1, "volume-label=swarm.backup.target=gone", "service db: backup target gone not found"),
        (1, "ro", "mounts it read-only"),
        (1, "volume-label=swarm.on-node-loss=recreate", "policy to recreate"),
        (2, "ro=false", "runs several tasks"),
    ] {
        let mount = format!("src=data,volume-label=swarm.backup.target=s3,{options}");
        let error = message(create_service(&context, with_mounts("db", replicas, &[&mount])).await);
        assert!(error.contains(expected), "{error}");
    }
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

#[tokio::test]
async fn warns_about_changes_that_separate_tasks_from_their_data() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let copy = LocalVolume { name: "plain".into(), ..LocalVolume::default() };
    edit::<Node>(&context, "a", |node| node.volumes = vec![copy.clone()]).await;
    let scheduled =
        "src=data,volume-label=swarm.backup.target=s3,volume-label=swarm.backup.schedule=0 3 * * *";
    let spec = Some(with_mounts("db", 1, &[scheduled]));
    let request = CreateServiceRequest { spec, ..Default::default() };
    let old = service::create(&context, request).await.unwrap().service.unwrap();
    for (replicas, mount, node, expected) in [
        (1, scheduled, "a", None),
        (2, scheduled, "a", Some("no longer follow")),
        (1, "src=data", "a", Some("removes the backup schedule")),
        (1, "src=plain", "a", None),
        (1, "src=plain", "b", Some("volume move plain")),
    ] {
        let mut spec = with_mounts("db", replicas, &[mount]);
        let placement = spec.task.as_mut().unwrap().placement.get_or_insert_default();
        placement.constraints = vec![format!("node.id=={node}")];
        let new = Service { spec: Some(spec), ..old.clone() };
        let warnings = service::volume_warnings::for_change(&context, &context.store.view(), &new);
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        assert!(warnings.concat().contains(expected.unwrap_or_default()), "{warnings:?}");
    }
}
