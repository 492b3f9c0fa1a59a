//! Recovery sources: a snapshot file, a backup target or the state directory of a stopped manager.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use swarm_ca::{RecoveryKey, UnlockKey};
use swarm_manager::snapshot::recovery::{ArchiveError, RecoveredState, RecoveryError};

use super::{cluster_dir_sibling, copy_tree, lock_state_dir, target};
use crate::args::{Args, RecoverArgs};
use crate::recover::prompt;
use crate::state::{CLUSTER_DIR, StateDir};

/// Reads the specified source, using keys from `local_state`, a key file or standard input.
pub fn read(args: &Args, local_state: &StateDir, options: &RecoverArgs) -> Result<RecoveredState> {
    if target::is_selected(options) {
        let copy = TemporaryCopy::new(local_state);
        fs::create_dir(&copy.0)
            .with_context(|| format!("failed to create {}", copy.0.display()))?;
        return target::read(args, options, &copy.0);
    }

    let from = &options.from;
    let metadata =
        fs::metadata(from).with_context(|| format!("failed to read {}", from.display()))?;
    let result = if metadata.is_dir() {
        read_state_dir(local_state, from, options.key_file.as_deref())
    } else {
        read_snapshot(local_state, from, options.key_file.as_deref())
    };
    result.with_context(|| from.display().to_string())
}

/// Reads a snapshot. Tries the locally stored recovery key first unless `key_file` is specified,
/// and otherwise requires a key from the user.
pub fn read_snapshot(
    local_state: &StateDir,
    file: &Path,
    key_file: Option<&Path>,
) -> Result<RecoveredState> {
    if key_file.is_none()
        && let Ok(Some(key)) = local_state.recovery_key()
    {
        match RecoveredState::from_snapshot(file, &key) {
            Err(RecoveryError::Archive(ArchiveError::WrongKey { .. })) => {}
            other => return Ok(other?),
        }
    }

    let text = prompt::read_key("recovery key", key_file)?;
    let key: RecoveryKey = text.parse()?;
    Ok(RecoveredState::from_snapshot(file, &key)?)
}

/// Reads a manager's state from the daemon state directory or its cluster subdirectory. Only a
/// temporary copy of the store is opened.
fn read_state_dir(
    local_state: &StateDir,
    from: &Path,
    key_file: Option<&Path>,
) -> Result<RecoveredState> {
    let cluster_dir = from.join(CLUSTER_DIR);
    let root = if cluster_dir.is_dir() { cluster_dir } else { from.to_owned() };
    let source = StateDir::from_cluster_dir(root.clone());
    if !source.raft_dir().is_dir() {
        bail!(
            "no manager state found: specify a manager's state directory or a snapshot, or add \
             --password-file for a backup target"
        );
    }

    // Lock the source's state directory, unless it is the local one, which is already locked.
    let _lock = match root.parent() {
        Some(dir) if !is_local_state_dir(dir, local_state) => Some(lock_state_dir(dir)?),
        _ => None,
    };

    if source.vault().is_locked()? {
        let text = prompt::read_key("unlock key", key_file)?;
        let key: UnlockKey = text.parse()?;
        source.vault().unlock(&key).context("swarm could not be unlocked")?;
    }
    let data_keys = source.existing_data_keys()?.context("store encryption keys are missing")?;

    let copy = TemporaryCopy::new(local_state);
    copy_tree(&source.raft_dir(), &copy.0)?;
    Ok(RecoveredState::from_dir(&copy.0, &data_keys)?)
}

/// Returns whether `dir` is the daemon state directory that contains `local_state`.
fn is_local_state_dir(dir: &Path, local_state: &StateDir) -> bool {
    let Some(local_dir) = local_state.root().parent() else { return false };
    match (dir.canonicalize(), local_dir.canonicalize()) {
        (Ok(dir), Ok(local_dir)) => dir == local_dir,
        _ => false,
    }
}

/// A directory that is deleted on drop.
struct TemporaryCopy(PathBuf);

impl TemporaryCopy {
    /// Reserves a path next to the local state, and removes what an interrupted attempt left there.
    fn new(local_state: &StateDir) -> Self {
        let path = cluster_dir_sibling(local_state.root(), "tmp-copy");
        let _ = fs::remove_dir_all(&path);
        Self(path)
    }
}

impl Drop for TemporaryCopy {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
