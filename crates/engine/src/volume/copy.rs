//! Copies of managed volumes. Every change of state is a single durable rename or file replacement.
//!
//! An *active* copy is a volume with a stamp. A *staged* copy is being written by a move or
//! restore, and a *retired* copy is outdated. Both are stored in `.copies`, which is not a valid
//! volume name, so they cannot be listed or mounted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use swarm_shim::exit::now_nanos;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::standby::STANDBY_SEAL;
use super::{
    CopyId, MAX_NAME_LEN, VOLUME_DATA_DIR, Volume, VolumeAction, VolumeStore, check_name, device,
    record,
};
use crate::EngineError;

const COPIES_DIR: &str = ".copies";
/// Suffixes of the directories in [`COPIES_DIR`], which are named `VOLUME_ID.GENERATION.SUFFIX`.
pub(super) const STAGED: &str = "staged";
const RETIRED: &str = "retired";
/// File that marks a staged copy as complete. Contains the ID of the operation that wrote the copy.
pub(super) const SEAL_FILE: &str = "sealed";
/// Content of [`SEAL_FILE`] for a copy that no operation wrote.
const RESTAGE_OPERATION_ID: &str = "promotion";
/// File that marks an active copy as fenced. Contains the ID of the operation that holds the fence.
pub(super) const FENCE_FILE: &str = "fence";

/// The copies on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copies {
    /// Active copies by volume name.
    pub active: BTreeMap<String, ActiveCopy>,
    /// Staged copies, and whether each is complete.
    pub staged: BTreeMap<CopyId, bool>,
    /// The complete staged copies that are standby copies.
    pub standby: BTreeSet<CopyId>,
    pub retired: BTreeSet<CopyId>,
}

/// A copy in the volume namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveCopy {
    pub id: CopyId,
    /// ID of the operation that has fenced the copy.
    pub fence: Option<String>,
}

/// A staged copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StagedCopy {
    pub data_dir: PathBuf,
    /// Whether the operation has already completed the copy. It must not be modified again.
    pub is_sealed: bool,
}

impl VolumeStore {
    /// Returns a receiver that is notified after each change to a volume or copy.
    pub fn subscribe_changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Returns all copies. Fails on an I/O error, because an unreadable copy must not be mistaken
    /// for a missing one.
    pub async fn copies(&self) -> Result<Copies, EngineError> {
        let store = self.clone();
        spawn_blocking(move || store.scan().map_err(EngineError::io("list volume copies"))).await?
    }

    fn scan(&self) -> io::Result<Copies> {
        let mut copies = Copies::default();
        for name in entry_names(&self.root)?.into_iter().filter(|name| check_name(name).is_ok()) {
            if let Some(copy) = read_active(&self.root.join(&name))? {
                copies.active.insert(name, copy);
            }
        }

        let dir = self.root.join(COPIES_DIR);
        for name in entry_names(&dir)? {
            match parse_dir_name(&name) {
                Some((id, STAGED)) => {
                    let seal = read_marker(&dir.join(&name).join(SEAL_FILE))?;
                    if seal.as_deref() == Some(STANDBY_SEAL) {
                        copies.standby.insert(id.clone());
                    }
                    copies.staged.insert(id, seal.is_some());
                }
                Some((id, RETIRED)) => {
                    copies.retired.insert(id);
                }
                _ => {}
            }
        }
        Ok(copies)
    }

    /// Stamps the volume `name` as the copy `id`, and creates an empty volume if there is none.
    /// Existing data and labels are preserved. Fails if the volume has a stamp other than
    /// `previous`.
    pub async fn adopt(
        &self,
        name: &str,
        id: &CopyId,
        previous: Option<CopyId>,
        mut labels: BTreeMap<String, String>,
    ) -> Result<(), EngineError> {
        check_name(name)?;
        let name = name.to_owned();
        let id = id.clone();

        self.modify(move |store| {
            let dir = store.root.join(&name);
            let lock = store.volume_lock(&name);
            let _guard = lock.lock();

            let existing = match store.load(&name) {
                Err(EngineError::VolumeNotFound(_)) => None,
                other => Some(other?),
            };
            let is_new = existing.is_none();
            let mut volume = existing.unwrap_or_else(|| record::new(&dir, &name));
            if let Some(stamp) = &volume.copy
                && *stamp != id
                && Some(stamp) != previous.as_ref()
            {
                return Err(EngineError::WrongCopy(name));
            }

            // If both have a label, the existing volume's value is kept.
            labels.append(&mut volume.labels);
            let volume = Volume { labels, copy: Some(id), anonymous: false, ..volume };
            swarm_disk::with_reserved_space(&dir, || fs::create_dir_all(dir.join(VOLUME_DATA_DIR)))
                .and_then(|()| record::write(&dir, &volume))
                .and_then(|()| sync_dir(&store.root))
                .map_err(EngineError::io(format!("create volume {name}")))?;

            if is_new {
                store.emit(VolumeAction::Create, &name);
            }
            Ok(())
        })
        .await
    }

