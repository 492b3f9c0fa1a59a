//! Reads files: the compose files, `.env`, and the files that a compose file names. It is the only module with I/O.
//! Messages never contain a file's content.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::diagnostic::{Diagnostic, Position, Report};
use crate::dotenv;
use crate::stack::Source;

/// Largest compose or env file; the biggest real ones are a hundredth of it.
const MAX_TEXT_SIZE: usize = 4 << 20;

/// Device number of `/dev/null` (1:3), which stands for an empty file.
const NULL_DEVICE: u64 = 0x103;

/// File systems of the kernel.
const PSEUDO_FS_ROOTS: [&str; 2] = ["/proc", "/sys"];

/// Where a file's relative paths and variables come from.
#[derive(Debug)]
pub struct LoadContext {
    /// Folder of the first source, absolute.
    pub base: PathBuf,
    /// The process's environment over `.env`.
    pub env: BTreeMap<String, String>,
    /// Whether the sources are denied access to local files. All reads go through the methods of this type, which enforce it.
    is_isolated: bool,
}

impl LoadContext {
    /// Creates a place without variables and without access to local files.
    pub fn isolated() -> Self {
        Self { base: "/".into(), env: BTreeMap::new(), is_isolated: true }
    }

    /// Fails if the sources must not depend on the files or directories of this machine.
    pub fn check_access(&self) -> io::Result<()> {
        if self.is_isolated {
            let message = "local files are not available in an isolated deployment";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        Ok(())
    }

    /// Reads a text file that a source refers to.
    pub fn read_text(&self, path: &Path) -> io::Result<String> {
        self.check_access().and_then(|()| read_text(path))
    }

    /// Reads a file of at most `max` bytes that a source refers to.
    pub fn read_bytes(&self, path: &Path, max: usize) -> io::Result<Vec<u8>> {
        self.check_access().and_then(|()| read_bytes(path, max))
    }

    /// Finds the folder and reads its `.env`, if there is one.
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
        let global_error =
            |message: String| Diagnostic { position: None, path: String::new(), message };
        let base = std::path::absolute(Path::new(".").join(dir))
            .map_err(|error| global_error(format!("cannot find {}: {error}", dir.display())))?;
        let mut variables = BTreeMap::new();
        match read_text(&base.join(".env")) {
            Ok(text) => {
                let position_of = |line| line_position(&env_path.display().to_string(), line);
                let file = dotenv::parse(&text, env).map_err(|error| Diagnostic {
                    position: Some(position_of(error.line)),
                    path: String::new(),
                    message: error.message,
                })?;
                for (line, warning) in file.warnings {
                    report.warn(&position_of(line), "", warning);
                }
                variables.extend(
                    file.entries.into_iter().filter_map(|(key, value)| Some((key, value?))),
                );
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(global_error(format!("cannot read {}: {error}", env_path.display())));
            }
        }
        variables.extend(env.iter().map(|(key, value)| (key.clone(), value.clone())));
        Ok(Self { base: clean_path(&base), env: variables, is_isolated: false })
    }

    /// The absolute path for a path in a compose file; `~` is the user's home.
    pub fn resolve_path(&self, text: &str) -> PathBuf {
        let home = || self.env.get("HOME").map_or("/", String::as_str);
        let path = match text.strip_prefix('~') {
            Some("") => PathBuf::from(home()),
            Some(rest) if rest.starts_with('/') => {
                Path::new(home()).join(rest.trim_start_matches('/'))
            }
            _ => self.base.join(text),
        };
        clean_path(&path)
    }
}

/// A source's name in messages, and its text.
pub fn read_source(source: &Source) -> Result<(Arc<str>, String), Diagnostic> {
    match source {
        Source::Stdin(text) => Ok(("<stdin>".into(), text.clone())),
        Source::File(path) => {
            let text = read_text(path).map_err(|error| Diagnostic {
                position: None,
                path: String::new(),
                message: format!("cannot read {}: {error}", path.display()),
            })?;
            Ok((path.display().to_string().into(), text))
        }
    }
}

/// Reads a text file.
fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path, MAX_TEXT_SIZE)?;
    String::from_utf8(bytes).map_err(|_| io::Error::other("it is not UTF-8 text"))
}

/// Reads a regular file of at most `max` bytes. Others are refused, because reading a pipe or a device may never end.
fn read_bytes(path: &Path, max: usize) -> io::Result<Vec<u8>> {
    let metadata = std::fs::metadata(path)?;
    let kind = metadata.file_type();
    if kind.is_char_device() && metadata.rdev() == NULL_DEVICE {
        return Ok(Vec::new());
    }
    // Some files of the kernel look regular and never end.
    let is_pseudo_file = std::fs::canonicalize(path)
        .is_ok_and(|real| PSEUDO_FS_ROOTS.iter().any(|root| real.starts_with(root)));
    if !kind.is_file() || is_pseudo_file {
        let description = match kind {
            _ if is_pseudo_file => "a view into the kernel",
            _ if kind.is_dir() => "a folder",
            _ if kind.is_fifo() => "a pipe",
            _ if kind.is_socket() => "a socket",
            _ => "a device",
        };
        return Err(io::Error::other(format!("it is {description}, not a file")));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max {
        Err(io::Error::other(format!("it is larger than {max} bytes")))
    } else {
        Ok(bytes)
    }
}

fn line_position(file: &str, line: usize) -> Position {
    Position { file: file.into(), line, column: 1 }
}

/// Removes `.` and `..` by the text alone, because the path may be one of another node.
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
        assert_eq!(error(&pipe), "it is a pipe, not a file");
        assert_eq!(error(Path::new("/dev/zero")), "it is a device, not a file");
        assert_eq!(error(dir.path()), "it is a folder, not a file");
        assert_eq!(error(Path::new("/proc/kmsg")), "it is a view into the kernel, not a file");
        assert_eq!(read_bytes(Path::new("/dev/null"), 10).unwrap(), b"");
        std::fs::write(dir.path().join("file"), "12345678901").unwrap();
        assert_eq!(error(&dir.path().join("file")), "it is larger than 10 bytes");
    }
}
