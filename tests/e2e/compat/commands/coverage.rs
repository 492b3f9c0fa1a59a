//! Checks that the tables contain every command that both CLIs have.

use std::collections::BTreeSet;
use std::process::Command;

use support::{Outcome, binary, find_tool};

use super::cluster_objects::{MANAGER_MEMBERSHIP, MANAGER_ONLY, WORKER_MEMBERSHIP};
use super::node_objects::{CONTAINERS, IMAGES, NETWORKS, SYSTEM, VOLUMES};

/// Commands and command groups that are not compared, with the reason.
const EXEMPT: &[(&str, &str)] = &[
    ("context", "each CLI stores its contexts in a different format and directory"),
    ("manifest", "docker stores manifest lists on the client, and swarmctl on the node"),
    ("plugin", "requires a plugin; the managed plugin tests use both CLIs"),
    ("stack config", "does not use a daemon; the conformance tests compare Compose conversion"),
    ("trust key", "docker manages Notary keys on the client, and swarmctl cosign keys"),
];

/// Top-level commands that are aliases of a subcommand with a different name.
const ALIASES: &[(&str, &str)] = &[
    ("ps", "container ls"),
    ("images", "image ls"),
    ("rmi", "image rm"),
    ("events", "system events"),
];

/// Returns the subcommands that `docker PARENT --help` lists, each with whether it is a group.
fn docker_subcommands(parent: &[&str]) -> Vec<(String, bool)> {
    // Without a daemon, the CLI does not hide the commands that require a manager.
    let mut command = Command::new(find_tool("docker"));
    command.args(parent).arg("--help").env("DOCKER_HOST", "unix:///nonexistent");
    let help = Outcome::run(&mut command).ok();
    let sections = help.split("\n\n").filter_map(|section| section.split_once("Commands:\n"));
    let entries = sections.flat_map(|(heading, entries)| {
        let is_group = matches!(heading.trim(), "Management" | "Swarm");
        entries.lines().map(move |line| (line.split_whitespace().next().unwrap(), is_group))
    });
    // Plugins are marked with an asterisk.
    entries
        .filter(|(name, _)| !name.ends_with('*'))
        .map(|(name, is_group)| (name.to_owned(), is_group))
        .collect()
}

/// Returns the commands that both CLIs have, such as `run` and `network ls`.
fn shared_commands() -> BTreeSet<String> {
    let mut commands = BTreeSet::new();
    for (name, is_group) in docker_subcommands(&[]) {
        if is_group {
            let subcommands = docker_subcommands(&[&name]).into_iter();
            commands.extend(subcommands.map(|(subcommand, _)| format!("{name} {subcommand}")));
        } else {
            commands.insert(name);
        }
    }
    commands.retain(|command| {
        let mut help = Command::new(binary("swarmctl"));
        Outcome::run(help.args(command.split(' ')).arg("--help")).code == Some(0)
    });
    commands
}

/// Returns whether the words of `line` start with those of `command`.
fn starts_with_command(line: &str, command: &str) -> bool {
    format!("{line} ").starts_with(&format!("{command} "))
}

/// Returns whether `command`, or its top-level alias, is in a table.
fn is_compared(command: &str) -> bool {
    let alias = match (ALIASES.iter().find(|alias| alias.1 == command), command.split_once(' ')) {
        (Some((alias, _)), _) => *alias,
        // The top-level `inspect` accepts objects of any type.
        (None, Some((_, "inspect"))) => command,
        (None, Some(("container" | "image", verb))) => verb,
        (None, _) => command,
    };
    let tables =
        [CONTAINERS, IMAGES, NETWORKS, VOLUMES, SYSTEM, MANAGER_MEMBERSHIP, WORKER_MEMBERSHIP];
    let steps = tables.into_iter().chain(MANAGER_ONLY).flatten();
    steps
        .filter_map(|step| step.command_line())
        .any(|line| starts_with_command(line, command) || starts_with_command(line, alias))
}

#[test]
#[ignore = "needs root, docker"]
fn every_shared_command_is_compared_or_exempt() {
    let commands = shared_commands();
    for expected in ["run", "network ls", "service create", "swarm join"] {
        assert!(commands.contains(expected), "failed to parse Docker's help: {commands:?}");
    }
    let mut missing: Vec<&String> =
        commands.iter().filter(|command| !is_compared(command)).collect();
    for (exempt, reason) in EXEMPT {
        let count = missing.len();
        missing.retain(|command| !starts_with_command(command, exempt));
        assert!(missing.len() < count, "obsolete exemption of {exempt}: {reason}");
    }
    assert!(missing.is_empty(), "add these commands to a table or to EXEMPT: {missing:?}");
}
