//! Crash-safe file writes and disk pressure handling.
//!
//! - Free space measurement, and the pressure levels at which images, logs and new objects are
//!   rejected.
//! - Reserved space for writes that must succeed on a full disk.
//! - Atomic file replacement, checksums, and removal of untrusted directory trees.
//! - The mount table.
//!
//! This crate does not enforce the levels; callers check for free space before writing. All
//! functions are blocking.
#![forbid(unsafe_code)]

mod atomic_write;
pub mod checksum;
mod exhaustion;
#[cfg(target_os = "linux")]
pub mod mounts;
#[cfg(any(test, feature = "power-loss"))]
mod power_loss;
mod removal;
mod reserve;

use std::fmt::{self, Display, Formatter};
use std::io;
use std::path::{Path, PathBuf};

pub use atomic_write::{rename, write_atomic, write_atomic_nosync, write_atomic_with};
pub use exhaustion::ErrorDisplay;
#[cfg(any(test, feature = "power-loss"))]
pub use power_loss::PowerLossRecorder;
pub use removal::remove_tree;
pub use reserve::{
    FILE as RESERVE_FILE, find_write_fault, refill, with_reserved_space, writable_bytes,
};

const MIB: u64 = 1 << 20;

/// Disk pressure level, in increasing order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Enough space is available.
    Normal,
    /// Space is low and an administrator should free some.
    Warning,
    /// New images and log lines are rejected.
    Critical,
    /// All new data is rejected. The remaining space is reserved for running tasks and removals.
    Full,
}

/// Thresholds as `(level, divisor, bytes)`. A level is reached when the free space is below both
/// `total / divisor` and `bytes`. Without the absolute limit, a large disk would be reported as
/// full while it still has space for another image.
const THRESHOLDS: [(Level, u64, u64); 3] = [
    (Level::Full, 40, 64 * MIB),
    (Level::Critical, 20, 256 * MIB),
    (Level::Warning, 10, 2048 * MIB),
];

/// Number of free inodes below which a disk is full. Below twice this number, the level is
/// critical.
const MIN_FREE_INODES: u64 = 256;

/// Free space on the filesystem that contains a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskSpace {
    /// The queried directory.
    pub dir: PathBuf,
    /// Available bytes, as reported by `df`.
    pub free_bytes: u64,
    /// Total size in bytes.
    pub total_bytes: u64,
    /// Number of available inodes.
    pub free_inodes: u64,
    /// Total number of inodes, or 0 if unlimited.
    pub total_inodes: u64,
}

impl DiskSpace {
    /// Measures the filesystem that contains `dir`. The directory does not need to exist.
    pub fn measure(dir: &Path) -> io::Result<Self> {
        let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(dir);
        let disk = rustix::fs::statvfs(existing)?;
        Ok(Self {
            dir: dir.to_owned(),
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            free_inodes: disk.f_favail,
            total_inodes: disk.f_files,
        })
    }

    /// Returns the pressure level.
    pub fn level(&self) -> Level {
        self.bytes_level().max(self.inodes_level())
    }

    fn bytes_level(&self) -> Level {
        let mut levels = THRESHOLDS.into_iter().map(|(level, ..)| level);
        levels.find(|&level| self.free_bytes < self.threshold(level)).unwrap_or(Level::Normal)
    }

    /// Returns the number of free bytes below which the disk has reached `level`.
    fn threshold(&self, level: Level) -> u64 {
        let entry = THRESHOLDS.into_iter().find(|(candidate, ..)| *candidate == level);
        entry.map_or(0, |(_, divisor, max_bytes)| (self.total_bytes / divisor).min(max_bytes))
    }

    fn inodes_level(&self) -> Level {
        // Filesystems without an inode limit report 0 inodes.
        if self.total_inodes == 0 {
            return Level::Normal;
        }

        let min_free = MIN_FREE_INODES.min(self.total_inodes / 40);
        if self.free_inodes < min_free {
            Level::Full
        } else if self.free_inodes < 2 * min_free {
            Level::Critical
        } else {
            Level::Normal
        }
    }

    /// Fails if the disk has reached `level`, or would reach it after writing `required_bytes`.
    pub fn check(self, level: Level, required_bytes: u64) -> Result<(), InsufficientSpace> {
        let after =
            Self { free_bytes: self.free_bytes.saturating_sub(required_bytes), ..self.clone() };
        if after.level() < level {
            return Ok(());
        }

        let is_short_of_bytes = after.bytes_level() >= self.inodes_level().max(level);
        let reserved_bytes = if is_short_of_bytes { self.threshold(level) } else { 0 };
        Err(InsufficientSpace { space: self, required_bytes, reserved_bytes })
    }
}

impl Display for DiskSpace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let dir = self.dir.display();
        if self.inodes_level() > self.bytes_level() {
            write!(f, "{} inodes left on {dir}", self.free_inodes)
        } else {
            write!(f, "{} left on {dir}", DecimalBytes(self.free_bytes))
        }
    }
}

