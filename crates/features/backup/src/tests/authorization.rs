//! Operators' access to volumes and their backups.

use swarm_api::time::UnixTime;
use swarm_spec::volume::command_scope;

use super::restores::{reader, request};
use super::*;
use crate::{repository, restore};

async fn setup() -> (ControlContext, ControlContext) {
    let (root, operator) = root_and_operator(&["shop"]).await;
    populate(&root).await;
    (root, operator)
}

fn in_stack(stack: &str, mut spec: ServiceSpec) -> ServiceSpec {
    spec.annotations.as_mut().unwrap().labels.insert(stack::NAMESPACE_LABEL.into(), stack.into());
    spec
}

fn is_denied<T>(result: Result<T, ApiError>) -> bool {
    matches!(result, Err(ApiError::Denied(_) | ApiError::MissingPermissions(..)))
}

#[tokio::test]
async fn operator_acts_only_on_volumes_of_its_stacks() {
    let (root, ci) = setup().await;
    let borrower = in_stack("blog", with_mounts("blog_db", 1, &["src=shop_borrowed"]));
    create_service(&root, borrower).await.unwrap();
    let foreign = ["blog_data", "plain", "shop_borrowed", "shop_old_data"];
    for name in foreign.into_iter().chain(["shop_data"]) {
        add_volume(&root, name).await;
    }
    let label = [(stack::NAMESPACE_LABEL.to_owned(), "shop_old".to_owned())];
    edit::<Volume>(&root, "id-shop_old_data", |v| {
        v.annotations.as_mut().unwrap().labels = label.clone().into()
    })
    .await;
    for name in foreign.into_iter().chain(["id-blog_data"]) {
        let volume = || name.to_owned();
        let denied = [
            is_denied(move_to(&ci, name, "b").await),
            is_denied(back_up(&ci, name).await),
            is_denied(cancel(&ci, name).await),
            is_denied(
                volume_backup::verify(
                    &ci,
                    VerifyVolumeRequest { volume: volume(), ..Default::default() },
                )
                .await,
            ),
            is_denied(restore::restore(&ci, &reader(), request(name, "shop_copy")).await),
            is_denied(restore::restore(&ci, &reader(), request("shop_data", name)).await),
            is_denied(
                abandon::abandon(
                    &ci,
                    AbandonVolumeRequest { volume: volume(), force: true, node_is_off: true },
                )
                .await,
            ),
            is_denied(
                removal::remove_volume(&ci, RemoveVolumeRequest { volume: volume(), purge: true })
                    .await,
            ),
            is_denied(
                repository::list_backups(
                    &ci,
                    &reader(),
                    ListBackupsRequest { volume: volume(), ..Default::default() },
                )
                .await,
            ),
        ];
        assert_eq!(denied, [true; 9], "{name}");
    }
    move_to(&ci, "shop_data", "b").await.unwrap();
}

#[tokio::test]
async fn operator_creates_a_limited_number_of_volumes() {
    let (_, ci) = setup().await;
    for n in 0..16 {
        restore::restore(&ci, &reader(), request("shop_data", &format!("shop_{n}"))).await.unwrap();
    }
    assert!(is_denied(restore::restore(&ci, &reader(), request("shop_data", "shop_more")).await));
}

#[tokio::test]
async fn policy_command_does_not_run_in_a_service_with_host_access() {
    let (root, ci) = setup().await;
    let mount =
        "src=shop_data,volume-label=swarm.backup.target=s3,volume-label=swarm.backup.before=x";
    create_service(&ci, in_stack("shop", with_mounts("shop_db", 1, &[mount]))).await.unwrap();
    let agent = with_mounts("shop_agent", 1, &["src=shop_data", "type=bind,src=/etc"]);
    for stack in ["shop", "infra"] {
        assert!(is_denied(create_service(&root, in_stack(stack, agent.clone())).await), "{stack}");
    }
}

#[tokio::test]
async fn operator_cannot_shorten_retention_below_the_minimum() {
    let (root, ci) = setup().await;
    let mount =
        "src=shop_data,volume-label=swarm.backup.target=s3,volume-label=swarm.backup.keep=1";
    create_service(&ci, in_stack("shop", with_mounts("shop_db", 1, &[mount]))).await.unwrap();
    add_volume(&root, "shop_data").await;

    back_up(&ci, "shop_data").await.unwrap();
    let retention = stored(&root, "shop_data").operation.unwrap().retention.unwrap();
    assert_eq!((retention.last, retention.min_age_seconds), (1, 30 * 24 * 3600));
}

#[tokio::test]
async fn operator_moves_volumes_only_to_the_nodes_of_the_policy() {
    let (root, ci) = setup().await;
    add_volume(&root, "shop_data").await;
    let add_constraints = vec!["node.id!=b".to_owned()];
    let request = UpdateStackPolicyRequest { add_constraints, ..allow_request("shop", "") };
    update_policy(&root, request).await.unwrap();
    assert!(message(move_to(&ci, "shop_data", "b").await).contains("--constraint-rm node.id!=b"));
}

