//! Conversion of Compose files. The daemon never calls this module, so its binary does not contain
//! the parser.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use swarm_compose::settings::{ServiceFile, SettingsError};
use swarm_compose::{ConfinedDirectory, FileAccess, PartialFiles, Source};
use swarm_git::protocol::{Channel, OmittedPath};
use swarm_git::{SourceError, limits};

use crate::protocol::{FilesRequest, respond_stack};
use crate::stack::{ConvertRequest, ConvertedStack, LoadOptions, ServiceSettings, SettingsRequest};

/// Serves one request on the standard input and output, after limiting the resources of
/// this process.
pub fn serve() -> io::Result<()> {
    limits::apply(limits::MAX_CPU_SECONDS)?;

    let mut channel = Channel::open()?;
    match channel.read::<FilesRequest>()? {
        FilesRequest::Convert(ConvertRequest { options, contents }) => {
            let files = PartialFiles(contents.into_iter().collect());
            // The names of stored sources are relative to their project directory.
            respond_stack(&mut channel, &load(files, Some(PathBuf::new()), &options))
        }
        FilesRequest::Settings(request) => {
            channel.respond(&service_settings(&request).map_err(SourceError::invalid_content))
        }
        FilesRequest::Template(blueprint, settings) => {
            let rendered = swarm_blueprint::render(&blueprint, &settings);
            channel.respond(&rendered.map_err(SourceError::invalid_content))
        }
    }
}

fn service_settings(request: &SettingsRequest) -> Result<ServiceSettings, SettingsError> {
    let mut file = ServiceFile::find(&request.contents, &request.stack, &request.service)?;
    if let Some(wanted) = &request.wanted {
        file.change(wanted)?;
    }

    let settings = file.settings();
    Ok(ServiceSettings { file: file.name, text: file.text, settings })
}

/// Converts the Compose files in `dir`, which can only read files beneath it. The error or the
/// warnings explain those of the `omitted` paths that the files have used.
pub fn load_checkout(
    dir: &Path,
    options: &LoadOptions,
    omitted: &[OmittedPath],
) -> Result<ConvertedStack, SourceError> {
    let directory = ConfinedDirectory::open(dir).map_err(SourceError::invalid_content)?;
    let notes = Arc::<Mutex<BTreeSet<String>>>::default();
    let checkout = Checkout { directory, omitted: omitted.to_vec(), notes: notes.clone() };

    let loaded = load(checkout, None, options);
    let notes = std::mem::take(&mut *notes.lock());
    match loaded {
        Ok(mut stack) => {
            stack.warnings.extend(notes);
            Ok(stack)
        }
        Err(error) => {
            let lines: Vec<String> = std::iter::once(error.message).chain(notes).collect();
            Err(SourceError::new(error.kind, lines.join("\n")))
        }
    }
}

/// The files of a commit. It notes each omitted path that a load asks for.
#[derive(Debug)]
struct Checkout {
    directory: ConfinedDirectory,
    omitted: Vec<OmittedPath>,
    notes: Arc<Mutex<BTreeSet<String>>>,
}

impl Checkout {
    fn note_omitted(&self, path: &Path) {
        let path = path.strip_prefix(".").unwrap_or(path);
        let used = self.omitted.iter().filter(|entry| path.starts_with(&entry.path));
        self.notes.lock().extend(used.map(ToString::to_string));
    }
}

impl FileAccess for Checkout {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        self.note_omitted(path);
        self.directory.read(path, max_bytes)
    }

    fn exists(&self, path: &Path) -> bool {
        self.note_omitted(path);
        self.directory.exists(path)
    }

    fn host_path(&self, path: &Path) -> io::Result<PathBuf> {
        self.note_omitted(path);
        self.directory.host_path(path)
    }
}

fn load(
    access: impl FileAccess + 'static,
    project_directory: Option<PathBuf>,
    options: &LoadOptions,
) -> Result<ConvertedStack, SourceError> {
    let stack = swarm_compose::load(&swarm_compose::LoadOptions {
        name: Some(options.stack.clone()),
        files: options.files.iter().map(|file| Source::File(file.into())).collect(),
        profiles: options.profiles.clone(),
        variables: options.variables.clone(),
        fallback: options.fallback.clone().into(),
        project_directory,
        already_deployed: options.already_deployed,
        ..swarm_compose::LoadOptions::new(access)
    })
    .map_err(SourceError::invalid_content)?;

    Ok(ConvertedStack::from(&stack))
}
