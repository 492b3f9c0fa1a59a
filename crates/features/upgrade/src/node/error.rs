//! Reasons why a node does not install a release, or does not reboot.

use std::io;
use std::path::{Path, PathBuf};

use swarm_disk::InsufficientSpace;
use swarm_release::{ReleaseError, Version};

/// A failure on a node. The message is complete, because it is sent to the leader as text.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A release or a key file is invalid.
    #[error("{}", describe_release_error(.0))]
    Release(#[from] ReleaseError),
    /// A disk has no space for the packages.
    #[error(transparent)]
    Space(#[from] InsufficientSpace),
    /// The release is older than the daemon, and is not its predecessor in a rollback.
    #[error("release {release} is not newer than the installed version {running}")]
    NotNewer { release: Version, running: Version },
    /// The release does not support an upgrade from the daemon's version.
    #[error("release {release} cannot replace {running}: upgrade to each minor version in turn")]
    Skipped { release: Version, running: Version },
    /// The release that was passed as the current one is another.
    #[error("the current release must be {running}, but is {release}")]
    NotCurrent { release: Version, running: Version },
    /// The node has joined with its version, or was upgraded manually.
    #[error(
        "'cluster upgrade' did not upgrade this node from {0}: install that version manually, or remove the node"
    )]
    NotPredecessor(Version),
    /// The release lacks the format or the architecture of this node.
    #[error("release {version} has no {format} package for {}", std::env::consts::ARCH)]
    NoPackage { version: Version, format: &'static str },
    /// The node has joined since the packages were distributed.
    #[error("the node has no package of release {0}: repeat 'swarmctl cluster upgrade'")]
    NotStored(Version),
    /// The daemon runs from a build directory or a container image.
    #[error("{} was not installed from a deb, rpm or tar package: upgrade it manually", .0.display())]
    UnknownInstallation(PathBuf),
    /// The scripts of a package would start a second daemon.
    #[error("the host runs systemd, but the daemon is not swarmd.service: upgrade it manually")]
    NotTheService,
    /// The init system that the daemon would reach may be that of another host.
    #[error(
        "the daemon does not run as swarmd.service of its host's systemd: set reboot-command in its \
         configuration, or reboot the host manually"
    )]
    NotTheHostService,
    /// The unlock key cannot be passed to the next daemon in memory.
    #[error("autolock needs {} to be on a tmpfs: change --run-dir, or upgrade the node manually", .0.display())]
    RunDirOnDisk(PathBuf),
    /// Another attempt has not finished.
    #[error("another installation is in progress")]
    Busy,
    /// Another program is installing packages.
    #[error("the package manager was locked for {0} s")]
    PackageManagerBusy(u64),
    /// A program failed, for the given reason.
    #[error("{program} failed: {reason}")]
    Command { program: String, reason: String },
    /// The package manager failed, and has left the daemon stopped. Its last lines rarely say so.
    #[error("the daemon failed to start: see 'journalctl -u swarmd' ({0})")]
    NotStarted(Box<NodeError>),
    /// The daemon exited after an installation.
    #[error("the daemon exited after its start: see its log")]
    Exited,
    /// The leader found the node unhealthy, for the given reason.
    #[error("{0}")]
    Rejected(String),
    /// The new daemon hangs, or has no connection to the managers.
    #[error("no manager confirmed the health of the node within {0} s")]
    Unconfirmed(u64),
    /// The installation may be the cause of the crashes or reboots.
    #[error("the installation was interrupted repeatedly")]
    Interrupted,
    /// A file operation or a system call failed.
    #[error("failed to {action}: {error}")]
    Io { action: String, error: io::Error },
}

impl NodeError {
    /// Returns the conversion for an error of the operation `verb` on `path`.
    pub(crate) fn io(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let action = format!("{verb} {}", path.display());
        move |error| Self::Io { action, error }
    }
}

fn describe_release_error(error: &ReleaseError) -> String {
    match std::error::Error::source(error) {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}
