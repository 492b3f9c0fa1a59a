//! What the arguments of `cp` mean, as with Docker. Pure.

use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail};

/// A path here, or a container and a path in it.
#[derive(Debug, PartialEq, Eq)]
pub enum Location<'a> {
    Local(&'a str),
    Container(&'a str, &'a str),
}

impl<'a> Location<'a> {
    /// `CONTAINER:PATH`, or else a path of this host. Paths with a colon begin with `/` or `.`.
    pub fn parse(argument: &'a str) -> Self {
        match argument.split_once(':') {
            Some((name, path)) if !argument.starts_with(['/', '.']) => Self::Container(name, path),
            _ => Self::Local(argument),
        }
    }
}

/// Where a copy ends up.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    /// The folder. It exists already.
    pub dir: String,
    /// The copy's name in it. If it is empty, only the content of what is copied gets there.
    pub name: String,
}

impl Target {
    /// For a copy of `source` to `dest`, which is a folder, something else or not there.
    pub fn resolve(source: &str, dest: &str, is_dir: Option<bool>) -> Result<Self> {
        if is_dir == Some(true) {
            let only_content = source == "." || source.ends_with("/.");
            let name = if only_content { String::new() } else { base_name(source) };
            return Ok(Self { dir: dest.to_owned(), name });
        }
        let name = base_name(dest);
        if dest.ends_with('/') || name.is_empty() {
            bail!("there is no folder {dest}");
        }
        let dir = Path::new(dest).parent().map(Path::to_string_lossy).unwrap_or_default();
        let dir = if dir.is_empty() { ".".into() } else { dir };
        Ok(Self { dir: dir.into_owned(), name })
    }

    /// Whether the copy of `source` in the same container would be a part of `source`, and so of itself.
    pub fn is_within(&self, source: &str) -> bool {
        normalize(&Path::new(&self.dir).join(&self.name)).starts_with(normalize(Path::new(source)))
    }
}

/// A path without dots, from the root.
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

/// The last part of a path. Empty if that has no name, as with `/`.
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
            let Target { dir, name } = Target::resolve(source, dest, is_dir).unwrap();
            format!("{dir} {name}")
        };
        assert_eq!(target("a/conf", "/etc", Some(true)), "/etc conf");
        assert_eq!(target("a/conf/", "/etc/", Some(true)), "/etc/ conf");
        assert_eq!(target("a/conf/.", "/etc", Some(true)), "/etc ");
        assert_eq!(target("a/conf", "/etc/new", None), "/etc new");
        assert_eq!(target("a/file", "old", Some(false)), ". old");
        let within = |source, dest| Target::resolve(source, dest, None).unwrap().is_within(source);
        assert!(within("/", "/copy") && within("/a/.", "/a/b/../c") && within("a", "/a"));
        assert!(!within("/a", "/ab") && !within("/a/b", "/a/c"));
        for (dest, is_dir) in [("/etc/new/", None), ("old/", Some(false))] {
            assert!(Target::resolve("a", dest, is_dir).is_err(), "{dest}");
        }
    }
}
