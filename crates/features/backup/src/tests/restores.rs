//! Selection of the backup and the node for a restore.

use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_api::time::UnixTime;
use swarm_orchestrator::volume::remedy::replace_data;

use super::*;
use crate::BackupReader;
use crate::restore;

/// Reader for which each repository has the backups `aa1` and `aa2`, except that of the volume
/// `locked`. The names `dumped`, `shrunk` and `shared` select those kinds of backups, and the first
/// backup of `inherited` is from a lost cluster.
struct TwoBackups;

impl BackupReader for TwoBackups {
    fn read<'a>(
        &'a self,
        _: &'a Node,
        repository: BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, crate::AccessError>> {
        Box::pin(async move {
            if repository.path == "volumes/locked" {
                return Err("wrong password".into());
            }
            let is_dump = repository.path == "volumes/dumped";
            let consistency =
                if is_dump { BackupConsistency::Dump } else { BackupConsistency::Stop };
            let other_owner = |n| match (repository.path.as_str(), n) {
                ("volumes/shared", 2) => "staging",
                ("volumes/inherited", 1) => "lost",
                _ => "",
            };
            let backup = |n: i64| Backup {
                other_owner: other_owner(n).into(),
                consistency: consistency.into(),
                shrunk_from_bytes: u64::from(repository.path == "volumes/shrunk"),
                id: format!("aa{n}"),
                created_at: Some(UnixTime::from_nanos(n * 10).into()),
                ..Default::default()
            };
            Ok(vec![backup(1), backup(2)])
        })
    }
}

pub fn reader() -> Arc<dyn BackupReader> {
    Arc::new(TwoBackups)
}

pub fn request(volume: &str, to: &str) -> RestoreVolumeRequest {
    let force = to.is_empty();
    RestoreVolumeRequest { volume: volume.into(), to: to.into(), force, ..Default::default() }
}

#[tokio::test]
async fn selects_the_backup_before_changing_anything() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let at = |time| RestoreVolumeRequest {
        at: Some(UnixTime::from_nanos(time).into()),
        ..request("data", "")
    };
    let id = |id: &str| RestoreVolumeRequest { backup_id: id.into(), ..request("data", "") };
    let version = context.store.view().version();
    for (request, expected) in [
        (RestoreVolumeRequest { force: true, ..request("locked", "data") }, "wrong password"),
        (RestoreVolumeRequest { force: false, ..request("data", "") }, "use --yes"),
        (request("shrunk", ""), "select it or an earlier one"),
        (request("shared", ""), "aa2, is not from this one"),
        (request("dumped", ""), "use --files-only"),
        (request("dumped", "unused"), "use --files-only"),
        (at(9), "no backup was created at or before"),
        (id("aa"), "ambiguous"),
        (id("b"), "backup b not found"),
    ] {
        let error = message(restore::restore(&context, &reader(), request).await);
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(context.store.view().version(), version);
    for (request, expected) in [(request("data", ""), "aa2"), (at(19), "aa1"), (id("aa1"), "aa1")] {
        restore::restore(&context, &reader(), request).await.unwrap();
        let operation = stored(&context, "data").operation.unwrap();
        assert_eq!((&*operation.backup_id, &*operation.node_id), (expected, "a"));
        cancel(&context, "data").await.unwrap();
    }
}

