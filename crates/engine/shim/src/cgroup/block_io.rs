//! Applies per-device block I/O limits.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{ROOT, is_unified, supports_io_weight};
use crate::profile::device::major_minor;
use crate::spec::{DeviceLimit, LimitKind};

impl LimitKind {
    /// Returns whether the host supports this kind of limit.
    pub fn is_supported(self) -> bool {
        if is_unified() {
            // Weights and rate limits both belong to the `io` controller, which this call tests.
            return supports_io_weight();
        }
        self.v1_file(&Path::new(ROOT).join("blkio")).exists()
    }

    fn v1_file(self, group: &Path) -> PathBuf {
        group.join(match self {
            Self::Weight if group.join("blkio.weight_device").exists() => "blkio.weight_device",
            Self::Weight => "blkio.bfq.weight_device",
            Self::ReadBps => "blkio.throttle.read_bps_device",
            Self::WriteBps => "blkio.throttle.write_bps_device",
            Self::ReadIops => "blkio.throttle.read_iops_device",
            Self::WriteIops => "blkio.throttle.write_iops_device",
        })
    }

    /// Returns the cgroup v2 control file and the setting that follows the device numbers.
    fn v2_setting(self, group: &Path, value: u64) -> (PathBuf, String) {
        let key = match self {
            Self::Weight => {
                let bfq = group.join("io.bfq.weight");
                let file = if bfq.exists() { bfq } else { group.join("io.weight") };
                return (file, value.to_string());
            }
            Self::ReadBps => "rbps",
            Self::WriteBps => "wbps",
            Self::ReadIops => "riops",
            Self::WriteIops => "wiops",
        };

        // As on cgroup v1, 0 means unlimited.
        let value = if value == 0 { "max".to_owned() } else { value.to_string() };
        (group.join("io.max"), format!("{key}={value}"))
    }
}

/// Applies `limits` to an existing cgroup.
pub fn apply(cgroup: &str, limits: &[DeviceLimit]) -> io::Result<()> {
    for limit in limits {
        if let Err(error) = write_limit(cgroup.trim_start_matches('/'), limit) {
            let message = format!("failed to limit I/O on {}: {error}", limit.path.display());
            return Err(io::Error::new(error.kind(), message));
        }
    }
    Ok(())
}

fn write_limit(cgroup: &str, limit: &DeviceLimit) -> io::Result<()> {
    let (major, minor) = major_minor(fs::metadata(&limit.path)?.rdev());
    let (file, setting) = if is_unified() {
        limit.kind.v2_setting(&Path::new(ROOT).join(cgroup), limit.value)
    } else {
        let group = Path::new(ROOT).join("blkio").join(cgroup);
        (limit.kind.v1_file(&group), limit.value.to_string())
    };
    fs::write(file, format!("{major}:{minor} {setting}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_v2_settings() {
        let setting = |kind: LimitKind, value| {
            let (file, setting) = kind.v2_setting(Path::new("/missing"), value);
            format!("{} {setting}", file.display())
        };
        assert_eq!(setting(LimitKind::ReadBps, 1024), "/missing/io.max rbps=1024");
        assert_eq!(setting(LimitKind::WriteIops, 0), "/missing/io.max wiops=max");
        assert_eq!(setting(LimitKind::Weight, 200), "/missing/io.weight 200");
    }
}
