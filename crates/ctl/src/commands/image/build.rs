//! `swarmctl build`: builds an image from a Dockerfile on the connected node or another node.

mod secrets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use swarm_client::build::{
    BuildOptions, ImageBuild, LocalContexts, STDIN_PATH, build_image, is_operator,
};
use swarm_client::image::signing::AutoSigner;

use super::NodeFlag;
use super::transfer::push;
use crate::client::Client;
use crate::frontend::Terminal;
use crate::output::json_progress::ProgressOutput;
use crate::output::json_progress::from_image_error;
use crate::registry_auth::RegistryRef;
use crate::{input, output};

#[derive(Args, Debug, Default)]
pub struct BuildFlags {
    /// Image name, with an optional tag (repeatable)
    #[arg(short, long, value_name = "NAME[:TAG]")]
    pub tag: Vec<String>,
    /// Path to the Dockerfile ('-' for STDIN, default: PATH/Dockerfile)
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Dockerfile stage to build (default: the last stage)
    #[arg(long, value_name = "STAGE", default_value = "", hide_default_value = true)]
    pub target: String,
    /// Set a build-time variable (NAME alone uses the local value; repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub build_arg: Vec<String>,
    /// Set an image label (repeatable)
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub label: Vec<String>,
    /// Secret to expose to 'RUN --mount=type=secret' (repeatable)
    #[arg(long, value_name = "id=NAME[,src=FILE|env=VARIABLE]")]
    pub secret: Vec<String>,
    /// Run every build step, ignoring cached results
    #[arg(long)]
    pub no_cache: bool,
    /// Always attempt to pull newer versions of the base images
    #[arg(long)]
    pub pull: bool,
    /// Use only the specified images as cache sources (repeatable)
    #[arg(long, value_name = "IMAGE")]
    pub cache_from: Vec<String>,
    /// Set the target platform; a list (e.g., linux/amd64,linux/arm64) builds a multi-platform
    /// image
    #[arg(long, value_name = "PLATFORM", default_value = "", hide_default_value = true)]
    pub platform: String,
    /// Network for RUN instructions ("default", "none", "host", or a network name)
    #[arg(long, value_name = "NETWORK", default_value = "", hide_default_value = true)]
    pub network: String,
    /// Allow a privileged entitlement (network.host enables 'RUN --network=host')
    #[arg(long, value_name = "ENTITLEMENT", value_delimiter = ',')]
    pub allow: Vec<String>,
    /// Add an /etc/hosts entry for RUN instructions (repeatable)
    #[arg(long, value_name = "NAME:IP")]
    pub add_host: Vec<String>,
    /// Push the image after the build (to the built-in registry if its name has no registry host)
    #[arg(long)]
    pub push: bool,
    /// Do not sign the pushed image with the cluster's key
    #[arg(long)]
    pub no_sign: bool,
    /// Only print the ID of the built image
    #[arg(short, long)]
    pub quiet: bool,
    /// File in which to store the image's ID
    #[arg(long, value_name = "FILE")]
    pub iidfile: Option<PathBuf>,
    #[command(flatten)]
    pub node: NodeFlag,
    /// Build context: a directory, the URL of a Git repository or archive, or '-' to read a
    /// Dockerfile from STDIN without a context
    #[arg(value_name = "PATH")]
    pub context_dir: PathBuf,
    /// Dockerfile contents, if read from stdin
    #[arg(skip)]
    pub stdin_dockerfile: Option<String>,
}