#[tokio::test]
async fn backup_of_a_new_volume_is_restored_only_on_request() {
    let context = cluster().await;
    let at = |nanos| UnixTime::from_nanos(nanos);
    let restore_latest = async |name: &str| {
        restore::restore(&context, &reader(), request(name, "")).await?;
        cancel(&context, name).await
    };
    let assert_asks = async |name: &str| {
        let error = message(restore_latest(name).await);
        assert!(
            error.contains("use '--backup aa1'") && error.contains("or '--backup aa2'"),
            "{error}"
        );
    };

    // The backups have the times 10 and 20, and each volume starts empty in between.
    add_volume(&context, "abandoned").await;
    edit::<Volume>(&context, "id-abandoned", |v| v.abandoned_at = Some(at(15).into())).await;
    assert_asks("abandoned").await;

    let new = Volume { id: "new".into(), annotations: annotations("data"), ..Volume::default() };
    context.store.transact(at(15), |tx| tx.create(new.clone())).await.unwrap();
    assert_asks("data").await;

    // The new volume has been purged again.
    assert_asks("inherited").await;

    let chosen = RestoreVolumeRequest { backup_id: "aa2".into(), ..request("data", "") };
    restore::restore(&context, &reader(), chosen).await.unwrap();
    cancel(&context, "data").await.unwrap();

    // Only a restore before the backup has put the earlier data into it.
    edit::<Volume>(&context, "new", |v| v.first_restored_at = Some(at(25).into())).await;
    assert_asks("data").await;
    edit::<Volume>(&context, "new", |v| v.first_restored_at = Some(at(17).into())).await;
    restore_latest("data").await.unwrap();
}

#[tokio::test]
async fn data_that_a_down_node_may_still_serve_needs_a_confirmation() {
    let context = cluster().await;
    add_volume(&context, "data").await;
    let binding = VolumeBinding { volume_id: stored(&context, "data").id, ..Default::default() };
    let task = Task {
        id: "db".into(),
        node_id: "a".into(),
        spec: Some(TaskSpec::default().into()),
        desired_state: TaskState::Running.into(),
        status: Some(TaskStatus { state: TaskState::Running.into(), ..Default::default() }),
        volumes: vec![binding],
        ..Task::default()
    };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(task.clone())).await.unwrap();
    set_down(&context, "a").await;

    for confirmed in
        [request("data", ""), RestoreVolumeRequest { force: true, ..request("other", "data") }]
    {
        let error = message(restore::restore(&context, &reader(), confirmed).await);
        assert!(error.contains("may still be serving"), "{error}");
    }
    let forced = AbandonVolumeRequest { volume: "data".into(), force: true, node_is_off: false };
    assert!(message(abandon::abandon(&context, forced).await).ends_with("--node-is-off"));

    // The remedy has the flag, and offers a restore only if there is a backup.
    let remedy = || replace_data(&context.store.view(), &stored(&context, "data"));
    assert!(!remedy().contains("volume restore"), "{}", remedy());
    let status = BackupStatus { last: Some(Backup::default()), ..Default::default() };
    edit::<Volume>(&context, "id-data", |v| v.backup = Some(status.clone())).await;
    assert!(remedy().contains("'swarmctl volume restore --node-is-off data'"), "{}", remedy());

    let request = RestoreVolumeRequest { force: false, node_is_off: true, ..request("data", "") };
    restore::restore(&context, &reader(), request).await.unwrap();
}

#[tokio::test]
async fn new_volume_gets_its_dump_loaded_by_the_service_of_the_source() {
    let context = cluster().await;
    let mount =
        "src=dumped,volume-label=swarm.backup.target=s3,volume-label=swarm.backup.restore=load";
    create_service(&context, with_mounts("db", 1, &[mount])).await.unwrap();
    add_volume(&context, "dumped").await;
    let restore = async |request| restore::restore(&context, &reader(), request).await;
    assert!(message(restore(request("dumped", "copy")).await).contains("has no task"));

    let task = Task {
        id: "t1".into(),
        service_id: context.store.view().by_name::<Service>("db").unwrap().id.clone(),
        node_id: "a".into(),
        desired_state: TaskState::Running.into(),
        volumes: vec![stored(&context, "dumped").binding()],
        ..Task::default()
    };
    context.store.transact(UnixTime::EPOCH, |tx| tx.create(task.clone())).await.unwrap();
    let on_other_node = RestoreVolumeRequest { node: "b".into(), ..request("dumped", "copy") };
    assert!(message(restore(on_other_node).await).contains("has no task"));

    restore(request("dumped", "copy")).await.unwrap();
    let operation = stored(&context, "copy").operation.unwrap();
    assert_eq!((&*operation.service, &*operation.restore_command), ("db", "load"));

    restore(RestoreVolumeRequest { files_only: true, ..request("dumped", "raw") }).await.unwrap();
    assert_eq!(stored(&context, "raw").operation.unwrap().restore_command, "");
}