#[tokio::test]
async fn only_admins_read_the_commands_of_operations() {
    let (root, ci) = setup().await;
    add_volume(&root, "data").await;
    let request = BackupVolumeRequest {
        volume: "data".into(),
        before: "hunter2".into(),
        ..Default::default()
    };
    volume_backup::back_up(&root, request).await.unwrap();
    for (client, is_visible) in [(None, true), (ci.client.as_ref(), false)] {
        let mut response = list::list(&root, ListVolumesRequest::default()).await.unwrap();
        redact::response(&mut response, client);
        let watched = redact::object(&stored(&root, "data").into_object(), client);
        assert_eq!(format!("{response:?}").contains("hunter2"), is_visible);
        assert_eq!(format!("{watched:?}").contains("hunter2"), is_visible);
    }
}

#[tokio::test]
async fn operator_cannot_mount_the_volume_of_a_removed_nested_stack() {
    let (root, ci) = setup().await;
    add_volume(&root, "shop_old_data").await;
    edit::<Volume>(&root, "id-shop_old_data", |volume| {
        let labels = &mut volume.annotations.as_mut().unwrap().labels;
        labels.insert(stack::NAMESPACE_LABEL.into(), "shop_old".into());
    })
    .await;
    let spec = |mount: &str| in_stack("shop", with_mounts("shop_db", 1, &[mount]));
    for mount in ["src=shop_old_data", "src=shop_o{{.Task.Slot}}"] {
        assert!(is_denied(create_service(&ci, spec(mount)).await), "{mount}");
    }
    create_service(&ci, spec("src=shop_data")).await.unwrap();
}

#[tokio::test]
async fn operator_cannot_mount_a_plain_volume_that_another_stack_has_left() {
    let (root, ci) = setup().await;
    let left = |name: &str, stack: &str| LocalVolume {
        name: name.into(),
        stack: stack.into(),
        ..Default::default()
    };
    let volumes = vec![left("shop_mq_data", "shop"), left("shop_old_data", "shop_old")];
    edit::<Node>(&root, "a", |node| node.volumes = volumes.clone()).await;

    let spec = |mount: &str| in_stack("shop", with_mounts("shop_db", 1, &[mount]));
    assert!(is_denied(create_service(&ci, spec("src=shop_old_data")).await));
    create_service(&ci, spec("src=shop_mq_data")).await.unwrap();
}

#[tokio::test]
async fn backup_of_an_earlier_volume_that_fits_several_stacks_needs_an_admin() {
    let (root, ci) = setup().await;
    let restore = async |context: &ControlContext, backup: &str, to: &str| {
        let backup_id = backup.to_owned();
        let request = RestoreVolumeRequest { backup_id, ..request("shop_db_data", to) };
        restore::restore(context, &reader(), request).await
    };
    assert!(is_denied(restore(&ci, "aa2", "shop_a").await));

    // The volume is created between the two backups.
    let volume =
        Volume { id: "v1".into(), annotations: annotations("shop_db_data"), ..Volume::default() };
    root.store.transact(UnixTime::from_nanos(15), |tx| tx.create(volume.clone())).await.unwrap();
    assert!(is_denied(restore(&ci, "aa1", "shop_a").await));
    restore(&ci, "aa2", "shop_a").await.unwrap();
    restore(&root, "aa1", "shop_b").await.unwrap();
}

#[tokio::test]
async fn policy_command_does_not_run_in_a_remaining_task_of_another_service() {
    let (root, ci) = setup().await;
    let mount =
        "src=shop_data,volume-label=swarm.backup.target=s3,volume-label=swarm.backup.before=x";
    create_service(&ci, in_stack("shop", with_mounts("shop_db", 1, &[mount]))).await.unwrap();
    add_volume(&root, "shop_data").await;
    let task = Task {
        id: "t1".into(),
        node_id: "a".into(),
        service_annotations: annotations("removed"),
        volumes: vec![stored(&root, "shop_data").binding()],
        ..Task::default()
    };
    root.store.transact(UnixTime::EPOCH, |tx| tx.create(task.clone())).await.unwrap();
    assert!(message(back_up(&root, "shop_data").await).contains("because task "));
}

#[tokio::test]
async fn queued_commands_do_not_run_in_tasks_with_other_rights() {
    let (root, ci) = setup().await;
    let mount = "src=shop_data,volume-label=swarm.backup.target=s3,\
                 volume-label=swarm.backup.before=x,volume-label=swarm.backup.restore=y";
    let db = in_stack("shop", with_mounts("shop_db", 1, &[mount]));
    create_service(&ci, db.clone()).await.unwrap();
    add_volume(&root, "shop_data").await;

    back_up(&ci, "shop_data").await.unwrap();
    let backup = stored(&root, "shop_data").operation.unwrap();
    cancel(&ci, "shop_data").await.unwrap();
    let request = VerifyVolumeRequest { volume: "shop_data".into(), ..Default::default() };
    volume_backup::verify(&ci, request).await.unwrap();
    let verification = stored(&root, "shop_data").operation.unwrap();

    // Tasks that an admin could add to the volume while an operation is queued.
    let with_host_access = in_stack("shop", with_mounts("shop_db", 1, &["type=bind,src=/etc"]));
    let of_other_stack = in_stack("blog", with_mounts("blog_db", 1, &["src=shop_data"]));
    for (spec, is_allowed) in [(db, true), (with_host_access, false), (of_other_stack, false)] {
        let task = Task {
            service_annotations: spec.annotations,
            spec: spec.task.map(Into::into),
            ..Task::default()
        };
        assert_eq!(command_scope::allows(&backup, &task), is_allowed);
        assert_eq!(command_scope::allows(&verification, &task), is_allowed);
    }
}
