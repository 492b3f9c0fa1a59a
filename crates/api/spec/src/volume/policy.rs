//! Volume labels that configure the behavior on node loss and backups. Docker clients can set
//! labels, unlike additional spec fields. Compose's `x-on-node-loss` and `x-backup` are converted to
//! them.

use std::collections::BTreeMap;

use swarm_api::BackupRetention;
pub use swarm_api::volume::NODE_LOSS_LABEL;
use swarm_api::volume::REBUILD;

/// Prefix of the backup labels.
pub const BACKUP_PREFIX: &str = "swarm.backup.";
/// Label whose only value, [`OFF`], states that an update ends the backups on purpose.
pub const BACKUP_SWITCH_LABEL: &str = "swarm.backup";
/// Value of the labels that end a policy.
pub const OFF: &str = "off";
/// Name of the backup target. Required if any backup label is set.
pub const TARGET_LABEL: &str = "swarm.backup.target";
/// Cron expression for backups.
pub const SCHEDULE_LABEL: &str = "swarm.backup.schedule";
/// IANA time zone of the schedules. Defaults to UTC.
pub const TIMEZONE_LABEL: &str = "swarm.backup.timezone";
/// Retention policy; see [`parse_retention`].
pub const KEEP_LABEL: &str = "swarm.backup.keep";
/// Shell command that writes a dump into the volume.
pub const BEFORE_LABEL: &str = "swarm.backup.before";
/// Shell command that turns the restored files of a dump backup into usable data.
pub const RESTORE_LABEL: &str = "swarm.backup.restore";
/// Paths that backups leave out, one per line.
pub const EXCLUDE_LABEL: &str = swarm_api::volume::backup_exclusion::LABEL;
/// `true` if verifications start the service on the restored data and run its health check.
pub const HEALTHCHECK_LABEL: &str = "swarm.backup.healthcheck";
/// Cron expression for verifications, or `off`.
pub const VERIFY_LABEL: &str = "swarm.backup.verify";

/// Verification schedule of scheduled backups without [`VERIFY_LABEL`]: Sundays at 04:30.
pub const DEFAULT_VERIFY_SCHEDULE: &str = "30 4 * * 0";
/// Maximum length of the pre-backup and restore commands, in bytes.
pub const MAX_COMMAND_LEN: usize = 4096;

/// Maximum length of all excluded paths, in bytes.
const MAX_EXCLUDE_LEN: usize = 4096;

const BACKUP_LABELS: [&str; 9] = [
    TARGET_LABEL,
    SCHEDULE_LABEL,
    TIMEZONE_LABEL,
    KEEP_LABEL,
    BEFORE_LABEL,
    RESTORE_LABEL,
    EXCLUDE_LABEL,
    VERIFY_LABEL,
    HEALTHCHECK_LABEL,
];

/// Behavior of a stateful task whose volume is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeLoss {
    /// The task is pending until the volume is available, abandoned or restored.
    Wait,
    /// The task starts on another node with an empty volume.
    Recreate,
    /// Like `Wait`, until the other replicas can fill an empty volume on another node.
    Rebuild,
}

/// Backup configuration of a volume. The managers validate the cron expressions and the time zone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BackupPolicy {
    pub target: String,
    /// `None` if backups are only started manually.
    pub schedule: Option<String>,
    pub timezone: String,
    /// `None` keeps all backups.
    pub retention: Option<BackupRetention>,
    /// Empty if there is no command.
    pub before: String,
    /// Empty if there is no command.
    pub restore: String,
    /// Paths relative to the volume, without `.`, `..` or empty components.
    pub exclude: Vec<String>,
    pub verify_schedule: Option<String>,
    pub check_health: bool,
}

/// Error for an invalid volume label.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("invalid node loss policy {0:?}: expected wait, recreate or rebuild")]
    NodeLoss(String),
    #[error("unknown label {0}: expected one of {list}", list = BACKUP_LABELS.join(", "))]
    UnknownLabel(String),
    #[error("a backup target is required: set {TARGET_LABEL}")]
    NoTarget,
    #[error(
        "invalid retention {0:?}: expected a positive number, or counts such as \"daily=7 \
         weekly=4\" with the keys last, hourly, daily, weekly, monthly and yearly"
    )]
    Retention(String),
    #[error("the pre-backup or restore command is longer than {MAX_COMMAND_LEN} bytes")]
    CommandTooLong,
    #[error(
        "invalid excluded path {0:?}: expected a file or directory relative to the volume, such as \
         cache/thumbnails, without wildcards"
    )]
    ExcludedPath(String),
    #[error(
        "the excluded paths are longer than {MAX_EXCLUDE_LEN} bytes: exclude their directories"
    )]
    ExcludeTooLong,
    #[error("invalid label {HEALTHCHECK_LABEL}={0}: expected true or false")]
    Healthcheck(String),
    #[error("invalid label {0}: expected {0}={OFF}, without any labels {0}.*")]
    Switch(&'static str),
}

