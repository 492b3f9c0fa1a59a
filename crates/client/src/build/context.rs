//! Packs the build context into a tar archive, honoring `.dockerignore`.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use swarm_dockerfile::Ignore;
use tar::{Builder, Header, HeaderMode};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::options::{BuildOptions, DOCKERFILE, STDIN_PATH};

/// Number of chunks buffered for the upload.
const QUEUE_CAPACITY: usize = 16;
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
    /// Opens the context of a build, and reads its Dockerfile and ignore file.
    pub fn open(options: &BuildOptions) -> io::Result<Self> {
        let (dir, inline) = (&options.context, options.dockerfile_inline.as_deref());
        if dir == Path::new(STDIN_PATH) {
            let dockerfile = inline.unwrap_or_default().to_owned();
            let (ignore, dockerfile_name) = (Ignore::default(), EXTERNAL_DOCKERFILE.to_owned());
            return Ok(Self { dir: None, ignore, dockerfile, dockerfile_name });
        }
        if !dir.is_dir() {
            return Err(io::Error::other(format!("{} is not a directory", dir.display())));
        }
        let read = |path: &Path| fs::read_to_string(path).map_err(|e| with_path("read", path, &e));
        let file = options.dockerfile.clone().unwrap_or_else(|| dir.join(DOCKERFILE));
        let dockerfile = inline.map_or_else(|| read(&file), |text| Ok(text.to_owned()))?;
        let dockerfile_ignore = PathBuf::from(format!("{}{IGNORE_FILE}", file.display()));
        let patterns =
            [dockerfile_ignore, dir.join(IGNORE_FILE)].into_iter().find(|path| path.exists());
        let patterns = patterns.map(|path| read(&path)).transpose()?.unwrap_or_default();
        let ignore = Ignore::parse(&patterns)
            .map_err(|error| io::Error::other(format!("{IGNORE_FILE}: {error}")))?;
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

    /// Returns whether the archive would contain the absolute path `path`, if it existed.
    pub fn includes(&self, path: &Path) -> bool {
        let relative = self.dir.as_ref().and_then(|dir| path.strip_prefix(dir).ok());
        relative.is_some_and(|path| !self.ignore.is_ignored(&path.to_string_lossy()))
    }

    /// Archives the context on the blocking thread pool, until the stream is dropped. A read error is the last item.
    pub fn into_chunks(self) -> ReceiverStream<io::Result<Bytes>> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = self.write(ChannelWriter(sender.clone()), HeaderMode::Complete) {
                // Fails if the node has rejected the request, whose response then contains the error.
                let _ = sender.blocking_send(Err(error));
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Writes the archive. After an error, the archive has no end marker.
    pub fn write(&self, output: impl Write, mode: HeaderMode) -> io::Result<()> {
        let mut output = BufWriter::with_capacity(BUFFER_SIZE, output);
        // Dropping the builder would finish a partial archive, which the node would accept.
        let mut archive = ManuallyDrop::new(Builder::new(&mut output));
        archive.follow_symlinks(false);
        archive.mode(mode);
        self.append_all(&mut *archive)?;
        archive.finish()?;
        output.flush()
    }

    fn append_all(&self, archive: &mut Builder<impl Write>) -> io::Result<()> {
        if let Some(dir) = &self.dir {
            self.append_dir(archive, dir)?;
        }
        if self.dockerfile_name == EXTERNAL_DOCKERFILE {
            append_text_file(archive, EXTERNAL_DOCKERFILE, &self.dockerfile)?;
        }
        Ok(())
    }

    fn append_dir(&self, archive: &mut Builder<impl Write>, root: &Path) -> io::Result<()> {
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
                result.map_err(|error| with_path("archive", &source, &error))?;
            }
        }
        Ok(())
    }
}

fn append_text_file(archive: &mut Builder<impl Write>, name: &str, text: &str) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    archive.append_data(&mut header, name, text.as_bytes())
}

fn read_capability_xattr(file: &File) -> Option<Vec<u8>> {
    let mut value = vec![0; MAX_CAPABILITY_LEN];
    let length = rustix::fs::fgetxattr(file, CAPABILITY_XATTR, &mut value[..]).ok()?;
    value.truncate(length);
    Some(value)
}

fn with_path(action: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("failed to {action} {}: {error}", path.display()))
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
    use futures::StreamExt;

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
        let mut bytes = Vec::new();
        context.write(&mut bytes, HeaderMode::Complete).unwrap();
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
        let default = open(&root, None, None).unwrap();
        assert_eq!(default.dockerfile_name, DOCKERFILE);
        assert_eq!(entry_names(&default), [IGNORE_FILE, DOCKERFILE, "big/kept", "big/kept/y"]);
        fs::write(dir.path().join("other"), "FROM b").unwrap();
        let other = open(&root, Some(&dir.path().join("other")), None).unwrap();
        assert_eq!((other.dockerfile.as_str(), entry_names(&other).len()), ("FROM b", 5));
        let inline = open(&root, Some(Path::new(STDIN_PATH)), Some("FROM c")).unwrap();
        assert_eq!((inline.dockerfile.as_str(), entry_names(&inline).len()), ("FROM c", 5));
        let dockerfile_only = open(Path::new(STDIN_PATH), None, Some("FROM c")).unwrap();
        assert_eq!(entry_names(&dockerfile_only), [EXTERNAL_DOCKERFILE]);
    }

    #[tokio::test]
    async fn read_error_fails_upload() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(DOCKERFILE), "FROM a").unwrap();
        let context = open(dir.path(), None, None).unwrap();
        drop(dir);
        assert!(context.into_chunks().next().await.unwrap().is_err());
    }
}
