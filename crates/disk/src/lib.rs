//! Writes to a node's disk that survive power cuts and full disks.
//!
//! - How much room a disk has, and from which level on images, logs and new objects are refused.
//! - A reserve of room for writes that must succeed on a full disk.
//! - Files that are replaced as a whole.
//!
//! The crate refuses nothing itself: callers check the room before they write. All calls block.
#![forbid(unsafe_code)]

mod atomic_write;
mod exhaustion;
#[cfg(any(test, feature = "power-cuts"))]
mod power_cut;
mod reserve;

use std::fmt::{self, Display, Formatter};
use std::io;
use std::path::{Path, PathBuf};

pub use atomic_write::{rename, write_atomic, write_atomic_nosync, write_atomic_with};
pub use exhaustion::ErrorDisplay;
#[cfg(any(test, feature = "power-cuts"))]
pub use power_cut::PowerCutRecorder;
pub use reserve::{FILE as RESERVE_FILE, refill, with_reserve, writable_bytes};

const MIB: u64 = 1 << 20;

/// How full a disk is. Later levels are fuller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// There is enough room.
    Normal,
    /// An administrator should make room.
    Warning,
    /// New images and lines of logs are refused.
    Critical,
    /// Everything new is refused. The rest is for running tasks and for removals.
    Full,
}

/// A disk has a level once less than a fraction (one divided by the number) and less than the number of bytes is free. The bytes
/// matter on large disks, which are not full while they have room for another image.
const THRESHOLDS: [(Level, u64, u64); 3] = [
    (Level::Full, 40, 64 * MIB),
    (Level::Critical, 20, 256 * MIB),
    (Level::Warning, 10, 2048 * MIB),
];

/// A disk that can hold fewer further files than this is full. With fewer than twice as many it is short of room.
const MIN_FREE_INODES: u64 = 256;

/// The free room on the disk of a folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskSpace {
    /// The folder that was asked about.
    pub dir: PathBuf,
    /// Free bytes, as `df` shows them.
    pub free: u64,
    /// The disk's size in bytes.
    pub total: u64,
    /// The number of files that can still be created.
    pub inodes_free: u64,
    /// The number of files that the disk can hold, or 0 if there is no limit.
    pub inodes: u64,
}

impl DiskSpace {
    /// The room on the disk of `folder`, which need not exist yet.
    pub fn measure(dir: &Path) -> io::Result<Self> {
        let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(dir);
        let disk = rustix::fs::statvfs(existing)?;
        Ok(Self {
            dir: dir.to_owned(),
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
            inodes_free: disk.f_favail,
            inodes: disk.f_files,
        })
    }

    /// The disk's level.
    pub fn level(&self) -> Level {
        self.bytes_level().max(self.inodes_level())
    }

    fn bytes_level(&self) -> Level {
        let reached = |(_, divisor, max_bytes): &&(Level, u64, u64)| {
            self.free < (self.total / divisor).min(*max_bytes)
        };
        THRESHOLDS.iter().find(reached).map_or(Level::Normal, |(level, ..)| *level)
    }

    fn inodes_level(&self) -> Level {
        // Some file systems have no limit and report 0 files.
        let min_free = MIN_FREE_INODES.min(self.inodes / 40);
        match self.inodes_free {
            _ if self.inodes == 0 => Level::Normal,
            free if free < min_free => Level::Full,
            free if free < 2 * min_free => Level::Critical,
            _ => Level::Normal,
        }
    }

    /// Fails if the disk has reached `level`, or would with `wanted` more bytes.
    pub fn check(self, level: Level, required: u64) -> Result<(), InsufficientSpace> {
        let after = Self { free: self.free.saturating_sub(required), ..self.clone() };
        if after.level() < level {
            Ok(())
        } else {
            Err(InsufficientSpace { space: self, required })
        }
    }
}

impl Display for DiskSpace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let dir = self.dir.display();
        if self.inodes_level() > self.bytes_level() {
            write!(f, "{} files left on {dir}", self.inodes_free)
        } else {
            write!(f, "{} left on {dir}", Bytes(self.free))
        }
    }
}