/// Returns whether `key` is the label `switch`, or a setting of the policy that `switch` ends.
pub fn belongs_to(key: &str, switch: &str) -> bool {
    key.strip_prefix(switch).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Validates the label `switch`, which ends a policy.
pub fn check_switch(
    labels: &BTreeMap<String, String>,
    switch: &'static str,
) -> Result<(), PolicyError> {
    let Some(value) = labels.get(switch) else { return Ok(()) };
    let is_alone = labels.keys().filter(|key| belongs_to(key, switch)).count() == 1;
    if value == OFF && is_alone { Ok(()) } else { Err(PolicyError::Switch(switch)) }
}

/// Returns the behavior on node loss.
pub fn node_loss(labels: &BTreeMap<String, String>) -> Result<NodeLoss, PolicyError> {
    match labels.get(NODE_LOSS_LABEL).map(String::as_str) {
        None | Some("wait") => Ok(NodeLoss::Wait),
        Some("recreate") => Ok(NodeLoss::Recreate),
        Some(REBUILD) => Ok(NodeLoss::Rebuild),
        Some(other) => Err(PolicyError::NodeLoss(other.to_owned())),
    }
}

/// Returns the backup policy, or `None` if there are no backup labels.
pub fn backup(labels: &BTreeMap<String, String>) -> Result<Option<BackupPolicy>, PolicyError> {
    let mut keys = labels.keys().filter(|key| key.starts_with(BACKUP_PREFIX)).peekable();
    if keys.peek().is_none() {
        return Ok(None);
    }
    if let Some(key) = keys.find(|key| !BACKUP_LABELS.contains(&key.as_str())) {
        return Err(PolicyError::UnknownLabel(key.clone()));
    }

    let get = |key: &str| labels.get(key).cloned();
    let before = get(BEFORE_LABEL).unwrap_or_default();
    let restore = get(RESTORE_LABEL).unwrap_or_default();
    if before.len().max(restore.len()) > MAX_COMMAND_LEN {
        return Err(PolicyError::CommandTooLong);
    }

    let check_health = match get(HEALTHCHECK_LABEL) {
        Some(value) => value.parse().map_err(|_| PolicyError::Healthcheck(value.clone()))?,
        None => false,
    };

    let schedule = get(SCHEDULE_LABEL);
    let default_verify = schedule.as_ref().map(|_| DEFAULT_VERIFY_SCHEDULE.to_owned());
    Ok(Some(BackupPolicy {
        target: get(TARGET_LABEL).filter(|name| !name.is_empty()).ok_or(PolicyError::NoTarget)?,
        timezone: get(TIMEZONE_LABEL).unwrap_or_default(),
        retention: get(KEEP_LABEL).as_deref().map(parse_retention).transpose()?,
        exclude: parse_exclude(&get(EXCLUDE_LABEL).unwrap_or_default())?,
        verify_schedule: get(VERIFY_LABEL).or(default_verify).filter(|cron| cron != "off"),
        schedule,
        before,
        restore,
        check_health,
    }))
}

/// Parses the excluded paths. An absolute one is rejected, because it could mean a path in the
/// container as well as one in the volume.
fn parse_exclude(text: &str) -> Result<Vec<String>, PolicyError> {
    if text.len() > MAX_EXCLUDE_LEN {
        return Err(PolicyError::ExcludeTooLong);
    }

    let mut paths = Vec::new();
    for line in text.lines() {
        let path = line.strip_prefix("./").unwrap_or(line).trim_end_matches('/');
        if path.contains(|c: char| c.is_control() || "*?[\\".contains(c))
            || path.split('/').any(|name| matches!(name, "" | "." | ".."))
        {
            return Err(PolicyError::ExcludedPath(line.to_owned()));
        }
        paths.push(path.to_owned());
    }
    Ok(paths)
}

/// Parses a retention policy: a number of backups, or counts separated by spaces or commas, such as
/// `daily=7 weekly=4`.
pub fn parse_retention(text: &str) -> Result<BackupRetention, PolicyError> {
    let invalid = || PolicyError::Retention(text.to_owned());
    let mut retention = BackupRetention::default();
    for term in text.split([' ', ',']).filter(|term| !term.is_empty()) {
        let (key, count) = term.split_once('=').unwrap_or(("last", term));
        let field = match key {
            "last" => &mut retention.last,
            "hourly" => &mut retention.hourly,
            "daily" => &mut retention.daily,
            "weekly" => &mut retention.weekly,
            "monthly" => &mut retention.monthly,
            "yearly" => &mut retention.yearly,
            _ => return Err(invalid()),
        };
        *field = count.parse().map_err(|_| invalid())?;
    }

    // A policy that keeps nothing would delete the backup that was just created.
    if retention == BackupRetention::default() { Err(invalid()) } else { Ok(retention) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(labels: &[(&str, &str)]) -> Result<Option<BackupPolicy>, PolicyError> {
        backup(&labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect())
    }

    #[test]
    fn scheduled_backups_are_verified_by_default() {
        let (target, schedule) = ((TARGET_LABEL, "s3"), (SCHEDULE_LABEL, "0 3 * * *"));
        let verify = |labels: &[(&str, &str)]| parse(labels).unwrap().unwrap().verify_schedule;
        assert_eq!(verify(&[target, schedule]).as_deref(), Some(DEFAULT_VERIFY_SCHEDULE));
        assert_eq!(verify(&[target, schedule, (VERIFY_LABEL, "off")]), None);
        assert_eq!(verify(&[target]), None);
    }

    #[test]
    fn excludes_only_plain_paths_below_the_root() {
        assert_eq!(parse_exclude("./cache/\nlogs/app.log").unwrap(), ["cache", "logs/app.log"]);
        for path in [".", "./", "/", "/var/cache", "a/../..", "a//b", "*.log", "a\\b"] {
            assert_eq!(parse_exclude(path), Err(PolicyError::ExcludedPath(path.into())));
        }
    }

    #[test]
    fn rejects_invalid_labels() {
        assert_eq!(parse(&[("other", "x")]), Ok(None));
        assert_eq!(parse(&[(KEEP_LABEL, "3")]), Err(PolicyError::NoTarget));
        assert!(matches!(parse(&[("swarm.backup.to", "x")]), Err(PolicyError::UnknownLabel(_))));
        for text in ["", "0", "daily", "daily=-1", "minutely=3"] {
            assert!(parse_retention(text).is_err(), "{text}");
        }
        let retention = parse_retention("3, weekly=4").unwrap();
        assert_eq!((retention.last, retention.weekly), (3, 4));
    }
}
