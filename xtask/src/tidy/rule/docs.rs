//! `ARCHITECTURE.md` names every crate, and all commands in documents exist.

use crate::tidy::tree::{TextFile, Tree};
use crate::tidy::violation::Violation;
use crate::workspace::Package;

const ARCHITECTURE: &str = "ARCHITECTURE.md";
const CLI_SRC: &str = "crates/ctl/src";
/// Documents whose examples are checked.
const CHECKED_DOCS: [&str; 3] = ["README.md", "deploy/demo/README.md", ARCHITECTURE];
/// Commands without a file of their own.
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

/// Crates that `ARCHITECTURE.md` does not name.
fn unlisted_crates(tree: &Tree, packages: &[Package]) -> Vec<Violation> {
    let map = tree.file(ARCHITECTURE).map(|file| file.text.as_str()).unwrap_or_default();
    let missing = packages.iter().filter(|package| !map.contains(&format!("`{}`", package.dir)));
    let report = |package: &Package| Violation {
        path: ARCHITECTURE.into(),
        line: 0,
        rule: "docs",
        message: format!("the code map lacks `{}` ({})", package.dir, package.name),
    };
    missing.map(report).collect()
}

/// Examples in code blocks with a command that does not exist.
fn unknown_commands(file: &TextFile, commands: &Commands<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut in_block = false;
    for (index, line) in file.text.lines().enumerate() {
        let line = line.trim();
        if line.starts_with("```") {
            in_block = !in_block;
        }
        let Some(args) = in_block.then(|| command_words(line)).flatten() else { continue };
        if !commands.has(&args) {
            violations.push(Violation {
                path: file.path.clone(),
                line: index + 1,
                rule: "docs",
                message: format!("swarmctl has no command {}", args.join(" ")),
            });
        }
    }
    violations
}

/// The words after `swarmctl` up to the first flag or argument.
fn command_words(line: &str) -> Option<Vec<String>> {
    let line = line.strip_prefix("$ ").unwrap_or(line);
    let rest = line.split_once("swarmctl ").filter(|(before, _)| is_start(before))?.1;
    let plain = |arg: &&str| arg.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    let args = rest.split_whitespace().take_while(|w| !w.starts_with('-')).take_while(plain);
    Some(args.take(2).map(str::to_owned).collect())
}

/// Whether a command may begin after this text.
fn is_start(before: &str) -> bool {
    let before = before.trim_end();
    before.is_empty()
        || ["/", "do", "$(", "|", "--", "--release/"].iter().any(|e| before.ends_with(e))
}

/// The client's commands: variants of the enum that each noun's file declares.
struct Commands<'a> {
    tree: &'a Tree,
}

impl Commands<'_> {
    /// `node ls` is `Ls(…)` in `node.rs`; `init` is `Init(…)` in `cluster.rs`; `login` is `Login(LoginFlags)` in `cli.rs`.
    fn has(&self, args: &[String]) -> bool {
        match args {
            [] => true,
            [first, ..] if BUILTIN_COMMANDS.contains(&first.as_str()) => true,
            [first, second] if self.declares(first, second) => true,
            [first, ..] => self.declares("cluster", first) || self.is_leaf_command(first),
        }
    }

    /// Whether a command of the first level has flags instead of verbs.
    fn is_leaf_command(&self, name: &str) -> bool {
        let (name, flags) = (variant(name), format!("{}Flags", variant(name)));
        let path = format!("{CLI_SRC}/cli.rs");
        let source = self.tree.sources.iter().find(|source| source.path == path);
        source.is_some_and(|source| !source.find_tokens(&[&name, "(", &flags]).is_empty())
    }

    fn declares(&self, noun: &str, verb: &str) -> bool {
        let path = format!("{CLI_SRC}/{noun}.rs");
        let source = self.tree.sources.iter().find(|source| source.path == path);
        source.is_some_and(|source| !source.find_tokens(&[&variant(verb), "("]).is_empty())
    }
}

/// `join-token` is `JoinToken`.
fn variant(verb: &str) -> String {
    let mut name = String::new();
    for part in verb.split('-') {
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
        assert_eq!(violations[0].message, "the code map lacks `crates/dns` (swarm-dns)");
    }

    #[test]
    fn reports_unknown_command() {
        let readme = "swarmctl prose is not checked\n```console\n$ swarmctl node ls\n\
                      $ swarmctl join-token -q worker\n$ swarmctl node fly m1\n```\n";
        let files = [
            ("README.md", readme),
            ("crates/ctl/src/node.rs", "enum NodeCommand { Ls(Flags) }"),
            ("crates/ctl/src/cluster.rs", "enum ClusterCommand { JoinToken(Flags) }"),
        ];
        let violations = check(&tree(&files), &[]);
        assert_eq!(super::super::fixture::lines(&violations), [5]);
        assert_eq!(violations[0].message, "swarmctl has no command node fly");
    }
}
