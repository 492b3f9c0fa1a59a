//! Per-device block I/O weights and limits.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A weight or limit for one block device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceLimit {
    pub kind: LimitKind,
    /// Host path of the device.
    pub path: PathBuf,
    pub value: u64,
}

/// The quantity that a [`DeviceLimit`] controls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitKind {
    /// Relative weight, from 10 to 1000.
    Weight,
    ReadBps,
    WriteBps,
    ReadIops,
    WriteIops,
}
