//! Checks that every `swarmctl …` example in the documentation parses.

use std::path::{Path, PathBuf};

use clap::Parser;
use clap::error::ErrorKind;

use super::Cli;

const DOC_FILES: [&str; 5] =
    ["ARCHITECTURE.md", "CHANGELOG.md", "README.md", "SECURITY.md", "deploy/demo/README.md"];
/// Generated from the command definitions. Its usage lines are not commands.
const CLI_REFERENCE: &str = "docs/reference/swarmctl.md";
const COMMAND_PREFIX: &str = "swarmctl ";
/// Shell operators that terminate a command.
const SHELL_OPERATORS: [&str; 6] = ["|", "||", "&&", ">", "<", "2>&1"];
/// Errors allowed in inline code, which may mention a command without its arguments. Code blocks
/// must be complete because readers copy them.
const INCOMPLETE_COMMAND_ERRORS: [ErrorKind; 3] = [
    ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
    ErrorKind::MissingRequiredArgument,
    ErrorKind::MissingSubcommand,
];

/// Command found in the documentation.
struct Example {
    line: usize,
    args: Vec<String>,
    in_code_block: bool,
}

impl Example {
    /// Returns the parse error, if the example is invalid.
    fn parse_error(&self) -> Option<String> {
        let error = Cli::try_parse_from(&self.args).err()?;
        let is_allowed = error.kind() == ErrorKind::DisplayHelp
            || (!self.in_code_block && INCOMPLETE_COMMAND_ERRORS.contains(&error.kind()));
        if is_allowed {
            return None;
        }

        Some(format!("{}: {}\n{error}", self.line, self.args.join(" ")))
    }
}

fn doc_paths() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
    let mut paths = DOC_FILES.map(|name| root.join(name)).to_vec();

    let mut dirs = vec![root.join("docs")];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else {
                paths.push(path);
            }
        }
    }

    paths.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    paths.retain(|path| !path.ends_with(CLI_REFERENCE));
    paths
}

/// Returns the arguments of each `swarmctl` invocation in a shell line.
fn extract_commands(line: &str) -> Vec<Vec<String>> {
    let line = line.split(" # ").next().unwrap_or_default();

    let mut commands = Vec::new();
    for (index, _) in line.match_indices(COMMAND_PREFIX) {
        let (before, command) = line.split_at(index);
        if before.is_empty() || before.ends_with([' ', '(']) {
            commands.push(split_command(command, before.ends_with('(')));
        }
    }
    commands
}

/// Splits the command at the start of `line` into arguments. A command in parentheses extends to
/// the closing parenthesis.
fn split_command(line: &str, in_parens: bool) -> Vec<String> {
    let line = if in_parens { line.split(')').next().unwrap_or_default() } else { line };
    let tokens = shlex::split(line).unwrap_or_else(|| panic!("invalid shell syntax: {line}"));

    let mut command = Vec::new();
    for token in tokens.into_iter().take_while(|token| !SHELL_OPERATORS.contains(&token.as_str())) {
        let is_last = token.ends_with(';');
        command.push(token.trim_end_matches(';').to_owned());
        if is_last {
            break;
        }
    }
    command
}

/// Returns all commands in the code blocks and inline code spans of a Markdown document.
fn find_examples(text: &str) -> Vec<Example> {
    let mut in_code_block = false;
    let mut continued = String::new();
    let mut examples = Vec::new();
    for (line, text) in (1..).zip(text.lines()) {
        if text.trim_start().starts_with("```") {
            in_code_block = !in_code_block;
            continue;
        }

        if in_code_block && let Some(start) = text.strip_suffix('\\') {
            continued.push_str(start);
            continue;
        }

        let commands = if in_code_block {
            extract_commands(&(std::mem::take(&mut continued) + text))
        } else {
            let spans = text.split('`').skip(1).step_by(2);
            spans
                .filter(|span| span.starts_with(COMMAND_PREFIX))
                .map(|span| split_command(span, false))
                .collect()
        };
        examples.extend(commands.into_iter().map(|args| Example { line, args, in_code_block }));
    }

    examples
}

#[test]
fn documented_commands_parse() {
    let mut count = 0;
    let mut failures = Vec::new();
    for path in doc_paths() {
        let commands = find_examples(&std::fs::read_to_string(&path).unwrap());
        count += commands.len();
        let errors = commands.iter().filter_map(Example::parse_error);
        failures.extend(errors.map(|error| format!("{}:{error}", path.display())));
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(count > 100, "only {count} commands were found");
}

#[test]
fn extracts_commands_from_shell_lines() {
    let extract =
        |line: &str| extract_commands(line).iter().map(|args| args.join(" ")).collect::<Vec<_>>();
    assert_eq!(extract("eval \"$(swarmctl lab env m1)\""), ["swarmctl lab env m1"]);
    assert_eq!(
        extract("$ echo x | swarmctl secret create t - && ls"),
        ["swarmctl secret create t -"]
    );
    assert_eq!(extract("do swarmctl ls a; done"), ["swarmctl ls a"]);
    assert_eq!(extract("swarmctl ls 'a > b; c' # swarmctl or not"), ["swarmctl ls a > b; c"]);
}
