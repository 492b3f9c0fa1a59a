//! Reports from honest and hostile nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use swarm_api::VolumeStage::{AwaitingStop, Failed, Finished, Working};
use swarm_api::id::Id;
use swarm_api::text::sanitize;
use swarm_api::time::UnixTime;
use swarm_api::volume::MAX_LOCAL_VOLUMES;
use swarm_orchestrator::testing::{World, annotations, task_template};
use swarm_rpc::prelude::*;
use swarm_spec::mount;

use super::progress::PROGRESS_INTERVAL;
use super::*;
use crate::volume::reported::MAX_SIZE_BYTES;

/// A cluster in which volume `data` is moving from node `a` to node `b`.
struct Fixture {
    world: World,
    service: NodeVolumesService,
    elapsed_ms: Arc<AtomicU64>,
}

impl Fixture {
    fn new() -> Self {
        let world = World::new(&["a", "b", "c"]);
        let operation =
            VolumeOperation { id: "op".into(), node_id: "b".into(), ..Default::default() };
        world.create(Volume {
            id: "v1".into(),
            annotations: annotations("data"),
            node_id: "a".into(),
            generation: 2,
            operation: Some(operation),
            ..Volume::default()
        });
        let elapsed_ms = Arc::new(AtomicU64::new(0));
        let (start, elapsed) =
            (world.now.saturating_duration_since(UnixTime::EPOCH), elapsed_ms.clone());
        let clock = Clock::new(move || {
            UNIX_EPOCH + start + Duration::from_millis(elapsed.load(Ordering::Relaxed))
        });
        let service = NodeVolumesService::new(world.store.clone(), Managers::Standalone, clock);
        Self { world, service, elapsed_ms }
    }

    fn volume(&self) -> Volume {
        self.world.store.view().get_including_deleted::<Volume>(Id::new("v1")).unwrap().clone()
    }

    fn advance(&self, duration: Duration) {
        self.elapsed_ms.fetch_add(duration.as_millis() as u64, Ordering::Relaxed);
    }

    /// Reports progress and returns the stored progress.
    async fn progress(&self, node: &str, progress: VolumeProgress) -> VolumeProgress {
        let (volume_id, operation_id) = ("v1".into(), "op".into());
        let operations =
            vec![OperationReport { volume_id, operation_id, progress: Some(progress) }];
        let request = ReportVolumesRequest { operations, ..Default::default() };
        self.service.report(Id::new(node), &request).await.unwrap();
        self.volume().operation.unwrap().progress.unwrap_or_default()
    }

    async fn stage(&self, node: &str, stage: VolumeStage) -> VolumeStage {
        self.progress(node, VolumeProgress { stage: stage.into(), ..Default::default() })
            .await
            .stage()
    }

    async fn copy(&self, node: &str, generation: u64, state: CopyState, size: u64) -> bool {
        let (volume_id, state, size_bytes) = ("v1".into(), state.into(), Some(size));
        let copies = vec![CopyReport { volume_id, generation, state, size_bytes }];
        let request = ReportVolumesRequest { copies, ..Default::default() };
        self.service.report(Id::new(node), &request).await.is_ok()
    }
}

#[tokio::test]
async fn only_the_destination_advances_a_move() {
    let cluster = Fixture::new();
    assert_eq!(cluster.stage("c", Failed).await, Working);
    assert_eq!(cluster.stage("a", AwaitingStop).await, Working);
    assert_eq!(cluster.stage("b", Finished).await, Working, "tasks are still running");
    assert_eq!(cluster.stage("b", AwaitingStop).await, AwaitingStop);
    cluster.advance(PROGRESS_INTERVAL);
    assert_eq!(cluster.stage("b", Working).await, AwaitingStop);
    let finalize =
        |v: &mut Volume| v.operation.as_mut().unwrap().set_phase(VolumePhase::Finalizing);
    cluster.world.edit("v1", finalize);
    assert_eq!(cluster.stage("b", Finished).await, Finished);
    assert_eq!(cluster.stage("a", Failed).await, Finished);
}

#[tokio::test]
async fn source_can_fail_a_move_with_a_sanitized_error() {
    let error = "\x1b[2J".repeat(10_000);
    let failure =
        VolumeProgress { stage: Failed.into(), done_bytes: 7, error, ..Default::default() };
    let stored = Fixture::new().progress("a", failure).await;
    assert_eq!((stored.stage(), stored.done_bytes), (Failed, 0));
    assert!(stored.error.len() <= sanitize::MAX_MESSAGE_LEN && !stored.error.contains('\x1b'));
}

