//! Files in a container's directory that monitoring tools and log shippers expect from Docker. The
//! engine never reads them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::Path;

use serde::Serialize;

use super::logs::json_log_path;
use crate::state::Record;

/// Container metadata, from which log shippers read the name, the image and the labels.
const CONFIG_FILE: &str = "config.v2.json";
/// Name of the container's directory in `overlay2`; see [`crate::docker_root`].
const MOUNT_ID_FILE: &str = "mount-id";
/// Docker's name for the writable layer.
const DIFF_LINK: &str = "diff";

/// The descriptive fields of Docker's file. The command and the environment are omitted, because
/// they may contain credentials.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerFile<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    config: Config<'a>,
    image: &'a str,
    log_path: &'a Path,
    name: &'a str,
    driver: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Config<'a> {
    hostname: &'a str,
    tty: bool,
    image: &'a str,
    labels: &'a BTreeMap<String, String>,
}

/// Updates the files in `dir`. A failure is only logged, because the container does not depend on
/// them. Performs blocking I/O.
pub(super) fn write(record: &Record, dir: &Path) {
    if let Err(error) = try_write(record, dir) {
        tracing::warn!(container = record.name, %error, "failed to write {CONFIG_FILE}");
    }
}

fn try_write(record: &Record, dir: &Path) -> io::Result<()> {
    let Record { id, spec, plan, .. } = record;
    let config = Config {
        hostname: &plan.hostname,
        tty: spec.tty,
        image: &spec.image,
        labels: &spec.labels,
    };
    let json = serde_json::to_vec(&ContainerFile {
        id,
        config,
        image: &record.image_id,
        log_path: &json_log_path(record).unwrap_or_default(),
        name: &format!("/{}", record.name),
        driver: "overlay2",
    })?;

    write_if_changed(&dir.join(CONFIG_FILE), &json)?;
    write_if_changed(&dir.join(MOUNT_ID_FILE), id.as_bytes())?;
    match symlink("upper", dir.join(DIFF_LINK)) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// The file is not synced, because it is checked again when the engine is opened.
fn write_if_changed(path: &Path, data: &[u8]) -> io::Result<()> {
    match fs::read(path) {
        Ok(existing) if existing == data => Ok(()),
        // A new file has no readers yet, and an atomic write would cause ext4 to flush it.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let mut options = File::options();
            options.write(true).create(true).truncate(true).mode(0o600);
            swarm_disk::with_reserved_space(path, || options.open(path)?.write_all(data))
        }
        _ => swarm_disk::write_atomic_nosync(path, 0o600, data),
    }
}
