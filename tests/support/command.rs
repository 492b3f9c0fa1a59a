//! Runs commands and checks their results.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Environment variable for the directory of the binaries under test.
const BIN_DIR_ENV: &str = "SWARM_BIN_DIR";

/// Returns the repository root.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ should have a parent directory")
}

/// Returns the path of a binary under test, in `$SWARM_BIN_DIR` or the target directory of the
/// test.
pub fn binary(name: &str) -> PathBuf {
    let dir = match std::env::var_os(BIN_DIR_ENV) {
        Some(dir) => PathBuf::from(dir),
        None => {
            let test = std::env::current_exe().expect("failed to get test binary path");
            // Cargo keeps the test somewhere below the directory of the programs.
            let dir = test.ancestors().find(|dir| dir.join("swarmd").is_file());
            dir.expect("swarmd is missing: run cargo xtask test").to_owned()
        }
    };
    let path = dir.join(name);
    assert!(path.exists(), "{} is missing: run cargo xtask test", path.display());
    path
}

/// The result of a command.
#[derive(Debug, Clone)]
pub struct Outcome {
    /// The command line.
    pub command_line: String,
    /// Exit code, or `None` if the command was terminated by a signal.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Outcome {
    /// Runs `command` with empty standard input.
    pub fn run(command: &mut Command) -> Self {
        let line = format!("{command:?}");
        let output = command.stdin(Stdio::null()).output();
        Self::from_output(line, output.expect("failed to start command"))
    }

    /// Creates an outcome from the output of a command.
    pub fn from_output(command_line: String, output: Output) -> Self {
        Self {
            command_line,
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Returns standard output. Panics if the command failed.
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{}\n{}{}", self.command_line, self.stdout, self.stderr);
        self.stdout.trim_end().to_owned()
    }

    /// Returns the error message. Panics unless the command failed with exactly one error on
    /// standard error.
    pub fn failure(self) -> String {
        assert!(matches!(self.code, Some(code) if code != 0), "{self:#?}");

        // A call that is retried for long enough reports that first, as when a daemon restarts.
        let lines = self.stderr.trim_end().lines().skip_while(|line| is_retry_notice(line));
        let error = Vec::from_iter(lines).join("\n");

        // Indented lines are the log and the remedy of a failed task.
        let errors = error.lines().filter(|line| !line.starts_with("    "));
        assert_eq!(errors.count(), 1, "expected one error on stderr: {self:#?}");
        error
    }
}

fn is_retry_notice(line: &str) -> bool {
    line.starts_with("waiting for ")
}
