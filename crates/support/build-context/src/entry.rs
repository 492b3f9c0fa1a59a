//! The description of one file, and the rules that decide whether its contents have changed.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{Context, SHA256};
use swarm_platform::path::from_posix_bytes;

/// Extended attribute for file capabilities, the only one that images preserve.
pub const CAPABILITY_XATTR: &str = "security.capability";
/// Maximum size of that attribute in bytes.
#[cfg(target_os = "linux")]
const MAX_CAPABILITIES_LEN: usize = 64;
/// Size of the buffer for file contents in bytes.
pub(crate) const CHUNK_SIZE: usize = 64 << 10;

pub(crate) const NANOS_PER_SEC: i64 = 1_000_000_000;
/// Resolution of a filesystem that stores whole seconds, in nanoseconds. FAT has the coarsest.
const COARSE_RESOLUTION: i64 = 2 * NANOS_PER_SEC;
/// Upper bound on the clock tick of other filesystems, which is 1 to 16 ms, in nanoseconds.
const FINE_RESOLUTION: i64 = NANOS_PER_SEC / 10;

/// Type of an [`Entry`]. Sockets and devices are not part of a context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// A type that this version does not know, and rejects.
    Unknown = 0,
    File = 1,
    Dir = 2,
    Symlink = 3,
    /// Another name for the regular file at [`Entry::target`].
    HardLink = 4,
    Fifo = 5,
}

/// A file of a context. The owner is not included, because every file of a context belongs to root.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Entry {
    /// Path relative to the root, without `.` or `..`. Not necessarily UTF-8.
    #[prost(bytes = "vec", tag = "1")]
    pub path: Vec<u8>,
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
    /// Unix permission bits, including setuid, setgid and sticky.
    #[prost(uint32, tag = "3")]
    pub mode: u32,
    /// Size of a regular file in bytes.
    #[prost(uint64, tag = "4")]
    pub size: u64,
    /// Modification time in nanoseconds since the Unix epoch.
    #[prost(sfixed64, tag = "5")]
    pub mtime: i64,
    /// Target of a symlink, or the path of the entry that a hard link refers to.
    #[prost(bytes = "vec", tag = "6")]
    pub target: Vec<u8>,
    /// Value of [`CAPABILITY_XATTR`], or empty.
    #[prost(bytes = "vec", tag = "7")]
    pub capabilities: Vec<u8>,
    /// Opaque value that differs after every change of a regular file. Empty if the client cannot
    /// guarantee that, so that the file is transferred in this build and in the next.
    #[prost(bytes = "vec", tag = "8")]
    pub version: Vec<u8>,
    /// SHA-256 digest of a regular file. A client may provide it instead of a version. The node
    /// stores only digests that it has computed, so a false one cannot affect a later build.
    #[prost(bytes = "vec", tag = "9")]
    pub digest: Vec<u8>,
}

impl Entry {
    /// Returns [`Entry::path`] for use with the filesystem.
    pub fn relative_path(&self) -> &Path {
        from_posix_bytes(&self.path)
    }

    /// Returns whether the file that the node has as `stored` can be used for this entry.
    #[cfg(target_os = "linux")]
    pub(crate) fn is_satisfied_by(&self, stored: &Self) -> bool {
        let has_same_contents = if self.digest.is_empty() {
            !self.version.is_empty() && self.version == stored.version && self.mtime == stored.mtime
        } else {
            self.digest == stored.digest
        };

        has_same_contents
            && stored.kind() == Kind::File
            && self.size == stored.size
            && self.mode == stored.mode
            && self.capabilities == stored.capabilities
    }
}

/// Returns whether every write after `listed_at` gives a file another timestamp than `timestamp`,
/// which is in nanoseconds since the Unix epoch.
///
/// Two writes within one tick of the filesystem's clock get the same timestamp. If a build reads
/// the file between them, the timestamp does not reveal the second. Git calls such a file "racy".
pub fn is_settled(timestamp: i64, listed_at: SystemTime) -> bool {
    let Ok(now) = listed_at.duration_since(UNIX_EPOCH) else { return false };
    let is_coarse = timestamp % NANOS_PER_SEC == 0;
    let resolution = if is_coarse { COARSE_RESOLUTION } else { FINE_RESOLUTION };

    i64::try_from(now.as_nanos()).is_ok_and(|now| timestamp.saturating_add(resolution) < now)
}

/// Computes the value of [`Entry::digest`].
pub fn file_digest(file: impl Read) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::with_capacity(CHUNK_SIZE, file);
    let mut digest = Context::new(&SHA256);
    loop {
        let chunk = reader.fill_buf()?;
        if chunk.is_empty() {
            return Ok(digest.finish().as_ref().to_vec());
        }

        digest.update(chunk);
        let length = chunk.len();
        reader.consume(length);
    }
}

/// Reads the value of [`Entry::capabilities`] without following a symlink.
#[cfg(target_os = "linux")]
pub fn read_capabilities(path: &Path) -> Vec<u8> {
    let mut value = [0; MAX_CAPABILITIES_LEN];
    // The call fails if the file has no such attribute, or the filesystem supports none.
    let length = rustix::fs::lgetxattr(path, CAPABILITY_XATTR, &mut value[..]).unwrap_or(0);
    value[..length].to_vec()
}

/// Returns no capabilities, which only Linux has.
#[cfg(not(target_os = "linux"))]
pub fn read_capabilities(_path: &Path) -> Vec<u8> {
    Vec::new()
}