impl BuildFlags {
    /// Builds the image and pushes it if requested.
    pub async fn run(mut self, client: &Client) -> Result<()> {
        let mut push_refs = Vec::new();
        if self.push {
            for tag in &self.tag {
                push_refs.push(RegistryRef::resolve(client, tag).await?.0);
            }
            if push_refs.is_empty() {
                bail!("--push requires an image name: specify one with --tag");
            }
        }

        // A name without a registry host is pushed under another name, which the image also needs.
        let extra_tags: Vec<String> =
            push_refs.iter().filter(|reference| !self.tag.contains(reference)).cloned().collect();
        if !extra_tags.is_empty()
            && is_operator(client).await.map_err(|error| client.convert_error(error))?
        {
            // The name without a host would shadow an image on Docker Hub, which only admins may.
            self.tag.clone_from(&push_refs);
        } else {
            self.tag.extend(extra_tags);
        }

        let stdin = Path::new(STDIN_PATH);
        if self.context_dir == stdin || self.file.as_deref() == Some(stdin) {
            self.stdin_dockerfile = Some(read_stdin_dockerfile().await?);
        }

        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        let id = self.build(client, progress).await?;
        if self.push {
            self.push_and_sign(client, &push_refs, progress).await?;
        }

        if self.quiet {
            output::line(&id)?;
        }
        if let Some(file) = &self.iidfile {
            std::fs::write(file, id)
                .with_context(|| format!("failed to write {}", file.display()))?;
        }
        Ok(())
    }

    async fn push_and_sign(
        &self,
        client: &Client,
        references: &[String],
        progress: ProgressOutput,
    ) -> Result<()> {
        let signer = if self.no_sign {
            AutoSigner::disabled(client)
        } else {
            AutoSigner::new(client).await.map_err(|error| client.convert_error(error))?
        };

        for name in references {
            let digest = push(&self.node.engine(client), name, progress).await?;
            signer.sign(&Terminal::new(progress), name, &digest).await.map_err(from_image_error)?;
            if signer.is_unavailable() {
                output::warning(format_args!(
                    "the image was not signed, because this node is not a manager: run \
                     'swarmctl image sign {name}@{digest}' on a manager"
                ));
            }
        }
        Ok(())
    }

    /// Builds the image and displays progress. Returns the image ID, or the index digest for a
    /// multi-platform build.
    async fn build(&self, client: &Client, progress: ProgressOutput) -> Result<String> {
        let build = ImageBuild {
            client,
            frontend: &Terminal::new(progress),
            contexts: &LocalContexts,
            options: &self.to_options(),
            secrets: secrets::read_secrets(&self.secret)?,
            restriction: None,
        };
        build_image(&build, self.node.node.as_deref()).await.map_err(from_image_error)
    }

    fn to_options(&self) -> BuildOptions {
        let platforms = self.platform.split(',').map(str::trim).filter(|text| !text.is_empty());
        let labels = parse_pairs(&self.label, |_| None).into_iter();
        BuildOptions {
            context: self.context_dir.clone(),
            dockerfile: self.file.clone(),
            dockerfile_inline: self.stdin_dockerfile.clone(),
            tags: self.tag.clone(),
            target: self.target.clone(),
            args: parse_pairs(&self.build_arg, |name| std::env::var(name).ok()),
            labels: labels.map(|(name, value)| (name, value.unwrap_or_default())).collect(),
            platforms: platforms.map(str::to_owned).collect(),
            network: self.network.clone(),
            entitlements: self.allow.clone(),
            extra_hosts: self.add_host.clone(),
            cache_from: self.cache_from.clone(),
            no_cache: self.no_cache,
            pull: self.pull,
            ..BuildOptions::default()
        }
    }
}

/// Reads a Dockerfile from stdin.
async fn read_stdin_dockerfile() -> Result<String> {
    swarm_text::decode_with_comments(&input::read(STDIN_PATH).await?).context(
        "stdin is not a Dockerfile (to build from an archive, extract it and specify the directory)",
    )
}

/// Parses `NAME=VALUE` arguments, using `default` to obtain the value of a bare `NAME`.
fn parse_pairs(
    args: &[String],
    default: impl Fn(&str) -> Option<String>,
) -> BTreeMap<String, Option<String>> {
    args.iter()
        .map(|text| match text.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (text.clone(), default(text)),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_names_use_default_value() {
        let args = ["A=1=2".to_owned(), "B".to_owned()];
        let pairs = parse_pairs(&args, |name| Some(format!("default {name}")));
        assert_eq!(pairs["A"].as_deref(), Some("1=2"));
        assert_eq!(pairs["B"].as_deref(), Some("default B"));
    }
}
