//! What a cluster is recovered from: a snapshot, or the state folder of a manager that does not run.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use swarm_ca::{RecoveryKey, UnlockKey};
use swarm_manager::backup::recovery::{RecoveredState, RecoveryError};

use super::{copy_tree, lock_state_dir, sibling_path};
use crate::args::RecoverArgs;
use crate::recover::prompt;
use crate::state::{CLUSTER_DIR, StateDir};

/// Reads the source that is named, with keys from `here`, from a file, or as typed.
pub fn read(local: &StateDir, options: &RecoverArgs) -> Result<RecoveredState> {
    let from = &options.from;
    let metadata = fs::metadata(from).with_context(|| format!("cannot read {}", from.display()))?;
    let result = if metadata.is_dir() {
        read_state_dir(local, from, options.key_file.as_deref())
    } else {
        read_snapshot(local, from, options.key_file.as_deref())
    };
    result.with_context(|| from.display().to_string())
}

/// A snapshot: with the key that this node remembers, if that is the one, else with one that is given.
pub fn read_snapshot(
    local: &StateDir,
    file: &Path,
    key_file: Option<&Path>,
) -> Result<RecoveredState> {
    if key_file.is_none()
        && let Ok(Some(key)) = local.recovery_key()
    {
        match RecoveredState::from_snapshot(file, &key) {
            Err(RecoveryError::Archive(
                swarm_manager::backup::recovery::ArchiveError::WrongKey { .. },
            )) => {}
            other => return Ok(other?),
        }
    }
    let text = prompt::read_key("recovery key", key_file)?;
    let key: RecoveryKey = text.parse()?;
    Ok(RecoveredState::from_snapshot(file, &key)?)
}

/// A manager's folder: the daemon's state folder, or the cluster's within it. Only a copy is opened.
fn read_state_dir(
    local: &StateDir,
    from: &Path,
    key_file: Option<&Path>,
) -> Result<RecoveredState> {
    let inner = from.join(CLUSTER_DIR);
    let root = if inner.is_dir() { inner } else { from.to_owned() };
    let source = StateDir::at(root.clone());
    if !source.raft().is_dir() {
        bail!("it holds no manager's state: give the state folder of a manager, or a snapshot");
    }
    // This node's own folder is locked already.
    let parent =
        root.parent().filter(|p| !local.root().parent().is_some_and(|h| is_same_path(p, h)));
    let _lock = parent.map(lock_state_dir).transpose()?;
    if source.vault().is_locked()? {
        let text = prompt::read_key("unlock key", key_file)?;
        let key: UnlockKey = text.parse()?;
        source.vault().unlock(&key).context("swarm could not be unlocked")?;
    }
    let data_keys = source.existing_data_keys()?.context("the keys of its store are missing")?;
    let copy = TemporaryCopy(sibling_path(local.root(), "reading"));
    let _ = fs::remove_dir_all(&copy.0);
    copy_tree(&source.raft(), &copy.0)?;
    Ok(RecoveredState::from_dir(&copy.0, &data_keys)?)
}

fn is_same_path(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}

/// A folder that is deleted when this is dropped.
struct TemporaryCopy(PathBuf);

impl Drop for TemporaryCopy {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
