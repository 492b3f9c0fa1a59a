//! Managed volume plugins, with rclone's `serve docker` as the plugin.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use support::docker::{Docker, DockerCli};
use support::{Cluster, Outcome, Registry, eventually, find_on_path, find_tool};
use tempfile::TempDir;

/// A plugin directory, and the host directory in which the plugin stores its volumes.
pub struct Rclone(TempDir);

impl Rclone {
    pub fn build() -> Self {
        let plugin = Self(tempfile::tempdir().unwrap());
        let rootfs = plugin.dir().join("rootfs");
        for dir in [rootfs.join("bin"), rootfs.join("cache"), plugin.data()] {
            fs::create_dir_all(dir).unwrap();
        }
        copy_executable(&find_tool("rclone"), &rootfs, "rclone");
        copy_executable(&find_on_path("fusermount3"), &rootfs, "fusermount3");
        let config = json!({
            "description": "rclone",
            "interface": {"types": ["docker.volumedriver/1.0"], "socket": "rclone.sock"},
            "entrypoint": ["/bin/rclone", "serve", "docker", "--base-dir", "/mnt"],
            "args": {"name": "args", "settable": ["value"], "value": []},
            "env": [
                {"name": "RCLONE_CACHE_DIR", "value": "/cache"},
                {"name": "RCLONE_CONFIG", "value": "/cache/rclone.conf"},
                {"name": "TOKEN", "settable": ["value"], "value": ""},
            ],
            "mounts": [{"source": plugin.data(), "destination": "/data", "type": "bind"}],
            "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
            "propagatedMount": "/mnt",
        });
        fs::write(plugin.dir().join("config.json"), config.to_string()).unwrap();
        plugin
    }

    pub fn dir(&self) -> PathBuf {
        self.0.path().join("plugin")
    }

    fn data(&self) -> PathBuf {
        self.0.path().join("data")
    }

