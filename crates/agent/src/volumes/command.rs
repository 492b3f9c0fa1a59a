//! The shell commands of a backup policy, and their errors.
//!
//! A shell normally ignores the failure of `pg_dump` in `pg_dump | gzip` and in `pg_dump; sync`.
//! That would yield a successful backup without a dump, so any failing part fails the command.

use std::time::Duration;

/// Bytes at the end of the output that are included in an error.
const OUTPUT_TAIL_LEN: usize = 400;

/// Runs `$1` with `errexit` and `pipefail`, or else falls through to the text that follows.
///
/// Bash enables the options that it inherits in `SHELLOPTS`, so they also apply to its scripts. In
/// Bash itself the variable is read-only, and lists the current options, including `posix` for `sh`.
const STRICT_SHELL: &str = "\
    if [ -n \"${BASH_VERSION-}\" ]; then set +o posix; export SHELLOPTS; \
    else export SHELLOPTS=errexit:pipefail; fi; \
    if (set -o pipefail) 2>/dev/null; then set -eo pipefail; eval \"shift; $1\"; exit; fi; \
    if command -v bash >/dev/null; then exec bash -eo pipefail -c \"$1\"; fi; ";
const WITHOUT_PIPEFAIL: &str = "set -e; eval \"shift; $1\"";
const REJECT_PIPELINE: &str = "\
    echo 'no shell in the image can detect a failure in a pipeline: write to a file instead'; \
    exit 125";

/// Failure of a command. `output` is the end of its output, as a single line.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Start(String),
    #[error("timed out after {timeout:?}{}", as_suffix(output))]
    TimedOut { timeout: Duration, output: String },
    #[error("exit code {code}{}", as_suffix(output))]
    Failed { code: i32, output: String },
}

impl CommandError {
    pub fn timed_out(timeout: Duration, output: &[u8]) -> Self {
        Self::TimedOut { timeout, output: tail(output) }
    }
}

fn as_suffix(output: &str) -> String {
    if output.is_empty() { String::new() } else { format!(": {output}") }
}

/// Returns the arguments that run `command` in a container.
pub fn shell_args(command: &str) -> Vec<String> {
    // A bar within quotes counts too, because it may be a pipeline of a nested shell.
    let has_pipeline = command.replace("||", "").contains('|');
    let fallback = if has_pipeline { REJECT_PIPELINE } else { WITHOUT_PIPEFAIL };

    let script = format!("{STRICT_SHELL}{fallback}");
    ["/bin/sh", "-c", &script, "sh", command].map(str::to_owned).into()
}

/// Returns an error with the end of the output unless `code` is 0.
pub fn check_exit(code: i32, output: &[u8]) -> Result<(), CommandError> {
    if code == 0 { Ok(()) } else { Err(CommandError::Failed { code, output: tail(output) }) }
}

/// Returns the error for a `kind` of command whose operation was not authorized for `task`.
pub fn unauthorized(kind: &str, task: &str) -> String {
    format!(
        "the {kind} command is not authorized for task {task}, whose stack or host access differs \
         from when the operation was requested: start the operation again"
    )
}

/// Returns the end of `output` as a single line.
pub fn tail(output: &[u8]) -> String {
    let output = output.trim_ascii();
    let tail = String::from_utf8_lossy(&output[output.len().saturating_sub(OUTPUT_TAIL_LEN)..]);
    let lines: Vec<&str> = tail.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    swarm_api::text::sanitize::escape_single_line(&lines.join("; ")).into_owned()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn error_includes_end_of_output() {
        let output = format!("{}\nrole does not exist\n", "x".repeat(5000));
        let error = check_exit(2, output.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("exit code 2: ") && error.ends_with("x; role does not exist"));
        assert!(error.len() < 2 * OUTPUT_TAIL_LEN && !error.contains('\n'), "{error}");
    }

    #[test]
    fn nested_bash_inherits_the_options() {
        for (script, succeeds) in [("false | true", false), ("false; true", false), (":", true)] {
            let args = shell_args(&format!("bash -c '{script}'"));
            for shell in ["/bin/sh", "/bin/bash"] {
                let status = Command::new(shell).args(&args[1..]).status().unwrap();
                assert_eq!(status.success(), succeeds, "{script} in {shell}");
            }
        }
    }

    #[test]
    fn any_failing_part_fails_the_command() {
        for (command, succeeds) in
            [("false | true", false), ("false; true", false), ("false || test $# = 0", true)]
        {
            // Without a search path, the shell cannot fall back to bash.
            for path in ["/usr/bin:/bin", "/nonexistent"] {
                let args = shell_args(command);
                let output = Command::new(&args[0]).args(&args[1..]).env("PATH", path).output();
                assert_eq!(output.unwrap().status.success(), succeeds, "{command} with {path}");
            }
        }
    }
}
