//! The protocol between the engine (`engine::client`) and a shim (`shim::serve`).
//!
//! The client sends one request as a line of JSON. The shim answers with frames, which consist of a kind (1 byte), a length (4
//! bytes, little endian) and a payload.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Longest request line accepted, in bytes: room for a long health check command.
pub const MAX_REQUEST: usize = 256 << 10;
/// Longest frame accepted, in bytes.
pub const MAX_FRAME: usize = 1 << 20;

/// A request. Each connection carries one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Request {
    /// Starts the main process. The answer is `Ok` or `Error`.
    Start,
    /// Sends a signal to the main process. The answer is `Ok`.
    Kill { signal: i32 },
    /// Kills the container unless another such request follows within this number of milliseconds. The answer is `Ok`.
    Lease { within: u64 },
    /// Asks for the state. The answer is `State`.
    State,
    /// Waits until the container has ended. The answer is `Exit`.
    Wait,
    /// Runs a command. The answers are `Output` frames and then `Exit`. The command is killed if the connection closes.
    Exec(Command),
    /// Runs a command with streams of its own. The first answer is `Ok` when the command runs. With it come the descriptors of
    /// its streams: the terminal, or else the pipes for output, for errors and, if asked for, for input. Then comes `Exit`.
    ///
    /// If the connection closes before, the command is hung up, as by a terminal that is closed. If the client sends one more
    /// byte, the shim drops the output from then on, and the command outlives the connection.
    Open { command: Command, streams: Streams },
    /// Sends all that the container writes from now on. The first answer is `Ok`. With it comes the descriptor of the container's
    /// input, if that is open: a pipe, or its terminal. Then come `Output` and `Errors`, and `Exit` at the end.
    Attach,
    /// Ends the container's input, which it notices when nobody else has its descriptor any more. The answer is `Ok`.
    CloseInput,
    /// Gives the container's terminal another size. The answer is `Ok` or `Error`.
    Resize(TerminalSize),
    /// Works on the container's files, as if a command did it. Its input and output are pipes, and come as those of `Open`.
    Files(FileAction),
}

/// What the shim's own program does in a container, so that images need none for it. Archives are those of tar(5). Paths are
/// those of the container, from its root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileAction {
    /// Writes a [`FileInfo`] as JSON.
    Describe { path: PathBuf },
    /// Writes an archive of a file or folder. Its entries begin with `name`. If that is empty, they are the folder's content.
    Pack { path: PathBuf, name: String },
    /// Writes an archive of all files of the container's own root, also of those below its volumes, and not of the volumes.
    Export,
    /// Reads an archive, and unpacks it in a folder. The container's root owns the files, unless the archive's owners are kept.
    Unpack {
        dir: PathBuf,
        #[serde(default)]
        keep_owners: bool,
    },
}

/// Exit code of a [`FileAction`] whose path does not exist.
pub const NO_FILE: i32 = 2;
/// Exit code of a [`FileAction`] that would write to a read-only mount.
pub const READ_ONLY: i32 = 3;

/// A file or folder of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileInfo {
    pub name: String,
    pub size: u64,
    /// Kind and permissions, as in stat(2).
    pub mode: u32,
    /// Seconds since 1970.
    pub modified: i64,
    /// Where a link leads.
    pub link: String,
    /// Whether it is a folder, or a link to one.
    pub is_dir: bool,
}

/// A command to run. The container's values are used for missing fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub args: Vec<String>,
    /// Added to the container's own environment.
    pub env: Vec<String>,
    pub workdir: Option<String>,
    /// The same as in [`crate::ContainerSpec::user`].
    pub user: Option<String>,
    /// Whether it has all capabilities, whatever the container has. Only shims with [`ShimState::privileges`] know this.
    #[serde(default)]
    pub privileged: bool,
}

impl Command {
    /// Whether a part of it has a zero byte, which no program can be given.
    pub fn contains_nul(&self) -> bool {
        let optional = self.workdir.iter().chain(&self.user);
        self.args.iter().chain(&self.env).chain(optional).any(|text| text.contains('\0'))
    }
}

/// The standard streams of a command.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streams {
    /// The command gets a terminal of this size. Otherwise it gets pipes.
    pub terminal: Option<TerminalSize>,
    /// Whether the caller writes to a pipe for input. Otherwise input is at its end from the start.
    pub stdin: bool,
    /// Whether output is dropped from the start. The answer to the request then has no descriptors.
    pub detached: bool,
}

/// The size of a terminal in characters. 0 stands for a size that is not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub rows: u16,
    pub columns: u16,
}

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Success without a payload.
    Ok = 0,
    /// A [`Failure`] as JSON.
    Error = 1,
    /// Output of a command or of the container.
    Output = 2,
    /// An exit status as JSON.
    Exit = 3,
    /// A [`ShimState`] as JSON.
    State = 4,
    /// What the container has written to its standard error.
    Errors = 5,
}

impl Kind {
    /// The kind with this number.
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Ok, Self::Error, Self::Output, Self::Exit, Self::State, Self::Errors]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// Why a request failed. `code` is 126 or 127 if a command could not run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    pub message: String,
    pub code: i32,
}

/// The state of a container as its shim reports it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShimState {
    pub pid: i32,
    /// Nanoseconds since 1970. Missing before the start.
    pub started_at: Option<u64>,
    /// Bytes of output dropped because the log could not be written.
    pub dropped: u64,
    /// Whether the shim knows [`Request::Open`]. Shims of earlier versions do not.
    #[serde(default)]
    pub opens: bool,
    /// Whether the shim knows [`Command::privileged`]. Those of earlier versions would run such a command without privileges.
    #[serde(default)]
    pub privileges: bool,
}

/// What comes before the payload of a frame.
pub fn header(kind: Kind, payload: &[u8]) -> [u8; 5] {
    let [a, b, c, d] = (payload.len() as u32).to_le_bytes();
    [kind as u8, a, b, c, d]
}

/// Encodes a frame.
pub fn frame(kind: Kind, payload: &[u8]) -> Vec<u8> {
    [&header(kind, payload)[..], payload].concat()
}

/// Encodes a frame with a JSON payload.
pub fn json_frame<T: Serialize>(kind: Kind, value: &T) -> Vec<u8> {
    // Structs of strings and numbers always serialise. The reader would refuse an empty payload.
    frame(kind, &serde_json::to_vec(value).unwrap_or_default())
}
