//! Storage for the log options that are HTTP URLs. They may contain credentials, so they are kept
//! out of the container's directory, which log shippers mount; see [`crate::docker_root`]. All
//! functions perform blocking I/O.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::state::Record;

/// Sibling of the `containers` directory, with one file per container that has such options.
const DIR: &str = "log-urls";

fn parent_dir(container_dir: &Path) -> PathBuf {
    container_dir.parent().unwrap_or(container_dir).with_file_name(DIR)
}

fn file_path(container_dir: &Path) -> PathBuf {
    parent_dir(container_dir).join(container_dir.file_name().unwrap_or_default())
}

/// Stores the URLs of `record`, and returns the record without them.
pub(super) fn save<'a>(record: &'a Record, container_dir: &Path) -> io::Result<Cow<'a, Record>> {
    let mut urls = record.spec.log_config.options.clone();
    urls.retain(|_, value| value.starts_with("http://") || value.starts_with("https://"));
    if urls.is_empty() {
        return Ok(Cow::Borrowed(record));
    }

    fs::create_dir_all(parent_dir(container_dir))?;
    swarm_disk::write_atomic(&file_path(container_dir), 0o600, &serde_json::to_vec(&urls)?)?;

    let mut stripped = record.clone();
    stripped.spec.log_config.options.retain(|key, _| !urls.contains_key(key));
    Ok(Cow::Owned(stripped))
}

/// Adds the stored URLs to `record`. A failure is only logged, because the container can run
/// without its log receiver.
pub(super) fn load(mut record: Record, container_dir: &Path) -> Record {
    match read(container_dir) {
        Ok(urls) => record.spec.log_config.options.extend(urls),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(container = record.name, %error, "failed to read log URLs"),
    }
    record
}

fn read(container_dir: &Path) -> io::Result<BTreeMap<String, String>> {
    Ok(serde_json::from_slice(&fs::read(file_path(container_dir))?)?)
}

/// Deletes the stored URLs. Most containers have none.
pub(super) fn remove(container_dir: &Path) {
    let _ = fs::remove_file(file_path(container_dir));
}
