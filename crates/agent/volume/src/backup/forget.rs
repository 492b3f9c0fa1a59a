//! The work after a backup: checking the repository, and deleting drafts and expired backups.

use std::time::SystemTime;

use jiff::Timestamp;

use super::error::{Result, corrupt, other};
use super::restic::{Line, Message, Restic, RetryTimeout};
use super::snapshot::{self, SHORT_ID_LEN, StoredSnapshot, Tag};
use super::{owner, retention};
use crate::job::{ErrorKind, Protected, Repository, Retention};

/// Runs [`Job::Forget`](crate::job::Job::Forget).
pub fn forget(
    repository: &Repository,
    retention: Option<Retention>,
    protected: &Protected,
    now: SystemTime,
) -> Result<()> {
    check(repository)?;

    // A draft of another cluster may belong to a backup in progress.
    let listing = snapshot::read_all(repository)?;
    let mut doomed = listing.drafts;
    doomed.retain(|draft| owner::other(draft, &repository.owner).is_none());

    let mut args = vec!["forget", "--quiet"];
    if let Some(retention) = retention {
        let own = owner::own_snapshots(&listing.backups, &repository.owner);
        if let Some(id) = &protected.loaded_id {
            check_loaded_dump(id, &own, &listing.backups)?;
        }

        let now = Timestamp::try_from(now).map_err(other)?;
        let protected_ids = [protected.verified_id.as_ref(), protected.loaded_id.as_ref()];
        let expired = retention::expired(retention, &own, now)?.into_iter();
        doomed.extend(expired.filter(|b| !protected_ids.contains(&Some(&b.id))).cloned());
        args.push("--prune");
    }
    if doomed.is_empty() {
        return Ok(());
    }

    args.extend(doomed.iter().map(|snapshot| snapshot.id.as_str()));
    delete(repository, &args)
}

/// Fails unless all files of the repository exist with the right size, and the index and all
/// directories can be read. Does not read the contents of the backed-up files.
///
/// restic's summary also counts an error if the check could not run, so only a finding that restic
/// has printed is damage: <https://github.com/restic/restic/blob/v0.18.1/cmd/restic/cmd_check.go>.
fn check(repository: &Repository) -> Result<()> {
    let mut restic = Restic::start(repository, &["check"])?;
    let mut first_finding = None;
    while let Some(line) = restic.next_line()? {
        if let Line::Message(Message::Error(finding)) = line {
            first_finding.get_or_insert(finding);
        }
    }

    match (restic.finish(), first_finding) {
        (Err(error), Some(finding)) if error.kind == ErrorKind::Other => Err(corrupt(finding)),
        (result, _) => result,
    }
}

/// Fails if the newest backup is a dump, and the last verified dump is missing. A recovered cluster
/// state can name one that has expired since, and no other one is then known to be usable.
fn check_loaded_dump(id: &str, own: &[StoredSnapshot], all: &[StoredSnapshot]) -> Result<()> {
    let is_dump = own.last().is_some_and(|newest| newest.tag(Tag::Consistency) == Some("dump"));
    if !is_dump || all.iter().any(|backup| backup.id == id) {
        return Ok(());
    }
    Err(other(format_args!(
        "the last verified backup, {id:.SHORT_ID_LEN$}, is missing, so all backups are kept until \
         'swarmctl volume verify' has loaded another dump"
    )))
}

/// Runs `restic forget`, which only warns if the target does not permit a deletion.
fn delete(repository: &Repository, args: &[&str]) -> Result<()> {
    let mut restic = Restic::start_with(repository, args, RetryTimeout::Long)?;
    let mut first_warning = None;
    while let Some(line) = restic.next_line()? {
        if let Line::Text(text) = line {
            first_warning.get_or_insert(text);
        }
    }
    restic.finish()?;

    match first_warning {
        None => Ok(()),
        Some(warning) => Err(other(format_args!("{warning:.400}"))),
    }
}