    /// Turns all active copies into ordinary volumes, which keep their data.
    pub async fn unstamp_all(&self) -> Result<(), EngineError> {
        let copies = self.copies().await?;
        self.modify(move |store| {
            for name in copies.active.keys() {
                let lock = store.volume_lock(name);
                let _guard = lock.lock();

                let volume = Volume { copy: None, ..store.load(name)? };
                record::write(&store.root.join(name), &volume)
                    .map_err(EngineError::io(format!("remove stamp of volume {name}")))?;
            }
            Ok(())
        })
        .await
    }

    /// Creates the staging directory of a copy, or returns the existing one so that the operation
    /// can resume.
    pub async fn stage(&self, id: &CopyId, operation_id: &str) -> Result<StagedCopy, EngineError> {
        let dir = self.copy_dir(id, STAGED)?;
        let operation_id = operation_id.to_owned();
        self.modify(move |store| {
            store
                .create_staging_dir(&dir, &operation_id)
                .map_err(EngineError::io("create staging directory"))
        })
        .await
    }

    fn create_staging_dir(&self, dir: &Path, operation_id: &str) -> io::Result<StagedCopy> {
        let seal = read_marker(&dir.join(SEAL_FILE))?;
        let is_sealed = seal.as_deref() == Some(operation_id);

        // Managers that were recovered from a snapshot can allocate a generation again. A copy that
        // another operation has sealed then has unrelated content.
        if seal.is_some() && !is_sealed {
            self.discard(dir)?;
        }

        let data_dir = dir.join(VOLUME_DATA_DIR);
        self.create_copies_dir()?;
        fs::create_dir_all(&data_dir)?;
        Ok(StagedCopy { data_dir, is_sealed })
    }

    /// Marks a staged copy as complete, which allows its promotion. The data must already be
    /// synced.
    pub async fn seal(
        &self,
        id: &CopyId,
        operation_id: &str,
        name: &str,
        labels: BTreeMap<String, String>,
    ) -> Result<(), EngineError> {
        let dir = self.copy_dir(id, STAGED)?;
        let operation_id = operation_id.to_owned();
        let volume = Volume { labels, copy: Some(id.clone()), ..record::new(&dir, name) };
        self.modify(move |store| {
            record::write(&dir, &volume)
                .and_then(|()| sync_dir(&store.root.join(COPIES_DIR)))
                .and_then(|()| write_marker(&dir.join(SEAL_FILE), &operation_id))
                .map_err(EngineError::io(format!("complete copy of volume {}", volume.name)))
        })
        .await
    }

    /// Turns the retired or sealed copy `source` into the sealed copy `id` of the volume `name`.
    pub async fn restage(
        &self,
        name: &str,
        source: &CopyId,
        id: &CopyId,
        labels: BTreeMap<String, String>,
    ) -> Result<(), EngineError> {
        let retired = self.copy_dir(source, RETIRED)?;
        let sealed = self.copy_dir(source, STAGED)?;
        let staged = self.copy_dir(id, STAGED)?;
        let volume = Volume { labels, copy: Some(id.clone()), ..record::new(&staged, name) };

        // The name of its directory identifies an inactive copy, so only the rename takes effect.
        self.modify(move |_| {
            let dir = if retired.is_dir() { retired } else { sealed };
            record::write(&dir, &volume)
                .and_then(|()| write_marker(&dir.join(SEAL_FILE), RESTAGE_OPERATION_ID))
                .and_then(|()| rename(&dir, &staged))
                .map_err(EngineError::io(format!("reuse copy of volume {}", volume.name)))
        })
        .await
    }

    /// Deletes a copy if it is staged or retired. An active copy is not affected.
    pub async fn delete_copy(&self, id: &CopyId) -> Result<(), EngineError> {
        let dirs = [self.copy_dir(id, STAGED)?, self.copy_dir(id, RETIRED)?];
        self.modify(move |store| {
            let result = dirs.iter().try_for_each(|dir| store.discard(dir));
            result.map_err(EngineError::io("delete volume copy"))
        })
        .await
    }

    /// Deletes only the staged copy. Reverted managers can reuse the generation of a retired one.
    pub async fn delete_staged_copy(&self, id: &CopyId) -> Result<(), EngineError> {
        let dir = self.copy_dir(id, STAGED)?;
        self.modify(move |store| store.discard(&dir).map_err(EngineError::io("delete volume copy")))
            .await
    }

    /// Makes a sealed copy the volume `name`. Another volume of that name is renamed and keeps its
    /// data. The caller must hold the volume's lock.
    pub(crate) fn promote(&self, name: &str, id: &CopyId) -> Result<(), EngineError> {
        let staged = self.copy_dir(id, STAGED)?;
        let dir = self.root.join(name);
        let context = || EngineError::io(format!("activate copy of volume {name}"));

        let stamp = read_active(&dir).map_err(context())?.map(|copy| copy.id);
        if stamp.as_ref() == Some(id) {
            return Ok(());
        }

        // Only an unrelated volume is replaced, not another generation of this one.
        let is_sealed = staged.join(SEAL_FILE).try_exists().map_err(context())?;
        if !is_sealed || stamp.is_some_and(|stamp| stamp.volume_id == id.volume_id) {
            return Err(EngineError::WrongCopy(name.to_owned()));
        }

        record::repair(&staged, name).map_err(context())?;
        if dir.try_exists().map_err(context())? {
            let suffix = format!(".replaced-{}", now_nanos() / 1_000_000);
            // The precision truncates the name so that the suffix fits.
            let new_name = format!("{name:.*}{suffix}", MAX_NAME_LEN - suffix.len());
            self.move_volume(name, &self.root.join(&new_name)).map_err(context())?;
            tracing::warn!(volume = name, new_name, "renamed unmanaged volume of the same name");
            self.emit(VolumeAction::Create, &new_name);
        }

        rename(&staged, &dir).map_err(context())?;
        self.emit(VolumeAction::Create, name);
        Ok(())
    }

