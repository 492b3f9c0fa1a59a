//! Runs shell commands with `swarmctl` configured for a cluster node.

use std::process::Command;

use crate::cluster::Cluster;
use crate::command::{Outcome, binary};

/// Image and command that serve the container's hostname on port 80.
const WEB_IMAGE_AND_COMMAND: &str =
    "busybox sh -c 'mkdir -p /w; hostname > /w/index.html; exec httpd -f -p 80 -h /w'";

impl Cluster {
    /// Runs a shell command on the test machine, with `swarmctl` connected to `node`.
    pub fn shell(&self, node: &str, line: &str) -> Outcome {
        Outcome::run(&mut self.shell_command(node, line))
    }

    /// Builds the command for [`Self::shell`] without starting it.
    pub fn shell_command(&self, node: &str, line: &str) -> Command {
        let swarmctl = binary("swarmctl");
        let dir =
            swarmctl.parent().expect("binary should have a parent directory").display().to_string();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .env("PATH", format!("{dir}:{path}"))
            .env("SWARM_HOST", self.lab().socket_url(node).expect("node should exist in the lab"))
            .env("SWARM_LAB", self.lab().name())
            .env(
                "SWARM_LAB_ROOT",
                self.lab().dir().parent().expect("lab should have a parent directory"),
            );
        command
    }

    /// Runs `service create -d FLAGS` on m1. The tasks sleep and exit immediately when stopped.
    pub fn create_idle(&self, name: &str, flags: &str) {
        self.start_service(name, flags, "busybox sleep 1000");
    }

    /// Runs `service create -d FLAGS` on m1. The tasks serve their hostname on port 80.
    pub fn create_web(&self, name: &str, flags: &str) {
        self.start_service(name, flags, WEB_IMAGE_AND_COMMAND);
    }

    fn start_service(&self, name: &str, flags: &str, image_and_command: &str) {
        let line = format!(
            "swarmctl service create -d --stop-signal KILL --name {name} {flags} \
             {image_and_command}"
        );
        self.shell("m1", &line).ok();
    }
}
