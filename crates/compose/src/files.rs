//! Reads files: the compose files, `.env`, and the files that a compose file names. It is the only module with I/O.
//! Messages never contain a file's content.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use crate::dotenv;
use crate::problem::{Position, Problem, Report};
use crate::stack::Source;

/// Largest compose or env file; the biggest real ones are a hundredth of it.
const MAX_TEXT: usize = 4 << 20;

/// Device number of `/dev/null` (1:3), which stands for an empty file.
const NULL_DEVICE: u64 = 0x103;

/// File systems of the kernel.
const KERNEL: [&str; 2] = ["/proc", "/sys"];

/// Where a file's relative paths and variables come from.
#[derive(Debug)]
pub struct Place {
    /// Folder of the first source, absolute.
    pub base: PathBuf,
    /// The process's environment over `.env`.
    pub env: BTreeMap<String, String>,
    /// Whether the sources are denied access to local files. All reads go through the methods of this type, which enforce it.
    is_isolated: bool,
}

impl Place {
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
    ) -> Result<Self, Problem> {
        let folder = match sources.first() {
            Some(Source::File(path)) => path.parent().unwrap_or(Path::new("")),
            _ => Path::new(""),
        };
        let shown = folder.join(".env");
        let nowhere = |message: String| Problem { at: None, path: String::new(), message };
        let base = std::path::absolute(Path::new(".").join(folder))
            .map_err(|error| nowhere(format!("cannot find {}: {error}", folder.display())))?;
        let mut known = BTreeMap::new();
        match read_text(&base.join(".env")) {
            Ok(text) => {
                let at = |line| place_of(&shown.display().to_string(), line);
                let file = dotenv::parse(&text, env).map_err(|error| Problem {
                    at: Some(at(error.line)),
                    path: String::new(),
                    message: error.message,
                })?;
                for (line, remark) in file.remarks {
                    report.warn(&at(line), "", remark);
                }
                known.extend(file.lines.into_iter().filter_map(|(key, value)| Some((key, value?))));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(nowhere(format!("cannot read {}: {error}", shown.display())));
            }
        }
        known.extend(env.iter().map(|(key, value)| (key.clone(), value.clone())));
        Ok(Self { base: normal(&base), env: known, is_isolated: false })
    }

    /// The absolute path for a path in a compose file; `~` is the user's home.
    pub fn path(&self, text: &str) -> PathBuf {
        let home = || self.env.get("HOME").map_or("/", String::as_str);
        let path = match text.strip_prefix('~') {
            Some("") => PathBuf::from(home()),
            Some(rest) if rest.starts_with('/') => {
                Path::new(home()).join(rest.trim_start_matches('/'))
            }
            _ => self.base.join(text),
        };
        normal(&path)
    }
}

/// A source's name in messages, and its text.
pub fn read_source(source: &Source) -> Result<(Arc<str>, String), Problem> {
    match source {
        Source::Stdin(text) => Ok(("<stdin>".into(), text.clone())),
        Source::File(path) => {
            let text = read_text(path).map_err(|error| Problem {
                at: None,
                path: String::new(),
                message: format!("cannot read {}: {error}", path.display()),
            })?;
            Ok((path.display().to_string().into(), text))
        }
    }
}

/// Reads a text file.
fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read_bytes(path, MAX_TEXT)?;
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
    let in_kernel = std::fs::canonicalize(path)
        .is_ok_and(|real| KERNEL.iter().any(|root| real.starts_with(root)));
    if !kind.is_file() || in_kernel {
        let what = match kind {
            _ if in_kernel => "a view into the kernel",
            _ if kind.is_dir() => "a folder",
            _ if kind.is_fifo() => "a pipe",
            _ if kind.is_socket() => "a socket",
            _ => "a device",
        };
        return Err(io::Error::other(format!("it is {what}, not a file")));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(max as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > max {
        Err(io::Error::other(format!("it is larger than {max} bytes")))
    } else {
        Ok(bytes)
    }
}

fn place_of(file: &str, line: usize) -> Position {
    Position { file: file.into(), line, column: 1 }
}

/// Removes `.` and `..` by the text alone, because the path may be one of another node.
fn normal(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut normal, component| {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                normal.pop();
            }
            other => normal.push(other),
        }
        normal
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_has_a_path_and_is_no_file_is_refused_at_once() {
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
