//! Runs commands and checks their results.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// The variable with the folder of the programs under test.
const BIN_DIR: &str = "SWARM_BIN_DIR";

/// The folder of the repository.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent")
}

/// The path of a program under test, from `$SWARM_BIN_DIR` or beside the test itself.
pub fn binary(name: &str) -> PathBuf {
    let dir = match std::env::var_os(BIN_DIR) {
        Some(dir) => PathBuf::from(dir),
        None => {
            let test = std::env::current_exe().expect("the test's own path");
            test.ancestors().nth(2).expect("tests are in target/<profile>/deps").to_owned()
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
    pub line: String,
    /// The exit code. None if a signal has ended the command.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Outcome {
    /// Runs `command` with an empty standard input.
    pub fn run(command: &mut Command) -> Self {
        let line = format!("{command:?}");
        let output = command.stdin(Stdio::null()).output();
        Self::from_output(line, output.expect("the command starts"))
    }

    /// Makes a result from the output of a command.
    pub fn from_output(line: String, output: Output) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            line,
            code: output.status.code(),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    /// The standard output. Panics if the command has failed.
    pub fn ok(self) -> String {
        assert_eq!(self.code, Some(0), "{}\n{}{}", self.line, self.stdout, self.stderr);
        self.stdout.trim_end().to_owned()
    }

    /// The one line on standard error. Panics if the command has succeeded.
    pub fn failure(self) -> String {
        assert!(matches!(self.code, Some(code) if code != 0), "{self:#?}");
        let error = self.stderr.trim_end().to_owned();
        assert!(!error.is_empty() && !error.contains('\n'), "want one line: {self:#?}");
        error
    }
}
