//! Protocol between the engine (`engine::client`) and a shim (`shim::serve`).
//!
//! The client sends one request as a line of JSON. The shim responds with frames, which consist of
//! a kind (1 byte), a length (4 bytes, little endian) and a payload.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum request size in bytes, large enough for a long health check command.
pub const MAX_REQUEST_SIZE: usize = 256 << 10;
/// Maximum frame size in bytes.
pub const MAX_FRAME_SIZE: usize = 1 << 20;

/// A request. Each connection carries one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Starts the main process. The response is `Ok` or `Error`.
    Start,
    /// Sends a signal to the main process. The response is `Ok`.
    Kill { signal: i32 },
    /// Kills the container unless the lease is renewed within `within` milliseconds. The response
    /// is `Ok`.
    Lease { within: u64 },
    /// Thaws the container in `after` milliseconds, if [`crate::plan::file::PAUSE_MARKER`] exists
    /// then. Replaces an earlier request. The response is `Ok`.
    Thaw { after: u64 },
    /// Queries the container state. The response is `State`.
    State,
    /// Waits for the container to exit. The response is `Exit`.
    Wait,
    /// Resolves a user in the container's account files. The response is `Ok` or `Error`.
    CheckUser(String),
    /// Runs a command. The response is `Ok` once it has started, a series of `Output` frames, and
    /// `Exit`. The command is killed if the connection closes.
    Exec(Command),
    /// Runs a command with dedicated streams. The shim sends `Ok` once the command has started,
    /// along with the stream descriptors: either the terminal, or pipes for stdout, stderr and (if
    /// requested) stdin. The final frame is `Exit`.
    ///
    /// If the connection closes early, the command receives a hangup, as from a closed terminal. To
    /// detach instead, the client sends any byte after its request. The shim then discards further
    /// output, and the command outlives the connection.
    Open { command: Command, streams: StreamOptions },
    /// Streams the container's subsequent output. The first frame is `Ok`, along with the
    /// container's stdin descriptor (a pipe or the terminal) if stdin is open. `Output` and
    /// `Stderr` frames follow, and finally `Exit`.
    Attach,
    /// Closes the container's stdin. The container reads EOF once all other copies of the
    /// descriptor are closed. The response is `Ok`.
    CloseInput,
    /// Resizes the container's terminal, if it has one. The response is `Ok`.
    Resize(TerminalSize),
    /// Runs a file operation as a process in the container. Its input and output pipes are passed
    /// as for `Open`.
    Files(FileAction),
    /// Runs a hook unless one with this name has already been started. In both cases, waits for the
    /// hook to finish. The hook outlives the connection. The response is an `Output` frame with a
    /// [`HookOutcome`] as JSON, which the shim also writes to the file `name` in the run directory.
    Hook { name: String, hook: LifecycleHook },
}

/// A file operation that the shim binary runs in a container, so that images need no tools for it.
/// Archives use the tar(5) format. Paths are relative to the container's root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileAction {
    /// Writes a [`FileInfo`] as JSON.
    Describe { path: PathBuf },
    /// Writes an archive of a file or directory. Entries are prefixed with `name`; if `name` is
    /// empty, the archive contains only the directory's contents.
    Pack { path: PathBuf, name: String },
    /// Writes an archive of the container's root filesystem. Includes files shadowed by volume
    /// mounts, but not the volumes' contents.
    Export,
    /// Extracts an archive into a directory. Files are owned by the container's root user unless
    /// `keep_owners` is set.
    Unpack {
        dir: PathBuf,
        keep_owners: bool,
        #[serde(default)]
        options: UnpackOptions,
    },
}

/// Optional settings of [`FileAction::Unpack`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UnpackOptions {
    /// Whether a file may replace a directory, and a directory a file.
    pub replace_types: bool,
    /// Owner of all files, in the format of `ContainerSpec::user`.
    pub owner: Option<String>,
}

/// Exit code of a [`FileAction`] if the path does not exist.
pub const EXIT_NOT_FOUND: i32 = 2;
/// Exit code of a [`FileAction`] that would write to a read-only mount.
pub const EXIT_READ_ONLY: i32 = 3;