/// Error returned when there is not enough disk space for a write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct InsufficientSpace {
    /// Current free space.
    pub space: DiskSpace,
    /// Number of bytes to write, or 0 if unknown.
    pub required_bytes: u64,
    /// Number of bytes that the write must leave free, or 0 if no reserve caused the error.
    pub reserved_bytes: u64,
}

impl InsufficientSpace {
    /// Formats the error with a location, such as `not enough disk space on node w1: …`.
    pub fn with_location(&self, location: &str) -> String {
        self.format_message(&format!(" on {location}"))
    }

    fn format_message(&self, location: &str) -> String {
        let required = match self.required_bytes {
            0 => String::new(),
            bytes => format!(" for {}", DecimalBytes(bytes)),
        };
        let reserved = match self.reserved_bytes {
            0 => String::new(),
            bytes => format!(", and {} must stay free", DecimalBytes(bytes)),
        };
        format!("not enough disk space{required}{location}: {}{reserved}", self.space)
    }
}

impl Display for InsufficientSpace {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(&self.format_message(""))
    }
}

/// Fails if the filesystem of `dir` has reached `level`. Succeeds if the free space cannot be
/// determined, in which case a later write may fail.
pub fn check_space(dir: &Path, level: Level) -> Result<(), InsufficientSpace> {
    check_space_for(dir, level, 0)
}

/// Like [`check_space`], but accounts for writing `required` more bytes.
pub fn check_space_for(dir: &Path, level: Level, required: u64) -> Result<(), InsufficientSpace> {
    let Ok(space) = DiskSpace::measure(dir) else { return Ok(()) };
    space.check(level, required)
}

/// Returns the used bytes of the filesystem of `dir`, without the space that is reserved for root.
pub fn used_bytes(dir: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(dir)?;
    Ok(disk.f_blocks.saturating_sub(disk.f_bfree).saturating_mul(disk.f_frsize))
}

/// Returns whether a write failed because the disk is full or the quota is exceeded.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Displays a size in decimal units like Docker, such as `120 MB`.
struct DecimalBytes(u64);

impl Display for DecimalBytes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        const UNITS: [(&str, u64); 3] = [("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)];
        let bytes = self.0;
        let Some((unit, unit_bytes)) = UNITS.into_iter().find(|(_, size)| bytes >= *size) else {
            return write!(f, "{bytes} B");
        };

        // Round down to avoid overstating the free space.
        let whole = bytes / unit_bytes;
        let tenths = bytes % unit_bytes * 10 / unit_bytes;
        if whole < 10 { write!(f, "{whole}.{tenths} {unit}") } else { write!(f, "{whole} {unit}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(free_bytes: u64, total_bytes: u64) -> DiskSpace {
        DiskSpace {
            dir: "/var/lib/swarmd".into(),
            free_bytes,
            total_bytes,
            free_inodes: 0,
            total_inodes: 0,
        }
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
        let files =
            |free_inodes| DiskSpace { free_inodes, total_inodes: 100_000, ..space(900, 1000) };
        let levels = [100_000, 400, 100].map(|free| files(free).level());
        assert_eq!(levels, [Level::Normal, Level::Critical, Level::Full]);
        assert_eq!(files(100).to_string(), "100 inodes left on /var/lib/swarmd");
        assert_eq!(files(100).check(Level::Critical, 0).unwrap_err().reserved_bytes, 0);
    }

    #[test]
    fn error_reports_free_space_and_directory() {
        let check_error = |free, required| {
            space(free, 100_000_000_000).check(Level::Critical, required).unwrap_err()
        };
        let error = check_error(120_400_000, 0);
        let cause = "120 MB left on /var/lib/swarmd, and 268 MB must stay free";
        assert_eq!(error.to_string(), format!("not enough disk space: {cause}"));
        let expected = format!("not enough disk space on node w1: {cause}");
        assert_eq!(error.with_location("node w1"), expected);
        let expected = "not enough disk space for 2.0 GB: 2.1 GB left on /var/lib/swarmd, and \
                        268 MB must stay free";
        assert_eq!(check_error(2_100_000_000, 2_000_000_000).to_string(), expected);
        let formatted =
            [0, 999, 1_250_000, 47_000_000_000].map(|bytes| DecimalBytes(bytes).to_string());
        assert_eq!(formatted, ["0 B", "999 B", "1.2 MB", "47 GB"]);
    }

    #[test]
    fn missing_directory_uses_nearest_ancestor() {
        let dir = tempfile::tempdir().unwrap();
        let space = DiskSpace::measure(&dir.path().join("a/b")).unwrap();
        assert_eq!(space.total_bytes, DiskSpace::measure(dir.path()).unwrap().total_bytes);
        check_space(dir.path(), Level::Full).unwrap();
    }
}