    /// Moves the active copy `id` out of the volume namespace. The caller must hold the volume's
    /// lock.
    pub(crate) fn retire(&self, name: &str, id: &CopyId) -> Result<(), EngineError> {
        self.load_copy(name, id)?;
        let retired = self.copy_dir(id, RETIRED)?;

        // Managers that were recovered from a snapshot can allocate the generation of an earlier
        // retired copy again.
        self.create_copies_dir()
            .and_then(|()| self.discard(&retired))
            .and_then(|()| self.move_volume(name, &retired))
            .map_err(EngineError::io(format!("retire outdated copy of volume {name}")))
    }

    fn move_volume(&self, name: &str, destination: &Path) -> io::Result<()> {
        let dir = self.root.join(name);
        // A mounted filesystem is external to the volume and must not be deleted with it.
        device::unmount(&dir.join(VOLUME_DATA_DIR))?;
        rename(&dir, destination)?;
        self.emit(VolumeAction::Destroy, name);
        Ok(())
    }

    /// Returns the volume `name`, or [`EngineError::WrongCopy`] unless it is the copy `id`.
    pub async fn get_copy(&self, name: &str, id: &CopyId) -> Result<Volume, EngineError> {
        let store = self.clone();
        let name = name.to_owned();
        let id = id.clone();
        spawn_blocking(move || store.load_copy(&name, &id)).await?
    }

    pub(super) fn load_copy(&self, name: &str, id: &CopyId) -> Result<Volume, EngineError> {
        match self.load(name) {
            Ok(volume) if volume.copy.as_ref() == Some(id) && has_data(&volume) => Ok(volume),
            Ok(_) | Err(EngineError::VolumeNotFound(_)) => Err(EngineError::WrongCopy(name.into())),
            Err(error) => Err(error),
        }
    }

    /// Runs `change` on a blocking thread and notifies the subscribers if it succeeds, even if the
    /// caller was canceled.
    pub(super) async fn modify<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Self) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let store = self.clone();
        spawn_blocking(move || {
            let value = change(&store)?;
            store.changes.send_replace(());
            Ok(value)
        })
        .await?
    }

    pub(super) fn copy_dir(&self, id: &CopyId, suffix: &str) -> Result<PathBuf, EngineError> {
        let name = format!("{}.{}.{suffix}", id.volume_id, id.generation);
        check_name(&name).map(|()| self.root.join(COPIES_DIR).join(name))
    }

    fn create_copies_dir(&self) -> io::Result<()> {
        let dir = self.root.join(COPIES_DIR);
        let create = || DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        swarm_disk::with_reserved_space(&dir, create).and_then(|()| sync_dir(&self.root))
    }
}

/// Reads the stamp and the fence in a volume directory. Returns `None` if it has no valid record,
/// no stamp or no data.
fn read_active(dir: &Path) -> io::Result<Option<ActiveCopy>> {
    let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::InvalidData];
    let volume = match record::read(dir) {
        Err(error) if absent.contains(&error.kind()) => return Ok(None),
        other => other?,
    };

    let Some(id) = volume.copy.clone() else { return Ok(None) };
    if !has_data(&volume) {
        return Ok(None);
    }
    Ok(Some(ActiveCopy { id, fence: read_marker(&dir.join(FENCE_FILE))? }))
}

fn has_data(volume: &Volume) -> bool {
    volume.is_external() || volume.mountpoint.is_dir()
}

fn parse_dir_name(name: &str) -> Option<(CopyId, &str)> {
    let (rest, suffix) = name.rsplit_once('.')?;
    let (volume_id, generation) = rest.rsplit_once('.')?;
    Some((CopyId { volume_id: volume_id.to_owned(), generation: generation.parse().ok()? }, suffix))
}

/// Lists a directory. A directory that does not exist is empty.
fn entry_names(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => {
            entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
        }
    }
}

/// Returns the operation ID in a marker file, or `None` if it does not exist. A corrupt marker
/// remains in effect.
pub(super) fn read_marker(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(String::from_utf8_lossy(&bytes?).into_owned())),
    }
}

pub(super) fn write_marker(path: &Path, operation_id: &str) -> io::Result<()> {
    swarm_disk::write_atomic(path, 0o600, operation_id.as_bytes()).map(drop)
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    swarm_disk::with_reserved_space(from, || swarm_disk::rename(from, to))
}

pub(super) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