#[tokio::test]
async fn volumes_of_a_lost_node_are_restored_to_the_same_node() {
    let context = cluster().await;
    create_service(&context, with_mounts("db", 1, &["src=data", "src=wal"])).await.unwrap();
    add_volume(&context, "data").await;
    set_down(&context, "a").await;
    let first = RestoreVolumeRequest { node: "c".into(), ..request("data", "") };
    restore::restore(&context, &reader(), first).await.unwrap();
    let created =
        restore::restore(&context, &reader(), request("wal", "")).await.unwrap().volumes.remove(0);
    let operation = created.operation.unwrap();
    assert_eq!((&*created.node_id, &*operation.node_id), ("", "c"));
    assert!(operation.generation > created.generation);
}

#[tokio::test]
async fn restore_records_the_latest_backup_only_for_its_volume() {
    let context = cluster().await;
    let earlier = RestoreVolumeRequest { backup_id: "aa1".into(), ..request("data", "") };
    restore::restore(&context, &reader(), earlier).await.unwrap();
    assert_eq!(stored(&context, "data").backup.unwrap().last.unwrap().id, "aa2");

    restore::restore(&context, &reader(), request("data", "copy")).await.unwrap();
    assert_eq!(stored(&context, "copy").backup, None);
}

#[tokio::test]
async fn excluded_node_cannot_attract_a_restore_by_reporting_the_name() {
    let context = cluster().await;
    let mut spec = with_mounts("db", 1, &["src=data"]);
    spec.task.as_mut().unwrap().placement.get_or_insert_default().constraints =
        vec!["node.id==b".into()];
    create_service(&context, spec).await.unwrap();
    let local = LocalVolume { name: "data".into(), ..Default::default() };
    edit::<Node>(&context, "c", |node| node.volumes = vec![local.clone()]).await;
    restore::restore(&context, &reader(), request("data", "")).await.unwrap();
    assert_eq!(stored(&context, "data").operation.unwrap().node_id, "b");
}

#[tokio::test]
async fn replacing_another_volume_requires_force() {
    let context = cluster().await;
    add_volume(&context, "managed").await;
    let local = LocalVolume { name: "plain".into(), ..Default::default() };
    edit::<Node>(&context, "c", |node| node.volumes = vec![local.clone()]).await;

    for name in ["managed", "plain"] {
        let error = message(restore::restore(&context, &reader(), request("data", name)).await);
        assert!(error.contains("already exists"), "{error}");

        let forced = RestoreVolumeRequest { force: true, ..request("data", name) };
        restore::restore(&context, &reader(), forced).await.unwrap();
        assert!(!stored(&context, name).operation.unwrap().create_only);
    }

    restore::restore(&context, &reader(), request("data", "new")).await.unwrap();
    assert!(stored(&context, "new").operation.unwrap().create_only);
}

/// Reader that creates the volume `copy` before it responds.
struct RacingReader(ControlContext);

impl BackupReader for RacingReader {
    fn read<'a>(
        &'a self,
        node: &'a Node,
        repository: BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, crate::AccessError>> {
        Box::pin(async move {
            add_volume(&self.0, "copy").await;
            TwoBackups.read(node, repository).await
        })
    }
}

#[tokio::test]
async fn volume_created_during_the_request_is_not_replaced() {
    let context = cluster().await;
    let other = with_request_id(&context, "create_volume", "r1");
    let racing: Arc<dyn BackupReader> = Arc::new(RacingReader(other));

    let error = message(restore::restore(&context, &racing, request("data", "copy")).await);
    assert!(error.contains("already exists"), "{error}");
    assert_eq!(stored(&context, "copy").operation, None);
}
