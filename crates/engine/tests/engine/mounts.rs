//! Tests for the default mounts, and that images and volumes cannot redirect mounts to the host.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use swarm_engine::{
    ContainerSpec, Device, DeviceFile, Mount, MountKind, NetworkMode, Propagation, Rootfs, Sharing,
};

use crate::canary::Canary;
use crate::node::{TestNode, node, sh};
use crate::userns::{UsernsNetwork, bind, volume};

impl TestNode {
    /// Creates a volume and returns its directory.
    pub async fn create_volume(&self, name: &str) -> PathBuf {
        let result = self.engine.volumes().create(name, "local", BTreeMap::new(), BTreeMap::new());
        result.await.unwrap().mountpoint
    }

    /// Returns the test image with a new top layer, and the directory of that layer.
    pub fn rootfs_with_new_layer(&self, name: &str) -> (Rootfs, PathBuf) {
        let layer = self.dir().join(name);
        fs::create_dir(&layer).unwrap();
        let mut rootfs = self.rootfs();
        rootfs.layers.push(layer.clone());
        (rootfs, layer)
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_under_dev_cannot_redirect_mount_to_root() {
    let node = node().await;
    let (canary, network) = (Canary::new(&node), UsernsNetwork::new());
    symlink("/", node.create_volume("a").await.join("r")).unwrap();
    let second = node.create_volume("b").await;
    symlink(&canary.directory, second.join("dev")).unwrap();
    canary.mirror_in(&second);
    let mounts = vec![volume("a", "/dev/shm/a"), volume("b", "/dev/shm/a/r")];
    let spec = ContainerSpec { mounts, ..sh("true") };
    for spec in [spec.clone(), network.with_userns(spec)] {
        let result = node.engine.create_with_rootfs(spec, node.rootfs()).await;
        canary.assert_untouched();
        let error = result.unwrap_err().to_string();
        assert!(error.ends_with("the target resolves to the root directory"), "{error}");
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_volumes_cannot_reach_host_through_sysfs() {
    let node = node().await;
    let canary = Canary::new(&node);
    let (mut rootfs, layer) = node.rootfs_with_new_layer("hostile");
    for (name, target) in [("a", "sys/devices/virtual/net/lo"), ("b", "sys/class/net/lo/r")] {
        fs::create_dir_all(layer.join(target)).unwrap();
        symlink(Path::new("/").join(target), layer.join(name)).unwrap();
        rootfs.config.volumes.insert(format!("/{name}"), Default::default());
    }
    symlink("/", layer.join("sys/devices/virtual/net/lo/r")).unwrap();
    symlink(&canary.directory, layer.join("sys/class/net/lo/r/dev")).unwrap();
    canary.mirror_in(&layer.join("sys/class/net/lo/r"));
    let result = node.engine.create_with_rootfs(sh("true"), rootfs).await;
    canary.assert_untouched();
    let error = result.unwrap_err().to_string();
    assert!(error.ends_with("the target resolves to the root directory"), "{error}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn leaked_descriptor_cannot_execute_host_binary() {
    let node = node().await;
    let binary = node.dir().join("busybox");
    fs::copy("/bin/busybox", &binary).unwrap();
    let (rootfs, layer) = node.rootfs_with_new_layer("hostile");
    let up = "../".repeat(12);
    let search_path: Vec<String> =
        (3..40).map(|fd| format!("/proc/self/fd/{fd}/{up}{}", node.dir().display())).collect();
    fs::write(layer.join("busybox"), "#!/bin/sh\necho image\n").unwrap();
    fs::set_permissions(layer.join("busybox"), fs::Permissions::from_mode(0o755)).unwrap();
    let spec = ContainerSpec {
        env: vec![format!("PATH={}:/", search_path.join(":"))],
        cmd: ["busybox", "echo", "host"].map(str::to_owned).to_vec(),
        ..ContainerSpec::default()
    };
    let container = node.engine.create_with_rootfs(spec, rootfs).await.unwrap();
    node.engine.start(&container.id).await.unwrap();
    node.wait_for_exit(&container).await;
    assert_eq!(node.log_output(&container).await, "image\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn run_dir_bind_mount_excludes_proc() {
    let node = node().await;
    let mounts = vec![bind(&node.config.run_dir, "/host")];
    let spec = ContainerSpec { mounts, ..sh("grep -c ' /host' /proc/mounts") };
    assert_eq!(node.run_to_exit(spec).await.1, "1\n");
    node.remove_all_containers().await;
}

/// A shared tmpfs on the host, unmounted on drop.
struct SharedDirectory(PathBuf);

impl SharedDirectory {
    fn new(node: &TestNode) -> Self {
        let (path, none) = (node.dir().join("shared"), None::<&str>);
        fs::create_dir(&path).unwrap();
        mount(Some("tmpfs"), &path, Some("tmpfs"), MsFlags::empty(), none).unwrap();
        mount(none, &path, none, MsFlags::MS_SHARED, none).unwrap();
        Self(path)
    }
}

impl Drop for SharedDirectory {
    fn drop(&mut self) {
        while umount2(&self.0, MntFlags::MNT_DETACH).is_ok() {}
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_cannot_mount_on_host_through_shared_bind() {
    let node = node().await;
    let shared = SharedDirectory::new(&node);
    fs::create_dir(shared.0.join("etc")).unwrap();
    fs::write(shared.0.join("etc/file"), "host").unwrap();
    let (mut rootfs, layer) = node.rootfs_with_new_layer("hostile");
    fs::create_dir(layer.join("etc")).unwrap();
    symlink("/a/etc/file", layer.join("etc/hostname")).unwrap();
    symlink("/a/etc", layer.join("link")).unwrap();
    let (source, propagation) = (shared.0.clone(), Propagation::Rshared);
    let kind = MountKind::Bind { source, read_only: true, propagation, recursive: true };
    let spec = ContainerSpec { mounts: vec![Mount::new("/a", kind)], ..sh("true") };
    for (declared, is_allowed) in [("/a/etc", true), ("/link", false)] {
        rootfs.config.volumes = [(declared.to_owned(), Default::default())].into();
        let result = node.engine.create_with_rootfs(spec.clone(), rootfs.clone()).await;
        assert_eq!(fs::read_to_string(shared.0.join("etc/file")).unwrap(), "host");
        assert_eq!(result.is_ok(), is_allowed, "{result:?}");
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn volumes_are_nodev_by_default() {
    let node = node().await;
    let with_options = |name: &str, options: [&str; 3]| {
        let mut mount = volume(name, &format!("/{name}"));
        if let MountKind::Volume { options: map, .. } = &mut mount.kind {
            *map = ["type", "device", "o"]
                .map(str::to_owned)
                .into_iter()
                .zip(options.map(str::to_owned))
                .collect();
        }
        mount
    };
    let (host, cache) = (node.dir().join("host"), node.config.root.join("cache"));
    for directory in [&host, &cache] {
        fs::create_dir(directory).unwrap();
    }
    let host = host.to_str().unwrap();
    let mounts = vec![
        volume("named", "/named"),
        with_options("memory", ["tmpfs", "tmpfs", "size=1m"]),
        with_options("bound", ["none", host, "bind"]),
        with_options("devices", ["none", host, "bind,dev"]),
        bind(&cache, "/cache"),
    ];
    let mut rootfs = node.rootfs();
    rootfs.config.volumes.insert("/declared".to_owned(), Default::default());
    let script = "for v in named memory bound devices cache declared; do \
                mknod /$v/$v c 1 5 || echo failed; \
                head -c 1 /$v/$v > /dev/null 2>&1 && echo $v; done";
    let container = node
        .engine
        .create_with_rootfs(ContainerSpec { mounts, ..sh(script) }, rootfs)
        .await
        .unwrap();
    node.engine.start(&container.id).await.unwrap();
    node.wait_for_exit(&container).await;
    assert_eq!(node.log_output(&container).await, "devices\n");
    node.remove_all_containers().await;
}

/// Lists each system mount with its filesystem type and `ro` or `rw`, then checks the devices.
const INSPECT_SCRIPT: &str = "\
    while read source target type options rest; do case $target in \
    /proc|/dev|/dev/pts|/dev/mqueue|/dev/shm|/sys|/proc/sys|/sys/firmware) \
    echo $target $type ${options%%,*};; esac; done < /proc/mounts; \
    for d in null zero full random urandom tty ptmx; do [ -c /dev/$d ] || echo missing $d; done; \
    [ -e /dev/fd/1 ] || echo missing fd; \
    cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null; true";

fn expected_system_mounts(sysfs_access: &str) -> String {
    format!(
        "/proc proc rw\n/dev tmpfs rw\n/dev/pts devpts rw\n/dev/mqueue mqueue rw\n\
         /dev/shm tmpfs rw\n/sys sysfs {sysfs_access}\n"
    )
}

#[tokio::test]
#[ignore = "needs root"]
async fn system_mounts_are_restricted_unless_privileged() {
    let node = node().await;
    let network = UsernsNetwork::new();
    let restricted =
        expected_system_mounts("ro") + "/proc/sys proc ro\n/sys/firmware tmpfs ro\n4096\n";
    assert_eq!(node.run_to_exit(sh(INSPECT_SCRIPT)).await.1, restricted);
    assert_eq!(node.run_to_exit(network.with_userns(sh(INSPECT_SCRIPT))).await.1, restricted);
    assert_eq!(
        node.run_to_exit(ContainerSpec { read_only: true, ..sh(INSPECT_SCRIPT) }).await.1,
        restricted
    );
    let script = format!("{INSPECT_SCRIPT}; [ -c /dev/kmsg ] && echo kmsg");
    let privileged = ContainerSpec { privileged: true, ..sh(&script) };
    assert_eq!(node.run_to_exit(privileged).await.1, expected_system_mounts("rw") + "4096\nkmsg\n");
    let script =
        "for d in /sys/fs/cgroup /sys/fs/cgroup/pids; do mkdir $d/x 2>/dev/null && echo $d; done";
    assert_eq!(node.run_to_exit(sh(script)).await.1, "");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_namespaces_use_host_mounts() {
    let node = node().await;
    let kinds = ["pid", "ipc", "uts", "cgroup", "net"];
    let script = format!(
        "for n in {}; do readlink /proc/self/ns/$n; done; \
         [ -d /proc/{} ] && ls -d /sys/class/net/lo",
        kinds.join(" "),
        std::process::id()
    );
    let spec = ContainerSpec {
        pid: Sharing::Host,
        ipc: Sharing::Host,
        uts: Sharing::Host,
        cgroup: Sharing::Host,
        network: NetworkMode::Host,
        ..sh(&script)
    };
    let host_ns =
        |kind| format!("{}\n", fs::read_link(format!("/proc/self/ns/{kind}")).unwrap().display());
    assert_eq!(node.run_to_exit(spec).await.1, kinds.map(host_ns).concat() + "/sys/class/net/lo\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn sets_up_devices_console_and_sysctls() {
    let node = node().await;
    let network = UsernsNetwork::new();
    let device = |target: &str| Device {
        source: "/dev/zero".into(),
        target: target.into(),
        access: "r".to_owned(),
        file: DeviceFile::default(),
    };
    let script = "head -c 3 /dev/sub/zero | wc -c; [ /dev/console -ef $(tty) ] && echo console; \
                cat /proc/sys/kernel/msgmax";
    let sysctls = [("kernel.msgmax".to_owned(), "4321".to_owned())].into();
    let spec =
        ContainerSpec { devices: vec![device("/dev/sub/zero")], tty: true, sysctls, ..sh(script) };
    for spec in [spec.clone(), network.with_userns(spec)] {
        assert_eq!(node.run_to_exit(spec).await.1.replace('\r', ""), "3\nconsole\n4321\n");
    }
    let outside = ContainerSpec { devices: vec![device("/dev/../etc/zero")], ..sh("true") };
    let error =
        node.engine.create_with_rootfs(outside, node.rootfs()).await.unwrap_err().to_string();
    assert!(error.ends_with("path must be under /dev"), "{error}");
    let sysctls = [("kernel.panic".to_owned(), "invalid".to_owned())].into();
    let global = ContainerSpec { sysctls, ..sh("true") };
    let error =
        node.engine.create_with_rootfs(global, node.rootfs()).await.unwrap_err().to_string();
    assert!(error.contains("kernel.panic") && error.contains("namespace"), "{error}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn image_cannot_displace_masks_or_read_only_mounts() {
    let node = node().await;
    let host = node.dir().join("host");
    for name in ["hidden", "config"] {
        fs::create_dir_all(host.join(name)).unwrap();
        fs::write(host.join(name).join("file"), "").unwrap();
    }
    // The bind mount on /x is created on /real, where it hides the second symlink.
    let (rootfs, layer) = node.rootfs_with_new_layer("hostile");
    fs::create_dir(layer.join("real")).unwrap();
    symlink("/real/link", layer.join("x")).unwrap();
    symlink("/real", layer.join("real/link")).unwrap();
    let (source, propagation) = (host.join("config"), Propagation::Rprivate);
    let kind = MountKind::Bind { source, read_only: true, propagation, recursive: true };
    let spec = ContainerSpec {
        mounts: vec![bind(&host, "/x"), Mount::new("/x/config", kind)],
        hidden: vec![host.join("hidden")],
        ..sh("touch /real/config/new 2>/dev/null; find /real -type f")
    };
    let container = node.engine.create_with_rootfs(spec, rootfs).await.unwrap();
    node.engine.start(&container.id).await.unwrap();
    node.wait_for_exit(&container).await;
    assert_eq!(node.log_output(&container).await, "/real/config/file\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn host_devices_can_replace_default_devices() {
    let node = node().await;
    let mounts = vec![bind(Path::new("/dev/urandom"), "/dev/random")];
    let spec = ContainerSpec { mounts, ..sh("stat -c %t:%T /dev/random") };
    assert_eq!(node.run_to_exit(spec).await.1, "1:9\n");
    // The device rules still apply.
    let script = "[ -c /dev/kmsg ] && echo listed; (true < /dev/kmsg) 2>/dev/null || echo denied";
    for tty in [false, true] {
        let spec =
            ContainerSpec { mounts: vec![bind(Path::new("/dev"), "/dev")], tty, ..sh(script) };
        assert_eq!(node.run_to_exit(spec).await.1.replace('\r', ""), "listed\ndenied\n");
    }
    node.remove_all_containers().await;
}
