//! Paths that are masked or read-only in a container.

use serde::{Deserialize, Serialize};

/// Paths hidden from containers.
pub const MASKED_PATHS: &[&str] = &[
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];

/// Paths mounted read-only in containers.
pub const READONLY_PATHS: &[&str] =
    &["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Replacements for the path lists of the default profile. `None` selects the default list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestrictedPaths {
    pub masked: Option<Vec<String>>,
    pub read_only: Option<Vec<String>>,
}

impl RestrictedPaths {
    /// Returns lists that restrict no path.
    pub fn unconfined() -> Self {
        Self { masked: Some(Vec::new()), read_only: Some(Vec::new()) }
    }

    /// Fills in the default lists. A privileged container has no defaults.
    pub fn with_defaults(&self, is_privileged: bool) -> Self {
        let mut paths = self.clone();
        if !is_privileged {
            paths.masked.get_or_insert_with(|| to_strings(MASKED_PATHS));
            paths.read_only.get_or_insert_with(|| to_strings(READONLY_PATHS));
        }
        paths
    }
}

fn to_strings(paths: &[&str]) -> Vec<String> {
    paths.iter().map(ToString::to_string).collect()
}
