//! `ARCHITECTURE.md` must list every crate, and all commands in the documentation must exist.

use crate::tidy::tree::{TextFile, Tree};
use crate::tidy::violation::Violation;
use crate::workspace::Package;

const ARCHITECTURE: &str = "ARCHITECTURE.md";
const CLI_SRC: &str = "crates/ctl/src";
/// Documents with examples to check.
const CHECKED_DOCS: [&str; 3] = ["README.md", "deploy/demo/README.md", ARCHITECTURE];
/// Commands that have no source file.
const BUILTIN_COMMANDS: [&str; 2] = ["version", "help"];

pub fn check(tree: &Tree, packages: &[Package]) -> Vec<Violation> {
    let mut violations = unlisted_crates(tree, packages);
    let commands = Commands { tree };
    for path in CHECKED_DOCS {
        if let Some(file) = tree.file(path) {
            violations.extend(unknown_commands(file, &commands));
        }
    }
    violations
}

/// Reports crates that are missing from `ARCHITECTURE.md`.
fn unlisted_crates(tree: &Tree, packages: &[Package]) -> Vec<Violation> {
    let architecture = tree.file(ARCHITECTURE).map(|file| file.text.as_str()).unwrap_or_default();
    let missing =
        packages.iter().filter(|package| !architecture.contains(&format!("`{}`", package.dir)));
    let report = |package: &Package| Violation {
        path: ARCHITECTURE.into(),
        line: 0,
        rule: "docs",
        message: format!("code map is missing `{}` ({})", package.dir, package.name),
    };
    missing.map(report).collect()
}

/// Reports unknown commands in code blocks.
fn unknown_commands(file: &TextFile, commands: &Commands<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut in_block = false;
    for (index, line) in file.text.lines().enumerate() {
        let line = line.trim();
        if line.starts_with("```") {
            in_block = !in_block;
        }
        let Some(args) = in_block.then(|| command_words(line)).flatten() else { continue };
        if !commands.contains(&args) {
            violations.push(Violation {
                path: file.path.clone(),
                line: index + 1,
                rule: "docs",
                message: format!("unknown swarmctl command: {}", args.join(" ")),
            });
        }
    }
    violations
}

/// Returns up to two words after `swarmctl`, stopping at the first flag or argument.
fn command_words(line: &str) -> Option<Vec<String>> {
    let line = line.strip_prefix("$ ").unwrap_or(line);
    let rest = line.split_once("swarmctl ").filter(|(before, _)| can_precede_command(before))?.1;
    let is_word = |arg: &&str| arg.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    let args = rest.split_whitespace().take_while(|w| !w.starts_with('-')).take_while(is_word);
    Some(args.take(2).map(str::to_owned).collect())
}

/// Returns whether a command can start after this text.
fn can_precede_command(before: &str) -> bool {
    let before = before.trim_end();
    before.is_empty()
        || ["/", "do", "$(", "|", "--", "--release/"].iter().any(|e| before.ends_with(e))
}

/// CLI commands, looked up as enum variants in the source file of each command group.
struct Commands<'a> {
    tree: &'a Tree,
}

impl Commands<'_> {
    /// Returns whether a command exists. For example, `node ls` is `Ls(…)` in `node.rs`, `init` is `Init(…)` in
    /// `cluster.rs`, and `login` is `Login(LoginFlags)` in `cli.rs`.
    fn contains(&self, args: &[String]) -> bool {
        match args {
            [] => true,
            [first, ..] if BUILTIN_COMMANDS.contains(&first.as_str()) => true,
            [first, second] if self.has_subcommand(first, second) => true,
            [first, ..] => self.has_subcommand("cluster", first) || self.is_leaf_command(first),
        }
    }

    /// Returns whether `name` is a top-level command with flags instead of subcommands.
    fn is_leaf_command(&self, name: &str) -> bool {
        let (name, flags) = (variant_name(name), format!("{}Flags", variant_name(name)));
        let path = format!("{CLI_SRC}/cli.rs");
        let source = self.tree.sources.iter().find(|source| source.path == path);
        source.is_some_and(|source| !source.find_tokens(&[&name, "(", &flags]).is_empty())
    }

    fn has_subcommand(&self, group: &str, subcommand: &str) -> bool {
        let path = format!("{CLI_SRC}/commands/{group}.rs");
        let source = self.tree.sources.iter().find(|source| source.path == path);
        source
            .is_some_and(|source| !source.find_tokens(&[&variant_name(subcommand), "("]).is_empty())
    }
}

/// Converts a command name to its variant name, such as `join-token` to `JoinToken`.
fn variant_name(command: &str) -> String {
    let mut name = String::new();
    for part in command.split('-') {
        let mut letters = part.chars();
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        name.push_str(letters.as_str());
    }
    name
}

#[cfg(test)]
mod tests {
    use super::super::fixture::package;
    use super::*;

    fn tree(files: &[(&str, &str)]) -> Tree {
        let file =
            |(path, text): &(&str, &str)| TextFile { path: (*path).into(), text: (*text).into() };
        Tree::from_files(files.iter().map(file).collect()).unwrap()
    }

    #[test]
    fn reports_unlisted_crate() {
        let tree = tree(&[("ARCHITECTURE.md", "| `crates/api` | types |")]);
        let violations = check(&tree, &[package("swarm-api", &[]), package("swarm-dns", &[])]);
        assert_eq!(violations.len(), 1);
        assert_eq!(violations[0].message, "code map is missing `crates/dns` (swarm-dns)");
    }

    #[test]
    fn reports_unknown_command() {
        let readme = "swarmctl prose is not checked\n```console\n$ swarmctl node ls\n\
                      $ swarmctl join-token -q worker\n$ swarmctl node fly m1\n```\n";
        let files = [
            ("README.md", readme),
            ("crates/ctl/src/commands/node.rs", "enum NodeCommand { Ls(Flags) }"),
            ("crates/ctl/src/commands/cluster.rs", "enum ClusterCommand { JoinToken(Flags) }"),
        ];
        let violations = check(&tree(&files), &[]);
        assert_eq!(super::super::fixture::lines(&violations), [5]);
        assert_eq!(violations[0].message, "unknown swarmctl command: node fly");
    }
}
