//! A cluster of real daemons in a lab of its own, which tests use by the command line.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use swarm_lab::{Lab, Labs};
use tempfile::TempDir;

use crate::command::{Outcome, binary};
use crate::image::busybox;
use crate::wait::eventually;

static NEXT_LAB_ID: AtomicU32 = AtomicU32::new(1);

/// A cluster. It is removed when dropped.
pub struct Cluster {
    name: String,
    root: TempDir,
    lab: Lab,
}

/// How the hosts of a cluster are started.
#[derive(Default)]
struct Options<'a> {
    managers: u8,
    workers: u8,
    /// The hosts form no cluster.
    no_cluster: bool,
    log_level: Option<&'a str>,
    /// Additional flags of the daemons.
    flags: &'a str,
    /// A folder with other programs than those under test.
    bin_dir: Option<&'a Path>,
}

impl Cluster {
    /// Makes a cluster with the managers m1, m2, … and the workers w1, w2, ….
    pub fn new(managers: u8, workers: u8) -> Self {
        Self::start(&Options { managers, workers, ..Options::default() })
    }

    /// Like [`Self::with_busybox`], with additional flags for the daemons.
    pub fn with_flags(managers: u8, workers: u8, flags: &str) -> Self {
        let cluster = Self::start(&Options { managers, workers, flags, ..Options::default() });
        cluster.load_busybox("m1");
        cluster
    }

    /// Like [`Self::with_busybox`], with the programs in the folder `programs`.
    pub fn with_binaries(managers: u8, workers: u8, bin_dir: &Path) -> Self {
        let bin_dir = Some(bin_dir);
        let cluster = Self::start(&Options { managers, workers, bin_dir, ..Options::default() });
        cluster.load_busybox("m1");
        cluster
    }

    /// Makes hosts whose daemons are in no cluster.
    pub fn unjoined(hosts: u8) -> Self {
        Self::start(&Options { managers: hosts, no_cluster: true, ..Options::default() })
    }

    /// Like [`Self::new`], with daemons that have this log level.
    pub fn with_log_level(managers: u8, workers: u8, level: &str) -> Self {
        let log_level = Some(level);
        Self::start(&Options { managers, workers, log_level, ..Options::default() })
    }

    fn start(options: &Options<'_>) -> Self {
        // The folder must not be on a tmpfs, which overlayfs may not accept for its upper folders.
        let root = TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").expect("a folder for the lab");
        let name = format!("e2e{}", NEXT_LAB_ID.fetch_add(1, Ordering::Relaxed));
        let mut up = Command::new(binary("swarmctl"));
        up.args(["lab", "up", "--name", &name]).env("SWARM_LAB_ROOT", root.path());
        up.args(["--managers", &options.managers.to_string()]);
        up.args(["--workers", &options.workers.to_string()]);
        if options.no_cluster {
            up.arg("--no-cluster");
        }
        if !options.flags.is_empty() {
            up.arg("--swarmd").arg(write_wrapper(root.path(), options.flags));
        }
        if let Some(bin_dir) = options.bin_dir {
            up.arg("--swarmd").arg(bin_dir.join("swarmd"));
        }
        if let Some(level) = options.log_level {
            up.env("SWARMD_LOG", level);
        }
        let outcome = Outcome::run(&mut up);
        let lab = Labs::with_root(root.path()).open(&name);
        if outcome.code != Some(0) || lab.is_err() {
            let _ = Labs::with_root(root.path()).remove(&name, &|_| {});
            panic!("{}\n{}{}", outcome.line, outcome.stdout, outcome.stderr);
        }
        Self { name, root, lab: lab.expect("checked above") }
    }

    /// Like [`Self::new`], with the busybox image on m1.
    pub fn with_busybox(managers: u8, workers: u8) -> Self {
        let cluster = Self::new(managers, workers);
        cluster.load_busybox("m1");
        cluster
    }

    /// Loads the busybox image on a node.
    pub fn load_busybox(&self, node: &str) {
        let archive = busybox();
        self.ctl(node, &["image", "load", "-q", "-i", &archive.display().to_string()]).ok();
    }

    /// Runs `swarmctl ARGS` on `node`.
    pub fn ctl(&self, node: &str, args: &[&str]) -> Outcome {
        Outcome::run(&mut self.ctl_command(node, args))
    }

    /// The command `swarmctl ARGS` on `node`, for tests that write its input or read its output while it runs.
    pub fn ctl_command(&self, node: &str, args: &[&str]) -> Command {
        let mut command = Command::new(binary("swarmctl"));
        command
            .args(args)
            .env("SWARM_HOST", self.lab.env(node).expect("a node of the lab"))
            .env_remove("SWARM_LAB");
        command
    }

    /// Runs `swarmctl lab VERB --name THIS ARGS`.
    pub fn lab_command(&self, subcommand: &str, args: &[&str]) -> Outcome {
        let mut command = Command::new(binary("swarmctl"));
        command.args(["lab", subcommand, "--name", &self.name]).args(args);
        Outcome::run(command.env("SWARM_LAB_ROOT", self.root.path()))
    }

    /// The lab of the cluster.
    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Address of a node.
    pub fn address(&self, node: &str) -> String {
        let host = self.lab.nodes().iter().find(|h| h.name == node);
        host.unwrap_or_else(|| panic!("no node {node}")).address.to_string()
    }

