//! Shell completion for commands, flags and object names. `swarmctl completion` prints a small
//! script that calls back into [`complete`] for candidates.
//!
//! - `request`: parses the shell's request and formats candidates.
//! - `arguments`: maps arguments to object kinds.
//! - `names`: fetches the names of existing objects.

mod arguments;
mod names;
mod request;

use std::ffi::OsString;

use anyhow::Result;
use clap::{Args, Command, CommandFactory, FromArgMatches};
use clap_complete::{CompletionCandidate, Shell};

use crate::client::target::DaemonTarget;
use crate::output;
use request::CommandLine;

/// Hidden subcommand that completion scripts invoke.
pub const COMPLETE_COMMAND: &str = "__complete";

#[derive(Args, Debug)]
pub struct CompletionFlags {
    /// Shell to generate the script for
    shell: Shell,
}

impl CompletionFlags {
    /// Writes the script to stdout.
    pub fn run(&self, mut command: Command) -> Result<()> {
        let script = match self.shell {
            Shell::Bash => include_str!("completion/swarmctl.bash"),
            Shell::Zsh => include_str!("completion/swarmctl.zsh"),
            Shell::Fish => include_str!("completion/swarmctl.fish"),
            // Other shells complete commands and flags, but not object names.
            other => {
                let mut script = Vec::new();
                clap_complete::generate(other, &mut command, "swarmctl", &mut script);
                return Ok(output::write_bytes(&script)?);
            }
        };
        Ok(output::write_bytes(script.as_bytes())?)
    }
}

/// Prints the candidates for the current word, one per line. Errors are not reported, because they
/// would disrupt the prompt.
pub fn complete(request: &[OsString]) -> Result<()> {
    let Some((shell, line)) = CommandLine::parse(request) else { return Ok(()) };
    let matches = find_candidates(&line);
    let lines: String =
        matches.iter().map(|candidate| shell.format_candidate(candidate, &line)).collect();
    Ok(output::write_bytes(lines.as_bytes())?)
}

fn find_candidates(line: &CommandLine) -> Vec<CompletionCandidate> {
    // The first argument is the program, and the last is the word to complete.
    if line.args.len() < 2 {
        return Vec::new();
    }
    let index = line.args.len() - 1;

    // Use the daemon selected by the preceding arguments.
    let parsed =
        crate::Cli::command().ignore_errors(true).try_get_matches_from(&line.args[..index]);
    let target = parsed.ok().and_then(|matches| DaemonTarget::from_arg_matches(&matches).ok());
    let mut command =
        arguments::with_completers(crate::Cli::command(), &target.unwrap_or_default());

    let cwd = std::env::current_dir().ok();
    let args = line.args.clone();
    let candidates = clap_complete::engine::complete(&mut command, args, index, cwd.as_deref());
    filter_flags(candidates.unwrap_or_default(), line.current_word())
}

/// Keeps long flags only if the current word starts with `-` or there are no other candidates.
/// Short flags are always omitted, because typing them is faster than completing them.
fn filter_flags(
    mut candidates: Vec<CompletionCandidate>,
    current_word: &str,
) -> Vec<CompletionCandidate> {
    candidates.retain(|candidate| has_prefix(candidate, "--") || !has_prefix(candidate, "-"));

    if !current_word.starts_with('-')
        && candidates.iter().any(|candidate| !has_prefix(candidate, "-"))
    {
        candidates.retain(|candidate| !has_prefix(candidate, "-"));
    }
    candidates
}

fn has_prefix(candidate: &CompletionCandidate, prefix: &str) -> bool {
    candidate.get_value().to_string_lossy().starts_with(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the candidates for the last word of `line`, without a daemon.
    fn complete_line(line: &str) -> Vec<String> {
        let args = line.split(' ').map(OsString::from).collect();
        let candidates = find_candidates(&CommandLine { args });
        candidates
            .iter()
            .map(|candidate| candidate.get_value().to_string_lossy().into_owned())
            .collect()
    }

    #[test]
    fn completes_commands_flags_and_values() {
        assert_eq!(complete_line("swarmctl serv"), ["service"]);
        assert!(complete_line("swarmctl service ").contains(&"inspect".to_owned()));
        assert!(complete_line("swarmctl service create --rep").contains(&"--replicas".to_owned()));
        assert_eq!(complete_line("swarmctl service ls -o "), ["json", "yaml"]);
        assert_eq!(complete_line("swarmctl service ls --output=y"), ["--output=yaml"]);
    }

    #[test]
    fn completes_filter_keys_and_values() {
        let keys = complete_line("swarmctl -H unix:///no/such node ls --filter ");
        assert!(keys.contains(&"role=".to_owned()) && keys.contains(&"id=".to_owned()), "{keys:?}");
        let roles = complete_line("swarmctl -H unix:///no/such node ls --filter role=");
        assert_eq!(roles, ["role=manager", "role=worker"]);
        assert_eq!(complete_line("swarmctl -H unix:///no/such node ls --filter name="), [""; 0]);
    }

    #[test]
    fn completes_local_paths_for_cp() {
        let candidates = complete_line("swarmctl -H unix:///no/such cp /pro");
        assert!(candidates.contains(&"/proc/".to_owned()), "{candidates:?}");
    }

    #[test]
    fn falls_back_to_flags_without_daemon() {
        let candidates = complete_line("swarmctl -H unix:///no/such service rm ");
        assert!(candidates.contains(&"--help".to_owned()), "{candidates:?}");
        assert!(complete_line("swarmctl -H unix:///no/such service rm x").is_empty());
    }
}
