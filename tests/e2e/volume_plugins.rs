//! Volume plugins on a socket: rclone's `serve docker`, and a plugin that never responds.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::time::Duration;

use support::docker::Docker;
use support::{BackgroundProcess, Cluster, eventually, find_tool};

/// Creates the plugin directory of a node and returns its path on the test machine.
fn plugin_dir(cluster: &Cluster, node: &str) -> PathBuf {
    let dir = cluster.lab().socket_path(node).unwrap().with_file_name("plugins");
    fs::create_dir_all(&dir).unwrap();
    dir
}

/// Starts the plugin `rclone` on a node. It mounts its volumes below `/run/rclone`.
pub fn start_rclone(cluster: &Cluster, node: &str) -> BackgroundProcess {
    let socket = plugin_dir(cluster, node).join("rclone.sock");
    let mut rclone = cluster.lab().command(node, find_tool("rclone").to_str().unwrap()).unwrap();
    rclone.args(["serve", "docker", "--config=", "--no-spec", "--base-dir=/run/rclone/volumes"]);
    rclone.args(["--cache-dir=/run/rclone/cache", "--socket-addr=/run/swarmd/plugins/rclone.sock"]);
    let process = BackgroundProcess::start(&mut rclone);
    eventually("rclone is listening", || fs::metadata(&socket).map_err(|e| e.to_string()));
    process
}

fn wait_unmounted(cluster: &Cluster, node: &str) {
    eventually("the plugin has unmounted the volume", || {
        let mounts = cluster.run_on_host(node, "grep fuse.rclone /proc/self/mountinfo").stdout;
        if mounts.is_empty() { Ok(()) } else { Err(mounts) }
    });
}

fn restart_daemon(cluster: &Cluster, node: &str) {
    cluster.lab().start(node).unwrap();
    cluster.lab().wait_ready(node, Duration::from_secs(60)).unwrap();
}

#[test]
#[ignore = "needs root, fusermount3, rclone"]
fn service_uses_rclone_on_the_node_that_has_it() {
    let cluster = Cluster::with_busybox(1, 1);
    let remote = tempfile::tempdir().unwrap();
    let create = format!(
        "swarmctl service create -d --name app --stop-signal KILL --userns auto --mount \
         source=shared,target=/data,volume-driver=rclone:latest,volume-opt=remote={} \
         busybox sh -c 'echo hello > /data/file; exec sleep 1000'",
        remote.path().display()
    );
    cluster.shell("m1", &create).ok();
    cluster.wait_task_error("m1", "app", "missing plugin on 2 nodes");
    let _rclone = start_rclone(&cluster, "w1");
    let container = cluster.wait_container("app", "w1");
    let file = remote.path().join("file");
    eventually("the remote has the file", || match fs::read_to_string(&file) {
        Ok(text) if text == "hello\n" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    cluster.lab().kill("w1").unwrap();
    restart_daemon(&cluster, "w1");
    assert_eq!(
        fs::read_to_string(format!("/proc/{}/root/data/file", container.pid)).unwrap(),
        "hello\n"
    );
    cluster.shell("m1", "swarmctl service rm app").ok();
    wait_unmounted(&cluster, "w1");
    assert!(file.exists());
}

#[test]
#[ignore = "needs root, fusermount3, rclone"]
fn container_uses_rclone_across_a_daemon_crash() {
    let cluster = Cluster::with_busybox(1, 0);
    let _rclone = start_rclone(&cluster, "m1");
    let run = |line: &str| cluster.shell("m1", line).ok();
    let remote = tempfile::tempdir().unwrap();
    run(&format!("swarmctl volume create -d rclone -o remote={} files", remote.path().display()));
    let docker = Docker::new(&cluster.docker_socket("m1"));
    assert!(docker.get_raw("/info").unwrap().contains(r#""Volume":["local","rclone"]"#));
    assert_eq!(run("swarmctl volume inspect -f '{{.Driver}} {{.Scope}}' files"), "rclone local");
    let viewer = Docker::new(&cluster.read_only_socket("m1"));
    let redacted = viewer.get_raw("/volumes/files").unwrap();
    assert!(redacted.contains("redacted") && !redacted.contains(remote.path().to_str().unwrap()));
    run("swarmctl run --rm --volume-driver rclone -v files:/data busybox sh -c 'echo a > /data/a'");
    assert_eq!(fs::read_to_string(remote.path().join("a")).unwrap(), "a\n");
    wait_unmounted(&cluster, "m1");

    // The container exits while the daemon is down, so the next daemon must send `Unmount`.
    run("swarmctl run -d --name reader -v files:/data busybox sleep 1000");
    assert_eq!(run("swarmctl exec reader cat /data/a"), "a");
    let pid = run("swarmctl container inspect -f '{{.State.Pid}}' reader");
    cluster.lab().kill("m1").unwrap();
    run(&format!("kill -9 {pid}"));
    restart_daemon(&cluster, "m1");
    wait_unmounted(&cluster, "m1");
    assert!(run("swarmctl cp reader:/data/a - | tar -xO").contains('a'));
    wait_unmounted(&cluster, "m1");

    // A service without a container here can have one on another node.
    run("swarmctl container rm reader");
    let mount = "src=files,dst=/data,volume-driver=rclone";
    run(&format!("swarmctl service create -d --name app --replicas 0 --mount {mount} busybox"));
    let error = cluster.shell("m1", "swarmctl volume rm files").failure();
    assert!(error.contains("in use by a service"), "{error}");

    run("swarmctl service rm app && swarmctl volume prune -af && swarmctl volume rm files");
    assert!(!docker.get_raw("/volumes").unwrap().contains("files"));
    assert!(remote.path().join("a").exists());
}

#[test]
#[ignore = "needs root"]
fn hanging_plugin_blocks_only_its_own_tasks() {
    let cluster = Cluster::with_busybox(1, 0);
    // Connections succeed, but are never accepted.
    let _listener = UnixListener::bind(plugin_dir(&cluster, "m1").join("stuck.sock")).unwrap();
    cluster.lab().stop("m1").unwrap();
    restart_daemon(&cluster, "m1");
    cluster.create_idle("blocked", "--mount source=remote,target=/a,volume-driver=stuck");
    cluster.create_idle("other", "--mount source=disk,target=/b");
    cluster.wait_running("m1", "other", 1);
    cluster.shell("m1", "swarmctl run --rm -v scratch:/c busybox true").ok();
    let list = Docker::new(&cluster.docker_socket("m1")).get_raw("/volumes").unwrap();
    assert!(list.contains(r#""Warnings":["volume plugin stuck did not respond"#), "{list}");
    assert!(list.contains(r#""Name":"disk""#), "{list}");
    let reason = "volume plugin stuck did not respond to Plugin.Activate within 10s";
    cluster.wait_task_error("m1", "blocked", reason);
    let doctor = cluster.ctl("m1", &["doctor"]).stdout;
    assert!(doctor.contains("volume plugin stuck"), "{doctor}");
}
