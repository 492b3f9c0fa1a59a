//! Runs each `swarmctl` command and its `docker` counterpart on a manager and on a worker, and
//! compares the results.
//!
//! A table is a sequence of [`Step`]s that removes everything it creates. It runs once for each CLI
//! on each node.

mod cluster_objects;
mod coverage;
mod node_objects;

use support::docker::DockerCli;
use support::{Cluster, Outcome, Registry, eventually};
use tempfile::TempDir;

const CLIS: [&str; 2] = ["docker", "swarmctl"];
const NODES: [&str; 2] = ["m1", "w1"];

/// A row of a table. Command lines under test omit the name of the CLI.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// A shell command that prepares the next steps or cleans up.
    Shell(&'static str),
    /// A read-only command line. Both CLIs must succeed and print the same non-empty text, apart
    /// from column widths.
    Query(&'static str),
    /// A command line that must succeed, a shell command that prints its effect, and the expected
    /// effect. The output of the command line is in the file `out`.
    Change(&'static str, &'static str, &'static str),
    /// A command line that must exit with this non-zero status.
    Exit(&'static str, i32),
}

impl Step {
    /// Returns the command line under test.
    fn command_line(self) -> Option<&'static str> {
        match self {
            Self::Shell(_) => None,
            Self::Query(line) | Self::Change(line, ..) | Self::Exit(line, _) => Some(line),
        }
    }
}

/// A manager and a worker that each run a task of the service `web` on the attachable overlay
/// network `app`.
struct Fixture {
    cluster: Cluster,
    /// Working directory and home directory of the commands.
    dir: TempDir,
}

impl Fixture {
    fn new(cluster: Cluster) -> Self {
        cluster.load_busybox("w1");
        cluster.shell("m1", "swarmctl network create --attachable app").ok();
        let service = "swarmctl service create -d --name web --mode global --network app \
                       --stop-signal KILL busybox sh -c 'echo ready; exec sleep 1000'";
        cluster.shell("m1", service).ok();
        cluster.wait_running("m1", "web", NODES.len());
        Self { cluster, dir: tempfile::tempdir().unwrap() }
    }

    /// Runs a shell command with both CLIs connected to `node`. `$MANAGER` is the Docker socket of
    /// the manager.
    fn shell(&self, node: &str, line: &str) -> Outcome {
        let socket = |node| format!("unix://{}", self.cluster.docker_socket(node).display());
        let mut command = DockerCli::for_node(&self.cluster, node)
            .shell_command(&format!("swarmctl() {{ \"$SWARMCTL\" \"$@\"; }}; {line}"));
        command
            .current_dir(self.dir.path())
            .env("SWARMCTL", support::binary("swarmctl"))
            .env("SWARM_HOST", self.cluster.lab().socket_url(node).unwrap())
            .env("HOME", self.dir.path())
            .env("DOCKER_CONFIG", self.dir.path().join(".docker"))
            .env("DOCKER_BUILDKIT", "0")
            .env("MANAGER", socket("m1"))
            .env("MANAGER_IP", self.cluster.address("m1"));
        Outcome::run(&mut command)
    }

    /// Runs the table once for each CLI.
    fn run(&self, node: &str, table: &[Step]) {
        for cli in CLIS {
            table.iter().for_each(|step| self.run_step(node, cli, *step));
        }
    }

    fn run_step(&self, node: &str, cli: &str, step: Step) {
        match step {
            Step::Shell(line) => drop(self.shell(node, line).ok()),
            // A query runs both CLIs, so one pass is sufficient.
            Step::Query(_) if cli != CLIS[0] => {}
            Step::Query(line) => eventually(&format!("{node}: both CLIs agree on {line}"), || {
                let run = |cli| self.shell(node, &format!("{cli} {line}")).ok();
                match CLIS.map(|cli| collapse_spaces(&run(cli))) {
                    [expected, actual] if expected == actual && !actual.is_empty() => Ok(()),
                    outputs => Err(format!("{CLIS:?} printed {outputs:#?}")),
                }
            }),
            Step::Change(line, effect, expected) => {
                self.shell(node, &format!("{cli} {line} >out")).ok();
                eventually(&format!("{node}: {cli} {line} results in {expected:?}"), || {
                    let outcome = self.shell(node, effect);
                    let is_expected = outcome.code == Some(0) && outcome.stdout.trim() == expected;
                    is_expected.then_some(()).ok_or(format!("{outcome:#?}"))
                });
            }
            Step::Exit(line, code) => {
                let outcome = self.shell(node, &format!("{cli} {line}"));
                assert_eq!(outcome.code, Some(code), "{node}: {outcome:#?}");
            }
        }
    }

    /// Checks that both CLIs reject every command line of the table on the worker, because it is
    /// not a manager.
    fn assert_requires_manager(&self, table: &[Step]) {
        for line in table.iter().filter_map(|step| step.command_line()) {
            for cli in CLIS {
                let outcome = self.shell("w1", &format!("{cli} {line}"));
                assert!(
                    outcome.code == Some(1) && outcome.stderr.contains("manager"),
                    "{outcome:#?}"
                );
            }
        }
    }
}

fn collapse_spaces(text: &str) -> Vec<String> {
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
#[ignore = "needs root, docker, ps"]
fn container_commands_match_docker() {
    let fixture = Fixture::new(Cluster::with_busybox(1, 1));
    NODES.iter().for_each(|node| fixture.run(node, node_objects::CONTAINERS));
}

#[test]
#[ignore = "needs root, docker, docker-registry"]
fn image_network_and_volume_commands_match_docker() {
    let fixture = Fixture::new(Cluster::with_busybox(1, 1));
    for node in NODES {
        let _registry = Registry::start(&fixture.cluster, node);
        for table in [node_objects::IMAGES, node_objects::NETWORKS, node_objects::VOLUMES] {
            fixture.run(node, table);
        }
        fixture.run(node, node_objects::SYSTEM);
    }
}

#[test]
#[ignore = "needs root, docker"]
fn cluster_commands_match_docker() {
    // The worker is promoted, so it must accept connections.
    let fixture = Fixture::new(Cluster::on_lan(1, 1));
    for table in cluster_objects::MANAGER_ONLY {
        fixture.run("m1", table);
        fixture.assert_requires_manager(table);
    }
    fixture.run("m1", cluster_objects::MANAGER_MEMBERSHIP);
    fixture.run("w1", cluster_objects::WORKER_MEMBERSHIP);
}