/// Metadata of a file or directory in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    pub name: String,
    pub size: u64,
    /// File type and permissions, as in stat(2).
    pub mode: u32,
    /// Modification time in seconds since the Unix epoch.
    pub modified: i64,
    /// Absolute path that a symlink resolves to.
    pub link: String,
    /// Whether the file is a directory or a symlink to a directory.
    pub is_dir: bool,
}

/// A command to run. Unset fields default to the container's values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub args: Vec<String>,
    /// Variables added to the container's environment.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// Same format as `ContainerSpec::user`.
    pub user: Option<String>,
    /// Whether the command gets all capabilities, regardless of the container's.
    pub privileged: bool,
}

impl Command {
    /// Returns whether any field contains a NUL byte, which cannot be passed to a process.
    pub fn contains_nul(&self) -> bool {
        let optional = self.workdir.iter().chain(&self.user);
        self.args.iter().chain(&self.env).chain(optional).any(|text| text.contains('\0'))
    }
}

/// A command that runs at most once in each run of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleHook {
    pub command: Command,
    /// Time after which the command is killed.
    pub timeout: Duration,
}

/// The result of a [`LifecycleHook`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookOutcome {
    /// `None` if the hook succeeded.
    pub failure: Option<HookFailure>,
}

/// The way in which a [`LifecycleHook`] failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum HookFailure {
    /// The command could not be started or observed.
    #[error("{0}")]
    NotRun(String),
    #[error("exit code {0}")]
    Exited(i32),
    #[error("timed out after {0:?}")]
    TimedOut(Duration),
}

/// The standard streams of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamOptions {
    /// Size of the terminal to allocate. If `None`, the command uses pipes.
    pub terminal: Option<TerminalSize>,
    /// Whether the caller writes to a stdin pipe. Otherwise the command reads EOF.
    pub stdin: bool,
    /// Whether output is discarded. If set, the response contains no descriptor other than the
    /// terminal.
    pub detached: bool,
}

/// Terminal size in characters. 0 means unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// Success. For a command, the payload is its host PID (4 bytes, little endian).
    Ok = 0,
    /// A [`Failure`] as JSON.
    Error = 1,
    /// Stdout of the container, or the combined stdout and stderr of a command.
    Output = 2,
    /// An exit status as JSON.
    Exit = 3,
    /// A [`ShimState`] as JSON.
    State = 4,
    /// Stderr output of the container.
    Stderr = 5,
}

impl FrameKind {
    /// Decodes a frame kind, or returns `None` if it is unknown.
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Ok, Self::Error, Self::Output, Self::Exit, Self::State, Self::Stderr]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// [`Failure`] code for a user or group that does not exist in the container.
pub const UNKNOWN_USER_CODE: i32 = -2;

/// Error response to a request. `code` is 126 or 127 if a command could not be executed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    pub message: String,
    pub code: i32,
}

/// Container state as reported by the shim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShimState {
    pub pid: i32,
    /// Start time in nanoseconds since the Unix epoch, or `None` if not started.
    pub started_at: Option<u64>,
    /// Bytes of output dropped because the log could not be written.
    pub dropped: u64,
}

/// Encodes a frame header.
pub fn encode_header(kind: FrameKind, payload: &[u8]) -> [u8; 5] {
    let [a, b, c, d] = (payload.len() as u32).to_le_bytes();
    [kind as u8, a, b, c, d]
}

/// Encodes a frame.
pub fn encode_frame(kind: FrameKind, payload: &[u8]) -> Vec<u8> {
    [&encode_header(kind, payload)[..], payload].concat()
}

/// Encodes a frame with a JSON payload.
pub fn encode_json_frame<T: Serialize>(kind: FrameKind, value: &T) -> Vec<u8> {
    // Serializing structs of strings and numbers cannot fail. If it did, the reader would reject
    // the empty payload.
    encode_frame(kind, &serde_json::to_vec(value).unwrap_or_default())
}
