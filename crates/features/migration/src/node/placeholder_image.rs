//! Builds [`IMAGE`] from the installed `swarmd-shim` and the host's libraries. A migration therefore
//! needs no registry, and the image always has the node's architecture.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, future};

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Limited};
use serde::de::IgnoredAny;
use swarm_client::engine::{api_path, stream_body};
use swarm_docker_source::{Docker, DockerError};
use swarm_engine::Engine;
use swarm_image::{ImageError, NewImage};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::placeholder::{IMAGE, PROGRAM};

/// Directory of the libraries in the image.
const LIBRARY_DIR: &str = "/lib";
/// Time limit for Docker's import of the few megabytes.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of the progress messages of that import, in bytes.
const MAX_PROGRESS_SIZE: usize = 64 << 10;

/// The image could not be built or loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlaceholderImageError {
    #[error("cannot build the placeholder image from swarmd-shim: {0}")]
    Build(#[from] io::Error),
    #[error("cannot store the placeholder image: {0}")]
    Store(#[from] ImageError),
    #[error("cannot load the placeholder image: {0}")]
    Docker(#[from] DockerError),
    /// Contains Docker's last progress message.
    #[error("Docker did not import the placeholder image: {0}")]
    NotImported(String),
}

type Result<T> = std::result::Result<T, PlaceholderImageError>;

/// Loads the image into each engine that does not have it.
pub(crate) async fn prepare(engine: &Engine, docker: &Docker) -> Result<()> {
    let is_stored = match engine.images().get(IMAGE).await {
        Ok(_) => true,
        Err(ImageError::NotFound(_)) => false,
        Err(error) => return Err(error.into()),
    };
    let is_on_docker = is_on_docker(docker).await?;
    if is_stored && is_on_docker {
        return Ok(());
    }

    let shim = engine.shim_path().to_owned();
    let rootfs = spawn_blocking(move || build_rootfs(&shim)).await.map_err(io::Error::from)??;

    if !is_stored {
        let mut image = NewImage::named(IMAGE);
        image.config.env.push(library_path_variable());
        engine.images().import(Cursor::new(rootfs.clone()), image).await?;
    }
    if !is_on_docker {
        let import = timeout(IMPORT_TIMEOUT, import_on_docker(docker, rootfs));
        import.await.map_err(|_| DockerError::TimedOut(IMPORT_TIMEOUT))??;
    }
    Ok(())
}

async fn is_on_docker(docker: &Docker) -> Result<bool> {
    match docker.get::<IgnoredAny>(format!("/images/{IMAGE}/json")).await {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

async fn import_on_docker(docker: &Docker, rootfs: Bytes) -> Result<()> {
    let change = format!("ENV {}", library_path_variable());
    let query = [("fromSrc", "-"), ("repo", IMAGE), ("changes", change.as_str())];
    let body = stream_body(futures::stream::once(future::ready(Ok(rootfs))));
    let request = Request::post(api_path(&["images", "create"], &query)).body(body);

    let response = docker.send(request.map_err(DockerError::from)?).await?;
    let progress = Limited::new(response.into_body(), MAX_PROGRESS_SIZE).collect().await;
    let progress = progress.map_err(|_| DockerError::ConnectionLost)?.to_bytes();

    // Docker can report a failure after the status 200.
    if is_on_docker(docker).await? {
        return Ok(());
    }
    let progress = String::from_utf8_lossy(&progress);
    Err(PlaceholderImageError::NotImported(progress.lines().last().unwrap_or_default().to_owned()))
}

/// The image has no `ld.so.cache`, and the loader's default directories differ by distribution.
fn library_path_variable() -> String {
    format!("LD_LIBRARY_PATH={LIBRARY_DIR}")
}

/// Returns a tar archive of `program` and the files that it needs to start. Blocks the thread.
fn build_rootfs(program: &Path) -> io::Result<Bytes> {
    // With this variable, glibc's loader lists the libraries instead of running the program.
    let listing = Command::new(program).env("LD_TRACE_LOADED_OBJECTS", "1").output()?;
    if !listing.status.success() {
        return Err(io::Error::other(format!("listing its libraries failed: {}", listing.status)));
    }

    let listing = String::from_utf8_lossy(&listing.stdout);
    let mut files = BTreeMap::from([(Path::new(PROGRAM).to_owned(), program)]);
    for (name, source) in listing.lines().filter_map(parse_library) {
        // The name of the loader is an absolute path, which `join` keeps.
        files.insert(Path::new(LIBRARY_DIR).join(name), Path::new(source));
    }

    let mut directories = BTreeSet::new();
    for path in files.keys() {
        directories.extend(path.ancestors().skip(1).filter(|dir| dir.parent().is_some()));
    }

    let mut archive = tar::Builder::new(Vec::new());
    for directory in directories {
        append(&mut archive, directory, tar::EntryType::Directory, &[])?;
    }
    for (path, source) in &files {
        append(&mut archive, path, tar::EntryType::Regular, &fs::read(source)?)?;
    }
    Ok(archive.into_inner()?.into())
}

/// Parses `NAME => PATH (ADDRESS)` or `PATH (ADDRESS)` into the name and the path. Returns `None`
/// for the vDSO, which is not a file.
fn parse_library(line: &str) -> Option<(&str, &str)> {
    let (library, _) = line.trim().rsplit_once(" (")?;
    let (name, path) = library.split_once(" => ").unwrap_or((library, library));
    path.starts_with('/').then_some((name, path))
}

/// Appends an entry that every user can read and execute.
fn append(
    archive: &mut tar::Builder<Vec<u8>>,
    path: &Path,
    kind: tar::EntryType,
    content: &[u8],
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(content.len() as u64);
    archive.append_data(&mut header, path.strip_prefix("/").unwrap_or(path), content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_libraries_and_loader() {
        assert_eq!(parse_library("\tlinux-vdso.so.1 (0x1)"), None);
        let libc = parse_library("\tlibc.so.6 => /usr/lib/libc.so.6 (0x2)");
        assert_eq!(libc, Some(("libc.so.6", "/usr/lib/libc.so.6")));
        assert_eq!(parse_library("\t/lib64/ld.so (0x3)"), Some(("/lib64/ld.so", "/lib64/ld.so")));
    }

    #[test]
    #[ignore = "needs root"]
    fn program_runs_in_the_rootfs_without_privileges() {
        let root = tempfile::tempdir().unwrap();
        let rootfs = build_rootfs(Path::new("/bin/ls")).unwrap();
        tar::Archive::new(&rootfs[..]).unpack(root.path().join("rootfs")).unwrap();

        let mut command = Command::new("chroot");
        command.arg("--userspec=65534:65534").arg(root.path().join("rootfs"));
        let output = command.args([PROGRAM, "/"]).env("LD_LIBRARY_PATH", LIBRARY_DIR).output();
        assert!(String::from_utf8(output.unwrap().stdout).unwrap().contains("swarmd-shim"));
    }
}
