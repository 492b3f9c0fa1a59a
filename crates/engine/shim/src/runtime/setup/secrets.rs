//! Secrets and configs, which are read from the shim's stdin and stored on a read-only tmpfs in the
//! shim's mount namespace. They are never written to disk and are discarded with the container.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{BufRead, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount as sys_mount};
use zeroize::Zeroizing;

use crate::error::{Context, OperationError};
use crate::plan::{CANCEL_MARKER, FileHeader, Plan};
use crate::spec::SecretEnv;

/// Maximum file size in bytes. The cluster's limits are much lower.
const MAX_FILE_SIZE: usize = 16 << 20;

/// Mount point of the tmpfs, relative to the run directory.
const DIR: &str = "files";
/// File on the tmpfs that holds the secret variables for later commands. It is not mounted in the
/// container.
const ENV_FILE: &str = "env";

/// Error from receiving or storing secrets. It never contains a secret value.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("failed to read secret variables: invalid JSON")]
    InvalidVariables,
    #[error("file for {0} is larger than 16 MiB")]
    TooLarge(PathBuf),
    /// The engine sent [`CANCEL_MARKER`].
    #[error("setup canceled")]
    Canceled,
    #[error(transparent)]
    Operation(#[from] OperationError),
}

/// A file on the tmpfs.
pub struct SecretFile {
    /// Path within the container.
    pub target: PathBuf,
    /// Path on the tmpfs.
    pub source: PathBuf,
    /// Whether its mode has an execute bit, like that of an entrypoint script.
    pub is_executable: bool,
}

/// Reads the secret variables, which precede the files.
pub fn read_env(mut input: impl BufRead) -> Result<SecretEnv, SecretError> {
    let mut line = Zeroizing::new(String::new());
    input.read_line(&mut line).context("failed to read secret variables")?;

    // Discard the parser error because it could contain a secret value.
    let env = serde_json::from_str(&line).map_err(|_| SecretError::InvalidVariables)?;
    Ok(SecretEnv(Zeroizing::new(env)))
}

/// Returns the variables that [`mount`] has stored. The caller must be in the shim's mount
/// namespace and run directory.
pub fn stored_env() -> Result<SecretEnv, SecretError> {
    match fs::read(Path::new(DIR).join(ENV_FILE)).map(Zeroizing::new) {
        Ok(data) => read_env(data.as_slice()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(SecretEnv::default()),
        Err(error) => Err(OperationError::new("failed to read secret variables", error).into()),
    }
}

/// Reads secrets and configs until EOF. The engine closes the pipe only after the container's other
/// resources, such as its network, are ready. The tmpfs is only mounted if there is at least one
/// file or variable.
pub fn mount(
    plan: &Plan,
    run_dir: &Path,
    env: &SecretEnv,
    mut input: impl BufRead,
) -> Result<Vec<SecretFile>, SecretError> {
    let dir = run_dir.join(DIR);
    let mut is_mounted = false;
    if !env.0.is_empty() {
        mount_tmpfs(&dir)?;
        is_mounted = true;
        write_env(&dir.join(ENV_FILE), env).context("failed to store secret variables")?;
    }

    let mut files = Vec::new();
    while let Some(mut header) = read_header(&mut input)? {
        (header.uid, header.gid) = plan.to_host_owner(header.uid, header.gid);
        if !is_mounted {
            mount_tmpfs(&dir)?;
            is_mounted = true;
        }

        let mut data = Zeroizing::new(vec![0; header.len]);
        input.read_exact(&mut data).context("failed to read secrets")?;

        // Files are named by their position, because targets may have the same file name.
        let path = dir.join(files.len().to_string());
        write(&path, &header, &data)
            .with_context(|| format!("failed to write file for {}", header.target.display()))?;
        let is_executable = header.mode & 0o111 != 0;
        files.push(SecretFile { target: header.target, source: path, is_executable });
    }

    if is_mounted {
        remount_read_only(&dir)?;
    }
    Ok(files)
}

/// Reads the line that precedes a file. Returns `None` at EOF.
fn read_header(input: &mut impl BufRead) -> Result<Option<FileHeader>, SecretError> {
    let mut line = String::new();
    if input.read_line(&mut line).context("failed to read secrets")? == 0 {
        return Ok(None);
    }
    if line.as_bytes() == CANCEL_MARKER {
        return Err(SecretError::Canceled);
    }

    let header: FileHeader = serde_json::from_str(&line).context("failed to read secrets")?;
    if header.len > MAX_FILE_SIZE {
        return Err(SecretError::TooLarge(header.target));
    }
    Ok(Some(header))
}

fn write(path: &Path, header: &FileHeader, data: &[u8]) -> std::io::Result<()> {
    let mut file: File = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(data)?;
    fchown(&file, Some(header.uid), Some(header.gid))?;
    file.set_permissions(Permissions::from_mode(header.mode & 0o7777))
}

fn write_env(path: &Path, env: &SecretEnv) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(path)?;
    file.write_all(&Zeroizing::new(serde_json::to_vec(&*env.0)?))
}

/// Returns flags without `noexec`, which is set on the mount of each file that is not executable.
fn tmpfs_flags() -> MsFlags {
    MsFlags::MS_NOSUID | MsFlags::MS_NODEV
}

/// Mounts a tmpfs that only root can enter.
pub fn mount_tmpfs(dir: &Path) -> Result<(), OperationError> {
    fs::create_dir_all(dir)
        .with_context(|| format!("failed to create directory {}", dir.display()))?;

    let mount =
        |options: &str| sys_mount(Some("tmpfs"), dir, Some("tmpfs"), tmpfs_flags(), Some(options));
    // Keep the secrets out of swap if possible. Kernels before Linux 6.4 reject `noswap`.
    // https://github.com/torvalds/linux/blob/v6.12/Documentation/filesystems/tmpfs.rst
    mount("mode=0700,noswap")
        .or_else(|_| mount("mode=0700"))
        .context("failed to mount tmpfs for secrets")
}

fn remount_read_only(dir: &Path) -> Result<(), OperationError> {
    let flags = tmpfs_flags() | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
    sys_mount(None::<&str>, dir, None::<&str>, flags, None::<&str>)
        .context("failed to remount secrets read-only")
}
