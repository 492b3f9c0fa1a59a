//! The table of benchmark cases, and the settings that they receive.
//!
//! A name has the form `GROUP/CASE`, and a group selects all its cases. Without a selection, the
//! cases that are compared with Docker run.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use super::options::Options;
use super::program::{Input, Program};
use super::report::Report;
use super::system::{Swarmd, System};
use super::{churn, cluster, containers, failover, images, requests, service, stacks, sweep};

/// Parent of the scratch directory. Unlike `/tmp`, it is on a disk, and unlike the target
/// directory, an unprivileged database server can access it.
const SCRATCH_ROOT: &str = "/var/tmp";
/// The package whose examples create labs.
const LAB_PACKAGE: &str = "swarm-tests";

const CASES: &[Case] = &[
    compared("network/requests", "Redis, PostgreSQL and a stream between tasks", requests::measure)
        .with_floor(requests::floor),
    compared("images/build", "Uncached build and rebuild", images::measure_build)
        .with_floor(images::build_floor),
    compared("images/pull", "Pull and run, at 200 Mbit/s and unlimited", images::measure_pull)
        .with_floor(images::pull_floor),
    compared("images/deploy", "Changed source until three nodes serve it", images::measure_deploy)
        .with_floor(images::deploy_floor),
    compared("containers/logs", "Write and read log lines", containers::measure_logs)
        .with_floor(containers::logs_floor),
    compared("containers/health", "CPU time of health checks", containers::measure_health_checks)
        .with_floor(containers::health_checks_floor),
    compared("containers/start", "Start times, exec, attach and memory", service::measure),
    compared("cluster/stacks", "Commands, idle cost and a reboot with 100 stacks", stacks::measure),
    compared(
        "cluster/sweep",
        "Every operation through each interface, at two sizes",
        sweep::measure,
    ),
    own("cluster/nodes", "50 daemons: [NODES] [TASKS] [IDLE_SECONDS]", cluster::measure),
    own("cluster/failover", "The leader is killed: [ROUNDS]", failover::measure),
    own("cluster/churn", "Memory while services come and go: [CYCLES]", churn::measure),
    program(
        "cluster/install",
        "Installation over SSH and an upgrade, with packages: NODES",
        Program::example(LAB_PACKAGE, "installation")
            .with_input(Input::Releases)
            .with_sizes(&["4"], &["10"])
            .with_tools(&["fish", "ps", "ssh", "sshd", "sudo"]),
    ),
    program(
        "cluster/fleet",
        "Three managers with simulated nodes: AGENTS TASKS",
        Program::binary("swarm-fleet", "fleet-bench")
            .with_input(Input::DataDir)
            .with_sizes(&["20", "300"], &["1000", "30000"]),
    ),
    program(
        "manager/store",
        "The Raft store: [writes] [tables] [reopen] [failover]",
        Program::example("swarm-raft-store", "measure")
            .with_input(Input::DataDir)
            .with_sizes(&["tables"], &[]),
    ),
    program(
        "manager/placement",
        "Throughput of the scheduler",
        Program::example("swarm-scheduler", "placements"),
    ),
    program(
        "manager/scale-up",
        "One change among a million tasks: [TASKS]",
        Program::example("swarm-orchestrator", "scale_up").with_sizes(&["10000"], &[]),
    ),
    program(
        "manager/history",
        "A week of events and usage for 1,000 tasks",
        Program::example("swarm-history", "week").with_input(Input::DataDir),
    ),
    program(
        "manager/flood",
        "A manager under attack by unprivileged callers: [SECONDS]",
        Program::example(LAB_PACKAGE, "flood").with_sizes(&["5"], &[]),
    ),
    program(
        "network/changes",
        "Cost of a change with many services",
        Program::example("swarm-overlay-net", "changes"),
    ),
    program(
        "network/streams",
        "Throughput against kernel VXLAN and wireguard-go",
        Program::example("swarm-overlay-net", "streams").with_tools(&["wireguard-go"]),
    ),
    program(
        "network/dns",
        "Query rate against NSD",
        Program::example("swarm-dns", "throughput").with_packages(&["dnsperf", "nsd"]),
    ),
    program(
        "network/policy",
        "Cost and delay of 1,000 rules",
        Program::example(LAB_PACKAGE, "network-policy"),
    ),
    program(
        "network/ingress",
        "Against Traefik, HAProxy and nginx: [SECONDS] [CASE…] [PEER…]",
        Program::example(LAB_PACKAGE, "http-proxy")
            .with_input(Input::NginxImage)
            .with_sizes(&["1", "http1"], &[])
            .with_tools(&["curl", "proxy-peers", "traefik"]),
    ),
    program(
        "updates/ports",
        "Requests lost by updates, a drain and a node failure: UPDATES",
        Program::example(LAB_PACKAGE, "rolling")
            .with_input(Input::NginxImage)
            .with_sizes(&["2"], &["100"]),
    ),
    program(
        "updates/routes",
        "Requests to a route that updates lose: [UPDATES]",
        Program::example(LAB_PACKAGE, "http-rolling").with_sizes(&["2"], &[]),
    ),
    program(
        "updates/canary",
        "Verdicts of canary releases under load: [VERSIONS]",
        Program::example(LAB_PACKAGE, "canary").with_sizes(&["1"], &[]),
    ),
    program(
        "updates/postgres-ha",
        "Pauses of writes to the PostgreSQL template, and the cost of its hostname: ROUNDS",
        Program::example(LAB_PACKAGE, "postgres_ha").with_sizes(&["1"], &["5"]).with_tools(&[
            "mmdebstrap",
            "rclone",
            "weed",
        ]),
    ),
    program(
        "node/volumes",
        "Moves against rsync, and backups against restic",
        Program::example(LAB_PACKAGE, "volumes").with_tools(&["rsync", "ssh", "sshd"]),
    ),
    program(
        "node/backup-downtime",
        "How long a backup of 2 GB stops a service that has no dump command",
        Program::example(LAB_PACKAGE, "backup_downtime"),
    ),
    program(
        "node/snapshots",
        "A snapshot's pause of PostgreSQL, and a clone against pg_dump: MEGABYTES",
        Program::example(LAB_PACKAGE, "snapshots")
            .with_sizes(&["100"], &["2000"])
            .with_tools(&["mkfs.xfs", "postgresql"]),
    ),
    program(
        "node/log-forwarding",
        "50,000 lines per second to a syslog receiver",
        Program::example(LAB_PACKAGE, "logs"),
    ),
    program(
        "node/log-search",
        "A time range, and a search against ripgrep: MEGABYTES",
        Program::example(LAB_PACKAGE, "log_search")
            .with_sizes(&["20"], &["1000"])
            .with_packages(&["ripgrep"]),
    ),
];

