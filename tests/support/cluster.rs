//! A cluster of real daemons in a dedicated lab, driven through the CLI.
//!
//! Unless a test chooses its network, a cluster with workers has m1 behind a 1:1 NAT and its last
//! worker behind a masquerading router, so that every feature is tested across NAT.

use std::ffi::OsString;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use swarm_lab::{Lab, Labs};
use tempfile::TempDir;

use crate::command::{Outcome, binary};
use crate::fast_path::{self, Mode};
use crate::image::busybox;
use crate::panics;
use crate::wait::eventually;

/// Length in bytes to which the kernel truncates `/proc/PID/comm`.
const MAX_COMM_LEN: usize = 15;

/// Environment variable with the topology of all clusters that do not choose one.
const TOPOLOGY_ENV: &str = "SWARM_TEST_TOPOLOGY";
const ON_LAN: &[&str] = &["--topology", "flat"];

static NEXT_LAB_ID: AtomicU32 = AtomicU32::new(1);

/// A test cluster that is removed on drop.
pub struct Cluster {
    name: String,
    root: TempDir,
    lab: Lab,
    start: Instant,
}

/// Options for starting the hosts of a cluster.
#[derive(Default)]
struct Options<'a> {
    managers: u8,
    workers: u8,
    /// Whether to start the hosts without forming a cluster.
    no_cluster: bool,
    log_level: Option<&'a str>,
    /// Additional daemon flags.
    daemon_flags: &'a str,
    /// Directory with binaries to use instead of the current build.
    bin_dir: Option<&'a Path>,
    /// Additional flags of `lab up`.
    lab_flags: &'a [&'a str],
}

impl Options<'_> {
    /// Returns the mode from the environment, unless the test chooses its binaries or its fast path.
    fn fast_path_mode(&self) -> Option<Mode> {
        let is_chosen = self.bin_dir.is_some() || self.daemon_flags.contains("--fast-path");
        Mode::from_env().filter(|_| !is_chosen)
    }

    /// Returns the flags of the test and those of the mode, as words of a shell script.
    fn all_daemon_flags(&self) -> String {
        format!("{}{}", self.daemon_flags, self.fast_path_mode().map_or("", Mode::daemon_flags))
    }

    /// Returns the topology to use if `lab_flags` do not describe the network.
    fn default_topology(&self) -> OsString {
        // A test that forms the cluster itself passes addresses.
        let has_workers = !self.no_cluster && self.workers > 0;
        // The fast path does not cross NAT.
        let has_nat = has_workers && self.fast_path_mode().is_none_or(|mode| mode == Mode::Off);
        std::env::var_os(TOPOLOGY_ENV)
            .unwrap_or_else(|| if has_nat { "mixed" } else { "flat" }.into())
    }
}

impl Cluster {
    /// Creates a cluster with managers m1, m2, ... and workers w1, w2, ....
    pub fn new(managers: u8, workers: u8) -> Self {
        Self::start(&Options { managers, workers, ..Options::default() })
    }

    /// Like [`Self::with_busybox`], with additional daemon flags.
    pub fn with_flags(managers: u8, workers: u8, daemon_flags: &str) -> Self {
        let cluster =
            Self::start(&Options { managers, workers, daemon_flags, ..Options::default() });
        cluster.load_busybox("m1");
        cluster
    }

    /// Like [`Self::with_busybox`], using the binaries in `bin_dir`.
    pub fn with_binaries(managers: u8, workers: u8, bin_dir: &Path) -> Self {
        let bin_dir = Some(bin_dir);
        let cluster = Self::start(&Options { managers, workers, bin_dir, ..Options::default() });
        cluster.load_busybox("m1");
        cluster
    }

    /// Like [`Self::with_busybox`], with additional flags of `lab up`, such as `--topology`.
    pub fn with_network(managers: u8, workers: u8, lab_flags: &[&str]) -> Self {
        let cluster = Self::start(&Options { managers, workers, lab_flags, ..Options::default() });
        cluster.load_busybox("m1");
        cluster
    }

    /// Like [`Self::with_busybox`], with all nodes on one subnet. It is for benchmarks, and for tests
    /// that cannot work across NAT, such as those of unencrypted networks or floating addresses.
    pub fn on_lan(managers: u8, workers: u8) -> Self {
        Self::with_network(managers, workers, ON_LAN)
    }

    /// Like [`Self::on_lan`], with additional daemon flags.
    pub fn on_lan_with_flags(managers: u8, workers: u8, daemon_flags: &str) -> Self {
        let options =
            Options { managers, workers, daemon_flags, lab_flags: ON_LAN, ..Options::default() };
        let cluster = Self::start(&options);
        cluster.load_busybox("m1");
        cluster
    }

    /// Creates hosts that have not joined a cluster.
    pub fn unjoined(hosts: u8) -> Self {
        Self::unjoined_with(hosts, &[])
    }

    /// Like [`Self::unjoined`], with additional flags of `lab up`, such as `--disk-size`.
    pub fn unjoined_with(hosts: u8, lab_flags: &[&str]) -> Self {
        Self::start(&Options { managers: hosts, no_cluster: true, lab_flags, ..Options::default() })
    }

