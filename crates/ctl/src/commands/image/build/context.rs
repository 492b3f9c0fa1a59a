//! Packs the build context into a tar archive, honoring `.dockerignore`.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use swarm_dockerfile::Ignore;
use tar::{Builder, Header};
use tokio::sync::mpsc;

use super::{DOCKERFILE, STDIN_PATH};

/// Upload buffer size in bytes.
const BUFFER_SIZE: usize = 64 << 10;
/// Extended attribute that stores file capabilities.
const CAPABILITY_XATTR: &str = "security.capability";
/// Maximum size of the capability attribute in bytes.
const MAX_CAPABILITY_LEN: usize = 64;
const IGNORE_FILE: &str = ".dockerignore";
/// Archive name for a Dockerfile that is not part of the context. The node removes this file from the context.
const EXTERNAL_DOCKERFILE: &str = ".dockerfile.external";

/// Build context directory and its Dockerfile.
pub struct BuildContext {
    /// `None` if the build has only a Dockerfile.
    dir: Option<PathBuf>,
    ignore: Ignore,
    /// Dockerfile contents.
    pub dockerfile: String,
    /// Name of the Dockerfile in the archive.
    pub dockerfile_name: String,
}

impl BuildContext {
    /// Opens the context. `inline` is a Dockerfile that was read from stdin.
    pub fn open(dir: &Path, file: Option<&Path>, inline: Option<&str>) -> Result<Self> {
        if dir == Path::new(STDIN_PATH) {
            let dockerfile = inline.unwrap_or_default().to_owned();
            let (ignore, dockerfile_name) = (Ignore::default(), EXTERNAL_DOCKERFILE.to_owned());
            return Ok(Self { dir: None, ignore, dockerfile, dockerfile_name });
        }
        if !dir.is_dir() {
            bail!("{} is not a directory", dir.display());
        }
        let default = dir.join(DOCKERFILE);
        let file = file.unwrap_or(&default);
        let dockerfile = match inline {
            Some(text) => text.to_owned(),
            None => fs::read_to_string(file)
                .with_context(|| format!("failed to read {}", file.display()))?,
        };
        let dockerfile_ignore = PathBuf::from(format!("{}{IGNORE_FILE}", file.display()));
        let patterns =
            [dockerfile_ignore, dir.join(IGNORE_FILE)].into_iter().find(|path| path.exists());
        let patterns = match patterns {
            Some(path) => fs::read_to_string(&path).with_context(|| path.display().to_string())?,
            None => String::new(),
        };
        let ignore = Ignore::parse(&patterns).map_err(anyhow::Error::msg).context(IGNORE_FILE)?;
        let dir = dir.canonicalize()?;
        let canonical_file = if inline.is_none() { Some(file.canonicalize()?) } else { None };
        let relative = canonical_file.as_deref().and_then(|real| real.strip_prefix(&dir).ok());
        let name = relative.map(|path| path.display().to_string());
        let name = name.filter(|name| !ignore.is_ignored(name));
        let dockerfile_name = name.unwrap_or_else(|| EXTERNAL_DOCKERFILE.to_owned());
        Ok(Self { dir: Some(dir), ignore, dockerfile, dockerfile_name })
    }

    /// Creates a context that consists of exactly the files in `dir`.
    pub fn unfiltered(dir: &Path) -> Self {
        let (dockerfile, dockerfile_name) = Default::default();
        Self { dir: Some(dir.to_owned()), ignore: Ignore::default(), dockerfile, dockerfile_name }
    }

    /// Streams the archive to `sender`, blocking while the channel is full.
    pub fn pack(self, sender: mpsc::Sender<io::Result<Bytes>>) -> Result<()> {
        let mut archive =
            Builder::new(BufWriter::with_capacity(BUFFER_SIZE, ChannelWriter(sender.clone())));
        archive.follow_symlinks(false);
        let result = self.append_all(&mut archive);
        if result.as_ref().is_err_and(|error| !is_broken_pipe(error)) {
            // Fail the body explicitly: the builder finishes the archive on drop, so the node would accept a partial context.
            let _ = sender.blocking_send(Err(io::Error::other("failed to read build context")));
        }
        match result.and_then(|()| Ok(archive.into_inner()?.flush()?)) {
            // The node rejected the build; its response contains the error.
            Err(error) if is_broken_pipe(&error) => Ok(()),
            result => result,
        }
    }

