//! Runs `git` with a fixed configuration, and converts its failures to errors.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use swarm_api::sanitize::escape_single_line;
use swarm_git::{ErrorKind, SourceError};

/// Directory for settings, credentials and logs.
pub const HOME: &str = "/scratch/home";
/// The repository, which is outside the files of the commit.
pub const GIT_DIR: &str = "/scratch/git";
/// Directories in which programs are looked up.
pub const SEARCH_PATH: &str = "/usr/local/bin:/usr/bin:/bin";
/// Number of bytes at the end of the error output that are examined. The server controls its length.
const MAX_STDERR_BYTES: u64 = 4096;
/// Number of lines of the error output that an error includes.
const MAX_ERROR_LINES: usize = 2;

/// No filter or hook is configured, and the repository cannot add one.
const CONFIG: &str = "\
[core]
hooksPath = /dev/null
bigFileThreshold = 16m
[fetch]
unpackLimit = 1
recurseSubmodules = false
[pack]
threads = 1
[gc]
auto = 0
[maintenance]
auto = false
[protocol]
allow = never
";

/// Runs `git` commands.
pub struct Git {
    /// Strings that must not appear in an error.
    secrets: Vec<String>,
    /// If `None`, the repository is `.git` in the current directory.
    git_dir: Option<&'static str>,
}

impl Git {
    /// Writes the configuration, which ends with the settings of the transport.
    pub fn new(transport_config: &str, secrets: Vec<String>) -> Result<Self, SourceError> {
        write_private(".gitconfig", &format!("{CONFIG}{transport_config}"))?;
        Ok(Self { secrets, git_dir: Some(GIT_DIR) })
    }

    /// Uses the repository of the current directory instead of [`GIT_DIR`].
    pub fn in_current_dir(self) -> Self {
        Self { git_dir: None, ..self }
    }

    /// Runs a command and returns its output. If it fails, the error has the specified kind.
    pub fn run(&self, args: &[&str], kind: ErrorKind) -> Result<Vec<u8>, SourceError> {
        let log_error = |error| SourceError::internal("access the output of git", error);
        let log_path = Path::new(HOME).join("stderr");
        // Allocate the log's first page now, so that git can report a full filesystem.
        fs::write(&log_path, "\n").map_err(log_error)?;
        let log = OpenOptions::new().append(true).open(&log_path).map_err(log_error)?;
        let mut command = Command::new("git");
        command.args(args).stdin(Stdio::null()).stderr(log);
        command.envs(self.git_dir.map(|dir| ("GIT_DIR", dir)));
        command.envs([
            ("PATH", SEARCH_PATH),
            ("HOME", HOME),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_NO_REPLACE_OBJECTS", "1"),
        ]);
        let output = command.output().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => missing_program("git", "git"),
            _ => SourceError::internal("run git", error),
        })?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let summary = summarize(&read_tail(&log_path).map_err(log_error)?, &self.secrets);
        let message = if summary.is_empty() { format!("git: {}", output.status) } else { summary };
        Err(SourceError::new(kind, message))
    }
}

/// Writes a file in [`HOME`] that only this user can read.
pub fn write_private(name: &str, text: &str) -> Result<(), SourceError> {
    let write = || {
        fs::create_dir_all(HOME)?;
        let path = Path::new(HOME).join(name);
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?
            .write_all(text.as_bytes())
    };
    write().map_err(|error| SourceError::internal(&format!("write {name}"), error))
}

/// Returns the error for a program that is not installed.
pub fn missing_program(program: &str, package: &str) -> SourceError {
    let message = format!(
        "{program} is not installed: install the {package} package on all managers and on \
         nodes that build from Git"
    );
    SourceError::new(ErrorKind::Internal, message)
}

fn read_tail(path: &Path) -> io::Result<String> {
    let (mut file, mut tail) = (File::open(path)?, Vec::new());
    let start = file.metadata()?.len().saturating_sub(MAX_STDERR_BYTES);
    file.seek(SeekFrom::Start(start))?;
    file.read_to_end(&mut tail)?;
    let text = String::from_utf8_lossy(&tail);
    // A partial first line could be the end of a secret.
    Ok(if start == 0 { &*text } else { text.split_once('\n').unwrap_or_default().1 }.to_owned())
}

/// Returns the first lines of the error output, which name the cause. Omits the body of HTTP errors, because the server may be
/// one that only this host can reach.
fn summarize(output: &str, secrets: &[String]) -> String {
    let output = secrets.iter().fold(output.to_owned(), |text, secret| text.replace(secret, "***"));
    let lines = output.lines().map(str::trim);
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with("remote:"));
    let lines = lines.map(|line| line.trim_start_matches("fatal: ").trim_start_matches("error: "));
    let lines: Vec<_> =
        lines.map(|line| line.trim_end_matches('.')).take(MAX_ERROR_LINES).collect();
    escape_single_line(&lines.join("; ")).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_omits_secrets_response_bodies_and_control_characters() {
        let output = "\nremote: private\nfatal: bad \x1b[2J hunter2.\nerror: second\nthird\n";
        assert_eq!(summarize(output, &["hunter2".into()]), "bad \\u{1b}[2J ***; second");
    }
}
