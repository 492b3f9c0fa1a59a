//! Messages of a transfer. Each is a Protocol Buffers message that follows its length as a
//! little-endian `u32`.
//!
//! The sender starts with [`Request::Announce`]. Each round is [`Request::Begin`], the entries of
//! the tree in depth-first order, and [`Request::End`]. A new `Begin` cancels an incomplete round.
//!
//! The receiver responds to each regular file with a [`Status`], and queues the file unless it is
//! current. Requests for contents apply to the oldest queued file, until [`Request::Close`]. The
//! sender is up to [`FILE_WINDOW`] entries ahead of the contents, so small files need no round
//! trip.

use prost::{Message, Oneof};

/// Incremented for incompatible changes.
pub const VERSION: u32 = 1;
/// Maximum number of regular files between their entry and their contents.
pub const FILE_WINDOW: usize = 1024;
/// Unit of comparison in bytes, which is the page size of PostgreSQL.
pub const BLOCK_SIZE: u64 = 8 << 10;
/// Maximum number of bytes that one request writes or hashes.
pub const CHUNK_SIZE: u64 = 256 << 10;
/// Maximum length of a request in bytes, which limits the extended attributes of a file.
pub const MAX_REQUEST_LEN: usize = 1 << 20;
/// Maximum length of a response in bytes.
pub const MAX_RESPONSE_LEN: usize = 1 << 10;

/// Envelope of a [`Request`].
#[derive(Clone, PartialEq, Message)]
pub struct RequestFrame {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10")]
    pub request: Option<Request>,
}

/// Message from the sender.
#[derive(Clone, PartialEq, Oneof)]
pub enum Request {
    #[prost(message, tag = "1")]
    Announce(Announcement),
    /// Starts a round in the root directory. The response is [`Response::Started`].
    #[prost(message, tag = "2")]
    Begin(Round),
    /// Adds an entry to the current directory.
    #[prost(message, tag = "3")]
    Entry(Entry),
    /// Completes the current directory: removes all other entries and sets its metadata.
    #[prost(message, tag = "4")]
    Leave(Metadata),
    /// Requests [`Response::Hashes`] for the blocks of an extent.
    #[prost(message, tag = "5")]
    Hash(Extent),
    #[prost(message, tag = "6")]
    Data(Data),
    #[prost(message, tag = "7")]
    Hole(Extent),
    #[prost(message, tag = "8")]
    Close(Close),
    /// Completes the round, and states whether the copy has converged. The response is
    /// [`Response::Ended`].
    #[prost(bool, tag = "9")]
    End(bool),
    /// The sender's error message.
    #[prost(string, tag = "10")]
    Failure(String),
}

/// Envelope of a [`Response`].
#[derive(Clone, PartialEq, Message)]
pub struct ResponseFrame {
    #[prost(oneof = "Response", tags = "1, 2, 3, 4")]
    pub response: Option<Response>,
}

/// Message from the receiver.
#[derive(Clone, PartialEq, Oneof)]
pub enum Response {
    /// Number of the round to which the following responses belong.
    #[prost(uint64, tag = "1")]
    Started(u64),
    #[prost(message, tag = "2")]
    Status(Status),
    /// Concatenated hashes of consecutive blocks, up to the end of the file.
    #[prost(bytes, tag = "3")]
    Hashes(Vec<u8>),
    /// Number of the completed round. A final or converged round is on disk.
    #[prost(uint64, tag = "4")]
    Ended(u64),
}

/// Protocol version and disk usage of the source.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Announcement {
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint64, tag = "3")]
    pub inodes: u64,
}

/// One traversal of the source.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Round {
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(bool, tag = "2")]
    pub is_final: bool,
}

/// A directory entry.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(bytes, tag = "1")]
    pub name: Vec<u8>,
    #[prost(oneof = "Kind", tags = "2, 3, 4, 5")]
    pub kind: Option<Kind>,
}

/// Type of an [`Entry`].
#[derive(Clone, PartialEq, Oneof)]
pub enum Kind {
    /// A directory, which becomes the current one.
    #[prost(message, tag = "2")]
    Directory(()),
    /// A regular file with its current stamp.
    #[prost(bytes, tag = "3")]
    File(Vec<u8>),
    /// Another name for an earlier entry of the round, whose path is relative to the root.
    #[prost(bytes, tag = "4")]
    HardLink(Vec<u8>),
    #[prost(message, tag = "5")]
    Special(Special),
}

/// A symbolic link, FIFO, socket or device.
#[derive(Clone, PartialEq, Message)]
pub struct Special {
    #[prost(message, required, tag = "1")]
    pub metadata: Metadata,
    /// Target of a symbolic link.
    #[prost(bytes, tag = "2")]
    pub target: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub device: u64,
}

/// Attributes of an inode.
#[derive(Clone, PartialEq, Message)]
pub struct Metadata {
    /// File type and permissions, as in `st_mode`.
    #[prost(uint32, tag = "1")]
    pub mode: u32,
    #[prost(uint32, tag = "2")]
    pub uid: u32,
    #[prost(uint32, tag = "3")]
    pub gid: u32,
    #[prost(int64, tag = "4")]
    pub mtime_seconds: i64,
    #[prost(uint32, tag = "5")]
    pub mtime_nanos: u32,
    #[prost(message, repeated, tag = "6")]
    pub xattrs: Vec<Xattr>,
}

/// An extended attribute.
#[derive(Clone, PartialEq, Message)]
pub struct Xattr {
    #[prost(bytes, tag = "1")]
    pub name: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub value: Vec<u8>,
}

/// A byte range of a file.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Extent {
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// Offset after the last byte.
    #[prost(uint64, tag = "2")]
    pub end: u64,
}

impl Extent {
    /// Returns the number of bytes.
    pub fn size(self) -> u64 {
        self.end.saturating_sub(self.start)
    }
}

/// Header of file contents, which follow the frame without encoding.
#[derive(Clone, PartialEq, Message)]
pub struct Data {
    #[prost(message, required, tag = "1")]
    pub extent: Extent,
    /// First 16 bytes of the BLAKE3 hash of the contents.
    #[prost(bytes, tag = "2")]
    pub hash: Vec<u8>,
}

/// End of the contents of a file.
#[derive(Clone, PartialEq, Message)]
pub struct Close {
    /// `None` if the file disappeared during a live round.
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<Metadata>,
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// The copy is current for as long as the file has this stamp. Empty if the file could change
    /// without a new stamp.
    #[prost(bytes, tag = "3")]
    pub stamp: Vec<u8>,
}

/// State of a regular file at the destination.
#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// The file was closed with the same stamp earlier in this transfer.
    #[prost(bool, tag = "1")]
    pub is_current: bool,
    /// Number of bytes that are worth comparing.
    #[prost(uint64, tag = "2")]
    pub size: u64,
    /// Hashes of the blocks of the first chunk.
    #[prost(bytes, tag = "3")]
    pub hashes: Vec<u8>,
}
