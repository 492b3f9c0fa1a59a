//! Headings for the flags of the commands that create or change a container, which have about a
//! hundred flags each.
//!
//! The structs of those flags follow the specs that they fill. A reader looks for a subject instead,
//! so the headings are assigned by flag name. Flags without a heading come first, under "Options".

use clap::{Arg, Command};

/// Commands whose flags are grouped.
const COMMANDS: [&str; 6] =
    ["service create", "service update", "run", "create", "container run", "container create"];

/// Headings and their space-separated flags. A name also stands for the flags that extend it, so
/// `dns` covers `--dns-add` and `--dns-search`. The first match wins.
const GROUPS: [(&str, &str); 13] = [
    ("Labels", "label container-label annotation"),
    ("Process", "env entrypoint args workdir user group init tty interactive stop runtime"),
    ("Storage", "mount volume volumes-from tmpfs read-only secret config"),
    (
        "Network",
        "network publish expose route maintenance endpoint-mode lb-policy idle-timeout allow dns \
         host add-host hostname domainname ip ip6 mac-address link",
    ),
    ("Placement", "constraint placement-pref replicas-max-per-node singleton priority"),
    (
        "Resources",
        "limit reserve cpu cpus cpuset memory pids-limit oom blkio device-read device-write gpus \
         generic-resource shm-size ulimit cgroup-parent",
    ),
    (
        "Security",
        "privileged cap security-opt userns docker-socket device sysctl pid ipc uts cgroupns",
    ),
    ("Health and restarts", "health no-healthcheck restart post-start pre-stop depends-on"),
    ("Updates", "update auto-update"),
    ("Canary releases", "canary"),
    (
        "Rollbacks",
        "rollback-parallelism rollback-delay rollback-monitor rollback-ready-timeout \
         rollback-failure-action rollback-max-failure-ratio rollback-order",
    ),
    ("Jobs", "max-concurrent schedule timezone concurrency history run-timeout"),
    ("Logs", "log"),
];

/// Builds `root`, which defines the arguments of all commands, and assigns the headings.
pub fn apply(mut root: Command) -> Command {
    root.build();
    with_headings(root, "")
}

/// `path` is the command's name without `swarmctl`.
fn with_headings(command: Command, path: &str) -> Command {
    if COMMANDS.contains(&path) {
        return command.mut_args(with_heading);
    }

    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        with_headings(subcommand, path.trim_start())
    })
}

fn with_heading(arg: Arg) -> Arg {
    let flag = arg.get_long().filter(|_| !arg.is_global_set());
    match flag.and_then(heading) {
        Some(heading) => arg.help_heading(heading),
        None => arg,
    }
}

fn heading(flag: &str) -> Option<&'static str> {
    let covers = |name: &str| flag == name || flag.starts_with(&format!("{name}-"));
    GROUPS.iter().find(|(_, names)| names.split(' ').any(covers)).map(|(heading, _)| *heading)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;

    #[test]
    fn only_a_few_flags_have_no_heading() {
        for path in COMMANDS {
            let args = format!("swarmctl {path} --help");
            let help = Cli::parse_args(args.split(' ')).unwrap_err().to_string();
            assert!(help.contains("\nNetwork:\n"), "{help}");
        }

        let root = apply(Cli::definition());
        for path in COMMANDS {
            let command =
                path.split(' ').fold(&root, |parent, name| parent.find_subcommand(name).unwrap());
            let visible = command.get_arguments().filter(|arg| !arg.is_hide_set());
            let ungrouped = visible.filter(|arg| arg.get_help_heading().is_none());
            let flags: Vec<&str> = ungrouped.filter_map(Arg::get_long).collect();
            assert!(flags.len() <= 18, "add the new flags of {path} to GROUPS: {flags:?}");
        }
    }
}