    fn append_all(&self, archive: &mut Builder<impl Write>) -> Result<()> {
        if let Some(dir) = &self.dir {
            self.append_dir(archive, dir)?;
        }
        if self.dockerfile_name == EXTERNAL_DOCKERFILE {
            append_text_file(archive, EXTERNAL_DOCKERFILE, &self.dockerfile)?;
        }
        Ok(())
    }

    fn append_dir(&self, archive: &mut Builder<impl Write>, root: &Path) -> Result<()> {
        let mut pending = vec![PathBuf::new()];
        while let Some(dir) = pending.pop() {
            let mut entries = fs::read_dir(root.join(&dir))?.collect::<io::Result<Vec<_>>>()?;
            entries.sort_by_key(fs::DirEntry::file_name);
            for entry in entries {
                let (path, kind) = (dir.join(entry.file_name()), entry.file_type()?);
                let is_ignored = self.ignore.is_ignored(&path.to_string_lossy());
                if kind.is_dir() {
                    // Descend into ignored directories too, because a `!` pattern may re-include files in them.
                    pending.push(path.clone());
                }
                if is_ignored {
                    continue;
                }
                let source = entry.path();
                let result = match kind.is_file() {
                    true => File::open(&source).and_then(|mut file| {
                        if let Some(value) = read_capability_xattr(&file) {
                            let name = format!("SCHILY.xattr.{CAPABILITY_XATTR}");
                            archive.append_pax_extensions([(name.as_str(), value.as_slice())])?;
                        }
                        archive.append_file(&path, &mut file)
                    }),
                    false if kind.is_dir() || kind.is_symlink() => {
                        archive.append_path_with_name(&source, &path)
                    }
                    // Skip sockets and devices, which are specific to this host.
                    false => Ok(()),
                };
                result.with_context(|| format!("failed to archive {}", source.display()))?;
            }
        }
        Ok(())
    }
}

fn append_text_file(archive: &mut Builder<impl Write>, name: &str, text: &str) -> Result<()> {
    let mut header = Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    Ok(archive.append_data(&mut header, name, text.as_bytes())?)
}

fn read_capability_xattr(file: &File) -> Option<Vec<u8>> {
    let mut value = vec![0; MAX_CAPABILITY_LEN];
    let length = rustix::fs::fgetxattr(file, CAPABILITY_XATTR, &mut value[..]).ok()?;
    value.truncate(length);
    Some(value)
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let broken = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    error.chain().any(|cause| cause.downcast_ref().is_some_and(broken))
}

struct ChannelWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let result = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        result.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry_names(context: &BuildContext) -> Vec<String> {
        let mut archive = Builder::new(Vec::new());
        archive.follow_symlinks(false);
        context.append_all(&mut archive).unwrap();
        let bytes = archive.into_inner().unwrap();
        let mut archive = tar::Archive::new(&bytes[..]);
        let entries = archive.entries().unwrap();
        entries.map(|entry| entry.unwrap().path().unwrap().display().to_string()).collect()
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
        let default = BuildContext::open(&root, None, None).unwrap();
        assert_eq!(default.dockerfile_name, DOCKERFILE);
        assert_eq!(entry_names(&default), [IGNORE_FILE, DOCKERFILE, "big/kept", "big/kept/y"]);
        fs::write(dir.path().join("other"), "FROM b").unwrap();
        let other = BuildContext::open(&root, Some(&dir.path().join("other")), None).unwrap();
        assert_eq!((other.dockerfile.as_str(), entry_names(&other).len()), ("FROM b", 5));
        let inline =
            BuildContext::open(&root, Some(Path::new(STDIN_PATH)), Some("FROM c")).unwrap();
        assert_eq!((inline.dockerfile.as_str(), entry_names(&inline).len()), ("FROM c", 5));
        let dockerfile_only =
            BuildContext::open(Path::new(STDIN_PATH), None, Some("FROM c")).unwrap();
        assert_eq!(entry_names(&dockerfile_only), [EXTERNAL_DOCKERFILE]);
    }

    #[test]
    fn read_error_fails_upload() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(DOCKERFILE), "FROM a").unwrap();
        let context = BuildContext::open(dir.path(), None, None).unwrap();
        drop(dir);
        let (sender, mut receiver) = mpsc::channel(8);
        assert!(context.pack(sender).is_err());
        assert!(receiver.blocking_recv().unwrap().is_err());
    }
}
