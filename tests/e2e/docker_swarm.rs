//! Swarm lifecycle driven by the Docker CLI.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use support::{Cluster, Outcome, eventually, find_tool};
use tempfile::TempDir;

/// Hosts controlled through the Docker CLI.
struct Hosts {
    cluster: Cluster,
    docker: PathBuf,
    home: TempDir,
}

impl Hosts {
    fn command(&self, host: &str, line: &str) -> Command {
        let mut command = Command::new(&self.docker);
        let socket = self.cluster.docker_socket(host);
        command.args(line.split(' ')).env("DOCKER_CONFIG", self.home.path());
        command.env("DOCKER_HOST", format!("unix://{}", socket.display()));
        command
    }

    /// Runs `docker LINE` on a host.
    fn docker(&self, host: &str, line: &str) -> Outcome {
        Outcome::run(&mut self.command(host, line))
    }

    /// Runs `docker swarm unlock` and enters `key` at the prompt.
    fn unlock(&self, host: &str, key: &str) -> Outcome {
        let mut command = self.command(host, "swarm unlock");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("failed to start docker");
        let mut input = child.stdin.take().expect("stream should be piped");
        writeln!(input, "{key}").expect("failed to write key");
        drop(input);
        Outcome::from_output(
            "swarm unlock".into(),
            child.wait_with_output().expect("failed to wait for docker"),
        )
    }
}

#[test]
#[ignore = "needs root, docker"]
fn docker_cli_manages_swarm_lifecycle() {
    let docker = find_tool("docker");
    let home = TempDir::new().expect("failed to create temp directory");
    let hosts = Hosts { cluster: Cluster::unjoined(2), docker, home };
    let address = hosts.cluster.address("m1");
    let output = hosts.docker("m1", &format!("swarm init --advertise-addr {address}")).ok();
    assert!(output.contains("is now a manager"), "{output}");
    let token = hosts.docker("m1", "swarm join-token -q worker").ok();
    let join = format!("swarm join --token {token} {address}:2377");
    let joined = hosts.docker("m2", &join).ok();
    assert!(joined.contains("joined a swarm as a worker"), "{joined}");
    let error = hosts.docker("m2", "node ls").failure();
    assert!(error.contains("not a swarm manager"), "{error}");

    let old_root = hosts.docker("m1", "swarm ca").ok();
    let new_root = hosts.docker("m1", "swarm ca --rotate").ok();
    assert!(
        new_root.contains("-----BEGIN CERTIFICATE-----") && !new_root.contains(&old_root),
        "{new_root}"
    );
    assert_ne!(hosts.docker("m1", "swarm join-token --rotate -q worker").ok(), token);

    hosts.docker("m1", "swarm update --autolock=true").ok();
    let key = hosts.docker("m1", "swarm unlock-key -q").ok();
    hosts.cluster.lab().stop("m1").expect("failed to stop daemon");
    hosts.cluster.lab().start("m1").expect("failed to start daemon");
    eventually("the manager is locked", || match hosts.docker("m1", "node ls").stderr {
        stderr if stderr.contains("needs to be unlocked") => Ok(()),
        stderr => Err(stderr),
    });
    assert!(hosts.unlock("m1", "SWMKEY-1-wrong").stderr.contains("invalid key"));
    hosts.unlock("m1", &key).ok();
    let nodes = hosts.docker("m1", "node ls --format {{.Hostname}}").ok();
    assert_eq!(nodes.lines().count(), 2, "{nodes}");

    hosts.docker("m2", "swarm leave").ok();
    let error = hosts.docker("m1", "swarm leave").failure();
    assert!(error.contains("--force"), "{error}");
    hosts.docker("m1", "swarm leave --force").ok();
    let state = hosts.docker("m1", "info --format {{.Swarm.LocalNodeState}}").ok();
    assert_eq!(state, "inactive");
}
