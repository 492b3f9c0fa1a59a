//! Selects the files of a build context, honoring `.dockerignore`.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use swarm_build_context::Entry;
use swarm_build_context::scan::{Selection, read_error, scan};
use swarm_build_context::wire::{self, FileSet, Header};
use swarm_dockerfile::Ignore;
use swarm_platform::path::to_posix;

use super::options::{BuildOptions, DOCKERFILE, STDIN_PATH};

const IGNORE_FILE: &str = ".dockerignore";

/// Build context directory and its Dockerfile.
pub struct BuildContext {
    /// `None` if the build has only a Dockerfile.
    dir: Option<PathBuf>,
    ignore: Ignore,
    /// The name under which the node caches the files. Empty if there are none.
    name: String,
    /// Dockerfile contents.
    pub dockerfile: String,
    /// Name of the Dockerfile, for messages.
    pub dockerfile_name: String,
}

impl BuildContext {
    /// Opens the context of a build, and reads its Dockerfile and ignore file.
    pub fn open(options: &BuildOptions) -> io::Result<Self> {
        let dir = &options.context;
        if dir == Path::new(STDIN_PATH) {
            return Ok(Self {
                dir: None,
                ignore: Ignore::default(),
                name: String::new(),
                dockerfile: options.dockerfile_inline.clone().unwrap_or_default(),
                dockerfile_name: DOCKERFILE.to_owned(),
            });
        }
        if !dir.is_dir() {
            return Err(io::Error::other(format!("{} is not a directory", dir.display())));
        }

        let dockerfile_path = options.dockerfile.clone().unwrap_or_else(|| dir.join(DOCKERFILE));
        let dockerfile = match &options.dockerfile_inline {
            Some(text) => text.clone(),
            None => read_text(&dockerfile_path)?,
        };
        let dir = dir.canonicalize()?;

        let mut dockerfile_name = DOCKERFILE.to_owned();
        if options.dockerfile_inline.is_none()
            && let Ok(relative) = dockerfile_path.canonicalize()?.strip_prefix(&dir)
        {
            dockerfile_name = to_posix(relative).into_owned();
        }

        // A Dockerfile with its own ignore file selects other files. If it shared the cached
        // context with the other Dockerfiles of the directory, each build would replace the files
        // of the last.
        let own_ignore_file = PathBuf::from(format!("{}{IGNORE_FILE}", dockerfile_path.display()));
        let (ignore_file, name) = if own_ignore_file.exists() {
            (own_ignore_file, format!("{} ({dockerfile_name})", dir.display()))
        } else {
            (dir.join(IGNORE_FILE), dir.display().to_string())
        };
        let ignore = read_ignore_file(&ignore_file)?;

        Ok(Self { dir: Some(dir), ignore, name, dockerfile, dockerfile_name })
    }

    /// Returns the absolute path of the context, if it has files.
    pub fn dir(&self) -> Option<&Path> {
        self.dir.as_deref()
    }

    /// Returns whether the context would contain the absolute path `path`, if it existed.
    pub fn includes(&self, path: &Path) -> bool {
        let relative = self.dir.as_ref().and_then(|dir| path.strip_prefix(dir).ok());
        relative.is_some_and(|path| !self.ignore.is_ignored(&to_posix(path)))
    }

    /// Lists the files.
    pub fn list(&self) -> io::Result<Vec<Entry>> {
        let Some(dir) = &self.dir else { return Ok(Vec::new()) };

        // A `!` pattern may include files of an ignored directory again.
        let ignored =
            if self.ignore.has_exceptions() { Selection::Exclude } else { Selection::ExcludeTree };
        let filter = |path: &Path| {
            if self.ignore.is_ignored(&to_posix(path)) { ignored } else { Selection::Include }
        };
        scan(dir, filter, SystemTime::now())
    }

    /// Encodes the first part of an upload, for the result of [`Self::list`].
    pub fn encode_listing(&self, entries: &[Entry]) -> io::Result<Vec<u8>> {
        let header = Header { name: self.name.clone(), dockerfile: self.dockerfile.clone() };
        wire::encode_listing(&header, entries)
    }

    /// Writes the second part of an upload: the `requested` files among `entries`.
    pub fn write_files(
        &self,
        output: &mut impl Write,
        entries: &[Entry],
        requested: &FileSet,
    ) -> io::Result<()> {
        match &self.dir {
            Some(dir) => wire::write_files(output, dir, entries, requested),
            None => Ok(()),
        }
    }
}

/// Reads an ignore file, which need not exist.
fn read_ignore_file(path: &Path) -> io::Result<Ignore> {
    let patterns = if path.exists() { read_text(path)? } else { String::new() };
    Ignore::parse(&patterns).map_err(|error| io::Error::other(format!("{IGNORE_FILE}: {error}")))
}

fn read_text(path: &Path) -> io::Result<String> {
    let text = fs::read(path).and_then(|data| Ok(swarm_text::decode_with_comments(&data)?));
    text.map_err(read_error(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path, file: Option<&Path>, inline: Option<&str>) -> io::Result<BuildContext> {
        BuildContext::open(&BuildOptions {
            context: dir.to_owned(),
            dockerfile: file.map(Path::to_owned),
            dockerfile_inline: inline.map(str::to_owned),
            ..BuildOptions::default()
        })
    }

    fn entry_names(context: &BuildContext) -> Vec<String> {
        let entries = context.list().unwrap();
        entries.iter().map(|entry| entry.relative_path().display().to_string()).collect()
    }

    #[test]
    fn excludes_ignored_files() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("app");
        fs::create_dir_all(root.join("big/kept")).unwrap();
        for (name, text) in [
            (DOCKERFILE, "FROM a"),
            (IGNORE_FILE, "big\n!big/kept\n*.log"),
            ("a.log", ""),
            ("big/x", ""),
            ("big/kept/y", ""),
        ] {
            fs::write(root.join(name), text).unwrap();
        }
        let default = open(&root, None, None).unwrap();
        assert_eq!(default.dockerfile_name, DOCKERFILE);
        assert_eq!(entry_names(&default), [IGNORE_FILE, DOCKERFILE, "big/kept", "big/kept/y"]);
        fs::write(dir.path().join("other"), "FROM b").unwrap();
        let other = open(&root, Some(&dir.path().join("other")), None).unwrap();
        assert_eq!((other.dockerfile.as_str(), entry_names(&other).len()), ("FROM b", 4));
        let inline = open(&root, Some(Path::new(STDIN_PATH)), Some("FROM c")).unwrap();
        assert_eq!((inline.dockerfile.as_str(), entry_names(&inline).len()), ("FROM c", 4));
        let dockerfile_only = open(Path::new(STDIN_PATH), None, Some("FROM c")).unwrap();
        assert!(entry_names(&dockerfile_only).is_empty());

        assert_eq!(other.name, default.name);
        fs::write(dir.path().join("other.dockerignore"), "big").unwrap();
        let other = open(&root, Some(&dir.path().join("other")), None).unwrap();
        assert_eq!(entry_names(&other), [IGNORE_FILE, DOCKERFILE, "a.log"]);
        assert_ne!(other.name, default.name);
    }
}
