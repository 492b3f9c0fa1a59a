//! Lab hosts that run sshd and have no swarmd. Each has private copies of the system directories.
//!
//! The users are `root`, `trusted` (sudo without a password), `secured` (sudo with a password) and
//! `unprivileged`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::Cluster;
use crate::command::{Outcome, binary};
use crate::external::{find_on_path, find_tool};

const SETUP_SCRIPT: &str = include_str!("ssh_host.sh");

/// Hosts m1, m2, ..., and the configuration of a client machine that can log in to them by name.
pub struct SshHosts {
    cluster: Cluster,
}

impl SshHosts {
    /// Password of all users.
    pub const PASSWORD: &str = "correct horse";

    /// Creates `count` hosts.
    pub fn new(count: u8) -> Self {
        let hosts = Self { cluster: Cluster::unjoined(count) };
        fs::create_dir_all(hosts.path("bin")).expect("failed to create directory");
        for key in ["host", "user"] {
            let mut keygen = Command::new("ssh-keygen");
            keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(hosts.path(key));
            Outcome::run(&mut keygen).ok();
        }

        let mut config = String::new();
        for host in hosts.cluster.lab().hosts() {
            hosts.convert(&host.name);
            config += &format!("Host {0} {0}-*\nHostName {1}\n", host.name, host.address);
        }

        let dir = hosts.path("").display().to_string();
        config += &format!(
            "Host *\nIdentityFile {dir}user\nIdentitiesOnly yes\nLogLevel ERROR\n\
             StrictHostKeyChecking accept-new\nUserKnownHostsFile {dir}known_hosts\n"
        );
        fs::write(hosts.path("config"), config).expect("failed to write file");

        let ssh = format!("exec {} -F {dir}config \"$@\"", find_on_path("ssh").display());
        hosts.write_script("bin/ssh", &ssh);
        hosts
    }

    /// Replaces the lab's daemon on `host` with sshd.
    fn convert(&self, host: &str) {
        let pid = self.cluster.find_pid(host, "swarmd").expect("daemon should be running");
        let args = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("/proc");
        let cgroup = args.split('\0').skip_while(|arg| *arg != "--cgroup-parent").nth(1);

        let lab = self.cluster.lab();
        lab.stop(host).expect("failed to stop daemon");

        let sudo = find_tool("sudo/usr/bin/sudo");
        let mut setup = lab.command(host, "sh").expect("host should be running");
        setup.args(["-c", SETUP_SCRIPT, "setup"]).arg(self.path(host)).arg(self.path(""));
        setup.arg(sudo.ancestors().nth(3).expect("path should have three components"));
        Outcome::run(setup.arg(cgroup.expect("lab should set the parent cgroup"))).ok();
    }

    /// Returns the IP address of a host.
    pub fn address(&self, host: &str) -> String {
        self.cluster.address(host)
    }

    /// Returns a path in the directory of the client machine. Its SSH configuration is `config`.
    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.lab().dir().join("ssh").join(name)
    }

    /// Writes an executable shell script to [`Self::path`].
    pub fn write_script(&self, name: &str, body: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("path should have a parent"))
            .and_then(|()| fs::write(&path, format!("#!/bin/sh\n{body}\n")))
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o755)))
            .expect("failed to write script");
    }

    /// Runs `swarmctl` on the client machine. `args` is split at spaces.
    pub fn ctl(&self, args: &str) -> Outcome {
        self.run(&binary("swarmctl"), args)
    }

    /// Like [`Self::ctl`], with another binary.
    pub fn run(&self, program: &Path, args: &str) -> Outcome {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(program);
        command
            .args(args.split(' '))
            .current_dir(self.path(""))
            .env("PATH", format!("{}:{path}", self.path("bin").display()))
            .env("SWARM_CONFIG", self.path("contexts"))
            .env_remove("SWARM_HOST")
            .env_remove("SWARM_CONTEXT")
            .env_remove("DOCKER_HOST");
        Outcome::run(&mut command)
    }

    /// Runs a shell command as root on a host.
    pub fn run_on_host(&self, host: &str, line: &str) -> Outcome {
        self.cluster.run_on_host(host, line)
    }
}
