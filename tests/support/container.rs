//! Runs commands and opens sockets in the containers of a cluster.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::process::Command;

use nix::sched::{CloneFlags, setns};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::wait::eventually;

/// A running task container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// Node name.
    pub node: String,
    /// Task name, in the form `service.slot.id`.
    pub task: String,
    /// Host PID of the container's main process.
    pub pid: u32,
}

impl Container {
    /// Runs a shell command in the namespaces of the container.
    pub fn run(&self, line: &str) -> Outcome {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.pid.to_string(), "-m", "-u", "-i", "-n", "-p", "-r", "-w"]);
        let user_ns = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/user")).ok();
        if user_ns(&self.pid.to_string()) != user_ns("self") {
            // Enter the user namespace; outside it, the container's files have no mapped owner.
            command.arg("-U");
        }

        command.args(["--", "/bin/sh", "-c", line]);
        command.env_clear().env("PATH", "/bin:/sbin:/usr/bin:/usr/sbin");
        Outcome::run(&mut command)
    }

    /// Runs `work` in the container's network namespace, where it can open sockets.
    pub fn in_netns<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let path = format!("/proc/{}/ns/net", self.pid);
        let namespace = File::open(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
        // `setns` changes only the calling thread, so the test's own thread stays where it is.
        std::thread::scope(|scope| {
            let thread = scope.spawn(move || {
                setns(&namespace, CloneFlags::CLONE_NEWNET)
                    .expect("setns failed; tests must run as root");
                work()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Returns the non-loopback IPv4 addresses in interface order.
    pub fn addresses(&self) -> Vec<String> {
        let output = self.run("ip -4 -o addr").ok();
        let cidrs = output.lines().filter_map(|line| line.split_whitespace().nth(3));
        let addresses = cidrs.filter_map(|cidr| cidr.split('/').next()).map(str::to_owned);
        addresses.filter(|address| !address.starts_with("127.")).collect()
    }

    /// Returns the IPv4 address. Panics unless there is exactly one.
    pub fn address(&self) -> String {
        let addresses = self.addresses();
        assert_eq!(addresses.len(), 1, "{self:?}");
        addresses[0].clone()
    }

    /// Resolves `name` inside the container. Returns the resolver output on failure.
    pub fn resolve(&self, name: &str) -> Result<BTreeSet<String>, String> {
        let result = self.run(&format!("nslookup -type=a {name}"));
        let output = format!("{}{}", result.stdout, result.stderr);
        // Skip the first section, which contains the DNS server address.
        let (_, records) = output.split_once("\n\n").unwrap_or_default();
        let addresses = records.lines().filter_map(|line| line.strip_prefix("Address: "));
        let addresses: BTreeSet<String> = addresses.map(str::to_owned).collect();
        if addresses.is_empty() { Err(output) } else { Ok(addresses) }
    }
}

impl Cluster {
    /// Returns the running containers of a service, sorted by task name.
    pub fn service_containers(&self, service: &str) -> Vec<Container> {
        let nodes = self.lab().hosts().iter();
        let mut containers: Vec<Container> =
            nodes.flat_map(|host| containers_on(self, &host.name, service)).collect();
        containers.sort_by(|a, b| a.task.cmp(&b.task));
        containers
    }

    /// Waits for a container of a service on a node.
    pub fn wait_container(&self, service: &str, node: &str) -> Container {
        eventually(&format!("{service} has a container on {node}"), || {
            let all = self.service_containers(service);
            all.iter().find(|c| c.node == node).cloned().ok_or_else(|| format!("{all:?}"))
        })
    }
}

fn containers_on(cluster: &Cluster, node: &str, service: &str) -> Vec<Container> {
    let state_dir = cluster.state_dir(node).join("containers");
    let run_dir = cluster.state_dir(node).with_file_name("run").join("containers");
    let entries = std::fs::read_dir(&state_dir).into_iter().flatten();
    let ids = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    ids.filter_map(|id| read_container(&state_dir, &run_dir, &id, node, service)).collect()
}

/// Returns the container `id` if it belongs to `service` and is running.
fn read_container(
    state_dir: &Path,
    run_dir: &Path,
    id: &str,
    node: &str,
    service: &str,
) -> Option<Container> {
    let record = std::fs::read(state_dir.join(id).join("record.json")).ok()?;
    let record: Value = serde_json::from_slice(&record).ok()?;
    if record.pointer("/spec/labels/com.docker.swarm.service.name")? != service {
        return None;
    }

    // The runtime directory is named after a prefix of the ID.
    let run_dir = run_dir.join(id.get(..16)?);
    // A container that is only created already has a process.
    if !run_dir.join("started").exists() {
        return None;
    }

    let pid = std::fs::read_to_string(run_dir.join("pid")).ok()?;
    let pid = pid.trim().parse().ok()?;
    let task = record.get("name")?.as_str()?.to_owned();
    let is_running = is_alive(pid) && is_in_container(pid, id);
    is_running.then(|| Container { node: node.to_owned(), task, pid })
}

/// The PID file remains after a container has exited, and a busy machine reuses PIDs within seconds.
fn is_in_container(pid: u32, id: &str) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|cgroups| cgroups.contains(id))
}

/// Returns whether the process exists and is not a zombie.
fn is_alive(pid: u32) -> bool {
    let stat = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat"));
    let stat = stat.unwrap_or_default();
    // The state follows the command name, which is in parentheses and can itself contain them.
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}
