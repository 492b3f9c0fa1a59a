//! The input and the result of a conversion.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swarm_api::{StackInputs, StackSpec};
use swarm_client::build::{BuildOptions, BuildSecrets};
use swarm_client::deploy::{ServiceBuild, find_image_users};
use swarm_compose::settings::Settings;
use swarm_compose::{Stack, StackBuild};

/// Selects the Compose files of a stack and their variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadOptions {
    /// Stack name.
    pub stack: String,
    /// Relative paths of the Compose files. If empty, the default files in the root directory.
    pub files: Vec<String>,
    pub profiles: Vec<String>,
    /// The variables that outrank the source's `.env` file.
    pub variables: BTreeMap<String, String>,
    #[serde(default)]
    pub fallback: Fallback,
    /// See `swarm_compose::LoadOptions::already_deployed`.
    #[serde(default)]
    pub already_deployed: bool,
}

/// The part of a revision's inputs that is the `swarm_compose::LoadOptions::fallback` of a load.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fallback {
    variables: BTreeMap<String, String>,
    unset_variables: Vec<String>,
    files: BTreeMap<String, String>,
    bind_sources: BTreeMap<String, String>,
}

impl From<StackInputs> for Fallback {
    fn from(inputs: StackInputs) -> Self {
        let StackInputs { variables, unset_variables, files, bind_sources, .. } = inputs;
        Self { variables, unset_variables, files, bind_sources }
    }
}

impl From<Fallback> for StackInputs {
    fn from(Fallback { variables, unset_variables, files, bind_sources }: Fallback) -> Self {
        Self { variables, unset_variables, files, bind_sources, ..Self::default() }
    }
}

/// A stack whose files are in memory. Missing files and variables are treated as
/// `swarm_compose::PartialFiles` describes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConvertRequest {
    pub options: LoadOptions,
    /// Contents of the Compose files and of the files that they reference, by relative path.
    pub contents: BTreeMap<String, String>,
}

/// A request for the settings of a service in its Compose file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SettingsRequest {
    pub stack: String,
    /// Service name, such as `shop_web`.
    pub service: String,
    /// Contents of the Compose files, by name.
    pub contents: BTreeMap<String, String>,
    /// If set, the file is edited to have these settings.
    pub wanted: Option<Settings>,
}

/// The Compose file that defines a service, after the edit of a [`SettingsRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServiceSettings {
    /// File name.
    pub file: String,
    pub text: String,
    pub settings: Settings,
}

/// The input of `swarm_client::deploy::Pipeline`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ConvertedStack {
    /// Sent in a separate frame, as Protocol Buffers.
    #[serde(skip)]
    pub spec: StackSpec,
    /// The images to build. Those of in-memory files have no context, so they cannot be built.
    pub builds: Vec<ServiceBuild>,
    /// Indexes of the services whose build files do not exist. See
    /// `swarm_client::deploy::check_skipped_builds`.
    #[serde(default)]
    pub skipped_builds: Vec<usize>,
    /// Warnings, one line each.
    pub warnings: Vec<String>,
}

impl From<&Stack> for ConvertedStack {
    fn from(stack: &Stack) -> Self {
        let spec = stack.to_spec();

        let mut builds = Vec::new();
        for (index, (service, declaration)) in stack.services.iter().zip(&spec.services).enumerate()
        {
            let Some(build) = &service.build else { continue };
            builds.push(ServiceBuild {
                index,
                users: Vec::new(),
                key: service.key.clone(),
                location: format!("{}.build", declaration.location),
                options: build_options(build.clone()),
                secrets: build_secrets(build),
                input_digest: None,
            });
        }

        find_image_users(&spec, &mut builds);
        let skipped = stack.services.iter().enumerate().filter(|(_, s)| s.lacks_build_files);
        let skipped_builds = skipped.map(|(index, _)| index).collect();
        Self { spec, builds, skipped_builds, warnings: stack.warnings.clone() }
    }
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
