//! Conversion of Compose files. The daemon never calls this module, so its binary does not contain
//! the parser.

use std::io;
use std::path::{Path, PathBuf};

use swarm_client::build::{BuildOptions, BuildSecrets};
use swarm_client::deploy::ServiceBuild;
use swarm_compose::{ConfinedDirectory, FileAccess, PartialFiles, Source, Stack, StackBuild};
use swarm_git::protocol::Channel;
use swarm_git::{SourceError, limits};

use crate::protocol::respond_stack;
use crate::stack::{ConvertRequest, ConvertedStack, LoadOptions};

/// Serves one [`ConvertRequest`] on the standard input and output, after limiting the resources of
/// this process.
pub fn serve() -> io::Result<()> {
    limits::apply(limits::MAX_CPU_SECONDS)?;

    let mut channel = Channel::open()?;
    let ConvertRequest { options, contents } = channel.read()?;
    let files = PartialFiles(contents.into_iter().collect());

    // The names of stored sources are relative to their project directory.
    respond_stack(&mut channel, &load(files, Some(PathBuf::new()), &options))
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
        project_directory,
        ..swarm_compose::LoadOptions::new(access)
    })
    .map_err(SourceError::invalid_content)?;

    Ok(from_stack(&stack))
}

/// Returns the input of the deployment pipeline for a loaded stack.
pub fn from_stack(stack: &Stack) -> ConvertedStack {
    let spec = stack.to_spec();

    let mut builds = Vec::new();
    for (index, (service, declaration)) in stack.services.iter().zip(&spec.services).enumerate() {
        let Some(build) = &service.build else { continue };
        builds.push(ServiceBuild {
            index,
            key: service.key.clone(),
            location: format!("{}.build", declaration.location),
            options: build_options(build.clone()),
            secrets: build_secrets(build),
            input_digest: None,
        });
    }

    ConvertedStack { spec, builds, warnings: stack.warnings.clone() }
}

fn build_secrets(build: &StackBuild) -> BuildSecrets {
    BuildSecrets(build.secrets.iter().map(|(id, spec)| (id.clone(), spec.data.clone())).collect())
}

fn build_options(build: StackBuild) -> BuildOptions {
    BuildOptions {
        context: build.context,
        dockerfile: build.dockerfile_inline.is_none().then_some(build.dockerfile),
        dockerfile_inline: build.dockerfile_inline,
        tags: build.tags,
        target: build.target,
        args: build.args.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        labels: build.labels,
        platforms: build.platforms,
        network: build.network,
        entitlements: build.entitlements,
        extra_hosts: build.extra_hosts.iter().map(|line| line.replacen('=', ":", 1)).collect(),
        cache_from: build.cache_from,
        no_cache: build.no_cache,
        pull: build.pull,
        no_cache_filter: build.no_cache_filter,
        additional_contexts: build.additional_contexts,
        shm_size: build.shm_size,
        ulimits: build
            .ulimits
            .into_iter()
            .map(|limit| (limit.name, (limit.soft, limit.hard)))
            .collect(),
    }
}
