//! Tests for volumes, bind mounts, secrets and cleanup.

use std::collections::BTreeMap;

use swarm_engine::{ContainerSpec, EngineError, Mount, MountKind, Propagation, SecretFile};

use crate::node::{node, sh};

fn volume(name: &str, target: &str) -> Mount {
    let kind = MountKind::Volume {
        driver: String::new(),
        name: name.to_owned(),
        read_only: false,
        nocopy: false,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
    };
    Mount::new(target, kind)
}

/// Returns a mount of the volume `name` with driver options such as `type=tmpfs`.
fn volume_with_options(name: &str, options: &[(&str, &str)]) -> Mount {
    let mut mount = volume(name, "/data");
    if let MountKind::Volume { options: map, .. } = &mut mount.kind {
        map.extend(options.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())));
    }
    mount
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_can_bind_host_directory() {
    let node = node().await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), "shared\n").unwrap();
    let device = dir.path().to_str().unwrap();
    let spec = |script: &str, mount_options: &str| {
        let options = [("type", "none"), ("o", mount_options), ("device", device)];
        ContainerSpec { mounts: vec![volume_with_options("shared", &options)], ..sh(script) }
    };
    let script = "cat /data/file; touch /data/new 2>/dev/null && echo wrote; true";
    assert_eq!(node.run_to_exit(spec(script, "bind,ro")).await.1, "shared\n");
    // The options of a volume without local data can change.
    assert_eq!(node.run_to_exit(spec(script, "bind")).await.1, "shared\nwrote\n");
    node.remove_all_containers().await;
    node.engine.volumes().remove("shared").await.unwrap();
    assert!(dir.path().join("file").exists() && dir.path().join("new").exists());
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_filesystem_is_mounted_while_in_use() {
    let node = node().await;
    let spec = |script: &str, kind: &str| {
        let options = [("type", kind), ("o", "size=1m,uid=33"), ("device", "memory")];
        ContainerSpec { mounts: vec![volume_with_options("fast", &options)], ..sh(script) }
    };
    let script = "stat -c %u /data; grep -c size=1024k /proc/mounts; echo kept > /data/file";
    assert_eq!(node.run_to_exit(spec(script, "tmpfs")).await.1, "33\n1\n");
    // Both containers share the same filesystem.
    assert_eq!(node.run_to_exit(spec("cat /data/file", "tmpfs")).await.1, "kept\n");
    let mountpoint = node.engine.volumes().get("fast").await.unwrap().mountpoint;
    let is_mounted = || {
        let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        mountinfo.contains(mountpoint.to_str().unwrap())
    };
    assert!(is_mounted());
    node.remove_all_containers().await;
    assert!(!is_mounted());
    let error =
        node.engine.create_with_rootfs(spec("true", "nosuchfs"), node.rootfs()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot mount volume fast: filesystem type nosuchfs is not supported by this node's kernel"
    );
    node.engine.volumes().remove("fast").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn rejects_options_for_volume_with_local_data() {
    let node = node().await;
    let spec = |mount| ContainerSpec { mounts: vec![mount], ..sh("true") };
    node.run_to_exit(spec(volume("mine", "/data"))).await;
    let other = volume_with_options("mine", &[("type", "tmpfs"), ("device", "tmpfs")]);
    let error = node.engine.create_with_rootfs(spec(other), node.rootfs()).await.unwrap_err();
    assert!(error.to_string().contains("already exists on this node with local data"), "{error}");
    node.remove_all_containers().await;
    node.engine.volumes().remove("mine").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn populates_empty_volume_from_image_once() {
    let node = node().await;
    let spec = |script: &str| ContainerSpec { mounts: vec![volume("v", "/data")], ..sh(script) };
    let script = "cat /data/sub/file; stat -c %u:%g /data; echo changed > /data/sub/file";
    assert_eq!(node.run_to_exit(spec(script)).await.1, "from the image\n33:34\n");
    assert_eq!(node.run_to_exit(spec("cat /data/sub/file")).await.1, "changed\n");
    let error = node.engine.volumes().remove("v").await.unwrap_err();
    assert!(matches!(error, EngineError::VolumeInUse { .. }), "{error}");
    node.remove_all_containers().await;
    node.engine.volumes().remove("v").await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn bind_mount_honors_read_only_and_requires_source() {
    let node = node().await;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), "bound\n").unwrap();
    let bind = |source: &std::path::Path| {
        Mount::new(
            "/bound",
            MountKind::Bind {
                source: source.to_owned(),
                read_only: true,
                propagation: Propagation::Rprivate,
                recursive: true,
            },
        )
    };
    let script = "cat /bound/file; touch /bound/x 2>/dev/null && echo wrote; true";
    let spec = ContainerSpec { mounts: vec![bind(dir.path())], ..sh(script) };
    assert_eq!(node.run_to_exit(spec).await.1, "bound\n");
    let missing = dir.path().join("missing");
    let spec = ContainerSpec { mounts: vec![bind(&missing)], ..sh("true") };
    let error = node.engine.create_with_rootfs(spec, node.rootfs()).await.unwrap_err();
    let expected = format!(
        "invalid mount config for type \"bind\": bind source path does not exist: {}",
        missing.display()
    );
    assert_eq!(error.to_string(), expected);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn bind_mount_masks_hidden_paths() {
    let node = node().await;
    let dir = tempfile::tempdir().unwrap();
    let hidden = ["own", "file"].map(|name| dir.path().join(name));
    std::fs::create_dir(&hidden[0]).unwrap();
    std::fs::write(hidden[0].join("inner"), "visible\n").unwrap();
    std::fs::write(&hidden[1], "hidden\n").unwrap();
    let bind = |source: &std::path::Path, target: &str| {
        Mount::new(
            target,
            MountKind::Bind {
                source: source.to_owned(),
                read_only: false,
                propagation: Propagation::Rprivate,
                recursive: true,
            },
        )
    };
    let mounts = vec![bind(dir.path(), "/bound"), bind(&hidden[0].join("inner"), "/inner")];
    let script = "ls /bound /bound/own; cat /bound/file /inner; \
                touch /bound/own/x 2>/dev/null && echo wrote; true";
    let spec = ContainerSpec { mounts, hidden: hidden.to_vec(), ..sh(script) };
    assert_eq!(node.run_to_exit(spec).await.1, "/bound:\nfile\nown\n\n/bound/own:\nvisible\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn secrets_are_read_only_and_never_on_disk() {
    let node = node().await;
    let marker = format!("secret-{}", std::process::id());
    let file = SecretFile {
        target: "/run/secrets/token".into(),
        uid: 33,
        gid: 34,
        mode: 0o400,
        data: marker.clone().into_bytes().into(),
    };
    assert!(!format!("{file:?}").contains(&marker));
    let script = "stat -c %u:%g:%a /run/secrets/token; \
                grep /run/secrets/token /proc/mounts | grep -c '^tmpfs .* tmpfs ro,'; \
                echo x 2>/dev/null > /run/secrets/token && echo wrote; \
                cat /run/secrets/token | wc -c; sleep 1000";
    let spec = ContainerSpec { files: vec![file], ..sh(script) };
    let container = node.run(spec).await;
    node.wait_for_output(&container, &marker.len().to_string()).await;
    let expected = format!("33:34:400\n1\n{}\n", marker.len());
    assert_eq!(node.log_output(&container).await, expected);
    assert!(!dir_contains_bytes(&node.config.root, marker.as_bytes()), "a secret is on disk");
    assert!(
        !dir_contains_bytes(&node.config.run_dir, marker.as_bytes()),
        "a secret is in the run directory"
    );
    node.remove_all_containers().await;
}

fn dir_contains_bytes(dir: &std::path::Path, needle: &[u8]) -> bool {
    std::fs::read_dir(dir).unwrap().flatten().any(|entry| {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            return dir_contains_bytes(&entry.path(), needle);
        }
        let text = if kind.is_file() { std::fs::read(entry.path()).unwrap() } else { Vec::new() };
        text.windows(needle.len()).any(|window| window == needle)
    })
}

#[tokio::test]
#[ignore = "needs root"]
async fn remove_cleans_up_all_resources() {
    let node = node().await;
    let mounts = vec![volume("", "/data")];
    let spec = ContainerSpec { mounts, ..sh("sleep 1000") };
    let container = node.run(spec).await;
    let pid = node.engine.inspect(&container.id).unwrap().pid.unwrap();
    let mountinfo = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    assert!(!mountinfo.contains(node.config.root.to_str().unwrap()), "mount leaked to the host");
    node.remove_all_containers().await;
    assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    assert!(node.cgroups().is_empty());
    let entry_count = |dir: std::path::PathBuf| std::fs::read_dir(dir).unwrap().count();
    assert_eq!(entry_count(node.config.root.join("containers")), 0);
    assert_eq!(entry_count(node.config.root.join("volumes")), 0);
    assert_eq!(entry_count(node.config.run_dir.clone()), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn interrupted_removal_does_not_leak_anonymous_volumes() {
    let node = node().await;
    let spec = ContainerSpec { mounts: vec![volume("", "/data")], ..sh("true") };
    let container = node.create(spec).await;
    node.engine.stop(&container.id, None, None).await.unwrap();
    // A directory in place of the record makes the removal stop at that step.
    let record = node.config.root.join("containers").join(&container.id).join("record.json");
    std::fs::remove_file(&record).unwrap();
    std::fs::create_dir(&record).unwrap();
    let remove = || node.engine.remove(&container.id, swarm_engine::RemoveVolumes::Anonymous);
    remove().await.unwrap_err();
    assert!(node.engine.volumes().list().await.unwrap().is_empty());
    std::fs::remove_dir(&record).unwrap();
    remove().await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn removes_volumes_of_incomplete_container_on_startup() {
    let node = node().await;
    let anonymous = || ContainerSpec { mounts: vec![volume("", "/data")], ..sh("true") };
    let names = async |engine: &swarm_engine::Engine| {
        let volumes = engine.volumes().list().await.unwrap();
        volumes.into_iter().map(|volume| volume.name).collect::<Vec<_>>()
    };
    let complete = node.create(anonymous()).await;
    let expected = names(&node.engine).await;
    let unfinished = node.create(anonymous()).await;
    node.engine.stop(&unfinished.id, None, None).await.unwrap();
    assert_eq!(names(&node.engine).await.len(), 2);
    // Simulate a daemon that was killed before writing the record.
    let dir = node.config.root.join("containers").join(&unfinished.id);
    std::fs::remove_file(dir.join("record.json")).unwrap();
    let reopened = swarm_engine::Engine::open(node.config.clone()).await.unwrap();
    assert_eq!(names(&reopened).await, expected);
    assert!(!dir.exists());
    // Volumes preserved at container removal must survive a restart.
    reopened.remove(&complete.id, swarm_engine::RemoveVolumes::Keep).await.unwrap();
    let reopened = swarm_engine::Engine::open(node.config.clone()).await.unwrap();
    assert_eq!(names(&reopened).await, expected);
}
