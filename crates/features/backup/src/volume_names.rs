//! Lists the volumes that have a repository in a target. restic reads one repository at a time, and
//! cannot find them.

use std::io;
use std::path::Path;

use swarm_api::{BackupRepository, name};
use swarm_spec::backup_location::{Location, VOLUMES_DIR};

use crate::{AccessError, s3};

/// Maximum number of entries in the directory of the volumes.
const MAX_VOLUMES: usize = 10_000;

/// Returns the sorted names of the volumes in the target of `repository`.
pub(crate) async fn list(repository: &BackupRepository) -> Result<Vec<String>, AccessError> {
    let mut names = match Location::parse(&repository.url)? {
        Location::Directory(path) => {
            let path = path.to_owned();
            tokio::task::spawn_blocking(move || list_directory(Path::new(&path))).await??
        }
        Location::S3 { scheme, host, bucket, prefix } => {
            let dir = format!("{prefix}/{VOLUMES_DIR}/");
            let bucket = s3::Bucket::new(&format!("{scheme}://{host}"), bucket, repository)?;
            bucket.list_directories(dir.trim_start_matches('/'), MAX_VOLUMES).await?
        }
    };
    if names.len() > MAX_VOLUMES {
        return Err(format!("the target has more than {MAX_VOLUMES} volumes").into());
    }

    // Every node that backs up a volume can write to the target, so the names are not trusted.
    names.retain(|name| name::validate_volume(name).is_ok());
    names.sort();
    Ok(names)
}

/// Stops after one entry more than [`MAX_VOLUMES`].
fn list_directory(target: &Path) -> io::Result<Vec<String>> {
    // The target must exist, but the first backup creates the directory of the volumes.
    target.read_dir()?;
    let entries = match target.join(VOLUMES_DIR).read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut names = Vec::new();
    for entry in entries.take(MAX_VOLUMES + 1) {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lists_valid_names_and_distinguishes_an_empty_target_from_a_missing_one() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        let url = target.display().to_string();
        let repository = BackupRepository { url, ..BackupRepository::default() };
        assert!(list(&repository).await.is_err());

        std::fs::create_dir(&target).unwrap();
        assert!(list(&repository).await.unwrap().is_empty());

        for name in ["wal", "data", "\x1b[2J"] {
            std::fs::create_dir_all(target.join("volumes").join(name)).unwrap();
        }
        assert_eq!(list(&repository).await.unwrap(), ["data", "wal"]);
    }
}
