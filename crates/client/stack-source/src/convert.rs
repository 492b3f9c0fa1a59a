//! Conversion of Compose files. The daemon never calls this module, so its binary does not contain
//! the parser.

use std::io;
use std::path::{Path, PathBuf};

use swarm_compose::settings::{ServiceFile, SettingsError};
use swarm_compose::{ConfinedDirectory, FileAccess, PartialFiles, Source};
use swarm_git::protocol::Channel;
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

/// Converts the Compose files in `dir`, which can only read files beneath it.
pub fn load_directory(dir: &Path, options: &LoadOptions) -> Result<ConvertedStack, SourceError> {
    let directory = ConfinedDirectory::open(dir).map_err(SourceError::invalid_content)?;
    load(directory, None, options)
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