    /// Like [`Self::new`], with the specified daemon log level.
    pub fn with_log_level(managers: u8, workers: u8, level: &str) -> Self {
        let log_level = Some(level);
        Self::start(&Options { managers, workers, log_level, ..Options::default() })
    }

    fn start(options: &Options<'_>) -> Self {
        panics::record();
        let start = Instant::now();

        // Avoid tmpfs, which overlayfs may not support as an upper directory.
        let root = TempDir::with_prefix_in("swarm-e2e-", "/var/tmp")
            .expect("failed to create lab directory");
        let name = format!("e2e{}", NEXT_LAB_ID.fetch_add(1, Ordering::Relaxed));

        let mut up = Command::new(binary("swarmctl"));
        up.args(["lab", "up", "--name", &name]).env("SWARM_LAB_ROOT", root.path());
        up.args(["--managers", &options.managers.to_string()]);
        up.args(["--workers", &options.workers.to_string()]);
        up.args(options.lab_flags);
        if options.lab_flags.is_empty() {
            up.arg("--topology").arg(options.default_topology());
        }
        if options.no_cluster {
            up.arg("--no-cluster");
        }
        let daemon_flags = options.all_daemon_flags();
        if !daemon_flags.is_empty() {
            up.arg("--swarmd").arg(write_wrapper(root.path(), &daemon_flags));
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
            panic!("{}\n{}{}", outcome.command_line, outcome.stdout, outcome.stderr);
        }
        Self { name, root, lab: lab.expect("checked above"), start }
    }

    /// Like [`Self::new`], with the busybox image loaded on m1.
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

    /// Removes all services and user-defined networks, and waits until the containers are gone.
    pub fn clear(&self) {
        fast_path::record_packets(self);
        self.shell("m1", "swarmctl service ls -q | xargs -r swarmctl service rm").ok();
        eventually("the containers are removed", || match self.shim_pids() {
            shims if shims.is_empty() => Ok(()),
            shims => Err(format!("{shims:?}")),
        });

        // A network is in use until the managers have learned that its tasks have stopped.
        let remove = "swarmctl network ls --filter driver=overlay --format \
                      '{{.Name}}' | grep -vx ingress | xargs -r swarmctl network rm";
        eventually("the networks are removed", || match self.shell("m1", remove) {
            outcome if outcome.code == Some(0) => Ok(()),
            outcome => Err(outcome.stderr),
        });
    }

    /// Runs `swarmctl ARGS` on `node`.
    pub fn ctl(&self, node: &str, args: &[&str]) -> Outcome {
        Outcome::run(&mut self.ctl_command(node, args))
    }

    /// Builds the command `swarmctl ARGS` for `node`, for tests that interact with the running
    /// process.
    pub fn ctl_command(&self, node: &str, args: &[&str]) -> Command {
        let mut command = Command::new(binary("swarmctl"));
        command
            .args(args)
            .env("SWARM_HOST", self.lab.socket_url(node).expect("node should exist in the lab"))
            .env("SWARMD_CONFIG", "/dev/null")
            .env_remove("SWARM_LAB");
        command
    }

    /// Runs `swarmctl lab SUBCOMMAND --name NAME ARGS` for this lab.
    pub fn lab_command(&self, subcommand: &str, args: &[&str]) -> Outcome {
        Outcome::run(&mut self.build_lab_command(subcommand, args))
    }

    /// Builds the command of [`Self::lab_command`]. A daemon that it starts inherits its environment.
    pub fn build_lab_command(&self, subcommand: &str, args: &[&str]) -> Command {
        let mut command = Command::new(binary("swarmctl"));
        command.args(["lab", subcommand, "--name", &self.name]).args(args);
        command.env("SWARM_LAB_ROOT", self.root.path());
        command
    }

    /// Returns the lab of the cluster.
    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Returns the IP address at which tests reach a node.
    pub fn address(&self, node: &str) -> String {
        self.lab.address(node).expect("node should exist in the lab").to_string()
    }

    /// Returns the IP address of a node's interface, which differs from [`Self::address`] behind NAT.
    pub fn local_address(&self, node: &str) -> String {
        self.lab.local_address(node).expect("node should exist in the lab").to_string()
    }

    /// Changes the public address of a node while its daemon runs, and returns the new one.
    pub fn renumber(&mut self, node: &str) -> String {
        self.lab.renumber(node).expect("failed to change host address").to_string()
    }

    /// Kills a node's daemon and assigns its host a new address, which is returned. The caller must
    /// restart the daemon.
    pub fn move_host(&mut self, node: &str) -> String {
        let host = self.lab.hosts().iter().find(|h| h.name == node);
        let [a, b, c, last] = host.unwrap_or_else(|| panic!("no node {node}")).address.octets();
        // The new address is unused, because it lies between the manager and worker address ranges.
        let address = std::net::Ipv4Addr::new(a, b, c, last + 40);
        self.lab.kill(node).expect("failed to kill daemon");
        self.lab.set_address(node, address).expect("failed to change host address");
        address.to_string()
    }

