//! The interface for systems under test, and its implementation for this project.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::memory::{self, MemoryUsage};
use super::netns::Netns;
use crate::lab::Lab;
use crate::setup::tools::with_docker;
use crate::{process, workspace};

/// Image of all measured tasks. It is loaded on every node before timing starts.
pub const IMAGE: &str = "busybox:latest";
/// Name of the lab, unless `SWARM_LAB` is set.
const LAB_NAME: &str = "bench";

/// A node of a cluster under test.
pub struct Node {
    pub address: String,
    pub daemon_pid: u32,
    /// Path of the Docker API socket.
    pub socket: PathBuf,
}

impl Node {
    pub fn netns(&self) -> Netns {
        Netns(self.daemon_pid)
    }

    /// Returns the node's ID in its cluster.
    pub fn id(&self) -> Result<String> {
        swarm_info(&self.socket, "NodeID")
    }
}

/// Returns a command of the Docker CLI for the API at `socket`.
pub fn docker_command(socket: &Path, args: &[&str]) -> Command {
    let mut command = with_docker("docker");
    command.env("DOCKER_HOST", format!("unix://{}", socket.display())).args(args);
    command
}

/// Returns a field of `Swarm` in the output of `docker info`.
pub fn swarm_info(socket: &Path, field: &str) -> Result<String> {
    let format = format!("--format={{{{.Swarm.{field}}}}}");
    Ok(process::capture(&mut docker_command(socket, &["info", &format]))?.trim().to_owned())
}

/// A cluster under test. Removed on drop.
pub trait System {
    /// Returns the name used in reports.
    fn name(&self) -> &str;
    /// Creates a cluster of `nodes` managers with the image loaded.
    fn up(&mut self, nodes: usize) -> Result<()>;
    /// Removes the cluster if it exists.
    fn down(&mut self);
    /// Kills all processes of the first node, and discards its state in the kernel.
    fn power_off(&mut self) -> Result<()>;
    /// Starts the first node after [`Self::power_off`]. May return before its daemon is ready.
    fn boot(&mut self) -> Result<()>;
    /// Returns a CLI command for the first node. All systems accept the same commands.
    fn cli_command(&self, args: &[&str]) -> Result<Command>;
    /// Returns a command of the Docker CLI for the first node.
    fn docker_command(&self, args: &[&str]) -> Result<Command> {
        Ok(docker_command(&self.docker_socket()?, args))
    }
    /// Returns the nodes, starting with the first.
    fn nodes(&self) -> Result<Vec<Node>>;
    /// Returns whether virtual IPs and the routing mesh work on this kernel.
    fn can_balance(&self) -> bool;
    /// Returns the PID of the first node's daemon.
    fn daemon_pid(&self) -> Result<u32>;
    /// Returns the path of the first node's Docker API socket.
    fn docker_socket(&self) -> Result<PathBuf>;
    /// Returns additional flags for `service create`.
    fn create_flags(&self) -> &'static [&'static str];
    /// Returns the executables whose memory counts as that of the daemon.
    fn daemon_executables(&self) -> Result<Vec<PathBuf>>;
    /// Measures the memory of the daemons and container shims on the first node.
    fn measure_memory(&self) -> Result<MemoryUsage>;
}

/// A lab cluster of this project.
pub struct Swarmd {
    lab: Lab,
    /// An archive of [`IMAGE`].
    image_archive: PathBuf,
    is_up: bool,
}

