//! Interprets `cp` arguments with Docker's semantics. Performs no I/O.

use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail};

/// Local path, or container name and path.
#[derive(Debug, PartialEq, Eq)]
pub enum Location<'a> {
    Local(&'a str),
    Container(&'a str, &'a str),
}

impl<'a> Location<'a> {
    /// Parses `CONTAINER:PATH` or a local path. A local path that contains a colon must start with
    /// `/` or `.`, or be an absolute path of Windows.
    pub fn parse(argument: &'a str) -> Self {
        let is_path = argument.starts_with(['/', '.']) || Path::new(argument).is_absolute();
        match argument.split_once(':') {
            Some((name, path)) if !is_path => Self::Container(name, path),
            _ => Self::Local(argument),
        }
    }
}

/// Destination of a copy.
#[derive(Debug, PartialEq, Eq)]
pub struct CopyTarget {
    /// Existing parent directory.
    pub dir: String,
    /// Name of the copy. If empty, only the source's contents are copied.
    pub name: String,
}

impl CopyTarget {
    /// Resolves the destination for copying `source` to `dest`. `dest_is_dir` is `None` if `dest`
    /// does not exist.
    pub fn resolve(source: &str, dest: &str, dest_is_dir: Option<bool>) -> Result<Self> {
        if dest_is_dir == Some(true) {
            let only_contents = source == "." || source.ends_with("/.");
            let name = if only_contents { String::new() } else { base_name(source) };
            return Ok(Self { dir: dest.to_owned(), name });
        }

        let name = base_name(dest);
        if dest.ends_with('/') || name.is_empty() {
            bail!("no such directory: {dest}");
        }

        let dir = Path::new(dest).parent().map(Path::to_string_lossy).unwrap_or_default();
        let dir = if dir.is_empty() { ".".into() } else { dir };
        Ok(Self { dir: dir.into_owned(), name })
    }

    /// Returns whether the destination is inside `source`, assuming that the same container holds
    /// both paths.
    pub fn is_within(&self, source: &str) -> bool {
        normalize(&Path::new(&self.dir).join(&self.name)).starts_with(normalize(Path::new(source)))
    }
}

/// Returns the absolute path with `.` and `..` resolved lexically.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir => {
                normalized.pop();
            }
            _ => {}
        }
    }
    normalized
}

/// Returns the last path component, or an empty string if there is none, as for `/`.
pub fn base_name(path: &str) -> String {
    Path::new(path).file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_container_and_local_paths() {
        assert_eq!(Location::parse("web.1:/etc/hosts"), Location::Container("web.1", "/etc/hosts"));
        for local in ["hosts", "/a:b", "./a:b", "-"] {
            assert_eq!(Location::parse(local), Location::Local(local));
        }
    }

    #[test]
    fn copies_into_existing_dir_or_renames() {
        let target = |source, dest, is_dir| {
            let CopyTarget { dir, name } = CopyTarget::resolve(source, dest, is_dir).unwrap();
            format!("{dir} {name}")
        };
        assert_eq!(target("a/conf", "/etc", Some(true)), "/etc conf");
        assert_eq!(target("a/conf/", "/etc/", Some(true)), "/etc/ conf");
        assert_eq!(target("a/conf/.", "/etc", Some(true)), "/etc ");
        assert_eq!(target("a/conf", "/etc/new", None), "/etc new");
        assert_eq!(target("a/file", "old", Some(false)), ". old");
        let within =
            |source, dest| CopyTarget::resolve(source, dest, None).unwrap().is_within(source);
        assert!(within("/", "/copy") && within("/a/.", "/a/b/../c") && within("a", "/a"));
        assert!(!within("/a", "/ab") && !within("/a/b", "/a/c"));
        for (dest, is_dir) in [("/etc/new/", None), ("old/", Some(false))] {
            assert!(CopyTarget::resolve("a", dest, is_dir).is_err(), "{dest}");
        }
    }
}