    /// Ends a node's daemon and gives its host another address, which is returned. The daemon must be started again.
    pub fn move_host(&mut self, node: &str) -> String {
        let host = self.lab.nodes().iter().find(|h| h.name == node);
        let [a, b, c, last] = host.unwrap_or_else(|| panic!("no node {node}")).address.octets();
        // These addresses are between those of the managers and those of the workers.
        let address = std::net::Ipv4Addr::new(a, b, c, last + 40);
        self.lab.kill(node).expect("kill");
        self.lab.set_address(node, address).expect("another address");
        address.to_string()
    }

    /// Runs a shell command in the namespaces of a host.
    pub fn on_host(&self, node: &str, line: &str) -> Outcome {
        let output = self.lab.exec(node, &["sh", "-c", line]).expect("the host is up");
        Outcome::from_output(format!("{node}: {line}"), output)
    }

    /// The state folder of a node's daemon.
    pub fn state_dir(&self, node: &str) -> std::path::PathBuf {
        self.root.path().join(&self.name).join(node).join("state")
    }

    /// The leader, according to `node`.
    pub fn leader(&self, node: &str) -> Result<String, String> {
        let output =
            self.ctl(node, &["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
        let is_leader = |line: &&str| line.ends_with(" Leader");
        match output.stdout.lines().find(is_leader).and_then(|line| line.split(' ').next()) {
            Some(name) => Ok(name.to_owned()),
            None => Err(format!("{}{}", output.stdout, output.stderr)),
        }
    }

    /// Waits until `replicas` tasks of a service run.
    pub fn wait_running(&self, node: &str, service: &str, replicas: usize) {
        eventually(&format!("{replicas} tasks of {service} run"), || {
            if self.running(node, service).len() == replicas {
                Ok(())
            } else {
                Err(self.ctl(node, &["service", "ps", "--no-trunc", service]).stdout)
            }
        });
    }

    /// (task name, node) of the tasks of a service that run and are meant to run.
    pub fn running(&self, node: &str, service: &str) -> Vec<(String, String)> {
        let format = "{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}";
        let output = self.ctl(node, &["service", "ps", "--format", format, service]).stdout;
        let mut running: Vec<(String, String)> = output
            .lines()
            .filter_map(|line| {
                let fields: Vec<&str> = line.split('|').collect();
                let [name, host, "Running", state] = fields[..] else { return None };
                let name = name.trim_start_matches([' ', '\\', '_']).to_owned();
                state.starts_with("Running").then(|| (name, host.to_owned()))
            })
            .collect();
        running.sort();
        running
    }

    /// Waits until the log of a service contains `text`, according to `node`. Returns the log.
    pub fn wait_logged(&self, node: &str, service: &str, text: &str) -> String {
        eventually(&format!("{service} logs {text:?}"), || {
            let logs = self.ctl(node, &["service", "logs", service]);
            let output = format!("{}{}", logs.stdout, logs.stderr);
            if output.contains(text) { Ok(output) } else { Err(output) }
        })
    }

    /// The process with that name on a node.
    pub fn process(&self, node: &str, name: &str) -> Result<i32, String> {
        let network = |path: String| std::fs::read_link(path).ok();
        let node_netns = self.lab().in_network(node, || network("/proc/thread-self/ns/net".into()));
        let node_netns = node_netns.expect("the node is up");
        let pids = std::fs::read_dir("/proc").expect("/proc").flatten();
        let mut pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let matches = |pid: &i32| {
            let comm = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            comm.trim() == name && network(format!("/proc/{pid}/ns/net")) == node_netns
        };
        pids.find(matches).ok_or_else(|| format!("no {name} runs on {node}"))
    }

    /// Process ids of the shims of this cluster.
    pub fn shims(&self) -> Vec<u32> {
        let marker = self.root.path().display().to_string();
        let entries = std::fs::read_dir("/proc").expect("/proc");
        let mut shims: Vec<u32> = entries
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
            .filter(|pid| {
                let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                let line = String::from_utf8_lossy(&line).into_owned();
                line.contains("swarmd-shim") && line.contains(&marker)
            })
            .collect();
        shims.sort_unstable();
        shims
    }
}

/// Makes a program that runs the daemon with additional flags.
fn write_wrapper(dir: &Path, flags: &str) -> PathBuf {
    let wrapper = dir.join("swarmd");
    let script = format!("#!/bin/sh\nexec {} \"$@\" {flags}\n", binary("swarmd").display());
    std::fs::write(&wrapper, script).expect("a script for the daemon");
    let executable = Permissions::from_mode(0o755);
    std::fs::set_permissions(&wrapper, executable).expect("it can be run");
    wrapper
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_logs();
        }
        if let Err(error) = Labs::with_root(self.root.path()).remove(&self.name, &|_| {}) {
            eprintln!("lab {}: {error}", self.name);
        }
    }
}

impl Cluster {
    /// Prints the ends of the daemons' logs when a test has failed.
    fn show_logs(&self) {
        for host in self.lab.nodes() {
            let path = self.lab.log(&host.name).expect("a node of the lab");
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let last = &lines[lines.len().saturating_sub(40)..];
            eprintln!("--- {} ---\n{}", host.name, last.join("\n"));
        }
    }
}
