//! Errors of provisioning. An `action` completes the message "failed to", and an `output` is the
//! end of what the host and `ssh` printed.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) type Result<T, E = ProvisionError> = std::result::Result<T, E>;

/// Failure to log in to a host, or of a step on it.
#[derive(Debug, thiserror::Error)]
pub enum ProvisionError {
    /// The local `ssh` process could not be started.
    #[error("failed to run ssh")]
    Spawn(#[source] io::Error),
    /// The host is unreachable or refused the login.
    #[error("failed to connect{}", details(.output))]
    Connect { output: String },
    /// The user is not root and cannot use sudo.
    #[error("failed to obtain root privileges{}", details(.output))]
    NotRoot { output: String },
    /// The sudo password is wrong.
    #[error("failed to obtain root privileges: sudo rejected the password")]
    PasswordRejected,
    /// The script reported a failure.
    #[error("failed to {action}{}", details(.output))]
    Step { action: &'static str, output: String },
    /// The connection ended during a step, whose result is unknown.
    #[error("failed to {action}: the connection was lost{}", details(.output))]
    ConnectionLost { action: &'static str, output: String },
    /// The host did not respond in time.
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The host did not confirm the commit, so it may have kept or rolled back the changes.
    #[error("{0}; run the command again")]
    Unconfirmed(Box<ProvisionError>),
    /// The property with this key is missing or malformed.
    #[error("the host reported no valid {0}")]
    InvalidFact(&'static str),
    /// The host cannot become a node, for each of these reasons.
    #[error("{}", .0.join("; "))]
    Preflight(Vec<String>),
    /// An argument cannot be sent to the script.
    #[error("invalid argument: control characters are not allowed")]
    InvalidArgument,
    /// There is no usable package for the host.
    #[error(transparent)]
    Package(#[from] PackageError),
}

/// Failure to find, select or read a package. An `origin` is the path that was searched.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    /// The path contains no package.
    #[error(
        "expected a .deb, .rpm, .tar.gz or .tar package of swarmd, or a directory that contains one"
    )]
    NotFound,
    /// The daemon does not run on the host's architecture.
    #[error("the architecture {0} is not supported: expected x86_64 or aarch64")]
    UnsupportedArchitecture(String),
    /// All packages are for other architectures.
    #[error(
        "the host's architecture is {architecture}, but {origin} provides no package for it: \
         specify a package or a release directory with --package"
    )]
    WrongArchitecture { architecture: String, origin: String },
    /// All packages need a package manager that the host lacks.
    #[error("the host's package manager cannot install {origin}: use the .tar.gz package")]
    WrongFormat { origin: String },
    /// More than one package fits the host.
    #[error("{origin} contains several versions: specify one with --package")]
    Ambiguous { origin: String },
    /// The package differs from the checksum list next to it.
    #[error("{name} does not match its checksum in {}", .list.display())]
    Checksum { name: String, list: PathBuf },
    /// This installation trusts release keys, but the package has no manifest next to it.
    #[error(
        "{name} is not part of a signed release: copy {} and {} to its directory, or specify \
         --allow-unsigned",
        swarm_release::MANIFEST_FILE,
        swarm_release::SIGNATURE_FILE
    )]
    Unsigned { name: String },
    /// The signature is invalid, or does not cover the package.
    #[error(transparent)]
    Release(#[from] swarm_release::ReleaseError),
    /// A local file or directory is unreadable.
    #[error("failed to read {}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    /// The local installation could not be packaged.
    #[error("failed to archive the binaries in {}", .dir.display())]
    Archive { dir: PathBuf, source: io::Error },
    /// The task that reads the package did not complete.
    #[error("failed to prepare the package")]
    Task(#[from] tokio::task::JoinError),
}

impl PackageError {
    /// Returns the conversion for an error that occurs while `path` is read.
    pub(crate) fn read(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Read { path: path.to_owned(), source }
    }
}

/// Formats the lines of `output` as the end of a one-line message.
pub(crate) fn details(output: &str) -> String {
    let lines: Vec<&str> = output
        .lines()
        .map(|line| line.trim().trim_start_matches("error: "))
        .filter(|line| !line.is_empty())
        .collect();

    if lines.is_empty() { String::new() } else { format!(": {}", lines.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_output_on_one_line() {
        let message = |output: &str| ProvisionError::Connect { output: output.into() }.to_string();
        assert_eq!(message("a\r\n\nerror: b\n"), "failed to connect: a; b");
        assert_eq!(message("\n"), "failed to connect");
    }
}
