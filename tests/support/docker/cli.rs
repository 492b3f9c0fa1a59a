//! Docker's own command line, on the engine of a node.

use std::path::PathBuf;
use std::process::Command;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::external::find_tool;

/// The program `docker`, as it talks to one node.
#[derive(Debug, Clone)]
pub struct DockerCli {
    binary: PathBuf,
    host: String,
}

impl DockerCli {
    /// For a node of a cluster. None, with a message, if there is no such program.
    pub fn on(cluster: &Cluster, node: &str) -> Option<Self> {
        let host = format!("unix://{}", cluster.docker_socket(node).display());
        Some(Self { binary: find_tool("docker")?, host })
    }

    /// The command `docker ARGS`, which is not started yet.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(args).env("DOCKER_HOST", &self.host);
        command
    }

    /// Runs a shell command, in which `docker` and other clients of its API talk to the node.
    pub fn shell(&self, line: &str) -> Outcome {
        Outcome::run(&mut self.shell_command(line))
    }

    /// The shell command, which is not started yet.
    pub fn shell_command(&self, line: &str) -> Command {
        let dir = self.binary.parent().expect("programs are in a folder").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new("sh");
        command.args(["-c", line]).env("PATH", format!("{dir}:{path}"));
        command.env("DOCKER_HOST", &self.host);
        command
    }
}