    fn wait_for_file(&self, name: &str, expected: &str) {
        eventually(&format!("the plugin has stored {name}"), || {
            match fs::read_to_string(self.data().join(name)) {
                Ok(text) if text.trim() == expected => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
}

/// Copies an executable to `bin/NAME` in `rootfs`, together with its shared libraries.
fn copy_executable(source: &Path, rootfs: &Path, name: &str) {
    fs::copy(source, rootfs.join("bin").join(name)).unwrap();
    let libraries = Outcome::run(Command::new("ldd").arg(source)).stdout;
    for library in libraries.split_whitespace().filter_map(|word| word.strip_prefix('/')) {
        let target = rootfs.join(library);
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(Path::new("/").join(library), target).unwrap();
    }
}

/// Returns the PID of the plugin's process, identified by the mount of its data directory.
fn plugin_pid(plugin: &Rclone) -> Result<String, String> {
    let marker = plugin.0.path().file_name().unwrap().to_str().unwrap();
    let is_plugin = |dir: &PathBuf| {
        let read = |name| fs::read_to_string(dir.join(name)).unwrap_or_default();
        read("cmdline").starts_with("/bin/rclone\0serve") && read("mountinfo").contains(marker)
    };
    let dir = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path()).find(is_plugin);
    let dir = dir.ok_or("the plugin is not running")?;
    Ok(dir.file_name().unwrap().to_str().unwrap().to_owned())
}

/// Clears the mounts in rclone's state file. rclone 1.73 deadlocks at startup if it has to restore
/// one.
fn forget_active_mounts(pid: &str) {
    let path = format!("/proc/{pid}/root/cache/docker-plugin.state");
    let mut state: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    state[0]["mounts"] = json!([]);
    fs::write(path, state.to_string()).unwrap();
}

/// Waits until the managers know that a node has a plugin, or that it no longer has it.
pub fn wait_until_advertised(cluster: &Cluster, node: &str, plugin: &str, is_expected: bool) {
    let format = "{{range .Description.Engine.Plugins}}{{.Name}} {{end}}";
    eventually(&format!("the managers have the current plugins of {node}"), || {
        let names = cluster.ctl("m1", &["node", "inspect", "--format", format, node]).ok();
        let is_listed = names.split_whitespace().any(|name| name == plugin);
        if is_listed == is_expected { Ok(()) } else { Err(names) }
    });
}

/// Returns the stderr of a command that must have failed.
fn multiline_error(outcome: Outcome) -> String {
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    outcome.stderr
}

#[test]
#[ignore = "needs root, docker, fusermount3, rclone"]
fn created_plugin_serves_volumes_across_restarts() {
    let (cluster, plugin) = (Cluster::with_busybox(1, 0), Rclone::build());
    let docker = DockerCli::for_node(&cluster, "m1");
    docker.shell(&format!("docker plugin create team/rclone {}", plugin.dir().display())).ok();

    docker.shell("docker plugin set team/rclone args=--no-such-flag").ok();
    let error = multiline_error(docker.shell("docker plugin enable team/rclone"));
    assert!(error.contains("exited with code") && error.contains("--no-such-flag"), "{error}");
    docker.shell("docker plugin set team/rclone args= && docker plugin enable team/rclone").ok();
    let listed = docker.shell("docker plugin ls --format '{{.Name}} {{.Enabled}}'").ok();
    assert_eq!(listed.trim(), "team/rclone:latest true");
    assert_eq!(docker.shell("docker ps -aq").ok().trim(), "");

    docker.shell("docker volume create -d team/rclone -o remote=/data files").ok();
    docker.shell("docker run --rm -v files:/v busybox sh -c 'echo 1 > /v/container'").ok();
    plugin.wait_for_file("container", "1");
    docker
        .shell(
            "docker service create -d --name writer --stop-grace-period 0s \
             --mount src=files,dst=/v,volume-driver=team/rclone \
             busybox sh -c 'echo 2 > /v/service; sleep 1000'",
        )
        .ok();
    plugin.wait_for_file("service", "2");

    // The plugin and its mounts outlive the daemon.
    let pid = plugin_pid(&plugin).unwrap();
    cluster.lab().kill("m1").unwrap();
    cluster.lab().start("m1").unwrap();
    cluster.lab().wait_ready("m1", Duration::from_secs(60)).unwrap();
    assert_eq!(docker.shell("docker exec $(docker ps -q) cat /v/container").ok().trim(), "1");
    assert_eq!(plugin_pid(&plugin).unwrap(), pid);

    // A plugin that crashed is restarted, and can mount its volumes again.
    forget_active_mounts(&pid);
    Outcome::run(Command::new("sh").args(["-c", &format!("kill -9 {pid}")])).ok();
    eventually("the restarted plugin serves the volume", || {
        let read = docker.shell("docker run --rm -v files:/v busybox cat /v/service");
        if read.stdout.trim() == "2" { Ok(()) } else { Err(read.stderr) }
    });

    for command in ["disable", "rm"] {
        let error = docker.shell(&format!("docker plugin {command} team/rclone")).failure();
        assert!(error.contains("is in use by volumes files"), "{error}");
    }
    docker.shell("docker plugin rm -f team/rclone").ok();
    assert!(plugin_pid(&plugin).is_err());
    assert_eq!(fs::read_to_string(plugin.data().join("container")).unwrap(), "1\n");
    let content = cluster.state_dir("m1").join("plugins/content");
    assert_eq!(fs::read_dir(content).unwrap().count(), 0);
    let events = "docker events --since 1 --until $(($(date +%s) + 1)) -f type=plugin";
    assert!(docker.shell(events).ok().contains("plugin remove"));
}

#[test]
#[ignore = "needs root, docker, docker-registry, fusermount3, rclone"]
fn installs_plugin_on_all_nodes() {
    let (cluster, plugin) = (Cluster::new(1, 1), Rclone::build());
    // Each node pulls from a registry on its own loopback interface.
    let registries = ["m1", "w1"].map(|node| Registry::start(&cluster, node));
    let [remote, _] = registries.each_ref().map(|r| r.push_plugin(&plugin.dir(), "team/rclone"));
    let ctl = |line: &str| cluster.ctl("m1", &line.split(' ').collect::<Vec<_>>());

    // Changes of the plugins must not wait for the next periodic heartbeat.
    ctl("cluster update --dispatcher-heartbeat 10m").ok();

    let error = multiline_error(ctl(&format!("plugin install --all-nodes {remote}")));
    assert!(error.contains("capabilities: [CAP_SYS_ADMIN]"), "{error}");
    let api = Docker::new(&cluster.docker_socket("m1"));
    let response = api.post(&format!("/plugins/pull?remote={remote}"), &json!([])).unwrap();
    assert_eq!(response.status, 400, "{}", response.body);
    assert_eq!(api.get("/plugins").unwrap().body, Value::Array(Vec::new()));

    let install =
        format!("plugin install --all-nodes --grant-all-permissions --alias rc {remote} TOKEN=t");
    for outcome in ["installed rc", "rc is already installed"] {
        let output = ctl(&install).ok();
        let has_line = |node| output.contains(&format!("{node}: {outcome}"));
        assert!(has_line("m1") && has_line("w1"), "{output}");
    }
    let listed = ctl("plugin ls --all-nodes --format {{.Node}}/{{.Name}}/{{.Enabled}}").ok();
    assert_eq!(listed.trim(), "m1/rc:latest/true\nw1/rc:latest/true");
    wait_until_advertised(&cluster, "w1", "rc:latest", true);

    let docker = DockerCli::for_node(&cluster, "w1");
    docker
        .shell("docker plugin disable rc && docker plugin upgrade --grant-all-permissions rc")
        .ok();
    wait_until_advertised(&cluster, "w1", "rc:latest", false);
    assert!(ctl("plugin inspect --node w1 rc").ok().contains("TOKEN=t"));
    docker.shell(&format!("docker plugin install --grant-all-permissions {remote}")).ok();
    ctl("plugin enable --all-nodes rc").ok();
    ctl(&format!("plugin create --all-nodes copy {}", plugin.dir().display())).ok();

    cluster.lab().kill("w1").unwrap();
    let removal = ctl("plugin rm --all-nodes --force rc");
    assert!(removal.stdout.contains("m1: removed rc"), "{}", removal.stdout);
    assert!(multiline_error(removal).contains("failed on 1 of 2 nodes: w1"));
}
