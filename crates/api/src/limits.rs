//! Limits on user input. Managers enforce them, and clients use them to report invalid input early.

use std::ops::RangeInclusive;

/// Maximum number of notification targets.
pub const MAX_NOTIFICATION_TARGETS: usize = 16;
/// Maximum number of undelivered notifications per target.
pub const MAX_PENDING_NOTIFICATIONS: usize = 100;
/// Maximum encoded size of an object's spec, including its labels and data, in bytes.
pub const MAX_OBJECT_BYTES: usize = 1 << 20;
/// Maximum encoded size of a stack spec in bytes. A deployment is one Raft transaction, which is
/// limited to 4 MiB. Secret and config data that does not fit is uploaded first.
pub const MAX_STACK_BYTES: usize = 3 << 20;
/// Maximum length of an error message in an API response, in bytes.
pub const MAX_ERROR_BYTES: usize = 4 << 10;
/// Exclusive upper bound on the size of a secret, in bytes. Matches Docker.
pub const SECRET_SIZE_LIMIT: usize = 500 << 10;
/// Exclusive upper bound on the size of a config, in bytes.
pub const CONFIG_SIZE_LIMIT: usize = 1000 << 10;
/// Maximum total size of a task's secrets and configs, in bytes. The node keeps a copy in memory
/// for each reference.
pub const MAX_TASK_FILE_BYTES: usize = 16 << 20;
/// Maximum number of replicas of a service. A larger value exceeds the capacity of any cluster and
/// is probably a typo.
pub const MAX_REPLICAS: u64 = 1_000_000;
/// Allowed range of the autoscaling target, as a percentage of the CPU reservation.
pub const AUTOSCALE_PERCENT_RANGE: RangeInclusive<u32> = 1..=1000;
/// Allowed range of the OOM score adjustment.
pub const OOM_SCORE_ADJ_RANGE: RangeInclusive<i64> = -1000..=1000;
