//! Snapshots before updates, and the rollback of data. The tests play the part of the orchestrator.

use swarm_api::snapshot_ref::Cause;

use super::*;
use crate::stack::snapshot;
use crate::testing::volumes::{add_nodes, add_volume, edit, stored};

/// Returns `shop` with an image, the volume `shop_data` and further mounts. It keeps two snapshots.
fn shop_at(image: &str, mounts: &[&str]) -> StackSpec {
    let own = "src=shop_data,target=/data,volume-label=com.docker.stack.namespace=shop";
    shop_with(|stack| {
        stack.update_snapshots = 2;
        web(stack).mode = None;
        container(web(stack)).image = image.into();
        for mount in [own].iter().chain(mounts) {
            container(web(stack)).mounts.push(swarm_spec::mount::parse_csv(mount).unwrap());
        }
    })
}

async fn shop_with_data() -> ControlContext {
    let context = test_context().await;
    add_nodes(&context).await;
    deploy(&context, shop_at("app:1", &[])).await.unwrap();
    add_volume(&context, "shop_data").await;
    let label = |volume: &mut Volume| volume.annotations = labeled("shop_data", "shop");
    edit(&context, "id-shop_data", label).await;
    context
}

/// Deploys an image, and ends the snapshot that must precede the deployment with `phase`.
async fn update(context: &ControlContext, image: &str, phase: VolumePhase) -> Result<(), String> {
    let previous = running_image(context);
    let now = context.clock.now();
    let end_snapshot = async {
        while stored(context, "shop_data").operation.is_none() {
            tokio::task::yield_now().await;
        }
        assert_eq!(running_image(context), previous);

        let end = |volume: &mut Volume| {
            let state = volume.operation.clone().unwrap();
            let snapshot =
                state.snapshot.map(|s| SnapshotRef { captured_at: Some(now.into()), ..s });
            if phase == VolumePhase::Succeeded {
                let copy = RetainedCopy::new(state.node_id, state.generation, now);
                volume.retained.push(RetainedCopy { snapshot, ..copy });
            }
            volume.end_operation(phase, "disk full", now);
        };
        edit(context, "id-shop_data", end).await;
    };

    let both = async { tokio::join!(deploy(context, shop_at(image, &[])), end_snapshot) };
    let limit = std::time::Duration::from_secs(60);
    tokio::time::timeout(limit, both).await.expect("no snapshot began").0.map(drop)
}

fn running_image(context: &ControlContext) -> String {
    let view = context.store.view();
    view.by_name::<Service>("shop_web").unwrap().container().unwrap().image.clone()
}

async fn snapshots(context: &ControlContext) -> Vec<SnapshotRef> {
    let request = ListStackSnapshotsRequest { stack: "shop".into() };
    let listed = snapshot::list(context, request).await.unwrap().snapshots;
    listed.into_iter().filter_map(|listed| listed.snapshot).collect()
}

async fn roll_back_to_latest(context: &ControlContext) {
    let snapshot = snapshots(context).await.pop().unwrap().id;
    let request = RollbackStackRequest { stack: "shop".into(), snapshot, ..Default::default() };
    handlers::roll_back(context, request).await.unwrap();

    let activate = |volume: &mut Volume| volume.set_condition(VolumeCondition::Present);
    edit(context, "id-shop_data", activate).await;
}

#[tokio::test]
async fn image_changes_only_after_a_snapshot_and_the_newest_are_kept() {
    let context = shop_with_data().await;

    let error = update(&context, "app:2", VolumePhase::Failed).await.unwrap_err();
    assert!(error.contains("nothing was changed: disk full"), "{error}");
    assert!(running_image(&context).starts_with("app:1"));

    for image in ["app:2", "app:3", "app:4"] {
        update(&context, image, VolumePhase::Succeeded).await.unwrap();
    }
    let revisions: Vec<u64> = snapshots(&context).await.iter().map(|s| s.revision).collect();
    assert_eq!(revisions, [2, 3]);
    let view = context.store.view();
    assert_eq!(view.all::<StackManifest>().filter(|manifest| manifest.is_snapshot).count(), 2);
}

#[tokio::test]
async fn attempts_to_fix_an_update_do_not_evict_the_last_good_snapshot() {
    let context = shop_with_data().await;
    let id = context.store.view().by_name::<Stack>("shop").unwrap().id.clone();
    let succeed = |stack: &mut Stack| {
        stack.revisions[0].outcome = Some(DeployOutcome::new(DeployResult::Succeeded));
    };
    edit(&context, &id, succeed).await;

    for image in ["app:2", "app:3", "app:4", "app:5"] {
        update(&context, image, VolumePhase::Succeeded).await.unwrap();
    }

    let revisions: Vec<u64> = snapshots(&context).await.iter().map(|s| s.revision).collect();
    assert_eq!(revisions, [1, 3, 4]);
}

#[tokio::test]
async fn rollback_exchanges_code_and_data_and_undoes_itself() {
    let context = shop_with_data().await;
    update(&context, "app:2", VolumePhase::Succeeded).await.unwrap();
    let state = || {
        let source = stored(&context, "shop_data").promoted_from.unwrap();
        (running_image(&context)[..5].to_owned(), source.generation)
    };

    roll_back_to_latest(&context).await;
    assert_eq!(state(), ("app:1".into(), 2));
    let causes: Vec<Cause> = snapshots(&context).await.iter().map(SnapshotRef::cause).collect();
    assert_eq!(causes, [Cause::Rollback]);

    roll_back_to_latest(&context).await;
    assert_eq!(state(), ("app:2".into(), 1));
}

#[tokio::test]
async fn data_that_a_snapshot_cannot_contain_needs_an_acceptance() {
    let context = shop_with_data().await;

    let uploads = ["type=bind,src=/srv/uploads,target=/uploads"];
    let error = deploy(&context, shop_at("app:2", &uploads)).await.unwrap_err();

    assert!(error.contains("--accept left-behind:/srv/uploads"), "{error}");
    assert!(stored(&context, "shop_data").operation.is_none());
}
