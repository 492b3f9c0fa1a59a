//! Generates `docs/reference/swarmctl.md` from the command definitions, and tests that the file is
//! up to date.

use clap::Command;
use expect_test::expect_file;

use super::flag_groups;
use super::help::{GROUPS, summary};
use crate::Cli;

const INTRODUCTION: &str = "\
# `swarmctl` reference

This page is generated from the command definitions. To update it, run
`UPDATE_EXPECT=1 cargo xtask test up_to_date`.

These options apply to all commands:
";

/// Width of the help output in columns. Fixed, so that the page does not depend on the terminal.
const HELP_WIDTH: usize = 110;

fn render() -> String {
    let root = flag_groups::apply(Cli::definition().term_width(HELP_WIDTH));
    let options = root.clone().help_template("{options}").render_help();
    let mut page = format!("{INTRODUCTION}\n```text\n{options}```\n");

    for (heading, names) in GROUPS {
        page += &format!("\n## {heading}\n\n| Command | Description |\n|---|---|\n");
        let commands = names.split(' ').filter_map(|name| root.find_subcommand(name));
        for command in commands.clone() {
            let name = command.get_name();
            page += &format!("| [`{name}`](#swarmctl-{name}) | {} |\n", summary(command));
        }
        page.extend(commands.map(|command| render_section(&root, command, "swarmctl")));
    }
    page
}

/// Renders the help of `command` and its subcommands. `parent` is the full name of the parent
/// command.
fn render_section(root: &Command, command: &Command, parent: &str) -> String {
    let name = format!("{parent} {}", command.get_name());
    if parent != "swarmctl"
        && let Some(top_level) = root.find_subcommand(command.get_name())
        && has_same_interface(top_level, command)
    {
        let short = command.get_name();
        return format!("\n### {name}\n\nSame as [`swarmctl {short}`](#swarmctl-{short}).\n");
    }

    let without_global_args = command.clone().mut_args(|arg| {
        let hide = arg.is_hide_set() || arg.is_global_set() || arg.get_id() == "help";
        arg.hide(hide).hide_env_values(true)
    });

    let help = without_global_args.clone().render_help().to_string();
    let lines: Vec<&str> = help.lines().map(str::trim_end).collect();
    let mut text = format!("\n### {name}\n\n```text\n{}\n```\n", lines.join("\n"));

    let visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    text.extend(visible.map(|subcommand| render_section(root, subcommand, &name)));
    text
}

fn has_same_interface(a: &Command, b: &Command) -> bool {
    summary(a) == summary(b) && a.get_arguments().eq(b.get_arguments())
}

#[test]
fn cli_reference_is_up_to_date() {
    expect_file!["../../../../docs/reference/swarmctl.md"].assert_eq(&render());
}