/// Creates a cluster of the system and measures it once. The caller removes the cluster.
type Measure = fn(&mut dyn System, &Settings, &mut Report) -> Result<()>;
/// Measures the same work without an orchestrator, under the same labels.
type Floor = fn(&Settings, &mut Report) -> Result<()>;
type MeasureOwn = fn(&mut Swarmd, &Settings, &mut Report) -> Result<()>;

/// A row of the table.
pub struct Case {
    pub name: &'static str,
    /// Ends with the arguments that the case accepts after `--`, if any.
    summary: &'static str,
    pub runner: Runner,
}

pub enum Runner {
    /// Runs on this project and on Docker.
    Compared {
        measure: Measure,
        floor: Option<Floor>,
    },
    /// Runs only on this project.
    Own(MeasureOwn),
    Program(Program),
}

const fn compared(name: &'static str, summary: &'static str, measure: Measure) -> Case {
    Case { name, summary, runner: Runner::Compared { measure, floor: None } }
}

const fn own(name: &'static str, summary: &'static str, measure: MeasureOwn) -> Case {
    Case { name, summary, runner: Runner::Own(measure) }
}

const fn program(name: &'static str, summary: &'static str, program: Program) -> Case {
    Case { name, summary, runner: Runner::Program(program) }
}

impl Case {
    const fn with_floor(mut self, function: Floor) -> Self {
        if let Runner::Compared { floor, .. } = &mut self.runner {
            *floor = Some(function);
        }
        self
    }

