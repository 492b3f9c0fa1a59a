//! Listing and selecting snapshots.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use jiff::Timestamp;
use serde::{Deserialize, Deserializer};

use super::error::{Result, corrupt, other};
use super::restic::{Line, Restic};
use super::{order, owner};
use crate::job::{ErrorKind, Expected, JobError, Repository, Snapshot};

/// The host of a draft. No node can have this name.
pub const DRAFT_HOST: &str = "(draft)";
/// The time of a draft, which keeps `restic restore latest` from preferring it to a backup.
pub const DRAFT_TIME: &str = "1970-01-01 00:00:00";
/// Length of a backup ID in messages, as in the output of `swarmctl`.
pub const SHORT_ID_LEN: usize = 12;

/// A snapshot as `restic snapshots` prints it.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct StoredSnapshot {
    pub id: String,
    #[serde(deserialize_with = "parse_time")]
    pub time: Timestamp,
    pub hostname: String,
    pub paths: Vec<String>,
    pub tags: Vec<String>,
    /// ID of the snapshot from which `restic rewrite` has created this one. May be empty.
    pub original: String,
    pub summary: Summary,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Summary {
    pub total_bytes_processed: u64,
    pub data_added_packed: u64,
}

/// The keys of our tags, which have the form `KEY=VALUE`. Tags also apply in a new cluster.
#[derive(Clone, Copy)]
pub enum Tag {
    /// The [`Repository::owner`] that has created the snapshot.
    Cluster,
    /// The method that has made the files consistent.
    Consistency,
    /// Bytes that the files occupied on the disk.
    DiskUsage,
    /// Bytes that the earlier rounds of the backup have added to the repository.
    AddedEarlier,
    /// Replaces the time for sorting, in nanoseconds since the Unix epoch.
    Position,
    /// Size of the last regular backup, in bytes, if this one is much smaller.
    ShrunkFrom,
}

impl Tag {
    pub fn with(self, value: impl Display) -> String {
        format!("{}{value}", self.prefix())
    }

    fn prefix(self) -> &'static str {
        match self {
            Self::Cluster => "cluster=",
            Self::Consistency => "consistency=",
            Self::DiskUsage => "disk-usage=",
            Self::AddedEarlier => "added-earlier=",
            Self::Position => "position=",
            Self::ShrunkFrom => "shrunk-from=",
        }
    }
}

impl StoredSnapshot {
    pub fn tag(&self, tag: Tag) -> Option<&str> {
        self.tags.iter().find_map(|text| text.strip_prefix(tag.prefix()))
    }

    /// Returns whether the backup of a stack consists of this one and those of its other volumes.
    pub fn is_of_stack(&self) -> bool {
        self.tag(Tag::Consistency) == Some("snapshot")
    }

    pub fn number<T: FromStr>(&self, tag: Tag) -> Option<T> {
        self.tag(tag)?.parse().ok()
    }

    /// Converts the snapshot for the daemon of the cluster `own`.
    pub fn summarize(&self, own: &str) -> Snapshot {
        let added_earlier = self.number(Tag::AddedEarlier).unwrap_or(0);
        Snapshot {
            id: self.id.clone(),
            created_at: self.time.as_nanosecond().try_into().unwrap_or_default(),
            size_bytes: self.summary.total_bytes_processed,
            added_bytes: self.summary.data_added_packed.saturating_add(added_earlier),
            hostname: self.hostname.clone(),
            consistency: self.tag(Tag::Consistency).unwrap_or_default().to_owned(),
            other_owner: owner::other(self, own).map(str::to_owned),
            shrunk_from_bytes: self.number(Tag::ShrunkFrom),
        }
    }
}

fn parse_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

/// The snapshots of a repository.
pub struct Listing {
    /// Oldest first.
    pub backups: Vec<StoredSnapshot>,
    pub drafts: Vec<StoredSnapshot>,
    /// restic's warning about a snapshot that it could not read.
    warning: Option<String>,
}

