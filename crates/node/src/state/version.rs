//! The versions that a state directory records, so that an unsuitable daemon stops before it changes
//! anything. Each file has one line, such as `0.2`. Their names and format must never change.
//!
//! - `version`: the newest daemon that has used the directory. The previous minor version can still
//!   read what it wrote. This protects a node that is not in a cluster.
//! - `cluster/version`: the cluster version. It is removed when the node leaves.
//! - `required-version`: the oldest daemon that may use the directory. A later release writes it
//!   before it stores a local setting that its predecessor would lose, such as a container option.
//!
//! A missing file restricts nothing. The managers and the Raft store check the cluster version too,
//! which covers a crash between a finalization and its record here.

use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarm_agent::session_state::SessionState;
use swarm_api::cluster::version::MinorVersion;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{StateDir, file};

const FILE: &str = "version";
const REQUIRED_VERSION_FILE: &str = "required-version";
/// Delay before a failed write is repeated, for example on a full disk.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Fails if a daemon of the version `binary` is too old to read `state_dir`. Blocking.
pub fn check_readable(state_dir: &Path, binary: MinorVersion) -> Result<()> {
    if let Some(cluster) = cluster_version(state_dir)? {
        binary.check_reads(cluster).with_context(|| cannot_use(state_dir))?;
    }
    if let Some(required) = read(&state_dir.join(REQUIRED_VERSION_FILE))? {
        ensure!(
            binary >= required,
            "{}: it has settings that swarmd {binary} does not support: install swarmd {required}",
            cannot_use(state_dir)
        );
    }
    if let Some(newest) = read(&state_dir.join(FILE))? {
        ensure!(
            binary >= newest || newest.follows(binary),
            "{}: swarmd {binary} is too old for the state of swarmd {newest}: install swarmd \
             {newest}",
            cannot_use(state_dir)
        );
    }
    Ok(())
}

/// Checks that a daemon of the version `binary` can run on `state_dir`, and records that it does.
/// The caller must hold the lock of the directory. Blocking.
pub fn claim(state_dir: &Path, binary: MinorVersion) -> Result<()> {
    check_readable(state_dir, binary)?;
    if let Some(cluster) = cluster_version(state_dir)? {
        binary.check_runs_in(cluster).with_context(|| cannot_use(state_dir))?;
    }

    // The daemon must start on a full disk, because users need it to free space.
    if let Err(error) = raise(state_dir, binary) {
        tracing::warn!(%error, "failed to record the version of the daemon");
    }
    Ok(())
}

/// Records the cluster version, unless a higher one is recorded. Blocking.
pub fn record_cluster_version(state: &StateDir, version: MinorVersion) -> io::Result<()> {
    raise(state.root(), version)
}

/// Records the cluster version that the managers announce, until `cancel` is canceled. A write is
/// never abandoned, so that it cannot create the file again after the node has left.
pub async fn follow_cluster_version(
    state: StateDir,
    mut session: watch::Receiver<SessionState>,
    cancel: CancellationToken,
) {
    let mut recorded = None;
    loop {
        let change = session.wait_for(|session| announced_version(session) > recorded);
        let version = match cancel.run_until_cancelled(change).await {
            Some(Ok(session)) => announced_version(&session),
            _ => None,
        };
        let Some(version) = version else { return };

        let state = state.clone();
        let write = tokio::task::spawn_blocking(move || record_cluster_version(&state, version));
        match write.await.map_err(io::Error::other).flatten() {
            Ok(()) => recorded = Some(version),
            Err(error) => {
                tracing::warn!(%error, "failed to record the cluster version; retrying");
                cancel.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await;
            }
        }
    }
}

fn announced_version(session: &SessionState) -> Option<MinorVersion> {
    MinorVersion::from_recorded(&session.message.as_ref()?.cluster_version).ok()
}

fn cannot_use(state_dir: &Path) -> String {
    format!("cannot use {}", state_dir.display())
}

/// Returns the recorded cluster version. The leftovers of an interrupted `leave` do not count.
fn cluster_version(state_dir: &Path) -> io::Result<Option<MinorVersion>> {
    let state = StateDir::new(state_dir);
    if state.has_membership() { read(&state.root().join(FILE)) } else { Ok(None) }
}

/// Reads a version file. A corrupted one counts as missing, and is therefore replaced.
fn read(path: &Path) -> io::Result<Option<MinorVersion>> {
    let Some(bytes) = file::read(path)? else { return Ok(None) };
    let parsed = String::from_utf8_lossy(&bytes).trim().parse::<MinorVersion>();
    if let Err(error) = &parsed {
        tracing::warn!(%error, path = %path.display(), "ignoring a corrupted version file");
    }
    Ok(parsed.ok())
}

fn raise(dir: &Path, version: MinorVersion) -> io::Result<()> {
    if read(&dir.join(FILE))? >= Some(version) {
        return Ok(());
    }
    file::write(dir, FILE, format!("{version}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(minor: u32) -> MinorVersion {
        MinorVersion::new(1, minor)
    }

    fn rejection(dir: &Path, minor: u32) -> String {
        format!("{:#}", claim(dir, version(minor)).unwrap_err())
    }

    #[test]
    fn node_without_a_cluster_can_go_back_one_version() {
        let dir = tempfile::tempdir().unwrap();
        claim(dir.path(), version(5)).unwrap();
        claim(dir.path(), version(4)).unwrap();
        assert!(rejection(dir.path(), 3).ends_with("install swarmd 1.5"));
    }

    #[test]
    fn node_cannot_go_back_after_it_has_stored_a_newer_setting() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("required-version"), "1.5\n").unwrap();

        assert!(rejection(dir.path(), 4).ends_with("install swarmd 1.5"));
        claim(dir.path(), version(5)).unwrap();
    }

    #[test]
    fn member_can_go_back_until_the_cluster_version_is_raised() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path());
        std::fs::create_dir_all(state.agent_dir()).unwrap();
        record_cluster_version(&state, version(4)).unwrap();

        // A refused daemon records nothing, or version 4 could not start afterwards.
        assert!(rejection(dir.path(), 6).contains("too new for cluster version 1.4"));
        claim(dir.path(), version(5)).unwrap();
        claim(dir.path(), version(4)).unwrap();

        // A deposed leader may announce the old version once more.
        record_cluster_version(&state, version(5)).unwrap();
        record_cluster_version(&state, version(4)).unwrap();
        assert!(rejection(dir.path(), 4).ends_with("install swarmd 1.5 or 1.6"));

        state.wipe().unwrap();
        claim(dir.path(), version(4)).unwrap();
    }
}
