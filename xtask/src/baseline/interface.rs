//! The names on which the scripts and Compose files of users depend, one per line:
//!
//! ```text
//! command swarmctl service ls
//! compose services.*.image
//! flag swarmctl service ls --quiet
//! label swarm.sharing
//! variable SWARM_HOST
//! ```
//!
//! Commands, flags and environment variables come from the help of the programs. The flags of
//! `swarmd` are also the keys of its configuration file.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::{process, workspace};

const PROGRAMS: [&str; 2] = ["swarmctl", "swarmd"];
/// The page that a test generates from the Compose schema.
const COMPOSE_PAGE: &str = "docs/compose.md";
/// Deepest indentation of a command or a flag in the help. Descriptions are indented further.
const MAX_ENTRY_INDENT: usize = 6;

/// Returns the names of the programs in `bin_dir`, and of the working tree.
pub fn list(bin_dir: &Path) -> Result<String> {
    let mut names = BTreeSet::new();
    for program in PROGRAMS {
        add_command(&bin_dir.join(program), program, &mut names)?;
    }

    let root = workspace::root();
    let page = fs::read_to_string(root.join(COMPOSE_PAGE))?;
    names.extend(page.lines().filter_map(compose_key).map(|key| format!("compose {key}")));
    add_labels(&root.join("crates"), &mut names)?;

    Ok(names.into_iter().map(|name| name + "\n").collect())
}

/// Adds `command`, such as `swarmctl service`, with its flags and its subcommands.
fn add_command(program: &Path, command: &str, names: &mut BTreeSet<String>) -> Result<()> {
    // The root of `swarmctl` lists some commands in several groups.
    if !names.insert(format!("command {command}")) {
        return Ok(());
    }

    let text =
        process::capture(Command::new(program).args(command.split(' ').skip(1)).arg("--help"))?;
    let entries = parse_help(&text);
    ensure!(text.contains("Usage: "), "{command} --help printed no usage");

    for entry in entries {
        let kind = if entry.is_command { "command" } else { "flag" };
        if entry.is_command {
            add_command(program, &format!("{command} {}", entry.names()[0]), names)?;
        }
        names.extend(entry.names().iter().map(|name| format!("{kind} {command} {name}")));
        names.extend(entry.variable().map(|name| format!("variable {name}")));
    }
    Ok(())
}

/// A command or a flag in the help.
struct Entry {
    is_command: bool,
    /// The names and the description, on one line. It is not empty.
    text: String,
}

impl Entry {
    /// Returns the names, followed by the aliases that the help shows.
    fn names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for word in self.text.split(' ') {
            names.extend(word.split([',', '[']).next());
            // Only a short flag, such as `-q,`, is followed by another name.
            if !word.ends_with(',') {
                break;
            }
        }

        let aliases = self.annotation("alias").or_else(|| self.annotation("aliases"));
        names.extend(aliases.into_iter().flat_map(|list| list.split(", ")));
        names
    }

    fn variable(&self) -> Option<&str> {
        self.annotation("env")?.split('=').next()
    }

    /// Returns the value in `[KEY: VALUE]`.
    fn annotation(&self, key: &str) -> Option<&str> {
        let (_, rest) = self.text.split_once(&format!("[{key}: "))?;
        rest.split(']').next()
    }
}

fn parse_help(text: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut heading = "";
    let mut is_in_entry = false;

    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let indent = line.len() - line.trim_start().len();
        let words = line.split_whitespace().collect::<Vec<_>>().join(" ");

        if indent > MAX_ENTRY_INDENT {
            if is_in_entry && let Some(entry) = entries.last_mut() {
                entry.text = format!("{} {words}", entry.text);
            }
            continue;
        }
        if indent == 0 {
            heading = line;
        }

        let is_command = heading.ends_with("Commands:");
        let is_help = words.starts_with("help ") || words.starts_with("-h, --help");
        is_in_entry = indent > 0 && (is_command || words.starts_with('-')) && !is_help;
        if is_in_entry {
            entries.push(Entry { is_command, text: words });
        }
    }
    entries
}

/// Returns the key in a row of the Compose page, if the key has an effect.
fn compose_key(line: &str) -> Option<&str> {
    let (key, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
    rest.starts_with("yes").then_some(key)
}

fn add_labels(dir: &Path, names: &mut BTreeSet<String>) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            add_labels(&path, names)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path)?;
            names.extend(source.lines().filter_map(label).map(|name| format!("label {name}")));
        }
    }
    Ok(())
}

/// Returns the label that a line of Rust defines as a constant. A prefix of labels is none.
fn label(line: &str) -> Option<&str> {
    let (declaration, value) = line.split_once(": &str = \"")?;
    let name = value.strip_suffix("\";")?;
    let is_label = name.starts_with("swarm.") && !name.ends_with('.');
    (is_label && declaration.contains("const ")).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "\
Manage containers

Usage: swarmctl container [OPTIONS] <COMMAND>

Commands:
  ps    List containers [alias: ls]
  help  Print this message

Arguments:
  <NAME>  Container, such as
          --not-a-flag

Options:
  -H, --host <HOST>   Daemon to connect to [env:
                      SWARM_HOST=]
      --net[=<BOOL>]  Connect it, unlike
                      --offline [aliases: --lan, --wan]
  -h, --help          Print help

Examples:
  swarmctl container ps
";

    #[test]
    fn finds_the_commands_flags_and_variables_in_a_help() {
        let entries = parse_help(HELP);

        let names: Vec<_> = entries.iter().map(|e| (e.is_command, e.names().join(" "))).collect();
        let expected = [(true, "ps ls"), (false, "-H --host"), (false, "--net --lan --wan")];
        assert_eq!(names, expected.map(|(is_command, text)| (is_command, text.to_owned())));
        assert_eq!(entries[1].variable(), Some("SWARM_HOST"));
    }
}