impl Swarmd {
    /// Builds the image and prepares a lab that uses the binaries in `bin_dir`.
    pub fn new(bin_dir: &Path) -> Result<Self> {
        let image_archive = workspace::metadata()?.target_dir.join("demo/busybox.tar");
        let mut script = Command::new("deploy/demo/busybox.sh");
        process::capture(script.current_dir(workspace::root()).arg(&image_archive))?;

        let name = std::env::var("SWARM_LAB").unwrap_or_else(|_| LAB_NAME.to_owned());
        Ok(Self { lab: Lab::new(bin_dir, &name), image_archive, is_up: false })
    }

    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Creates a cluster with the image loaded on every node.
    pub fn up_with_workers(&mut self, managers: usize, workers: usize) -> Result<()> {
        self.down();
        // `lab up` would extend it, and the images and state of the last run would be measured too.
        ensure!(!self.lab.exists()?, "failed to remove the lab {}", self.lab.name);
        self.is_up = true;

        let managers = managers.to_string();
        let workers = workers.to_string();
        let up = ["up", "--managers", &managers, "--workers", &workers];
        process::capture(&mut self.lab.command(&up))?;

        let image =
            self.image_archive.to_str().context("target directory path is not valid UTF-8")?;
        for host in self.lab.hosts()? {
            let load = ["image", "load", "--quiet", "-i", image];
            process::capture(&mut self.lab.node_command(&host.name, &load)?)?;
        }
        Ok(())
    }
}

impl System for Swarmd {
    fn name(&self) -> &str {
        super::metric::SUBJECT
    }

    fn up(&mut self, nodes: usize) -> Result<()> {
        self.up_with_workers(nodes, 0)
    }

    fn down(&mut self) {
        // Also cleans up after an interrupted run.
        let _ = process::succeeds(&mut self.lab.command(&["down"]));
        self.is_up = false;
    }

    fn power_off(&mut self) -> Result<()> {
        process::capture(&mut self.lab.command(&["fault", "power-off", "m1"])).map(drop)
    }

    fn boot(&mut self) -> Result<()> {
        process::capture(&mut self.lab.command(&["heal", "m1"])).map(drop)
    }

    fn cli_command(&self, args: &[&str]) -> Result<Command> {
        self.lab.node_command("m1", args)
    }

    fn nodes(&self) -> Result<Vec<Node>> {
        let mut nodes = Vec::new();
        for host in self.lab.hosts()? {
            let pid =
                host.pid.with_context(|| format!("swarmd is not running on {}", host.name))?;
            let socket = self.lab.socket(&host.name)?.with_file_name("docker.sock");
            nodes.push(Node { address: host.address, daemon_pid: pid, socket });
        }
        Ok(nodes)
    }

    fn can_balance(&self) -> bool {
        true
    }

    fn daemon_pid(&self) -> Result<u32> {
        let hosts = self.lab.hosts()?;
        let first = hosts.iter().find(|host| host.name == "m1").context("node m1 not found")?;
        first.pid.context("swarmd is not running on m1")
    }

    fn docker_socket(&self) -> Result<PathBuf> {
        Ok(self.lab.socket("m1")?.with_file_name("docker.sock"))
    }

    fn create_flags(&self) -> &'static [&'static str] {
        &[]
    }

    fn daemon_executables(&self) -> Result<Vec<PathBuf>> {
        Ok(vec![self.lab.bin_dir.join("swarmd")])
    }

    fn measure_memory(&self) -> Result<MemoryUsage> {
        let daemon = self.daemon_pid()?;
        let processes = memory::processes();
        let node_dir = format!("/{}/m1/", self.lab.name);
        let mount_ns =
            processes.iter().find(|process| process.pid == daemon).map(|process| &process.mount_ns);

        let mut shims = Vec::new();
        let mut helpers = Vec::new();
        for process in &processes {
            let is_on_node = Some(&process.mount_ns) == mount_ns
                || process.args.iter().any(|arg| arg.contains(&node_dir));
            if !is_on_node {
                continue;
            }
            match process.exe_name().strip_prefix("swarmd-") {
                Some("shim") => shims.push(process.pid),
                Some(_) => helpers.push(process.pid),
                None => {}
            }
        }
        Ok(MemoryUsage::measure(&[daemon], &helpers, &shims))
    }
}

impl Drop for Swarmd {
    fn drop(&mut self) {
        if self.is_up {
            self.down();
        }
    }
}
