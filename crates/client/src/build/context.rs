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
/// Archive name for a Dockerfile that is not part of the context. The node removes this file from
/// the context.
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
        let dir = &options.context;
        if dir == Path::new(STDIN_PATH) {
            return Ok(Self {
                dir: None,
                ignore: Ignore::default(),
                dockerfile: options.dockerfile_inline.clone().unwrap_or_default(),
                dockerfile_name: EXTERNAL_DOCKERFILE.to_owned(),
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
        let ignore = read_ignore_file(dir, &dockerfile_path)?;
        let dir = dir.canonicalize()?;

        // A Dockerfile that is inline, outside the context or ignored is not archived with the
        // directory, so it is added under a reserved name.
        let mut dockerfile_name = EXTERNAL_DOCKERFILE.to_owned();
        if options.dockerfile_inline.is_none()
            && let Ok(relative) = dockerfile_path.canonicalize()?.strip_prefix(&dir)
            && !ignore.is_ignored(&relative.to_string_lossy())
        {
            dockerfile_name = relative.display().to_string();
        }

        Ok(Self { dir: Some(dir), ignore, dockerfile, dockerfile_name })
    }

    /// Creates a context that consists of exactly the files in `dir`.
    pub fn unfiltered(dir: &Path) -> Self {
        Self {
            dir: Some(dir.to_owned()),
            ignore: Ignore::default(),
            dockerfile: String::new(),
            dockerfile_name: String::new(),
        }
    }

    /// Returns whether the archive would contain the absolute path `path`, if it existed.
    pub fn includes(&self, path: &Path) -> bool {
        let relative = self.dir.as_ref().and_then(|dir| path.strip_prefix(dir).ok());
        relative.is_some_and(|path| !self.ignore.is_ignored(&path.to_string_lossy()))
    }

    /// Archives the context on the blocking thread pool, until the stream is dropped. A read error
    /// is the last item.
    pub fn into_chunks(self) -> ReceiverStream<io::Result<Bytes>> {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = self.write(ChannelWriter(sender.clone()), HeaderMode::Complete) {
                // Fails if the node has rejected the request, whose response then contains the
                // error.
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
                let path = dir.join(entry.file_name());
                let file_type = entry.file_type()?;

                // Descend into ignored directories too: a `!` pattern may re-include their files.
                if file_type.is_dir() {
                    pending.push(path.clone());
                }
                if self.ignore.is_ignored(&path.to_string_lossy()) {
                    continue;
                }

                let source = entry.path();
                append_entry(archive, &source, &path, file_type)
                    .map_err(|error| with_path("archive", &source, &error))?;
            }
        }
        Ok(())
    }
}

/// Reads `DOCKERFILE.dockerignore` if it exists, or else the `.dockerignore` of the context.
fn read_ignore_file(context_dir: &Path, dockerfile: &Path) -> io::Result<Ignore> {
    let candidates = [
        PathBuf::from(format!("{}{IGNORE_FILE}", dockerfile.display())),
        context_dir.join(IGNORE_FILE),
    ];
    let patterns = match candidates.iter().find(|path| path.exists()) {
        Some(path) => read_text(path)?,
        None => String::new(),
    };

    Ignore::parse(&patterns).map_err(|error| io::Error::other(format!("{IGNORE_FILE}: {error}")))
}

fn read_text(path: &Path) -> io::Result<String> {
    fs::read_to_string(path).map_err(|error| with_path("read", path, &error))
}

/// Archives the directory entry at `source` as `name`, without the contents of a directory.
fn append_entry(
    archive: &mut Builder<impl Write>,
    source: &Path,
    name: &Path,
    file_type: fs::FileType,
) -> io::Result<()> {
    if file_type.is_dir() || file_type.is_symlink() {
        return archive.append_path_with_name(source, name);
    }
    // Skip sockets and devices, which are specific to this host.
    if !file_type.is_file() {
        return Ok(());
    }

    let mut file = File::open(source)?;
    if let Some(capabilities) = read_capability_xattr(&file) {
        let key = format!("SCHILY.xattr.{CAPABILITY_XATTR}");
        archive.append_pax_extensions([(key.as_str(), capabilities.as_slice())])?;
    }
    archive.append_file(name, &mut file)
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

/// Sends each write to the upload as one chunk, and blocks while the queue is full.
struct ChannelWriter(mpsc::Sender<io::Result<Bytes>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))) {
            Ok(()) => Ok(bytes.len()),
            Err(_) => Err(io::ErrorKind::BrokenPipe.into()),
        }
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
