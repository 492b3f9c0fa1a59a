//! Shell-specific parsing of completion requests and formatting of candidates.

use std::ffi::OsString;

use clap_complete::CompletionCandidate;

/// Shell that requested the completion.
pub enum ShellKind {
    /// Bash, with its word-break characters, which may include `=` and `:`.
    Bash(String),
    Zsh,
    Fish,
}

/// Command line up to the cursor. The last argument is incomplete and may be empty.
pub struct CommandLine {
    pub args: Vec<OsString>,
}

impl CommandLine {
    /// Parses a script's arguments: the shell name, followed by the command-line arguments or, for
    /// Bash, the word-break characters and the raw line.
    pub fn parse(request: &[OsString]) -> Option<(ShellKind, Self)> {
        let (shell, rest) = request.split_first()?;
        match (shell.to_str()?, rest) {
            ("bash", [word_breaks, line]) => {
                let args =
                    split_shell_line(line.to_str()?).into_iter().map(OsString::from).collect();
                Some((ShellKind::Bash(word_breaks.to_str()?.to_owned()), Self { args }))
            }
            ("zsh", args) => Some((ShellKind::Zsh, Self { args: args.to_vec() })),
            ("fish", args) => Some((ShellKind::Fish, Self { args: args.to_vec() })),
            _ => None,
        }
    }

    /// Returns the argument under the cursor.
    pub fn current_word(&self) -> &str {
        self.args.last().and_then(|arg| arg.to_str()).unwrap_or_default()
    }
}

impl ShellKind {
    /// Formats a candidate as an output line for this shell.
    pub fn format_candidate(&self, candidate: &CompletionCandidate, line: &CommandLine) -> String {
        let value = candidate.get_value().to_string_lossy();
        let help = candidate.get_help().map(ToString::to_string).unwrap_or_default();
        let help = help.lines().next().unwrap_or_default();

        match self {
            Self::Bash(word_breaks) => {
                // Bash treats the text before a break character as a separate word.
                let break_index = line
                    .current_word()
                    .rfind(|c: char| ":=".contains(c) && word_breaks.contains(c));
                let rest =
                    value.get(break_index.map_or(0, |index| index + 1)..).unwrap_or_default();
                format!("{}\n", rest.replace(' ', "\\ "))
            }
            Self::Zsh => format!("{}:{help}\n", value.replace('\\', "\\\\").replace(':', "\\:")),
            Self::Fish => format!("{value}\t{help}\n"),
        }
    }
}

/// Splits a shell line into arguments. The closing quote of the last argument may be missing.
fn split_shell_line(line: &str) -> Vec<String> {
    let complete = shlex::split(line);
    if complete.is_none() {
        for quote in ['"', '\''] {
            if let Some(args) = shlex::split(&format!("{line}{quote}")) {
                return args;
            }
        }
    }

    // After a space, the cursor is in a new argument that is still empty.
    let mut args = complete.unwrap_or_default();
    if line.ends_with(char::is_whitespace) && !line.ends_with("\\ ") {
        args.push(String::new());
    }
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_incomplete_line() {
        assert_eq!(split_shell_line("swarmctl ps"), ["swarmctl", "ps"]);
        assert_eq!(split_shell_line("swarmctl ps "), ["swarmctl", "ps", ""]);
        assert_eq!(
            split_shell_line("swarmctl ps --filter 'name=a b"),
            ["swarmctl", "ps", "--filter", "name=a b"]
        );
        assert_eq!(split_shell_line("swarmctl ps \""), ["swarmctl", "ps", ""]);
    }

    #[test]
    fn formats_candidates_for_each_shell() {
        let input = CommandLine { args: vec!["swarmctl".into(), "name=w".into()] };
        let candidate = CompletionCandidate::new("name=web:1").help(Some("A service\nmore".into()));
        let line = |shell: ShellKind| shell.format_candidate(&candidate, &input);
        assert_eq!(line(ShellKind::Bash(" =:".into())), "web:1\n");
        assert_eq!(line(ShellKind::Bash(" ".into())), "name=web:1\n");
        assert_eq!(line(ShellKind::Zsh), "name=web\\:1:A service\n");
        assert_eq!(line(ShellKind::Fish), "name=web:1\tA service\n");
    }
}
