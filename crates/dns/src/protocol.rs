//! The requests of the agent to the process and their answers, which are sent as JSON.
//!
//! A new daemon takes over containers from a process of another version by [`Request::Status`], [`Request::Sockets`],
//! [`Request::Forget`] and [`Request::Stop`]. So these and their answers must stay compatible: fields may only be added, with a
//! default.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::proxy_protocol::Relay;
use crate::resolver::Scope;
use crate::zone::{Zone, ZoneChange};

/// A request of the agent.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Asks for the [`Status`].
    Status,
    /// Sets all names of a network. `edition` identifies this version of them.
    Zone { network: String, version: u64, zone: Zone },
    /// Changes some names of a network. Refused unless the process has the edition `before`.
    Change { network: String, base_version: u64, version: u64, change: ZoneChange },
    /// Removes the names of a network.
    Remove { network: String },
    /// Starts work for a container, or replaces it. The two files that come with the request depend on the work.
    Serve { task: String, spec: WorkerSpec },
    /// Asks for the files of some work, which come with the answer. The work goes on.
    Sockets { task: String },
    /// Ends work. Queries and connections in progress are completed, unless `now` is set.
    StopWorker { task: String, now: bool },
    /// Ends the process. Queries and connections in progress are completed, unless `now` is set.
    Stop { now: bool },
}

/// The answer to every request.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// Why the request was refused.
    pub error: Option<String>,
    /// The answer to [`Request::Status`].
    pub status: Option<Status>,
}

/// The state of the process.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The program that it runs.
    pub binary_id: BinaryId,
    /// The edition of the names of each network.
    pub networks: BTreeMap<String, u64>,
    /// Its work, by the names in [`Request::Serve`].
    pub tasks: BTreeMap<String, WorkerSpec>,
    /// Questions that it was asked since it began.
    pub query_count: u64,
}

/// Work for a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkerSpec {
    /// Its resolver. The files are a UDP and a TCP socket.
    Resolver(Scope),
    /// The proxy of a published port. The files are a listening TCP socket and the container's network namespace.
    Relay(Relay),
}

/// Identifies the file of a program, so that a new version is noticed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BinaryId {
    device: u64,
    inode: u64,
    modified: (i64, i64),
}

impl BinaryId {
    /// The program that is at `path` now.
    pub fn from_path(path: &Path) -> io::Result<Self> {
        let metadata = fs::metadata(path)?;
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        Ok(Self { device: metadata.dev(), inode: metadata.ino(), modified })
    }
}