    /// Runs a shell command in the namespaces of a host.
    pub fn run_on_host(&self, node: &str, line: &str) -> Outcome {
        let output = self.lab.exec(node, &["sh", "-c", line]).expect("host should be running");
        Outcome::from_output(format!("{node}: {line}"), output)
    }

    /// Returns the state directory of a node's daemon.
    pub fn state_dir(&self, node: &str) -> std::path::PathBuf {
        self.root.path().join(&self.name).join(node).join("state")
    }

    /// Returns the hostname of the leader, as reported by `node`.
    pub fn leader(&self, node: &str) -> Result<String, String> {
        let output =
            self.ctl(node, &["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"]);
        let leader = output.stdout.lines().find(|line| line.ends_with(" Leader"));
        match leader.and_then(|line| line.split(' ').next()) {
            Some(name) => Ok(name.to_owned()),
            None => Err(format!("{}{}", output.stdout, output.stderr)),
        }
    }

    /// Waits until exactly `replicas` tasks of a service are running.
    pub fn wait_running(&self, node: &str, service: &str, replicas: usize) {
        eventually(&format!("{replicas} tasks of {service} are running"), || {
            let tasks = self.tasks(node, service);
            let running = tasks
                .iter()
                .filter(|task| task.desired_state == "Running" && task.current_state == "Running");
            if running.count() == replicas { Ok(()) } else { Err(format!("{tasks:#?}")) }
        });
    }

    /// Returns the name and node of each task of a service with both a current and desired state of
    /// running.
    pub fn running_tasks(&self, node: &str, service: &str) -> Vec<(String, String)> {
        let format = "{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}";
        let output = self.ctl(node, &["service", "ps", "--format", format, service]).stdout;

        let mut running = Vec::new();
        for line in output.lines() {
            let fields: Vec<&str> = line.split('|').collect();
            let [name, host, "Running", state] = fields[..] else { continue };
            if state.starts_with("Running") {
                // As in Docker, the earlier tasks of a slot are indented with ` \_ `.
                let name = name.trim_start_matches([' ', '\\', '_']);
                running.push((name.to_owned(), host.to_owned()));
            }
        }
        running.sort();
        running
    }

    /// Waits until the service logs, read through `node`, contain `text`. Returns the logs.
    pub fn wait_logged(&self, node: &str, service: &str, text: &str) -> String {
        eventually(&format!("{service} logs {text:?}"), || {
            let logs = self.ctl(node, &["service", "logs", service]);
            let output = format!("{}{}", logs.stdout, logs.stderr);
            if output.contains(text) { Ok(output) } else { Err(output) }
        })
    }

    /// Returns the PID of the process called `name` on a node.
    pub fn find_pid(&self, node: &str, name: &str) -> Result<i32, String> {
        let node_netns = self.lab().run_in_netns(node, || netns_of("thread-self"));
        let node_netns = node_netns.expect("node should be running");
        let expected = name.get(..MAX_COMM_LEN).unwrap_or(name);

        let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
        for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok()) {
            let comm = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            if comm.trim() == expected && netns_of(&pid.to_string()) == node_netns {
                return Ok(pid);
            }
        }
        Err(format!("no {name} process on {node}"))
    }

    /// Returns the PIDs of the shims in this cluster.
    pub fn shim_pids(&self) -> Vec<u32> {
        let lab_root = self.root.path().display().to_string();
        let entries = std::fs::read_dir("/proc").expect("/proc").flatten();

        let mut shims = Vec::new();
        for pid in entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()) {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let line = String::from_utf8_lossy(&line);
            if line.contains("swarmd-shim") && line.contains(&lab_root) {
                shims.push(pid);
            }
        }
        shims.sort_unstable();
        shims
    }
}

/// Identifies the network namespace of `/proc/PROCESS`. Returns `None` if the process has exited.
fn netns_of(process: &str) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/{process}/ns/net")).ok()
}

/// Writes a wrapper script that runs the daemon with additional flags.
fn write_wrapper(dir: &Path, flags: &str) -> PathBuf {
    let wrapper = dir.join("swarmd");
    let script = format!("#!/bin/sh\nexec {} \"$@\" {flags}\n", binary("swarmd").display());
    std::fs::write(&wrapper, script).expect("failed to write wrapper script");
    let executable = Permissions::from_mode(0o755);
    std::fs::set_permissions(&wrapper, executable)
        .expect("failed to set wrapper script permissions");
    wrapper
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
            panics::print_first();
        } else {
            fast_path::record_packets(self);
        }

        // If the test times out, its output shows whether the removal is to blame.
        eprintln!("lab {}: removing after {:.0?}", self.name, self.start.elapsed());
        if let Err(error) = Labs::with_root(self.root.path()).remove(&self.name, &|_| {}) {
            eprintln!("lab {}: {error}", self.name);
        }
    }
}

impl Cluster {
    /// Prints the tail of each daemon log after a test failure.
    fn print_logs(&self) {
        for host in self.lab.hosts() {
            let path = self.lab.log_path(&host.name).expect("node should exist in the lab");
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let last = &lines[lines.len().saturating_sub(40)..];
            eprintln!("--- {} ---\n{}", host.name, last.join("\n"));
        }
    }
}
