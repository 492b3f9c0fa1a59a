//! Limits of what users may ask for. The managers enforce them; clients use them to refuse wrong input where it stands.

use std::ops::RangeInclusive;

/// Maximum encoded size of the spec of any object, including its labels and data.
pub const OBJECT_BYTES: usize = 1 << 20;
/// Maximum length of an error message in an API response, in bytes.
pub const ERROR_BYTES: usize = 4 << 10;
/// A secret has fewer bytes than this, as with Docker.
pub const SECRET_BYTES: usize = 500 << 10;
/// A config has fewer bytes than this.
pub const CONFIG_BYTES: usize = 1000 << 10;
/// Maximum total bytes of the secrets and configs of one task. Each reference is a copy in the memory of the node.
pub const TASK_FILE_BYTES: usize = 16 << 20;
/// Most tasks of a replicated service. More than any cluster can run are a typing error.
pub const REPLICAS: u64 = 1_000_000;
/// Target of autoscaling, in percent of the reserved CPUs.
pub const AUTOSCALE_PERCENT: RangeInclusive<u32> = 1..=1000;
/// How likely the kernel ends a process when memory runs out.
pub const OOM_SCORE: RangeInclusive<i64> = -1000..=1000;
