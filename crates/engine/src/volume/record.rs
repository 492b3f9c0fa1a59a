//! Volume records, stored next to the volume's data. If a record is corrupt or missing, the volume
//! keeps its data and loses only its labels and options. The stamp of a managed volume is also
//! stored in a separate file, so it is preserved.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::{CopyId, VOLUME_DATA_DIR, Volume, check_name, device};

const RECORD_FILE: &str = "volume.json";
const STAMP_FILE: &str = "copy.json";
/// File name to which a corrupt record is moved.
const CORRUPT_FILE: &str = "volume.corrupt";

/// Reads the record in a volume directory. Returns [`ErrorKind::InvalidData`] if it is corrupt.
pub fn read(dir: &Path) -> io::Result<Volume> {
    let json = fs::read(dir.join(RECORD_FILE))?;
    let volume = serde_json::from_slice(&json);
    let volume: Volume = volume.map_err(|e| io::Error::new(ErrorKind::InvalidData, e))?;

    // The directory determines the name, so that a volume can be renamed atomically.
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(Volume { name, mountpoint: dir.join(VOLUME_DATA_DIR), ..volume })
}

/// Writes the record. Only root can read it, because options may contain a password.
pub fn write(dir: &Path, volume: &Volume) -> io::Result<()> {
    if let Some(copy) = &volume.copy {
        swarm_disk::write_atomic(&dir.join(STAMP_FILE), 0o600, &serde_json::to_vec(copy)?)?;
    }
    swarm_disk::write_atomic(&dir.join(RECORD_FILE), 0o600, &serde_json::to_vec(volume)?).map(drop)
}

/// Repairs the records of all volumes, continuing after per-volume errors.
pub fn recover(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if check_name(&name).is_ok()
            && entry.file_type()?.is_dir()
            && let Err(error) = repair(&entry.path(), &name)
        {
            tracing::warn!(volume = name, %error, "failed to repair volume record");
        }
    }
    Ok(())
}

/// Recreates the record in a volume directory if it is corrupt or missing.
pub fn repair(dir: &Path, name: &str) -> io::Result<()> {
    let file = dir.join(RECORD_FILE);
    match read(dir) {
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            tracing::warn!(%error, "moving corrupt volume record {} aside", file.display());
            swarm_disk::rename(&file, &dir.join(CORRUPT_FILE))?;
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        other => return other.map(drop),
    }

    let data_dir = dir.join(VOLUME_DATA_DIR);
    let stamp = fs::read(dir.join(STAMP_FILE)).ok();
    let copy: Option<CopyId> = stamp.and_then(|json| serde_json::from_slice(&json).ok());
    // A volume without local data is recreated, with its labels and options, by the next container
    // that uses it.
    if copy.is_none() && !has_local_data(&data_dir)? {
        return Ok(());
    }

    tracing::warn!(volume = name, "volume labels and options were lost; data is preserved");
    write(dir, &Volume { copy, ..new(dir, name) })
}

/// Returns the record of a named local volume without labels.
pub fn new(dir: &Path, name: &str) -> Volume {
    Volume {
        name: name.to_owned(),
        driver: super::local_driver(),
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
        created_at: swarm_shim::exit::now_nanos(),
        // Treat the volume as named, because an anonymous volume would be removed with its
        // container.
        anonymous: false,
        copy: None,
        empty_maps: super::EmptyMaps::default(),
        mountpoint: dir.join(VOLUME_DATA_DIR),
    }
}

/// Returns whether the volume has local data, ignoring files on a mounted filesystem.
fn has_local_data(data_dir: &Path) -> io::Result<bool> {
    if device::is_mounted(data_dir)? {
        return Ok(false);
    }
    match fs::read_dir(data_dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        entries => Ok(entries?.next().is_some()),
    }
}