#[tokio::test]
async fn node_can_amend_its_last_backup() {
    let cluster = Fixture::new();
    cluster.world.edit("v1", |volume: &mut Volume| {
        volume.operation.as_mut().unwrap().set_kind(VolumeOperationKind::Backup);
        volume.end_operation(VolumePhase::Succeeded, "", UnixTime::EPOCH);
    });

    for (node, stage, error, expected) in [
        ("a", Failed, "forged", ""),
        ("b", Finished, "locked", "locked"),
        ("b", Failed, "corrupt", "the last backup failed: corrupt"),
        ("b", Finished, "locked", "the last backup failed: corrupt"),
    ] {
        let progress =
            Some(VolumeProgress { stage: stage.into(), error: error.into(), ..Default::default() });
        let operations =
            vec![OperationReport { volume_id: "v1".into(), operation_id: "op".into(), progress }];
        let request = ReportVolumesRequest { operations, ..Default::default() };
        cluster.service.report(Id::new(node), &request).await.unwrap();

        let problems = crate::volume::health::backup_problems(&cluster.volume(), UnixTime::EPOCH);
        assert_eq!(problems.concat(), expected);
    }
}

#[tokio::test]
async fn limits_the_rate_and_values_of_progress() {
    let cluster = Fixture::new();
    let backup = Some(Backup { id: "../x".into(), ..Backup::default() });
    let done =
        |done_bytes| VolumeProgress { done_bytes, backup: backup.clone(), ..Default::default() };
    cluster.advance(PROGRESS_INTERVAL);
    assert_eq!(cluster.progress("b", done(1)).await.done_bytes, 1);
    assert_eq!(cluster.progress("b", done(2)).await.done_bytes, 1);
    cluster.advance(PROGRESS_INTERVAL);
    let stored = cluster.progress("b", done(u64::MAX)).await;
    assert_eq!((stored.done_bytes, stored.backup), (MAX_SIZE_BYTES, None));
}

#[tokio::test]
async fn only_the_owner_of_the_current_generation_sets_the_condition() {
    use {CopyState as State, VolumeCondition as Condition};
    let cluster = Fixture::new();
    for (node, generation, state, expected) in [
        ("b", 2, State::Present, Condition::New),
        ("a", 1, State::Present, Condition::New),
        ("a", 2, State::Missing, Condition::New),
        ("a", 2, State::Present, Condition::Present),
        ("b", 2, State::Missing, Condition::Present),
        ("a", 2, State::Deleted, Condition::Present),
        ("a", 2, State::Missing, Condition::Missing),
        ("a", 2, State::Present, Condition::Present),
    ] {
        assert!(cluster.copy(node, generation, state, 0).await);
        assert_eq!(cluster.volume().condition(), expected, "{node} {generation} {state:?}");
    }
}

#[tokio::test]
async fn small_size_changes_and_flapping_do_not_flood_the_store() {
    let cluster = Fixture::new();
    let version = || cluster.world.store.view().version();
    cluster.copy("a", 2, CopyState::Present, 100 << 20).await;
    let before = version();
    assert!(cluster.copy("a", 2, CopyState::Present, 101 << 20).await);
    assert_eq!(version(), before);
    for _ in 0..500 {
        cluster.copy("a", 2, CopyState::Missing, 0).await;
        cluster.copy("a", 2, CopyState::Present, 0).await;
    }
    assert_eq!(version() - before, u64::from(2 * WRITE_RATE.burst + 1));
    assert!(!cluster.copy("a", 2, CopyState::Present, 0).await, "the node must retry");
    assert_eq!(cluster.stage("a", Failed).await, Failed, "stages are not limited");
    cluster.advance(WRITE_RATE.interval);
    assert!(cluster.copy("a", 2, CopyState::Present, 0).await);
}

#[tokio::test]
async fn only_the_first_inventory_after_a_recovery_has_initial_copies() {
    let cluster = Fixture::new();
    cluster.world.edit::<Volume>("v1", |volume| volume.recovered_generation = 2);
    for node in ["b", "c"] {
        cluster.world.edit::<Node>(node, |node| {
            node.set_inventory_status(swarm_api::InventoryStatus::Outdated)
        });
    }
    let copy = swarm_api::CopyRef { node_id: "c".into(), volume_id: "v1".into(), generation: 3 };
    let report = async |node: &str, sealed_copies: Vec<swarm_api::CopyRef>| {
        let inventory = Some(VolumeInventory { sealed_copies, ..Default::default() });
        let request = ReportVolumesRequest { inventory, ..Default::default() };
        cluster.service.report(Id::new(node), &request).await.unwrap();
        cluster.world.get_node(node)
    };

    assert!(!report("b", Vec::new()).await.has_outdated_inventory());
    let late = report("b", vec![copy.clone()]).await;
    assert_eq!((&*late.sealed_copies[0].node_id, late.initial_copies.len()), ("b", 0));
    assert_eq!(report("c", vec![copy.clone()]).await.initial_copies, std::slice::from_ref(&copy));

    // A copy that was withdrawn does not count again.
    report("c", Vec::new()).await;
    assert_eq!(report("c", vec![copy.clone()]).await.initial_copies, []);

    let inventory = Some(VolumeInventory {
        sealed_copies: vec![copy.clone()],
        standby_copies: vec![copy],
        ..Default::default()
    });
    let request = ReportVolumesRequest { inventory, ..Default::default() };
    cluster.service.report(Id::new("a"), &request).await.unwrap();
    let former_standby = cluster.world.get_node("a");
    assert_eq!((former_standby.sealed_copies.len(), former_standby.initial_copies.len()), (1, 0));
}

