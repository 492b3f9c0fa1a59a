//! The interface of clusters that can be measured, and its implementation for this project.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::memory::{self, MemoryUsage};
use crate::lab::Lab;
use crate::{process, workspace};

/// The image that all measured tasks run, present on every node before the clock starts.
pub const IMAGE: &str = "busybox:latest";
const LAB: &str = "bench";

/// A cluster that can be measured. It is removed when dropped.
pub trait System {
    /// The name in reports.
    fn name(&self) -> &'static str;
    /// Makes a cluster with this many managers, which all have the image.
    fn up(&mut self, nodes: usize) -> Result<()>;
    /// Removes the cluster, if there is one.
    fn down(&mut self);
    /// The client for the first node. All systems have the same commands.
    fn client(&self, args: &[&str]) -> Result<Command>;
    /// The process of the first node's daemon.
    fn daemon(&self) -> Result<u32>;
    /// Where the first node answers Docker's clients.
    fn docker_socket(&self) -> Result<PathBuf>;
    /// Flags that `service create` needs besides.
    fn create_flags(&self) -> &'static [&'static str];
    /// The memory of the daemons and supervisors on the first node.
    fn measure_memory(&self) -> Result<MemoryUsage>;
}

/// This project, in a lab.
pub struct Swarmd {
    lab: Lab,
    /// An archive of [`IMAGE`].
    pub image: PathBuf,
    up: bool,
}

impl Swarmd {
    /// With the release binaries; makes the image.
    pub fn new(target: &Path) -> Result<Self> {
        let image = target.join("demo/busybox.tar");
        let mut script = Command::new("deploy/demo/busybox.sh");
        process::run(script.current_dir(workspace::root()).arg(&image))?;
        Ok(Self { lab: Lab::new(&target.join("release"), LAB), image, up: false })
    }
}

impl System for Swarmd {
    fn name(&self) -> &'static str {
        "swarm"
    }

    fn up(&mut self, nodes: usize) -> Result<()> {
        self.down();
        self.up = true;
        process::run(&mut self.lab.lab(&["up", "--managers", &nodes.to_string()]))?;
        let image = self.image.to_str().context("the target folder's path is not UTF-8")?;
        for host in self.lab.hosts()? {
            let load = ["image", "load", "--quiet", "-i", image];
            process::capture(&mut self.lab.on(&host.name, &load)?)?;
        }
        Ok(())
    }

    fn down(&mut self) {
        // Also what an earlier run, that was killed, has left.
        let _ = process::succeeds(&mut self.lab.lab(&["down"]));
        self.up = false;
    }

    fn client(&self, args: &[&str]) -> Result<Command> {
        self.lab.on("m1", args)
    }

    fn daemon(&self) -> Result<u32> {
        let hosts = self.lab.hosts()?;
        let first = hosts.iter().find(|host| host.name == "m1").context("there is no m1")?;
        first.pid.context("swarmd does not run on m1")
    }

    fn docker_socket(&self) -> Result<PathBuf> {
        Ok(self.lab.socket("m1")?.with_file_name("docker.sock"))
    }

    fn create_flags(&self) -> &'static [&'static str] {
        &[]
    }

    fn measure_memory(&self) -> Result<MemoryUsage> {
        let node_dir = format!("/{LAB}/m1/");
        let shims = memory::processes().into_iter().filter(|process| {
            process.exe_name() == "swarmd-shim"
                && process.args.iter().any(|w| w.contains(&node_dir))
        });
        Ok(MemoryUsage::measure(
            &[self.daemon()?],
            &shims.map(|process| process.pid).collect::<Vec<_>>(),
        ))
    }
}

impl Drop for Swarmd {
    fn drop(&mut self) {
        if self.up {
            self.down();
        }
    }
}
