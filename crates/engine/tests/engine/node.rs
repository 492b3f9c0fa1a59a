//! Test fixture: an engine with its own directories and cgroups, which are removed on drop.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::StreamExt;
use swarm_engine::{
    Container, ContainerSpec, Engine, EngineConfig, ExitStatus, LogOptions, Phase, RemoveVolumes,
    Rootfs,
};
use swarm_image::RegistryAccess;

/// Ends a step that hangs. In an emulated machine, `seq 1000000` alone takes 15 seconds.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// BusyBox commands that are linked into the test image.
const APPLETS: &[&str] = &[
    "cat", "chmod", "dd", "echo", "env", "false", "grep", "head", "hostname", "id", "kill", "ln",
    "ls", "mknod", "readlink", "mkdir", "mount", "ps", "seq", "sh", "sleep", "stat", "stty",
    "tail", "touch", "true", "tty", "umount", "unshare", "wc", "yes",
];

pub struct TestNode {
    pub engine: Engine,
    pub config: EngineConfig,
    layer: PathBuf,
    // Dropped last.
    dir: tempfile::TempDir,
}

/// Creates a test node.
pub async fn node() -> TestNode {
    let busybox = Path::new("/bin/busybox");
    assert!(nix::unistd::geteuid().is_root(), "this test requires root");
    assert!(busybox.exists(), "busybox-static is not installed: run cargo xtask setup");
    static NEXT_ID: AtomicU32 = AtomicU32::new(0);
    let number = NEXT_ID.fetch_add(1, Ordering::Relaxed);
    let dir = tempfile::tempdir().unwrap();
    let layer = dir.path().join("layer");
    std::fs::create_dir_all(layer.join("bin")).unwrap();
    std::fs::copy(busybox, layer.join("bin/busybox")).unwrap();
    for applet in APPLETS {
        std::os::unix::fs::symlink("busybox", layer.join("bin").join(applet)).unwrap();
    }
    std::fs::create_dir(layer.join("etc")).unwrap();
    let passwd = "root:x:0:0::/root:/bin/sh\nweb:x:33:34::/srv:/bin/sh\n";
    std::fs::write(layer.join("etc/passwd"), passwd).unwrap();
    std::fs::write(layer.join("etc/group"), "root:x:0:\nwww:x:34:\nssl:x:110:web\n").unwrap();
    std::fs::create_dir_all(layer.join("data/sub")).unwrap();
    std::fs::write(layer.join("data/sub/file"), "from the image\n").unwrap();
    std::os::unix::fs::chown(layer.join("data"), Some(33), Some(34)).unwrap();
    let config = EngineConfig {
        root: dir.path().join("root"),
        run_dir: dir.path().join("run"),
        shim_path: shim_path(),
        runtime: crate::runtimes::runtime_config(),
        cgroup_parent: format!("swarm-engine-test-{}-{number}", std::process::id()),
        registries: RegistryAccess::default(),
        plugin_dirs: vec![dir.path().join("plugins")],
    };
    let engine = Engine::open(config.clone()).await.unwrap();
    TestNode { engine, config, layer, dir }
}

impl TestNode {
    /// Returns the test's temporary directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn rootfs(&self) -> Rootfs {
        Rootfs { id: "busybox".to_owned(), layers: vec![self.layer.clone()], ..Rootfs::default() }
    }

    pub async fn create(&self, spec: ContainerSpec) -> Container {
        self.engine.create_with_rootfs(spec, self.rootfs()).await.unwrap()
    }

    /// Creates and starts a container.
    pub async fn run(&self, spec: ContainerSpec) -> Container {
        let container = self.create(spec).await;
        self.engine.start(&container.id).await.unwrap();
        container
    }

    /// Returns the PID of the container's shim.
    pub fn shim_pid(&self, container: &Container) -> i32 {
        let pid = self.engine.inspect(&container.id).unwrap().pid.unwrap();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
        parent.unwrap().trim().parse().unwrap()
    }

    /// Runs a container to completion and returns its exit status and output.
    pub async fn run_to_exit(&self, spec: ContainerSpec) -> (ExitStatus, String) {
        let container = self.run(spec).await;
        let status = self.wait_for_exit(&container).await;
        (status, self.log_output(&container).await)
    }

    pub async fn wait_for_exit(&self, container: &Container) -> ExitStatus {
        let wait = self.engine.wait(&container.id);
        tokio::time::timeout(STEP_TIMEOUT, wait)
            .await
            .expect("timed out waiting for container to exit")
            .unwrap()
    }

    pub async fn log_output(&self, container: &Container) -> String {
        let lines = self.engine.logs(&container.id, LogOptions::default()).unwrap();
        let lines: Vec<_> = lines.collect().await;
        let text = |line: std::io::Result<swarm_engine::LogLine>| {
            String::from_utf8_lossy(&line.unwrap().data).into_owned() + "\n"
        };
        lines.into_iter().map(text).collect()
    }

    /// Waits until the container has written `text`.
    pub async fn wait_for_output(&self, container: &Container, text: &str) {
        let options = LogOptions { follow: true, ..LogOptions::default() };
        let mut lines = self.engine.logs(&container.id, options).unwrap();
        let search = async {
            while let Some(line) = lines.next().await {
                if String::from_utf8_lossy(&line.unwrap().data).contains(text) {
                    return;
                }
            }
            panic!("log closed before {text:?} appeared");
        };
        tokio::time::timeout(STEP_TIMEOUT, search).await.expect("timed out waiting for output");
    }

    /// Opens a new engine on the same directories, simulating a daemon restart.
    pub async fn reopen(&mut self) {
        self.engine = Engine::open(self.config.clone()).await.unwrap();
    }

    /// Stops and removes all containers.
    pub async fn remove_all_containers(&self) {
        for state in self.engine.list() {
            if state.phase == Phase::Running {
                self.engine.stop(&state.id, None, Some(Duration::ZERO)).await.unwrap();
            }
            self.engine.remove(&state.id, RemoveVolumes::Anonymous).await.unwrap();
        }
    }

    /// Returns the cgroups of this node's containers.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        let parents =
            swarm_engine::cgroup::directories(&format!("{}/docker", self.config.cgroup_parent));
        let children = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
        parents
            .into_iter()
            .flat_map(children)
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
            .map(|entry| entry.path())
            .collect()
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        // Kill the containers and remove their cgroups, even if the test failed.
        swarm_engine::cgroup::kill(&self.config.cgroup_parent);
        let _ = swarm_engine::cgroup::remove(&self.config.cgroup_parent);
    }
}

/// Returns a spec that runs a shell script.
pub fn sh(script: &str) -> ContainerSpec {
    let cmd = ["sh", "-c", script].map(str::to_owned).to_vec();
    ContainerSpec { cmd, runtime: crate::runtimes::selected(), ..ContainerSpec::default() }
}

/// Returns the shim in `$SWARM_BIN_DIR`, or in the target directory of this test.
pub fn shim_path() -> PathBuf {
    let dir = match std::env::var_os("SWARM_BIN_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => {
            // Cargo keeps the test somewhere below the directory of the programs.
            let test = std::env::current_exe().unwrap();
            let dir = test.ancestors().find(|dir| dir.join("swarmd-shim").is_file());
            dir.expect("swarmd-shim is missing: run cargo xtask test").to_owned()
        }
    };

    let path = dir.join("swarmd-shim");
    assert!(path.exists(), "{} is missing: run cargo xtask test", path.display());
    path
}
