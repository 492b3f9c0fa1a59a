//! Backups of whole stacks. The tests play the parts of the orchestrator and the nodes.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_api::stack::snapshots::upload_id;
use swarm_api::time::UnixTime;
use swarm_control::testing::stacks::{container, deploy, labeled, shop, web, web_files};
use tempfile::TempDir;

use super::*;
use crate::stack::archives::Archives;
use crate::{AccessError, RepositoryClient, RepositoryError, StorageKind};

const MOUNT: &str = "src=shop_data,target=/data,volume-label=com.docker.stack.namespace=shop,\
                     volume-label=swarm.backup.target=s3,volume-label=swarm.backup.exclude=cache";

/// A repository that keeps the file of its only backup.
#[derive(Default)]
struct Memory(OnceLock<Vec<u8>>);

impl RepositoryClient for Memory {
    fn list_volumes<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<String>, AccessError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn examine_storage<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<StorageKind, AccessError>> {
        Box::pin(async { Ok(StorageKind::VersionedBucket) })
    }

    fn list_backups<'a>(
        &'a self,
        _: &'a BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, RepositoryError>> {
        Box::pin(async { Ok(vec![backup("aa1")]) })
    }

    fn back_up<'a>(
        &'a self,
        _: &'a BackupRepository,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<Backup, AccessError>> {
        self.0.set(std::fs::read(dir.join("stack-archive")).unwrap()).unwrap();
        Box::pin(async { Ok(backup("aa1")) })
    }

    fn download<'a>(
        &'a self,
        _: &'a BackupRepository,
        _: &'a str,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        std::fs::write(dir.join("stack-archive"), self.0.get().unwrap()).unwrap();
        Box::pin(async { Ok(()) })
    }

    fn forget<'a>(
        &'a self,
        _: &'a BackupRepository,
        _: u32,
    ) -> BoxFuture<'a, Result<(), AccessError>> {
        Box::pin(async { Ok(()) })
    }
}

fn backup(id: &str) -> Backup {
    Backup { id: id.into(), ..Backup::default() }
}

/// A cluster with the stack `shop`, of which `archives` has a backup.
struct Fixture {
    context: ControlContext,
    archives: Archives,
    memory: Arc<Memory>,
    _dir: TempDir,
}

fn shop_with_password(password: &str) -> StackSpec {
    let mut stack = shop(password, "config");
    web(&mut stack).mode = None;
    container(web(&mut stack)).mounts.push(swarm_spec::mount::parse_csv(MOUNT).unwrap());
    stack
}

impl Fixture {
    async fn new() -> Self {
        let context = cluster().await;
        let set = [("TOKEN".to_owned(), "t0ken".to_owned())].into();
        let request = ApplyStackRequest {
            spec: Some(shop_with_password("hunter2")),
            variables: Some(VariableChanges { set, remove: Vec::new() }),
            ..Default::default()
        };
        swarm_control::stack::apply(&context, request).await.unwrap();
        add_volume(&context, "shop_data").await;
        let label = |volume: &mut Volume| volume.annotations = labeled("shop_data", "shop");
        edit(&context, "id-shop_data", label).await;

        let dir = TempDir::new().unwrap();
        let memory = Arc::new(Memory::default());
        let archives = Archives::new(memory.clone(), dir.path().to_owned());

        let request = BackupStackRequest { stack: "shop".into(), target: String::new() };
        let response = crate::stack::back_up(&context, &archives, request);
        let response = with_node(&context, "shop_data", upload, response).await.unwrap();
        assert_eq!(response.volumes, ["shop_data"]);
        Self { context, archives, memory, _dir: dir }
    }

    /// Restores the backup in the cluster of `context`. `to` may be empty.
    async fn restore(&self, context: &ControlContext, to: &str) -> Result<(), ApiError> {
        let volume = if to.is_empty() { "shop_data".to_owned() } else { format!("{to}_data") };
        let request =
            ImportStackBackupRequest { stack: "shop".into(), to: to.into(), ..Default::default() };
        let response = crate::stack::import::import(context, &self.archives, request);
        let snapshot = with_node(context, &volume, download, response).await?.snapshot.unwrap();

        let SnapshotRef { stack, id: snapshot, .. } = snapshot;
        let request = RollbackStackRequest { stack, snapshot, ..Default::default() };
        swarm_control::stack::roll_back(context, request).await.map(drop)
    }
}

