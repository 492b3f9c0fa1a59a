//! Layout of `swarmctl --help`: top-level commands grouped by purpose, and usage examples.
//!
//! clap lists subcommands under a single heading, so the groups are rendered into the help
//! template.

use clap::Command;
use clap::builder::StyledStr;

use super::examples::EXAMPLES;

/// Help headings and the space-separated top-level commands under each, in display order.
pub const GROUPS: [(&str, &str); 8] = [
    ("Service Commands", "stack template service route network secret config volume backup-target"),
    ("Cluster Commands", "init join node cluster migrate notification plugin rebalance"),
    ("Monitoring Commands", "ui top info inspect events doctor support-bundle what-if system"),
    (
        "Container Commands",
        "run exec debug ps logs attach cp stats port-forward create start stop restart kill \
         update pause unpause wait rm rename port diff export commit container",
    ),
    ("Image Commands", "build images pull push login logout image manifest registry"),
    ("Security Commands", "user sso client audit certificate acme trust scan"),
    ("Client Commands", "context completion version"),
    ("Development Commands", "lab"),
];

/// The commands of daily work, which the help lists first.
const COMMON_COMMANDS: [&str; 11] = [
    "stack deploy",
    "stack ls",
    "stack history",
    "stack rollback",
    "service ls",
    "service ps",
    "service logs",
    "exec",
    "doctor",
    "node ls",
    "ui",
];

const FOOTER: &str = "See 'swarmctl COMMAND --help' to list a command's options.";

/// Adds the grouped command list and the examples to the root command.
pub fn customize(root: Command) -> Command {
    let template = root_help_template(&root);
    with_examples(root, "").help_template(template).after_help(FOOTER)
}

fn root_help_template(root: &Command) -> StyledStr {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");

    text += &common_commands(root);
    for (heading, names) in GROUPS {
        text += &format!("{header}{heading}:{header:#}\n");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let name = command.get_name();
            let about = summary(command);
            text += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
        text.push('\n');
    }

    format!("{text}{header}Options:{header:#}\n{{options}}{{after-help}}").into()
}

fn common_commands(root: &Command) -> String {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let width = COMMON_COMMANDS.iter().map(|path| path.len()).max().unwrap_or(0);

    let mut text = format!("{header}Common Commands:{header:#}\n");
    for path in COMMON_COMMANDS {
        let command = path.split(' ').try_fold(root, |parent, name| parent.find_subcommand(name));
        let about = command.map(summary).unwrap_or_default();
        text += &format!("  {literal}{path:width$}{literal:#}  {about}\n");
    }
    text + "\n"
}

/// Returns the one-line description of a command.
pub fn summary(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Appends examples to the help of `command` and its subcommands. `path` is the command's name
/// without `swarmctl`.
fn with_examples(mut command: Command, path: &str) -> Command {
    if let Some((_, examples)) = EXAMPLES.iter().find(|(name, _)| *name == path) {
        let header = command.get_styles().get_header();
        let mut text = match command.get_after_help() {
            Some(existing) => format!("{existing}\n\n"),
            None => String::new(),
        };
        text += &format!("{header}Examples:{header:#}");
        for example in *examples {
            text += &format!("\n  {example}");
        }
        command = command.after_help(text);
    }

    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        with_examples(subcommand, path.trim_start())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Cli;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let root = Cli::definition();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut expected: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.1.split(' ')).collect();
        expected.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, expected);
    }

    #[test]
    fn common_commands_exist() {
        let root = Cli::definition();
        for path in COMMON_COMMANDS {
            let found =
                path.split(' ').try_fold(&root, |parent, name| parent.find_subcommand(name));
            assert!(found.is_some(), "{path}");
        }
    }

    #[test]
    fn root_help_lists_groups_and_options() {
        let help = Cli::definition().render_help().to_string();
        assert!(help.contains("\nService Commands:\n  stack "), "{help}");
        assert!(help.contains("\nOptions:\n  -H, --host"), "{help}");
    }

    #[test]
    fn examples_parse_and_appear_in_help() {
        for (path, examples) in EXAMPLES {
            let args = format!("swarmctl {path} --help");
            let help = Cli::parse_args(args.split(' ')).unwrap_err().to_string();
            for example in *examples {
                assert!(example.starts_with(&format!("swarmctl {path}")), "{example}");
                assert!(help.contains(example), "{help}");
                let result = Cli::parse_args(shlex::split(example).unwrap());
                assert!(result.is_ok(), "{example}: {result:?}");
            }
        }
    }
}
