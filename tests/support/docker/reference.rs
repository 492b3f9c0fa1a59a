//! A real Docker Engine, the reference for differential tests.
//!
//! The engine runs in private network, mount and PID namespaces, so it cannot reach other hosts and
//! everything that it starts exits with it. It has no firewall rules and no private cgroup: tests
//! create objects but do not start containers.

use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::Docker;
use crate::command::Outcome;
use crate::external::{BackgroundProcess, find_tool};
use crate::wait::eventually;

/// Hides the directories in which dockerd and containerd create files regardless of their flags.
const START_SCRIPT: &str = r#"
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /opt && ip link set lo up &&
exec dockerd --config-file /dev/null --data-root "$1/data" --host "unix://$1/docker.sock" \
    --iptables=false --ip6tables=false --userland-proxy=false 2> "$1/log""#;

/// A running `dockerd`. It is killed on drop.
#[derive(Debug)]
pub struct ReferenceEngine {
    // Fields are dropped in order, and the process must exit before its directory is removed.
    _process: BackgroundProcess,
    dir: TempDir,
}

impl ReferenceEngine {
    /// Starts the engine and waits until it serves requests.
    pub fn start() -> Self {
        let dockerd = find_tool("docker-engine/usr/sbin/dockerd");
        let sbin = dockerd.parent().expect("binary path should have a parent").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let dir = TempDir::new().expect("failed to create a temporary directory");

        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-c", START_SCRIPT, "sh"]).arg(dir.path());
        command.env("PATH", format!("{sbin}:{sbin}/../bin:{path}"));
        // This variable stops dockerd from loading its AppArmor profile into the host's kernel.
        command.env("container", "test");

        let engine = Self { _process: BackgroundProcess::start(&mut command), dir };
        eventually("dockerd serves requests", || {
            let log = std::fs::read_to_string(engine.dir.path().join("log")).unwrap_or_default();
            engine.client().get("/version").map_err(|error| format!("{error}\n{log}"))
        });
        engine
    }

    /// Returns the path of the API socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("docker.sock")
    }

    /// Returns an API client.
    pub fn client(&self) -> Docker {
        Docker::new(&self.socket())
    }

    /// Runs `docker ARGS` against the engine.
    pub fn cli(&self, args: &[&str]) -> Outcome {
        let host = format!("unix://{}/docker.sock", self.dir.path().display());
        Outcome::run(Command::new(find_tool("docker")).args(args).env("DOCKER_HOST", host))
    }
}