/// Runs `request`, and ends the operation that it starts on the volume `name` with `finish`.
async fn with_node<T>(
    context: &ControlContext,
    name: &str,
    finish: fn(&mut Volume),
    request: impl Future<Output = T>,
) -> T {
    let node = async {
        loop {
            let volume = context.store.view().by_name::<Volume>(name).cloned();
            if let Some(volume) = volume.filter(|volume| volume.operation.is_some()) {
                edit(context, &volume.id, finish).await;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };

    tokio::select! {
        result = tokio::time::timeout(Duration::from_secs(60), Box::pin(request)) => result.unwrap(),
        () = node => unreachable!(),
    }
}

fn upload(volume: &mut Volume) {
    let taken = volume.operation.clone().unwrap();
    assert_eq!((taken.target.as_str(), taken.exclude.join(",")), ("s3", "cache".to_owned()));
    volume.end_operation(VolumePhase::Succeeded, "", UnixTime::EPOCH);

    let progress = Some(VolumeProgress { backup: Some(backup("bb2")), ..Default::default() });
    volume.operation = Some(VolumeOperation { id: upload_id(&taken.id), progress, ..taken });
    volume.end_operation(VolumePhase::Succeeded, "", UnixTime::EPOCH);
}

fn download(volume: &mut Volume) {
    let state = volume.operation.clone().unwrap();
    assert_eq!((&*state.source_volume, &*state.backup_id), ("shop_data", "bb2"));

    let copy = RetainedCopy::new(state.node_id, state.generation, UnixTime::EPOCH);
    volume.retained.push(RetainedCopy { snapshot: state.snapshot, ..copy });
    volume.end_operation(VolumePhase::Succeeded, "", UnixTime::EPOCH);
}

#[tokio::test]
async fn new_cluster_gets_the_services_secrets_and_variables_from_an_encrypted_archive() {
    let fixture = Fixture::new().await;
    let file = fixture.memory.0.get().unwrap();
    assert!(!String::from_utf8_lossy(file).contains("hunter2"));
    assert!(fixture.context.store.view().all::<StackManifest>().all(|m| !m.is_snapshot));

    let context = cluster().await;
    fixture.restore(&context, "").await.unwrap();

    assert_eq!(web_files(&context), ["hunter2", "config"]);
    assert!(stored(&context, "shop_data").promoted_from.is_some());
    let view = context.store.view();
    let stack = view.by_name::<Stack>("shop").unwrap();
    assert_eq!(stack.variable_values()["TOKEN"], "t0ken");
    assert_eq!(view.get(stack.revisions[0].manifest_id()).unwrap().sources[0].name, "shop.yaml");
}

#[tokio::test]
async fn replaced_data_becomes_a_snapshot() {
    let fixture = Fixture::new().await;
    let context = &fixture.context;
    deploy(context, shop_with_password("newer")).await.unwrap();

    fixture.restore(context, "").await.unwrap();

    assert_eq!(web_files(context), ["hunter2", "config"]);
    let volume = stored(context, "shop_data");
    let kept = volume.snapshots().map(|(record, copy)| (record.cause(), copy.generation));
    assert_eq!(Vec::from_iter(kept), [(snapshot_ref::Cause::Rollback, 1)]);
}

#[tokio::test]
async fn copy_on_a_node_that_is_down_never_expires() {
    let fixture = Fixture::new().await;
    let context = &fixture.context;
    set_down(context, "a").await;

    fixture.restore(context, "").await.unwrap();

    let stack = context.store.view().by_name::<Stack>("shop").cloned().unwrap();
    assert_eq!(stack.revisions[1].action, "restore of a backup", "although the specs are the same");
    let volume = stored(context, "shop_data");
    assert_ne!(volume.node_id, "a");
    assert!(volume.retained.iter().any(|copy| copy.node_id == "a" && !copy.can_expire()));
}

#[tokio::test]
async fn new_name_gives_a_clone_and_leaves_the_original_alone() {
    let fixture = Fixture::new().await;
    let context = &fixture.context;
    let original = stored(context, "shop_data");

    fixture.restore(context, "copy").await.unwrap();

    assert_eq!(stored(context, "shop_data"), original);
    let view = context.store.view();
    assert_eq!(swarm_control::stack::clone::find(&view, "copy").unwrap().source(), "shop");
    let container = view.by_name::<Service>("copy_web").unwrap().container().unwrap();
    assert_eq!(container.secrets[0].secret_name, "copy_key");
    assert_eq!(container.mounts[0].source, "copy_data");
    assert!(!container.mounts[0].volume_labels.contains_key("swarm.backup.target"));
}

#[tokio::test]
async fn restore_that_would_be_rejected_changes_nothing() {
    let fixture = Fixture::new().await;
    let context = cluster().await;
    create_service(&context, spec("shop_web")).await.unwrap();
    let version = context.store.view().version();

    let error = message(fixture.restore(&context, "").await);

    assert!(error.contains("shop_web no longer belongs to stack shop"), "{error}");
    assert_eq!(context.store.view().version(), version);
}

#[tokio::test]
async fn failed_download_frees_the_name_of_the_clone() {
    let fixture = Fixture::new().await;
    let context = &fixture.context;
    let fail: fn(&mut Volume) =
        |volume| volume.end_operation(VolumePhase::Failed, "disk full", UnixTime::EPOCH);

    let request =
        ImportStackBackupRequest { stack: "shop".into(), to: "copy".into(), ..Default::default() };
    let response = crate::stack::import::import(context, &fixture.archives, request);
    let error = message(with_node(context, "copy_data", fail, response).await);

    assert!(error.contains("the restore of stack copy failed") && error.contains("disk full"));
    fixture.restore(context, "copy").await.unwrap();
}
