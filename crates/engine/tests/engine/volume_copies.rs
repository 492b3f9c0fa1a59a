//! Tests for containers that use copies of managed volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_engine::volume::CopyId;
use swarm_engine::{ContainerSpec, EngineError, FileAction, Mount, MountKind, Owner};

use crate::node::{TestNode, node, sh};

fn copy() -> CopyId {
    CopyId { volume_id: "v1".into(), generation: 1 }
}

fn spec(owner: Owner) -> ContainerSpec {
    let (labels, driver, options) = Default::default();
    let kind = MountKind::Volume {
        name: "db".into(),
        read_only: false,
        nocopy: true,
        labels,
        driver,
        options,
    };
    let mounts = vec![Mount::new("/db", kind)];
    let volume_copies = [("db".to_owned(), copy())].into();
    ContainerSpec { owner, mounts, volume_copies, ..sh("sleep 1000") }
}

async fn node_with_copy() -> TestNode {
    let node = node().await;
    node.engine.volumes().adopt("db", &copy(), None, BTreeMap::new()).await.unwrap();
    node
}

#[tokio::test]
#[ignore = "needs root"]
async fn fence_blocks_start_and_cp_after_restart() {
    let mut node = node_with_copy().await;
    let container = node.run(spec(Owner::User)).await;
    let result = node.engine.fence_volume("db", &copy(), "op").await;
    assert!(matches!(result, Err(EngineError::VolumeInUse { .. })), "{result:?}");
    node.engine.stop(&container.id, None, Some(Duration::ZERO)).await.unwrap();
    node.engine.fence_volume("db", &copy(), "op").await.unwrap();
    node.reopen().await;
    assert!(matches!(node.engine.start(&container.id).await, Err(EngineError::VolumeFenced(_))));
    let unpack =
        FileAction::Unpack { dir: "/db".into(), keep_owners: false, options: Default::default() };
    let result = node.engine.start_file_operation(&container.id, unpack).await;
    assert!(matches!(result, Err(EngineError::VolumeFenced(_))));
    node.engine.volumes().lift_fence("db", "op").await.unwrap();
    node.engine.start(&container.id).await.unwrap();
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn retired_copy_is_not_replaced_by_empty_volume() {
    let node = node_with_copy().await;
    let container = node.run(spec(Owner::Task)).await;
    assert!(node.engine.retire_copy("db", &copy()).await.is_err());
    node.engine.stop(&container.id, None, Some(Duration::ZERO)).await.unwrap();
    node.engine.retire_copy("db", &copy()).await.unwrap();
    assert!(matches!(node.engine.start(&container.id).await, Err(EngineError::WrongCopy(_))));
    let result = node.engine.create_with_rootfs(spec(Owner::Task), node.rootfs()).await;
    assert!(matches!(result, Err(EngineError::WrongCopy(_))), "{result:?}");
    assert!(node.engine.volumes().list().await.unwrap().is_empty());
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn pause_ends_on_drop_and_after_crash() {
    let mut node = node_with_copy().await;
    let container = node.run(spec(Owner::Task)).await;
    let is_paused = |node: &TestNode| node.engine.inspect(&container.id).unwrap().is_paused;
    let limit = Duration::from_secs(600);
    let pause = node.engine.pause_volume_users(&["db"], limit).await.unwrap();
    assert!(is_paused(&node) && pause.is_intact());
    drop(pause);
    assert!(!is_paused(&node));
    std::mem::forget(node.engine.pause_volume_users(&["db"], limit).await.unwrap());
    node.reopen().await;
    assert!(!is_paused(&node));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn shim_ends_a_pause_at_its_limit() {
    let node = node_with_copy().await;
    let container = node.run(spec(Owner::Task)).await;
    let pid = node.engine.inspect(&container.id).unwrap().pid.unwrap();
    let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let line = cgroups.lines().find(|line| line.contains(":freezer:") || line.starts_with("0::"));
    let cgroup = line.unwrap().splitn(3, ':').last().unwrap();

    let pause = node.engine.pause_volume_users(&["db"], Duration::from_secs(2)).await.unwrap();
    let thawed = async {
        while swarm_shim::cgroup::freezer::is_frozen(cgroup) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), thawed).await.unwrap();

    // The limit has passed, so the container was frozen until then.
    assert!(!pause.is_intact());
    drop(pause);
    node.remove_all_containers().await;
}
