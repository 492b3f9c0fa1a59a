//! Standby copies. A standby copy is a sealed staged copy that is never written to. A refresh
//! updates a second staged copy, the *spare*, and one atomic exchange then makes that the standby
//! copy.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::copy::{SEAL_FILE, STAGED, rename, sync_dir, write_marker};
use super::{CopyId, VOLUME_DATA_DIR, Volume, VolumeStore, record};
use crate::EngineError;

const STANDBY_FILE: &str = "standby.json";
/// Content of the seal. It is not the ID of a refresh, so a spare that is still sealed after a
/// crash is never taken for the result of one.
pub(super) const STANDBY_SEAL: &str = "standby";

/// Description of the data of a standby copy. It is exchanged together with the data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandbyRecord {
    /// Start of the refresh by the managers' clock, in nanoseconds since the Unix epoch.
    pub captured_at: i64,
    pub checksum: String,
}

impl VolumeStore {
    /// Makes the data of `spare`, which must be synced, the standby copy `id`. The previous data of
    /// that copy becomes the spare. `guard` keeps the next refresh away from both, and is released
    /// afterwards even if the caller is canceled.
    pub async fn commit_standby(
        &self,
        spare: &CopyId,
        id: &CopyId,
        name: &str,
        standby: StandbyRecord,
        guard: impl Send + 'static,
    ) -> Result<(), EngineError> {
        let spare_dir = self.copy_dir(spare, STAGED)?;
        let dir = self.copy_dir(id, STAGED)?;
        // The record is written to the spare, but describes the place that it has after the
        // exchange.
        let volume = Volume { copy: Some(id.clone()), ..record::new(&dir, name) };

        self.modify(move |_| {
            let _guard = guard;
            seal_spare(&spare_dir, &volume, &standby)
                .and_then(|()| exchange(&spare_dir, &dir))
                .map_err(EngineError::io(format!("update standby copy of volume {}", volume.name)))
        })
        .await
    }

    /// Returns the data directory and the record of a standby copy, or `None` if there is none.
    pub async fn standby(
        &self,
        id: &CopyId,
    ) -> Result<Option<(PathBuf, StandbyRecord)>, EngineError> {
        let dir = self.copy_dir(id, STAGED)?;
        let read = spawn_blocking(move || -> io::Result<_> {
            if !dir.join(SEAL_FILE).try_exists()? {
                return Ok(None);
            }

            let json = fs::read(dir.join(STANDBY_FILE))?;
            Ok(Some((dir.join(VOLUME_DATA_DIR), serde_json::from_slice(&json)?)))
        });
        read.await?.map_err(EngineError::io("read standby copy"))
    }
}

fn seal_spare(dir: &Path, volume: &Volume, standby: &StandbyRecord) -> io::Result<()> {
    swarm_disk::write_atomic(&dir.join(STANDBY_FILE), 0o600, &serde_json::to_vec(standby)?)?;
    record::write(dir, volume)?;
    // The seal is last, because it vouches for the other two files.
    write_marker(&dir.join(SEAL_FILE), STANDBY_SEAL)
}

fn exchange(spare: &Path, standby: &Path) -> io::Result<()> {
    // Two renames would leave no standby copy after a crash between them. Only the first refresh
    // has nothing to exchange with.
    match renameat_with(CWD, spare, CWD, standby, RenameFlags::EXCHANGE).map_err(io::Error::from) {
        Err(error) if error.kind() == ErrorKind::NotFound => return rename(spare, standby),
        result => result?,
    }

    // The exchange must be durable before the next refresh writes to the previous copy.
    sync_dir(&spare.join(".."))?;
    // The previous copy is about to be overwritten, so it must no longer count as complete.
    match fs::remove_file(spare.join(SEAL_FILE)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => sync_dir(spare),
    }
}
