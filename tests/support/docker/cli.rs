//! Runs the Docker CLI against a node.

use std::path::PathBuf;
use std::process::Command;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::external::find_tool;

/// The `docker` CLI, configured for one node.
#[derive(Debug, Clone)]
pub struct DockerCli {
    binary: PathBuf,
    host: String,
}

impl DockerCli {
    /// Creates a CLI for `node`.
    pub fn for_node(cluster: &Cluster, node: &str) -> Self {
        let host = format!("unix://{}", cluster.docker_socket(node).display());
        Self { binary: find_tool("docker"), host }
    }

    /// Builds the command `docker ARGS`.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(args).env("DOCKER_HOST", &self.host);
        command
    }

    /// Runs a shell command with `DOCKER_HOST` set to the node.
    pub fn shell(&self, line: &str) -> Outcome {
        Outcome::run(&mut self.shell_command(line))
    }

    /// Builds the command for [`Self::shell`].
    pub fn shell_command(&self, line: &str) -> Command {
        let dir = self.binary.parent().expect("binary path should have a parent").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("sh");
        command.args(["-c", line]).env("PATH", format!("{dir}:{path}"));
        command.env("DOCKER_HOST", &self.host);
        command
    }
}
