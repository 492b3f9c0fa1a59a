//! The differences between the operating systems on which `swarmctl` runs: Linux, macOS and Windows.
//!
//! `unix` and `windows` provide the same modules with the same items, and `unix` documents their
//! contracts:
//!
//! - [`fs`]: file metadata, and files that only their owner can read.
//! - [`path`]: conversion between local paths and the POSIX paths of nodes and archives.
//! - [`process`]: running other programs.
//! - [`signal`]: requests to terminate, and changes of the terminal's size.
//! - [`socket`]: Unix sockets.
//! - [`terminal`]: raw mode and hidden input.
//!
//! Code that only runs on a node does not use this crate. Crates that contain such code, and that
//! `swarmctl` links, compile it only for Linux.
#![forbid(unsafe_code)]

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;
#[cfg(any(windows, test))]
mod windows_names;

#[cfg(unix)]
pub use unix::{fs, path, process, signal, socket, terminal};
#[cfg(windows)]
pub use windows::{fs, path, process, signal, socket, terminal};

/// A file that is not a regular file, a directory or a symlink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpecialFile {
    /// `/dev/null`.
    Null,
    Pipe,
    Socket,
    Device,
}

/// The identity and the last change of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inode {
    pub device: u64,
    pub number: u64,
    /// Number of hard links.
    pub links: u64,
    /// Time of the last change of the contents or the metadata, which programs cannot set.
    pub changed_at: std::time::SystemTime,
}
