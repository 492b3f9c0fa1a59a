//! Volume plugins: the order of requests, recovery after a restart, and hostile responses.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use swarm_engine::plugin::Endpoint;
use swarm_engine::{ContainerSpec, Mount, MountKind, Owner, RemoveVolumes};

use crate::fake_plugin::FakePlugin;
use crate::node::{TestNode, node, sh};

fn start_plugin(node: &TestNode, name: &str) -> FakePlugin {
    FakePlugin::start(&node.config.plugin_dirs[0], name)
}

/// Returns a spec that mounts a volume at `/data`.
fn with_volume(script: &str, name: &str, driver: &str, owner: Owner) -> ContainerSpec {
    let kind = MountKind::Volume {
        name: name.to_owned(),
        read_only: false,
        nocopy: false,
        labels: BTreeMap::new(),
        driver: driver.to_owned(),
        options: BTreeMap::new(),
    };
    ContainerSpec { mounts: vec![Mount::new("/data", kind)], owner, ..sh(script) }
}

#[tokio::test]
#[ignore = "needs root"]
async fn mounts_for_each_run_and_copies_image_files() {
    let node = node().await;
    let plugin = start_plugin(&node, "fake");
    let spec = with_volume("echo run >> /data/sub/file", "v", "fake:latest", Owner::User);
    let container = node.create(spec).await;
    assert_eq!(plugin.requests(), ["Create v"]);
    for _ in 0..2 {
        node.engine.start(&container.id).await.unwrap();
        assert_eq!(node.wait_for_exit(&container).await.code, 0);
    }
    let text = fs::read_to_string(plugin.data.join("v/sub/file")).unwrap();
    assert_eq!(text, "from the image\nrun\nrun\n");
    assert!(node.engine.volumes().remove("v").await.is_err(), "the volume is in use");
    assert_eq!(node.engine.volumes().volumes_of_driver("fake:latest").await.unwrap().len(), 1);
    node.remove_all_containers().await;
    node.engine.volumes().remove("v").await.unwrap();
    let [mount, unmount] = ["Mount", "Unmount"].map(|verb| format!("{verb} v {}", container.id));
    assert_eq!(plugin.requests(), ["Create v", &mount, &unmount, &mount, &unmount, "Remove v"]);
    assert!(node.engine.volumes().list_all().await.unwrap().volumes.is_empty());
}

#[tokio::test]
#[ignore = "needs root"]
async fn restart_unmounts_only_for_containers_that_are_gone() {
    let mut node = node().await;
    let plugin = start_plugin(&node, "fake");
    let container = node.run(with_volume("sleep 1000", "v", "fake", Owner::Task)).await;
    // A daemon that is killed after it has sent `Mount` leaves the mount point behind.
    fs::create_dir(node.config.root.join("volumes/.mounts/v/gone")).unwrap();
    node.reopen().await;
    assert_eq!(plugin.wait_for_requests(3).await[2..], ["Unmount v gone"]);
    node.engine.stop(&container.id, None, Some(Duration::ZERO)).await.unwrap();
    assert_eq!(plugin.requests()[3..], [format!("Unmount v {}", container.id)]);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn uses_and_lists_volumes_that_the_plugin_already_has() {
    let node = node().await;
    let plugin = start_plugin(&node, "fake");
    for name in ["old", "other"] {
        fs::create_dir(plugin.data.join(name)).unwrap();
        fs::write(plugin.data.join(name).join("file"), "kept").unwrap();
    }
    let volumes = node.engine.volumes();
    assert_eq!(volumes.list_all().await.unwrap().volumes.len(), 2);
    let details = volumes.inspect("old").await.unwrap();
    assert!(details.is_global && details.status.is_some());
    assert_eq!(details.volume.mountpoint, plugin.data.join("old"));
    let (_, output) = node.run_to_exit(with_volume("cat /data/file", "old", "", Owner::User)).await;
    assert_eq!(output, "kept\n");
    let error = volumes.create("old", "local", BTreeMap::new(), BTreeMap::new()).await.unwrap_err();
    assert!(error.to_string().contains("with the driver fake"), "{error}");
    let (_, output) = node.run_to_exit(with_volume("ls /data", "other", "", Owner::Task)).await;
    assert_eq!(output, "sub\n", "a task should not use a plugin that nothing names");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn removes_anonymous_volume_with_its_container() {
    let node = node().await;
    let plugin = start_plugin(&node, "fake");
    let container = node.run(with_volume("true", "", "fake", Owner::User)).await;
    node.wait_for_exit(&container).await;
    assert_eq!(fs::read_dir(&plugin.data).unwrap().count(), 1);
    node.engine.remove(&container.id, RemoveVolumes::Anonymous).await.unwrap();
    assert_eq!(fs::read_dir(&plugin.data).unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn hanging_mount_blocks_only_its_container_and_times_out() {
    let node = node().await;
    let plugin = start_plugin(&node, "fake");
    plugin.set_response("Mount", None);
    let (engine, rootfs) = (node.engine.clone(), node.rootfs());
    let spec = with_volume("true", "v", "fake", Owner::Task);
    let blocked = tokio::spawn(async move { engine.create_with_rootfs(spec, rootfs).await });
    plugin.wait_for_requests(2).await;
    assert_eq!(node.run_to_exit(with_volume("true", "local", "", Owner::Task)).await.0.code, 0);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(121)).await;
    tokio::time::resume();
    let error = blocked.await.unwrap().unwrap_err().to_string();
    assert!(error.ends_with("fake did not respond to VolumeDriver.Mount within 120s"), "{error}");
    // The plugin may still complete the mount.
    assert!(plugin.wait_for_requests(3).await[2].starts_with("Unmount v "));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn rejects_hostile_responses() {
    let node = node().await;
    let plugin = FakePlugin::start(node.dir(), "fake");
    let mount_prefix = Some(("/mnt".into(), plugin.data.clone()));
    let endpoint = Endpoint { socket: plugin.socket.clone(), mount_prefix };
    node.engine.plugins().register("fake:latest", endpoint);
    node.engine.plugins().activate("fake").await.unwrap();
    std::os::unix::fs::symlink("/etc", plugin.data.join("escape")).unwrap();
    for (body, expected) in [
        (r#"{"Mountpoint":"/etc"}"#, "is not a path below /mnt"),
        (r#"{"Mountpoint":"/mnt/escape"}"#, "No such file"),
        (r#"{"Err":"a\u001b[2Jb"}"#, "rejected VolumeDriver.Mount: a [2Jb"),
        ("[[[", "invalid response"),
        (&" ".repeat(5 << 20), "larger than 4 MiB"),
    ] {
        plugin.set_response("Mount", Some(body));
        let spec = with_volume("true", "v", "fake", Owner::Task);
        let error = node.engine.create_with_rootfs(spec, node.rootfs()).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    plugin.set_response("List", Some(r#"{"Volumes":[{"Name":"../x"},{"Name":"ok"}]}"#));
    let listing = node.engine.volumes().list_all().await.unwrap();
    assert!(listing.volumes.iter().map(|details| &details.volume.name).eq(["ok", "v"]));
    node.engine.plugins().unregister("fake");
    assert!(node.engine.volumes().remove_any("v", false).await.is_err());
    node.engine.volumes().remove_any("v", true).await.unwrap();
    assert!(plugin.data.join("v").exists());
}
