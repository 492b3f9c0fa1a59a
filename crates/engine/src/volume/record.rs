//! The record of a volume, in a file beside its content. If the file is damaged or missing, the volume keeps its content and
//! loses only its labels and options.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::{DATA, Volume, check_name, device};

/// The name of the file.
const RECORD_FILE: &str = "volume.json";
/// The name that a damaged file gets.
const CORRUPT_FILE: &str = "volume.damaged";

/// Reads the record in a volume's folder. A damaged record is an [`ErrorKind::InvalidData`].
pub fn read(dir: &Path) -> io::Result<Volume> {
    let json = fs::read(dir.join(RECORD_FILE))?;
    let volume = serde_json::from_slice(&json);
    let volume: Volume = volume.map_err(|e| io::Error::new(ErrorKind::InvalidData, e))?;
    Ok(Volume { mountpoint: dir.join(DATA), ..volume })
}

/// Writes the record. Only root can read it, because options may contain a password.
pub fn write(dir: &Path, volume: &Volume) -> io::Result<()> {
    swarm_disk::write_atomic(&dir.join(RECORD_FILE), 0o600, &serde_json::to_vec(volume)?).map(drop)
}

/// Repairs the records of all volumes. An error with one volume does not affect the others.
pub fn recover(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        if check_name(&name).is_ok()
            && entry.file_type()?.is_dir()
            && let Err(error) = recover_one(&entry.path(), &name)
        {
            tracing::warn!(volume = name, %error, "could not repair the record of a volume");
        }
    }
    Ok(())
}

fn recover_one(dir: &Path, name: &str) -> io::Result<()> {
    let file = dir.join(RECORD_FILE);
    match read(dir) {
        Err(error) if error.kind() == ErrorKind::InvalidData => {
            tracing::warn!(%error, "{} is damaged and was set aside", file.display());
            swarm_disk::rename(&file, &dir.join(CORRUPT_FILE))?;
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        other => return other.map(drop),
    }
    let content = dir.join(DATA);
    // A volume without its own content is created again, with its labels and options, by the next container that uses it.
    if !has_local_data(&content)? {
        return Ok(());
    }
    tracing::warn!(
        volume = name,
        "the volume has lost its labels and options; its content is kept"
    );
    let volume = Volume {
        name: name.to_owned(),
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
        created_at: crate::state::now(),
        // Anonymous volumes are removed with their container, which could delete the content.
        anonymous: false,
        mountpoint: content,
    };
    write(dir, &volume)
}

/// Whether the volume has files of its own. Those of a mounted file system do not count.
fn has_local_data(content: &Path) -> io::Result<bool> {
    if device::is_mounted(content)? {
        return Ok(false);
    }
    match fs::read_dir(content) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        entries => Ok(entries?.next().is_some()),
    }
}