    pub fn is_compared(&self) -> bool {
        matches!(self.runner, Runner::Compared { .. })
    }

    fn accepts_args(&self) -> bool {
        match &self.runner {
            Runner::Compared { .. } => false,
            Runner::Own(_) => true,
            Runner::Program(program) => program.accepts_args(),
        }
    }

    fn is_selected_by(&self, name: &str) -> bool {
        self.name == name || self.name.split('/').next() == Some(name)
    }
}

/// Returns the cases with these names or groups, or the comparison with Docker if there are none.
/// With `has_args`, the selection must be one case that accepts arguments.
pub fn select(names: &[String], has_args: bool) -> Result<Vec<&'static Case>> {
    for name in names {
        let exists = CASES.iter().any(|case| case.is_selected_by(name));
        ensure!(exists, "unknown case {name:?}: run cargo xtask bench --list");
    }

    let mut cases: Vec<&Case> = CASES.iter().collect();
    if names.is_empty() {
        cases.retain(|case| case.is_compared());
    } else {
        cases.retain(|case| names.iter().any(|name| case.is_selected_by(name)));
    }

    let accepts_args = matches!(cases[..], [case] if case.accepts_args());
    ensure!(!has_args || accepts_args, "arguments after -- require one case that accepts them");
    Ok(cases)
}

/// Formats one line per case.
pub fn list() -> String {
    let mut text = String::new();
    for case in CASES {
        let mark = if case.is_compared() { '*' } else { ' ' };
        text += &format!("{mark} {:20} {}\n", case.name, case.summary);
    }
    text + "\n* compared with Docker, and run by default\n"
}

/// The settings of one invocation.
pub struct Settings {
    /// Directory of the binaries under test.
    pub bin_dir: PathBuf,
    /// Scratch directory, which is removed on drop. Cases may keep files in it between runs.
    pub work_dir: PathBuf,
    /// The arguments after `--`.
    pub args: Vec<String>,
    pub is_quick: bool,
}

impl Settings {
    /// Creates the scratch directory.
    pub fn new(options: &Options, bin_dir: PathBuf) -> Result<Self> {
        let work_dir = PathBuf::from(format!("{SCRATCH_ROOT}/swarm-bench-{}", std::process::id()));
        fs::create_dir(&work_dir)
            .with_context(|| format!("failed to create {}", work_dir.display()))?;
        Ok(Self { bin_dir, work_dir, args: options.args.clone(), is_quick: options.quick })
    }

    /// Selects a size. The quick one only shows that a case runs.
    pub fn size<T>(&self, quick: T, full: T) -> T {
        if self.is_quick { quick } else { full }
    }
}

impl Drop for Settings {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.work_dir);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(line: &str, has_args: bool) -> Result<Vec<&'static str>> {
        let names: Vec<String> = line.split_whitespace().map(String::from).collect();
        Ok(select(&names, has_args)?.iter().map(|case| case.name).collect())
    }

    #[test]
    fn selects_by_name_or_group() {
        let images = ["images/build", "images/pull", "images/deploy"];
        assert_eq!(selected("images images/pull", false).unwrap(), images);
        assert_eq!(selected("cluster/fleet", true).unwrap(), ["cluster/fleet"]);

        let default = selected("", false).unwrap();
        assert!(default.contains(&"network/requests") && !default.contains(&"cluster/fleet"));
    }

    #[test]
    fn rejects_unknown_names_and_unused_arguments() {
        assert!(selected("image", false).is_err());
        for names in ["", "cluster", "images/pull", "network/changes"] {
            assert!(selected(names, true).is_err(), "{names}");
        }
    }

    #[test]
    fn programs_exist() {
        let metadata = crate::workspace::metadata().unwrap();
        for case in CASES {
            if let Runner::Program(program) = &case.runner {
                assert!(program.exists(&metadata), "{}", case.name);
            }
        }
    }
}
