//! The directory, variables and files that the values of a Compose file refer to.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_platform::path::{HOME_ENV, to_posix};

use crate::access::FileAccess;
use crate::diagnostic::{Diagnostic, Position, Report};
use crate::inputs::Recorder;
use crate::{dotenv, path};

/// Maximum size of a Compose or env file, in bytes; about 100 times the size of the largest real
/// files.
const MAX_TEXT_SIZE: usize = 4 << 20;

/// Variables by name.
pub type Variables = BTreeMap<String, String>;

/// The reason why a path cannot be the source of a bind mount.
#[derive(Debug, thiserror::Error)]
pub enum BindSourceError {
    #[error(
        "bind source \"{0}\" must be absolute, because local files are not available on the \
         nodes: use a config for a file (or \":ro\" for a file of a followed repository), a named \
         volume for data, or build the files into the image"
    )]
    Relative(String),
    #[error(
        "bind source \"{given}\" resolves to a path that is not valid UTF-8: {}",
        path.display()
    )]
    NotUtf8 { given: String, path: PathBuf },
}

/// Resolves the relative paths and variables of a merged document.
pub struct LoadContext {
    pub access: Arc<dyn FileAccess>,
    /// The project directory. It is absolute on the host, and otherwise relative to the root of
    /// `access`.
    pub base_dir: PathBuf,
    /// The variables of the caller, then those of `.env`, and then those of the fallback.
    pub env: Variables,
    /// Variables of included projects that provide the data of a secret or config, by the position
    /// of the variable's name.
    pub included_variables: HashMap<Position, String>,
    pub recorder: Recorder,
}

impl LoadContext {
    /// Creates a context without variables. `dir` is relative to the working directory of `access`.
    pub fn new(access: Arc<dyn FileAccess>, dir: &Path) -> Result<Self, Diagnostic> {
        let base_dir = from_working_dir(&*access, dir)?;
        Ok(Self {
            access,
            base_dir,
            env: Variables::new(),
            included_variables: HashMap::new(),
            recorder: Recorder::default(),
        })
    }

    /// Reads and records a text file that a Compose file names, and that is not a Compose file.
    pub fn read_input(&self, name: &str) -> io::Result<String> {
        let key = to_posix(&path::clean(Path::new(name))).into_owned();
        self.recorder.add_file(key, self.read_text(&self.resolve_path(name)))
    }

    /// Returns the value of the variable `name`, and records the reference.
    pub fn lookup(&self, name: &str) -> Option<&String> {
        self.recorder.add_reference(name);
        self.env.get(name)
    }

    /// Reads a text file without recording it.
    pub fn read_text(&self, path: &Path) -> io::Result<String> {
        read_text(&*self.access, path)
    }

    /// Reads a file referenced by a Compose file. Fails if it is larger than `max_bytes`.
    pub fn read_bytes(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        self.access.read(path, max_bytes)
    }

    /// Returns the value of the variable `name`, which is referenced at `position`.
    pub fn variable(&self, name: &str, position: &Position) -> Option<&String> {
        self.lookup(name).or_else(|| self.included_variables.get(position))
    }

    /// Resolves a path against the project directory. On the host, `~` is the user's home
    /// directory.
    pub fn resolve_path(&self, text: &str) -> PathBuf {
        match Path::new(text).strip_prefix("~") {
            Ok(rest) if self.access.is_host() => {
                let home = self.env.get(HOME_ENV).map_or("/", String::as_str);
                path::clean(&Path::new(home).join(rest))
            }
            _ => path::join(&self.base_dir, text),
        }
    }

    /// Resolves the source of a bind mount, which is a path on the node that runs the task.
    pub fn resolve_bind_source(&self, source: &str) -> Result<String, BindSourceError> {
        let path = self.resolve_path(source);
        if path.to_str().is_none() {
            return Err(BindSourceError::NotUtf8 { given: source.to_owned(), path });
        }

        let absolute = to_posix(&path).into_owned();
        if source.starts_with('/') {
            return Ok(absolute);
        }

        // A local path of Windows cannot exist on a node.
        let local = (self.access.is_host() && !cfg!(windows)).then_some(absolute);
        let recorded = self.recorder.add_bind_source(source, local);
        recorded.ok_or_else(|| BindSourceError::Relative(source.to_owned()))
    }
}

/// Resolves a path of the caller against the working directory of `access`.
pub fn from_working_dir(access: &dyn FileAccess, path: &Path) -> Result<PathBuf, Diagnostic> {
    if !access.is_host() {
        return Ok(path::clean(path));
    }

    let absolute = std::path::absolute(Path::new(".").join(path)).map_err(|error| {
        Diagnostic::global(format!("failed to resolve {}: {error}", path.display()))
    })?;
    Ok(path::clean(&absolute))
}

/// Reads a Compose or env file. Its comments can have any bytes, so the parser checks the values.
pub fn read_text(access: &dyn FileAccess, path: &Path) -> io::Result<String> {
    let bytes = access.read(path, MAX_TEXT_SIZE)?;
    Ok(swarm_text::decode_lossy(&bytes).into_owned())
}

/// Returns whether `error` means that there is no `.env` file. A directory with that name is often
/// a Python environment.
pub fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::IsADirectory)
}

/// Adds the variables of the `.env` file `name` to `env`, except those that `inherited` defines.
/// Its lines can also refer to `fallback`.
pub fn apply_dotenv(
    name: &Path,
    text: &str,
    inherited: &Variables,
    fallback: &Variables,
    env: &mut Variables,
    report: &mut Report,
) -> Result<(), Diagnostic> {
    let file: Arc<str> = name.display().to_string().into();
    let diagnostic_at = |line, message| Diagnostic {
        position: Some(Position { file: file.clone(), line, column: 1 }),
        path: String::new(),
        message,
    };
    let mut earlier = fallback.clone();
    earlier.extend(env.clone());
    let entries = dotenv::parse(text, inherited, &earlier)
        .map_err(|error| diagnostic_at(error.line, error.kind.to_string()))?;

    for entry in entries {
        for remark in &entry.remarks {
            report.add_remark(remark, diagnostic_at(entry.line, remark.to_string()));
        }
        report.references.extend(entry.references);
        if let Some(value) = entry.value
            && !inherited.contains_key(&entry.name)
        {
            env.insert(entry.name, value);
        }
    }
    Ok(())
}