/// Reads the snapshots, except for damaged ones.
pub fn read_all(repository: &Repository) -> Result<Listing> {
    let mut restic = Restic::start(repository, &["snapshots", "--no-lock"])?;
    let mut snapshots = None;
    let mut warning = None;
    while let Some(line) = restic.next_line()? {
        match line {
            Line::Snapshots(list) => snapshots = Some(list),
            Line::Text(text) => warning = Some(text),
            Line::Message(_) => {}
        }
    }
    restic.finish()?;

    let snapshots = snapshots.ok_or_else(|| corrupt("the list of snapshots is invalid"))?;
    let (drafts, mut backups): (Vec<_>, Vec<_>) =
        snapshots.into_iter().partition(|snapshot| snapshot.hostname == DRAFT_HOST);
    order::sort(&mut backups);
    Ok(Listing { backups, drafts, warning })
}

/// Reads the backups, oldest first. Fails if one is damaged, because a restore would otherwise use
/// older data than the user expects.
fn read_complete(repository: &Repository) -> Result<Vec<StoredSnapshot>> {
    let mut listing = read_all(repository)?;

    // Another job may have deleted the snapshot while restic was reading it.
    if listing.warning.is_some() {
        listing = read_all(repository)?;
    }

    match listing.warning {
        None => Ok(listing.backups),
        Some(warning) => Err(corrupt(format_args!("{warning:.400}"))),
    }
}

/// Lists the backups, oldest first. A repository that does not exist has none.
pub fn list(repository: &Repository) -> Result<Vec<Snapshot>> {
    match read_complete(repository) {
        Ok(backups) => Ok(backups.iter().map(|b| b.summarize(&repository.owner)).collect()),
        Err(error) if error.kind == ErrorKind::NotFound => {
            check_may_be_missing(repository)?;
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

/// Fails if the cluster expects the repository to exist.
pub fn check_may_be_missing(repository: &Repository) -> Result<()> {
    if repository.expected == Expected::Repository {
        let message = "the repository with the earlier backups is missing from the target";
        return Err(JobError::new(ErrorKind::NotFound, message));
    }
    Ok(())
}

/// Returns the backup whose ID starts with `prefix`.
pub fn find(repository: &Repository, prefix: &str) -> Result<StoredSnapshot> {
    let mut backups = read_all(repository)?.backups;
    backups.retain(|backup| backup.id.starts_with(prefix));
    if backups.len() > 1 {
        return Err(other(format_args!("backup ID {prefix:?} is ambiguous")));
    }

    let missing = || JobError::new(ErrorKind::NotFound, format!("backup {prefix:?} not found"));
    backups.pop().ok_or_else(missing)
}

/// Returns the cluster's own latest backup. If it has none, the others must be of one cluster.
pub fn latest(repository: &Repository) -> Result<StoredSnapshot> {
    let own = &repository.owner;
    let mut backups = read_complete(repository)?;
    if let Some(backup) = owner::own_snapshots(&backups, own).pop() {
        return Ok(backup);
    }

    let mut latest_by_owner = BTreeMap::new();
    for backup in &backups {
        let StoredSnapshot { id, hostname, time, .. } = backup;
        if let Some(owner) = owner::other(backup, own) {
            let text = format!("{id:.SHORT_ID_LEN$} of {time:.0} on {hostname:?}");
            latest_by_owner.insert(owner, text);
        }
    }
    if latest_by_owner.len() > 1 {
        let choices: Vec<String> = latest_by_owner.into_values().collect();
        return Err(other(format_args!(
            "the backups are from several other clusters, so one must be selected by its ID; the \
             latest are {}",
            choices.join(", ")
        )));
    }

    let latest = backups.pop();
    latest.ok_or_else(|| JobError::new(ErrorKind::NotFound, "the repository contains no backups"))
}

/// Fails if `latest` is older than the last backup that the cluster knows of, as after the target was
/// reverted to an earlier state.
pub fn check_not_reverted(repository: &Repository, latest: Option<&StoredSnapshot>) -> Result<()> {
    let Some(nanos) = repository.last_backup_at else { return Ok(()) };
    let expected = Timestamp::from_nanosecond(nanos.into()).map_err(other)?;
    if latest.is_some_and(|latest| latest.time >= expected) {
        return Ok(());
    }

    let message = format!("the backup of {expected:.0} is missing: check the target's storage");
    Err(JobError::new(ErrorKind::NotFound, message))
}