/// A write was refused because the disk has too little room.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct InsufficientSpace {
    /// The room on the disk.
    pub space: DiskSpace,
    /// The number of bytes to write, or 0 if it is unknown.
    pub required: u64,
}

impl InsufficientSpace {
    /// The message with a place: `no room on node w1: …`.
    pub fn with_location(&self, location: &str) -> String {
        self.format_message(&format!(" on {location}"))
    }

    fn format_message(&self, location: &str) -> String {
        let required = match self.required {
            0 => String::new(),
            bytes => format!(" for {}", Bytes(bytes)),
        };
        format!("no room{required}{location}: {}", self.space)
    }
}

impl Display for InsufficientSpace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format_message(""))
    }
}

/// Fails if the disk of `folder` has reached `level`. If the room cannot be determined, it succeeds, and a later write may fail.
pub fn check(dir: &Path, level: Level) -> Result<(), InsufficientSpace> {
    check_for(dir, level, 0)
}

/// Does the same as [`check`] for a disk with `wanted` more bytes.
pub fn check_for(dir: &Path, level: Level, required: u64) -> Result<(), InsufficientSpace> {
    DiskSpace::measure(dir).map_or(Ok(()), |space| space.check(level, required))
}

/// Whether a write failed because the disk or its quota is full.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// `120 MB`, in the units that Docker shows.
struct Bytes(u64);

impl Display for Bytes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        const UNITS: [(&str, u64); 3] = [("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];
        let Some((unit, size)) = UNITS.iter().find(|(_, size)| self.0 >= *size) else {
            return write!(f, "{} B", self.0);
        };
        match self.0 / size {
            // The number is rounded down, so that it never shows more than is free.
            whole @ 0..10 => write!(f, "{whole}.{} {unit}", self.0 % size * 10 / size),
            whole => write!(f, "{whole} {unit}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(free: u64, total: u64) -> DiskSpace {
        DiskSpace { dir: "/var/lib/swarmd".into(), free, total, inodes_free: 0, inodes: 0 }
    }

    #[test]
    fn thresholds_are_relative_and_absolute() {
        let level = |free, total| space(free * MIB, total * MIB).level();
        let small = [20, 6, 4, 2].map(|free| level(free, 100));
        assert_eq!(small, [Level::Normal, Level::Warning, Level::Critical, Level::Full]);
        let large = [3000, 2000, 200, 60].map(|free| level(free, 1 << 20));
        assert_eq!(large, [Level::Normal, Level::Warning, Level::Critical, Level::Full]);
    }

    #[test]
    fn disk_without_free_inodes_is_full() {
        let files = |inodes_free| DiskSpace { inodes_free, inodes: 100_000, ..space(900, 1000) };
        let levels = [100_000, 400, 100].map(|free| files(free).level());
        assert_eq!(levels, [Level::Normal, Level::Critical, Level::Full]);
        assert_eq!(files(100).to_string(), "100 files left on /var/lib/swarmd");
    }

    #[test]
    fn error_reports_free_space_and_directory() {
        let check_error = |free, required| {
            space(free, 100_000_000_000).check(Level::Critical, required).unwrap_err()
        };
        let error = check_error(120_400_000, 0);
        assert_eq!(error.to_string(), "no room: 120 MB left on /var/lib/swarmd");
        let expected = "no room on node w1: 120 MB left on /var/lib/swarmd";
        assert_eq!(error.with_location("node w1"), expected);
        let expected = "no room for 2.0 GB: 1.9 GB left on /var/lib/swarmd";
        assert_eq!(check_error(1_900_000_000, 2_000_000_000).to_string(), expected);
        let formatted = [0, 999, 1_250_000, 47_000_000_000].map(|bytes| Bytes(bytes).to_string());
        assert_eq!(formatted, ["0 B", "999 B", "1.2 MB", "47 GB"]);
    }

    #[test]
    fn missing_directory_uses_nearest_ancestor() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpace::measure(&dir.path().join("a/b")).unwrap();
        assert_eq!(space.total, DiskSpace::measure(dir.path()).unwrap().total);
        check(dir.path(), Level::Full).unwrap();
    }
}
