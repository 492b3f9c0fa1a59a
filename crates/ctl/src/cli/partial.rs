//! Parsing with only the invoked part of the command tree. Building the whole tree takes half of a short command's CPU
//! time. Help, errors and commands that are not listed here use the whole tree.

use std::ffi::OsString;

use clap::{ArgMatches, Args, Command, Subcommand};

use super::command_args;
use crate::client::target::DaemonTarget;
use crate::commands::cluster::ClusterCommand;
use crate::commands::config::ConfigCommand;
use crate::commands::container::{ContainerCommand, ContainerGroupCommand};
use crate::commands::image::{ImageCommand, ImageShortcut};
use crate::commands::network::NetworkCommand;
use crate::commands::node::NodeCommand;
use crate::commands::secret::SecretCommand;
use crate::commands::service::ServiceCommand;
use crate::commands::stack::StackCommand;
use crate::commands::volume::VolumeCommand;

/// Adds subcommands to a command.
type Augment = fn(Command) -> Command;

/// The command groups that scripts call most often.
const GROUPS: [(&str, Augment); 9] = [
    ("config", ConfigCommand::augment_subcommands),
    ("container", ContainerGroupCommand::augment_subcommands),
    ("image", ImageCommand::augment_subcommands),
    ("network", NetworkCommand::augment_subcommands),
    ("node", NodeCommand::augment_subcommands),
    ("secret", SecretCommand::augment_subcommands),
    ("service", ServiceCommand::augment_subcommands),
    ("stack", StackCommand::augment_subcommands),
    ("volume", VolumeCommand::augment_subcommands),
];

/// Parses `args`, which start with the binary name. Returns `None` if they must be parsed with the whole tree.
pub fn parse(args: &[OsString]) -> Option<ArgMatches> {
    definition(command_args(args).next()?)?.try_get_matches_from(args).ok()
}

/// Returns a root command that contains the top-level command `name`.
fn definition(name: &str) -> Option<Command> {
    let root = DaemonTarget::augment_args(Command::new("swarmctl"));
    if let Some((name, augment)) = GROUPS.iter().find(|(group, _)| *group == name) {
        Some(root.subcommand(augment(Command::new(*name).subcommand_required(true))))
    } else if ContainerCommand::has_subcommand(name) {
        Some(ContainerCommand::augment_subcommands(root))
    } else if ClusterCommand::has_subcommand(name) {
        Some(ClusterCommand::augment_subcommands(root))
    } else {
        ImageShortcut::has_subcommand(name).then(|| ImageShortcut::augment_subcommands(root))
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, FromArgMatches};

    use super::*;
    use crate::Cli;

    /// Describes all arguments of `command` and its subcommands.
    fn arguments(command: &Command) -> Vec<String> {
        let own = command.get_arguments().map(|arg| format!("{} {arg:?}", command.get_name()));
        own.chain(command.get_subcommands().flat_map(arguments)).collect()
    }

    #[test]
    fn partial_trees_are_small_parts_of_the_whole_tree() {
        let whole = Cli::command();
        let total = arguments(&whole).len();
        for command in whole.get_subcommands() {
            let name = command.get_name();
            let Some(root) = definition(name) else { continue };
            assert_eq!(arguments(root.find_subcommand(name).unwrap()), arguments(command));
            assert!(root.get_arguments().eq(whole.get_arguments()));
            assert!(arguments(&root).len() < total / 3, "{name}");
        }
    }

    #[test]
    fn parses_like_the_whole_tree_or_not_at_all() {
        let split = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        let describe = |matches| format!("{:?}", Cli::from_arg_matches(&matches).unwrap());
        for line in
            ["x service ls -q", "x -c node service list", "x run -d a ps", "x info", "x images"]
        {
            let whole = Cli::command().try_get_matches_from(split(line)).unwrap();
            assert_eq!(describe(parse(&split(line)).unwrap()), describe(whole));
        }
        for line in
            ["x", "x service", "x service ls -h", "x -V node ls", "x -H a -c b ps", "x lab ls"]
        {
            assert!(parse(&split(line)).is_none(), "{line}");
        }
    }
}
