//! A machine with a real Docker Engine, and a user who is in its `docker` group but is not root.
//!
//! The engine runs in private network, mount and PID namespaces, and its containers in a private
//! cgroup. Unlike `ReferenceEngine`, it can run containers and publish their ports.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use support::{
    BackgroundProcess, Outcome, binary, busybox, eventually, find_tool, isolate_network, workspace,
};
use tempfile::TempDir;

const USER_ID: u32 = 64_999;
const DOCKER_GROUP_ID: u32 = 64_998;
const CGROUP_REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes a directory, a cgroup, the group and the user. As with Docker Desktop, the user has no
/// route to the containers.
const START_SCRIPT: &str = r#"
exec 2> "$1/dockerd.log"
mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /opt &&
ip rule add to 198.18.0.0/15 uidrange "$4-$4" prohibit &&
exec dockerd --config-file /dev/null --data-root "$1/data" --host "unix://$1/docker.sock" \
    --cgroup-parent "/$2" --exec-opt native.cgroupdriver=cgroupfs --group "$3" --ip6tables=false"#;

/// The user's home directory has `busybox.tar`, and the daemon's image in `release`.
pub struct Machine {
    // Fields are dropped in order, and each of these is in use until the previous one is gone.
    _dockerd: BackgroundProcess,
    cgroup: Cgroup,
    dir: TempDir,
}

impl Machine {
    /// Builds the image, moves the calling thread to the machine's network, and starts the engine.
    pub fn start() -> Self {
        let dir = TempDir::with_prefix_in("swarm-docker-", "/var/tmp").expect("no directory");
        create_user_files(dir.path());
        isolate_network();

        let cgroup = Cgroup(format!("swarm-docker-test-{}", std::process::id()));
        let dockerd = find_tool("docker-engine/usr/sbin/dockerd");
        let sbin = dockerd.parent().expect("binary path should have a parent").display();
        let path = std::env::var("PATH").unwrap_or_default();

        let mut command = Command::new("unshare");
        command.args(["--mount", "--pid", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-c", START_SCRIPT, "sh"]).arg(dir.path()).arg(&cgroup.0);
        command.args([DOCKER_GROUP_ID, USER_ID].map(|id| id.to_string()));
        command.env("PATH", format!("{sbin}:{sbin}/../bin:{path}"));
        // This variable stops dockerd from loading its AppArmor profile into the host's kernel.
        command.env("container", "test");

        let machine = Self { _dockerd: BackgroundProcess::start(&mut command), cgroup, dir };
        eventually("dockerd serves requests", || match machine.run("docker version").code {
            Some(0) => Ok(()),
            _ => {
                Err(fs::read_to_string(machine.dir.path().join("dockerd.log")).unwrap_or_default())
            }
        });
        machine
    }

    /// Runs a shell script as the user.
    pub fn run(&self, script: &str) -> Outcome {
        self.run_with_groups(&format!("--groups={DOCKER_GROUP_ID}"), script)
    }

    /// Runs a shell script as the user, but outside the `docker` group.
    pub fn run_without_group(&self, script: &str) -> Outcome {
        self.run_with_groups("--clear-groups", script)
    }

    fn run_with_groups(&self, groups: &str, script: &str) -> Outcome {
        let dir = self.dir.path();
        let mut command = Command::new("setpriv");
        command.args([&format!("--reuid={USER_ID}"), &format!("--regid={USER_ID}"), groups]);
        command.args(["sh", "-ec", script]).current_dir(dir.join("home")).env_clear();

        command.env("HOME", dir.join("home"));
        command.env("PATH", format!("{}/bin:/usr/bin:/bin", dir.display()));
        command.env("DOCKER_HOST", format!("unix://{}/docker.sock", dir.display()));
        command.env("SWARM_LAB_ROOT", dir.join("namespace-labs"));
        Outcome::run(&mut command)
    }

    /// Lists the objects of the engine, the cgroups of its containers, and the files of labs.
    pub fn inventory(&self) -> String {
        let script = "docker ps --all --format '{{.Names}}'
            docker volume ls --quiet
            docker network ls --format '{{.Name}}'
            find . -path '*/swarm-lab*'";
        let mut lines = vec![self.run(script).ok()];

        for hierarchy in self.cgroup.directories() {
            lines.extend(subdirectories(&hierarchy).iter().map(|dir| dir.display().to_string()));
        }
        lines.join("\n")
    }
}

/// Copies what the user needs into `dir`, because the repository may be readable only by root.
fn create_user_files(dir: &Path) {
    let bin = dir.join("bin");
    let home = dir.join("home");
    for dir in [dir, &bin, &home] {
        fs::create_dir_all(dir).expect("failed to create a directory");
        fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).expect("failed to set a mode");
    }
    chown(&home, Some(USER_ID), Some(USER_ID)).expect("failed to change the owner; run as root");

    fs::copy(binary("swarmctl"), bin.join("swarmctl")).expect("failed to copy swarmctl");
    fs::copy(find_tool("docker"), bin.join("docker")).expect("failed to copy docker");
    fs::copy(busybox(), home.join("busybox.tar")).expect("failed to copy an image");

    let xtask = std::env::var_os("SWARM_XTASK").map_or_else(|| binary("xtask"), PathBuf::from);
    let mut package = Command::new(xtask);
    package.args(["package", "--format", "image", "--compression", "1", "--bin-dir"]);
    package.arg(binary("swarmd").with_file_name("")).arg("--output").arg(home.join("release"));
    Outcome::run(package.env("CARGO_MANIFEST_DIR", workspace().join("xtask"))).ok();
}

/// The name of a top-level cgroup. It is removed on drop, once its processes have exited.
struct Cgroup(String);

impl Cgroup {
    /// Returns the cgroup's directory in each hierarchy.
    fn directories(&self) -> Vec<PathBuf> {
        let root = Path::new("/sys/fs/cgroup");
        let mut hierarchies = subdirectories(root);
        hierarchies.push(root.to_owned());
        hierarchies.iter().map(|dir| dir.join(&self.0)).filter(|dir| dir.exists()).collect()
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let deadline = Instant::now() + CGROUP_REMOVAL_TIMEOUT;
        while !self.directories().is_empty() && Instant::now() < deadline {
            self.directories().iter().for_each(|dir| remove_cgroup(dir));
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Removes those cgroups of a tree that have no processes.
fn remove_cgroup(dir: &Path) {
    subdirectories(dir).iter().for_each(|child| remove_cgroup(child));
    let _ = fs::remove_dir(dir);
}

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}
