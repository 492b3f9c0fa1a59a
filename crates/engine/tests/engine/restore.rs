//! Live restore: containers outlive the engine, and a new engine restores their state.

use std::process::Command;
use std::time::Duration;

use swarm_engine::{Engine, EngineConfig, ExecSpec, Phase};
use swarm_image::RegistryAccess;

use crate::node::{STEP_TIMEOUT, node, sh, shim_path};

#[tokio::test]
#[ignore = "needs root"]
async fn restores_running_container_and_continues_log() {
    let mut node = node().await;
    let script = "echo before; while [ ! -e /go ]; do sleep 0.05; done; echo after; exit 6";
    let container = node.run(sh(script)).await;
    node.wait_for_output(&container, "before").await;
    let before = node.engine.inspect(&container.id).unwrap();
    node.reopen().await;
    let after = node.engine.inspect(&container.name).unwrap();
    assert_eq!(after.phase, Phase::Running);
    assert_eq!(after.pid, before.pid);
    assert!(after.started_at.is_some());
    let cmd = ["touch", "/go"].map(str::to_owned).to_vec();
    let exec = swarm_engine::ExecSpec { cmd, ..Default::default() };
    node.engine.exec(&container.id, exec).await.unwrap();
    assert_eq!(node.wait_for_exit(&container).await.code, 6);
    assert_eq!(node.log_output(&container).await, "before\nafter\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_exit_that_occurred_before_restore() {
    let mut node = node().await;
    let container = node.run(sh("read x < /fifo; exit 11")).await;
    let unstarted = node.create(sh("exit 12")).await;
    let state = node.engine.inspect(&container.id).unwrap();
    // The old engine's tasks are dropped with it, so the container's exit is not observed.
    let config = node.config.clone();
    let exit = config.root.join("containers").join(&state.id).join("exit.json");
    tokio::time::timeout(STEP_TIMEOUT, async {
        let mut tick = tokio::time::interval(Duration::from_millis(5));
        while !exit.exists() {
            tick.tick().await;
        }
    })
    .await
    .expect("exit status should be written");
    node.reopen().await;
    let phase = node.engine.inspect(&container.id).unwrap().phase;
    let Phase::Exited(status) = phase else { panic!("{phase:?}") };
    assert!(status.code != 0 && !status.node_restarted, "{status:?}");
    assert_eq!(node.engine.inspect(&unstarted.id).unwrap().phase, Phase::Created);
    node.engine.start(&unstarted.id).await.unwrap();
    assert_eq!(node.wait_for_exit(&unstarted).await.code, 12);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn killed_shim_terminates_container_with_error() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    // SAFETY: all arguments are integers, and the process is this test's shim.
    unsafe { libc::kill(node.shim_pid(&container), libc::SIGKILL) };
    let status = node.wait_for_exit(&container).await;
    assert_eq!(status.error.as_deref(), Some("its shim was killed"));
    assert!(node.cgroups().is_empty());
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn recreates_container_that_was_never_set_up() {
    let mut node = node().await;
    let spec = || swarm_engine::ContainerSpec { name: "web".into(), ..sh("exit 7") };
    let first = node.create(spec()).await;
    node.engine.stop(&first.id, None, None).await.unwrap();
    // Simulate a daemon that was killed before starting the shim.
    let dir = node.config.root.join("containers").join(&first.id);
    std::fs::remove_file(dir.join("exit.json")).unwrap();
    std::fs::remove_file(node.config.run_dir.join(&first.id[..16]).join("pid")).unwrap();
    node.reopen().await;
    assert!(!dir.exists());
    assert_eq!(node.run_to_exit(spec()).await.0.code, 7);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn removes_container_of_an_interrupted_self_test() {
    let mut node = node().await;
    let name = "swarmd:self-test".to_owned();
    node.create(swarm_engine::ContainerSpec { name, ..sh("true") }).await;

    node.reopen().await;

    assert!(node.engine.list().is_empty());
    assert!(node.cgroups().is_empty());
}

#[tokio::test]
#[ignore = "needs root"]
async fn stops_container_with_unresponsive_shim() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    // SAFETY: all arguments are integers, and the process is this test's shim.
    unsafe { libc::kill(node.shim_pid(&container), libc::SIGSTOP) };
    let stop = node.engine.stop(&container.id, None, Some(Duration::ZERO));
    let status = tokio::time::timeout(STEP_TIMEOUT, stop).await.expect("stop timed out").unwrap();
    assert_eq!(status.error.as_deref(), Some("its shim was killed"));
    assert!(node.cgroups().is_empty());
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_an_exit_that_a_hung_shim_has_missed() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let main_process = node.engine.inspect(&container.id).unwrap().pid.unwrap();

    // SAFETY: all arguments are integers, and the processes are this test's shim and container.
    unsafe {
        libc::kill(node.shim_pid(&container), libc::SIGSTOP);
        libc::kill(main_process, libc::SIGKILL);
    }

    let exit = node.engine.wait(&container.id);
    let status =
        tokio::time::timeout(STEP_TIMEOUT * 3, exit).await.expect("wait timed out").unwrap();
    assert_eq!(status.error.as_deref(), Some("its shim was killed"));
    node.remove_all_containers().await;
}

/// Environment variable that makes the test binary run as a daemon in the given directory.
const DAEMON_DIR_ENV: &str = "SWARM_ENGINE_TEST_DAEMON";

fn daemon_config(dir: &std::path::Path) -> EngineConfig {
    EngineConfig {
        root: dir.join("root"),
        run_dir: dir.join("run"),
        shim_path: shim_path(),
        runtime: crate::runtimes::runtime_config(),
        cgroup_parent: std::fs::read_to_string(dir.join("cgroup")).unwrap(),
        registries: RegistryAccess::default(),
        plugin_dirs: Vec::new(),
    }
}

/// Runs the daemon of the next test, which starts a container and waits to be killed.
async fn run_daemon(dir: &std::path::Path) {
    let node = node().await;
    let engine = Engine::open(daemon_config(dir)).await.unwrap();
    let script = "echo before; while [ ! -e /go ]; do sleep 0.05; done; echo after; exit 6";
    let layers = vec![dir.join("layer")];
    let rootfs = swarm_engine::Rootfs { layers, ..node.rootfs() };
    let container = engine.create_with_rootfs(sh(script), rootfs).await.unwrap();
    engine.start(&container.id).await.unwrap();
    std::fs::write(dir.join("partial"), &container.id).unwrap();
    std::fs::rename(dir.join("partial"), dir.join("ready")).unwrap();
    std::future::pending().await
}

#[tokio::test]
#[ignore = "needs root"]
async fn container_outlives_killed_daemon() {
    if let Some(dir) = std::env::var_os(DAEMON_DIR_ENV) {
        run_daemon(dir.as_ref()).await;
    }
    let mut node = node().await;
    let dir = node.dir().join("daemon");
    std::fs::create_dir(&dir).unwrap();
    std::fs::rename(node.dir().join("layer"), dir.join("layer")).unwrap();
    std::fs::write(dir.join("cgroup"), &node.config.cgroup_parent).unwrap();
    let mut daemon = Command::new(std::env::current_exe().unwrap())
        .args(["--include-ignored", "--exact", "restore::container_outlives_killed_daemon"])
        .env(DAEMON_DIR_ENV, &dir)
        // The killed helper cannot clean up its temporary files.
        .env("TMPDIR", &dir)
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let ready = tokio::time::timeout(STEP_TIMEOUT, async {
        let mut tick = tokio::time::interval(Duration::from_millis(5));
        while !dir.join("ready").exists() {
            tick.tick().await;
        }
    })
    .await;
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    ready.expect("daemon should start a container before the deadline");
    let id = std::fs::read_to_string(dir.join("ready")).unwrap();
    node.config = daemon_config(&dir);
    node.reopen().await;
    assert_eq!(node.engine.inspect(&id).unwrap().phase, Phase::Running);
    let cmd = ["touch", "/go"].map(str::to_owned).to_vec();
    node.engine.exec(&id, ExecSpec { cmd, ..ExecSpec::default() }).await.unwrap();
    let container = swarm_engine::Container { name: id[..12].to_owned(), id, warnings: Vec::new() };
    assert_eq!(node.wait_for_exit(&container).await.code, 6);
    assert_eq!(node.log_output(&container).await, "before\nafter\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn engine_opens_despite_invalid_container_dirs() {
    let mut node = node().await;
    let (intact, corrupt) = (node.run(sh("sleep 1000")).await, node.run(sh("sleep 1000")).await);
    let containers = node.config.root.join("containers");
    std::fs::write(containers.join("stdin"), "").unwrap();
    std::fs::create_dir(containers.join("lost+found")).unwrap();
    std::fs::write(containers.join(&corrupt.id).join("record.json"), "{").unwrap();
    node.reopen().await;
    let ids: Vec<String> = node.engine.list().into_iter().map(|state| state.id).collect();
    assert_eq!(ids, [intact.id]);
    assert_eq!(node.cgroups().iter().filter(|group| group.ends_with(&corrupt.id)).count(), 0);
    for name in ["stdin", "lost+found", &corrupt.id] {
        assert!(containers.join(name).exists(), "{name}");
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn unreadable_record_does_not_affect_container() {
    let mut node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let record = node.config.root.join("containers").join(&container.id).join("record.json");
    let backup = node.dir().join("backup");
    std::fs::rename(&record, &backup).unwrap();
    // Force a read error, as a failing disk would.
    std::fs::create_dir(&record).unwrap();
    let error = Engine::open(node.config.clone()).await.err().unwrap().to_string();
    assert!(error.starts_with(&format!("failed to read {}: ", record.display())), "{error}");
    std::fs::remove_dir(&record).unwrap();
    std::fs::rename(&backup, &record).unwrap();
    node.reopen().await;
    assert_eq!(node.engine.inspect(&container.id).unwrap().phase, Phase::Running);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn lost_record_affects_only_its_container() {
    let mut node = node().await;
    let containers = node.config.root.join("containers");
    let intact = node.run(sh("sleep 1000")).await;
    let (empty, missing) = (node.run(sh("sleep 1000")).await, node.run(sh("sleep 1000")).await);
    std::fs::write(containers.join(&empty.id).join("record.json"), "").unwrap();
    std::fs::remove_file(containers.join(&missing.id).join("record.json")).unwrap();
    node.reopen().await;
    let ids: Vec<String> = node.engine.list().into_iter().map(|state| state.id).collect();
    assert_eq!(ids, std::slice::from_ref(&intact.id));
    assert!(containers.join(&empty.id).exists());
    let groups = node.cgroups();
    assert!(groups.iter().all(|group| group.ends_with(&intact.id)), "{groups:?}");
    node.remove_all_containers().await;
}
