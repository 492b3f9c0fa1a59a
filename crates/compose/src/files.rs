//! Reads Compose files, `.env`, and the files they reference. This is the only module that performs I/O. Error messages
//! never include file contents.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, Position, Report};
use crate::dotenv;
use crate::stack::Source;

/// Maximum size of a Compose or env file, in bytes; about 100 times the size of the largest real files.
const MAX_TEXT_SIZE: usize = 4 << 20;

/// Device number of `/dev/null` (1:3), which is treated as an empty file.
const NULL_DEVICE: u64 = 0x103;

/// Mount points of kernel pseudo-filesystems.
const PSEUDO_FS_ROOTS: [&str; 2] = ["/proc", "/sys"];

/// Base directory and environment used to resolve relative paths and variables.
#[derive(Debug)]
pub struct LoadContext {
    /// Absolute path of the directory containing the first source.
    pub base_dir: PathBuf,
    /// Variables from `.env`, overridden by the process environment.
    pub env: BTreeMap<String, String>,
    /// Whether the sources are denied access to local files. All reads go through the methods of this type, which enforce it.
    is_isolated: bool,
}

impl LoadContext {
    /// Creates a context without variables and without access to local files.
    pub fn isolated() -> Self {
        Self { base_dir: "/".into(), env: BTreeMap::new(), is_isolated: true }
    }

    /// Checks that the sources may access local files. Fails with `PermissionDenied` if the context is isolated.
    pub fn check_file_access(&self) -> io::Result<()> {
        if self.is_isolated {
            let message = "local files are not available in an isolated deployment";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        Ok(())
    }

    /// Reads a text file referenced by a Compose file.
    pub fn read_text(&self, path: &Path) -> io::Result<String> {
        self.check_file_access().and_then(|()| read_text(path))
    }

    /// Reads a file referenced by a Compose file. Fails if it is larger than `max_bytes`.
    pub fn read_bytes(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        self.check_file_access().and_then(|()| read_bytes(path, max_bytes))
    }

    /// Resolves the base directory and reads its `.env` file, if present.
    pub fn new(
        sources: &[Source],
        env: &BTreeMap<String, String>,
        report: &mut Report,
    ) -> Result<Self, Diagnostic> {
        let dir = match sources.first() {
            Some(Source::File(path)) => path.parent().unwrap_or(Path::new("")),
            _ => Path::new(""),
        };
        let env_path = dir.join(".env");
        let error_without_position =
            |message: String| Diagnostic { position: None, path: String::new(), message };
        let base = std::path::absolute(Path::new(".").join(dir)).map_err(|error| {
            error_without_position(format!("failed to resolve {}: {error}", dir.display()))
        })?;
        let mut variables = BTreeMap::new();
        match read_text(&base.join(".env")) {
            Ok(text) => {
                let position_at = |line| line_position(&env_path.display().to_string(), line);
                let file = dotenv::parse(&text, env).map_err(|error| Diagnostic {
                    position: Some(position_at(error.line)),
                    path: String::new(),
                    message: error.message,
                })?;
                for (line, warning) in file.warnings {
                    report.warn(&position_at(line), "", warning);
                }
                variables.extend(
                    file.entries.into_iter().filter_map(|(key, value)| Some((key, value?))),
                );
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(error_without_position(format!(
                    "failed to read {}: {error}",
                    env_path.display()
                )));
            }
        }
        variables.extend(env.iter().map(|(key, value)| (key.clone(), value.clone())));
        Ok(Self { base_dir: clean_path(&base), env: variables, is_isolated: false })
    }

    /// Resolves a path from a Compose file to an absolute path, expanding `~` to the user's home directory.
    pub fn resolve_path(&self, text: &str) -> PathBuf {
        let home = || self.env.get("HOME").map_or("/", String::as_str);
        let path = match text.strip_prefix('~') {
            Some("") => PathBuf::from(home()),
            Some(rest) if rest.starts_with('/') => {
                Path::new(home()).join(rest.trim_start_matches('/'))
            }
            _ => self.base_dir.join(text),
        };
        clean_path(&path)
    }
}

/// Returns the display name and contents of a source.
pub fn read_source(source: &Source) -> Result<(Arc<str>, String), Diagnostic> {
    match source {
        Source::Stdin(text) => Ok(("<stdin>".into(), text.clone())),
        Source::File(path) => {
            let text = read_text(path).map_err(|error| Diagnostic {
                position: None,
                path: String::new(),
                message: format!("failed to read {}: {error}", path.display()),
            })?;
            Ok((path.display().to_string().into(), text))
        }
    }
}

/// Reads a text file.
fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path, MAX_TEXT_SIZE)?;
    String::from_utf8(bytes).map_err(|_| io::Error::other("file is not valid UTF-8"))
}

/// Reads a regular file of at most `max_bytes`. Other file types are rejected because reading a pipe or device may never finish.
fn read_bytes(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    let metadata = std::fs::metadata(path)?;
    let kind = metadata.file_type();
    if kind.is_char_device() && metadata.rdev() == NULL_DEVICE {
        return Ok(Vec::new());
    }
    // Some kernel pseudo-files appear to be regular files but never reach EOF.
    let is_pseudo_file = std::fs::canonicalize(path)
        .is_ok_and(|real| PSEUDO_FS_ROOTS.iter().any(|root| real.starts_with(root)));
    if !kind.is_file() || is_pseudo_file {
        let description = match kind {
            _ if is_pseudo_file => "a kernel pseudo-file",
            _ if kind.is_dir() => "a directory",
            _ if kind.is_fifo() => "a pipe",
            _ if kind.is_socket() => "a socket",
            _ => "a device",
        };
        return Err(io::Error::other(format!("expected a regular file, found {description}")));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        Err(io::Error::other(format!("file is larger than {max_bytes} bytes")))
    } else {
        Ok(bytes)
    }
}

fn line_position(file: &str, line: usize) -> Position {
    Position { file: file.into(), line, column: 1 }
}

/// Resolves `.` and `..` lexically, because the path may refer to another node's filesystem.
fn clean_path(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut cleaned, component| {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                cleaned.pop();
            }
            other => cleaned.push(other),
        }
        cleaned
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_non_regular_files_without_blocking() {
        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let error = |path: &Path| read_bytes(path, 10).unwrap_err().to_string();
        assert_eq!(error(&pipe), "expected a regular file, found a pipe");
        assert_eq!(error(Path::new("/dev/zero")), "expected a regular file, found a device");
        assert_eq!(error(dir.path()), "expected a regular file, found a directory");
        assert_eq!(
            error(Path::new("/proc/kmsg")),
            "expected a regular file, found a kernel pseudo-file"
        );
        assert_eq!(read_bytes(Path::new("/dev/null"), 10).unwrap(), b"");
        std::fs::write(dir.path().join("file"), "12345678901").unwrap();
        assert_eq!(error(&dir.path().join("file")), "file is larger than 10 bytes");
    }
}