#[tokio::test]
async fn first_inventory_after_a_recovery_adds_the_nodes_that_joined_later() {
    let cluster = Fixture::new();
    let id = |letter: &str| letter.repeat(swarm_api::id::ID_LEN);
    cluster.world.edit::<swarm_api::Cluster>("cluster", |cluster| {
        cluster.recovered_index = 10;
        let removed = swarm_api::RemovedNode { node_id: id("r"), ..Default::default() };
        cluster.removed_nodes = vec![removed];
    });
    cluster.world.edit::<Node>("b", |node| {
        node.set_inventory_status(swarm_api::InventoryStatus::Outdated);
    });

    let report = async |nodes: Vec<(String, u64)>| {
        let mut inventory = VolumeInventory::default();
        for (id, created_index) in nodes {
            let hostname = "a".to_owned();
            inventory.recent_nodes.push(swarm_api::RecentNode { id, hostname, created_index });
        }
        let request = ReportVolumesRequest { inventory: Some(inventory), ..Default::default() };
        cluster.service.report(Id::new("b"), &request).await.unwrap();
        cluster.world.store.view().count::<Node>()
    };

    let late = (id("n"), 11);
    let ignored = [(id("e"), 10), (id("r"), 11), ("../x".to_owned(), 11), late.clone()];
    assert_eq!(report([late].into_iter().chain(ignored).collect()).await, 4);
    assert_eq!(report(vec![(id("m"), 12)]).await, 4);

    let added = cluster.world.get_node(&id("n"));
    assert!(added.is_down() && added.has_outdated_inventory() && added.has_hostname_conflict());
    assert!(added.is_unconfirmed());
}

#[tokio::test]
async fn inventory_is_validated_sorted_and_limited() {
    let cluster = Fixture::new();
    let local = |name: String| LocalVolume { name, driver: "local".into(), ..Default::default() };
    let mut volumes: Vec<_> = (0..2000).rev().map(|n| local(format!("v{:04}", n / 2))).collect();
    volumes.push(local("../etc".into()));
    volumes.push(LocalVolume { driver: "\x1b[2J".into(), ..local("aa".into()) });
    let inventory = Some(VolumeInventory { volumes, ..Default::default() });
    let request = ReportVolumesRequest { inventory, ..Default::default() };
    cluster.service.report(Id::new("c"), &request).await.unwrap();
    let stored = cluster.world.get_node("c").volumes;
    assert_eq!(
        (stored.len(), &*stored[0].name, &*stored[1].name),
        (MAX_LOCAL_VOLUMES, "v0000", "v0001")
    );
    assert!(matches!(
        cluster.service.report(Id::new("x"), &request).await,
        Err(ApiError::NodeRemoved(_))
    ));
}

#[tokio::test]
async fn only_the_owner_releases_an_unused_volume() {
    let cluster = Fixture::new();
    let release =
        async |node| cluster.service.release(node, Id::new("v1")).await.map_err(|e| e.to_string());
    assert!(release(Id::new("b")).await.unwrap_err().contains("does not have the current copy"));
    assert!(release(Id::new("a")).await.unwrap_err().ends_with("a move in progress"));
    cluster.world.edit::<Volume>("v1", |volume| volume.operation = None);
    cluster.world.create_service("db", 0, |spec| mount(spec, "data"));
    assert!(release(Id::new("a")).await.unwrap_err().ends_with("service db"));
    cluster.world.remove::<Service>("db");
    assert_eq!((release(Id::new("a")).await, release(Id::new("a")).await), (Ok(()), Ok(())));
    assert!(cluster.volume().pending_delete);
    cluster.copy("b", 2, CopyState::Deleted, 0).await;
    assert_eq!(cluster.volume().retained.len(), 1);
    cluster.copy("a", 2, CopyState::Deleted, 0).await;
    assert_eq!(cluster.volume().retained, []);
}

fn mount(spec: &mut ServiceSpec, source: &str) {
    let mount = mount::parse_csv(&format!("src={source},target=/data")).unwrap();
    task_template(spec).container.as_mut().unwrap().mounts.push(mount);
}

#[test]
fn finds_references_of_services_without_replicas() {
    let world = World::new(&[]);
    let digest = format!("sha256:{}", "a".repeat(64));
    world.create_service("db", 0, |spec| mount(spec, "data-{{.Task.Slot}}"));
    world.set_image("db", &format!("postgres:16@{digest}"));
    let used =
        ["docker.io/library/app:1".into(), format!("postgres@{digest}"), "postgres:16".into()];
    let images = used.iter().cloned().chain(["postgres".into(), "app:2".into()]).collect();
    let volumes = vec!["data-3".into(), "data-old".into()];
    let found = references::find(
        &world.store.view(),
        FindReferencesRequest { volumes, images, images_are_local: false },
    );
    assert_eq!(found.volumes, [("data-3".to_owned(), "db".to_owned())].into());
    assert_eq!(found.images, used.map(|image| (image, "db".to_owned())).into());
}
