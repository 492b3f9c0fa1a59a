//! Checks that the commands that messages and comments recommend exist, such as the one in
//! `run 'swarmctl cluster unlock'`.

use std::path::{Path, PathBuf};

use clap::Command;

use crate::Cli;

/// Words that stand for a subcommand. Any other placeholder stands for an object, so that
/// `volume backup {name}` is reported for its missing `create`.
const COMMAND_PLACEHOLDERS: [&str; 6] =
    ["…", "COMMAND", "{command}", "{noun}", "{short}", "{verb}"];

fn collect_sources(dir: &Path, paths: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_sources(&path, paths);
        } else if path.extension().is_some_and(|name| name == "rs" || name == "js") {
            paths.push(path);
        }
    }
}

/// Returns the arguments of each command in single quotes or backticks.
fn quoted_commands(source: &str) -> Vec<Vec<&str>> {
    let mut commands = Vec::new();
    for quote in ['\'', '`'] {
        for rest in source.split(&format!("{quote}swarmctl ")).skip(1) {
            let words = rest.split([quote, '"']).next().unwrap().split_whitespace();
            // A string or a comment can continue on the next line.
            commands
                .push(words.filter(|word| !["\\", "//", "///", "//!"].contains(word)).collect());
        }
    }
    commands
}

/// Returns whether the subcommands and the long flags in `args` exist.
fn exists(command: &Command, args: &[&str]) -> bool {
    let Some((word, rest)) = args.split_first() else { return true };

    // An optional flag can follow the name directly, as in `restore{flag}`.
    let name = word.split_once('{').map_or(*word, |(name, _)| name);
    if let Some(subcommand) = command.find_subcommand(name) {
        return exists(subcommand, rest);
    }
    if command.is_subcommand_required_set() && !word.starts_with('-') {
        return COMMAND_PLACEHOLDERS.contains(word);
    }

    let mut flags = args.iter().copied().filter_map(long_flag);
    flags.all(|flag| command.get_arguments().any(|arg| arg.get_long() == Some(flag)))
}

/// Returns the name in `--name` or `--name=value`, unless the name has a placeholder.
fn long_flag(word: &str) -> Option<&str> {
    let name = word.strip_prefix("--")?.split('=').next()?;
    let is_literal = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    (is_literal && !name.is_empty()).then_some(name)
}

#[test]
fn commands_in_messages_exist() {
    let mut root = Cli::definition();
    root.build();
    for invalid in ["volume copies", "update --autolock", "volume backup {name}", "ps -a --every"] {
        let args: Vec<&str> = invalid.split(' ').collect();
        assert!(!exists(&root, &args), "{invalid}");
    }

    let mut paths = Vec::new();
    collect_sources(Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap(), &mut paths);

    let mut count = 0;
    let mut unknown = Vec::new();
    for path in paths {
        let source = std::fs::read_to_string(&path).unwrap();
        for args in quoted_commands(&source) {
            count += 1;

            // Without a command, as in `swarmctl --format`, the text is about a flag of many commands.
            let has_command = args.first().is_some_and(|word| !word.starts_with('-'));
            if has_command && !exists(&root, &args) {
                unknown.push(format!("{}: swarmctl {}", path.display(), args.join(" ")));
            }
        }
    }

    assert!(unknown.is_empty(), "{}", unknown.join("\n"));
    assert!(count > 100, "only {count} commands were found");
}
