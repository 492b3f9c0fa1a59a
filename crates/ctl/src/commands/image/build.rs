//! `swarmctl build`: builds an image from a Dockerfile on the connected node or another node.

pub mod context;
mod platforms;
mod secrets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use clap::Args;
use hyper::Request;
use hyper::header::CONTENT_TYPE;
use swarm_client::engine::{Engine, api_path, empty_body, stream_body};
use swarm_docker_types::auth::AuthConfig;
use swarm_docker_types::progress::Aux;
use swarm_dockerfile::Dockerfile;
use swarm_reference::ImageRef;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::context::BuildContext;
use super::NodeFlag;
use super::transfer::push;
use crate::client::Client;
use crate::output::json_progress::{ProgressOutput, display_progress};
use crate::registry_auth::RegistryRef;
use crate::{input, output, registry_auth};

/// Path argument that selects stdin.
const STDIN_PATH: &str = "-";
/// Prefixes that identify a remote build context.
const REMOTE_PREFIXES: [&str; 5] = ["git://", "git@", "http://", "https://", "ssh://"];
/// Default Dockerfile name.
const DOCKERFILE: &str = "Dockerfile";
/// Number of context chunks buffered for the upload.
const QUEUE_CAPACITY: usize = 16;

/// Options for `build`.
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
    /// Set the target platform; a list (e.g., linux/amd64,linux/arm64) builds a multi-platform image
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
    /// Only print the ID of the built image
    #[arg(short, long)]
    pub quiet: bool,
    /// File in which to store the image's ID
    #[arg(long, value_name = "FILE")]
    pub iidfile: Option<PathBuf>,
    #[command(flatten)]
    pub node: NodeFlag,
    /// Build context: a directory, the URL of a Git repository or archive, or '-' to read a Dockerfile from STDIN
    /// without a context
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
        let extra_tags = push_refs.iter().filter(|reference| !self.tag.contains(reference));
        let extra_tags: Vec<String> = extra_tags.cloned().collect();
        self.tag.extend(extra_tags);
        let is_stdin = |path: &Path| path == Path::new(STDIN_PATH);
        if is_stdin(&self.context_dir) || self.file.as_deref().is_some_and(is_stdin) {
            self.stdin_dockerfile = Some(read_stdin_dockerfile().await?);
        }
        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        let id = self.build(client, progress).await?;
        for reference in &push_refs {
            push(&self.node.engine(client), reference, progress).await?;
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

    /// Builds the image and displays progress. Returns the image ID, or the index digest for a multi-platform build.
    pub async fn build(&self, client: &Client, progress: ProgressOutput) -> Result<String> {
        let platforms = self.platform.split(',').map(str::trim).filter(|text| !text.is_empty());
        match platforms.collect::<Vec<_>>().as_slice() {
            multiple @ [_, _, ..] => platforms::build(self, client, multiple, progress).await,
            _ => {
                self.build_on(&self.node.engine(client), &self.platform, &self.tag, progress).await
            }
        }
    }

    /// Builds the image on one node, uploading the context unless it is remote.
    async fn build_on(
        &self,
        engine: &Engine,
        platform: &str,
        tags: &[String],
        progress: ProgressOutput,
    ) -> Result<String> {
        if let Some(url) = remote_url(&self.context_dir) {
            return self.build_remote(engine, url, platform, tags, progress).await;
        }
        let context = BuildContext::open(
            &self.context_dir,
            self.file.as_deref(),
            self.stdin_dockerfile.as_deref(),
        )?;
        let request = self.request_builder(self.request_path(
            &context.dockerfile_name,
            "",
            platform,
            tags,
        )?)?;
        let request =
            request.header("X-Registry-Config", registry_config_header(&context.dockerfile).await?);
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let pack_task = tokio::task::spawn_blocking(move || context.pack(sender));
        let response = engine.send(request.body(stream_body(ReceiverStream::new(receiver)))?).await;
        // Report a read error first, because it also causes the request to fail.
        pack_task.await?.context("failed to read build context")?;
        Ok(image_id(&display_progress(response?, progress).await?))
    }

    /// Builds the image from a context URL that the node fetches.
    async fn build_remote(
        &self,
        engine: &Engine,
        context_url: &str,
        platform: &str,
        tags: &[String],
        progress: ProgressOutput,
    ) -> Result<String> {
        if self.stdin_dockerfile.is_some() {
            bail!("cannot read a Dockerfile from stdin with the remote context {context_url}");
        }
        let file = self.file.as_deref().unwrap_or(Path::new(DOCKERFILE)).display().to_string();
        let request =
            self.request_builder(self.request_path(&file, context_url, platform, tags)?)?;
        let response = engine.send(request.body(empty_body())?).await?;
        Ok(image_id(&display_progress(response, progress).await?))
    }

    /// Returns a builder for the build request, with the secrets in the `X-Build-Secrets` header.
    fn request_builder(&self, path: String) -> Result<hyper::http::request::Builder> {
        let secrets = secrets::read_secrets(&self.secret)?;
        let request = Request::post(path).header(CONTENT_TYPE, "application/x-tar");
        Ok(match secrets.is_empty() {
            true => request,
            false => {
                request.header("X-Build-Secrets", URL_SAFE.encode(serde_json::to_vec(&secrets)?))
            }
        })
    }

    /// Returns the path and query of the build request. `remote` is empty for an uploaded context.
    fn request_path(
        &self,
        dockerfile: &str,
        remote: &str,
        platform: &str,
        tags: &[String],
    ) -> Result<String> {
        let build_args =
            serde_json::to_string(&parse_pairs(&self.build_arg, |name| std::env::var(name).ok()))?;
        let labels = serde_json::to_string(&parse_pairs(&self.label, |_| Some(String::new())))?;
        let cache_from = serde_json::to_string(&self.cache_from)?;
        let bool_param = |is_set: bool| if is_set { "1" } else { "" };
        let mut query = vec![
            ("dockerfile", dockerfile),
            ("dialect", "buildkit"),
            ("remote", remote),
            ("target", &self.target),
            ("buildargs", &build_args),
            ("labels", &labels),
            ("nocache", bool_param(self.no_cache)),
            ("pull", bool_param(self.pull)),
            ("platform", platform),
            ("networkmode", &self.network),
        ];
        if !self.cache_from.is_empty() {
            query.push(("cachefrom", &cache_from));
        }
        for tag in tags {
            ImageRef::parse(tag)?;
            query.push(("t", tag));
        }
        query.extend(self.allow.iter().map(|name| ("allow", name.as_str())));
        query.extend(self.add_host.iter().map(|line| ("extrahosts", line.as_str())));
        Ok(api_path(&["build"], &query))
    }
}

/// Returns the context path as a URL, if it refers to a remote context.
fn remote_url(dir: &Path) -> Option<&str> {
    let text = dir.to_str()?;
    REMOTE_PREFIXES.iter().any(|prefix| text.starts_with(prefix)).then_some(text)
}

/// Returns the ID of the built image from the `aux` messages.
fn image_id(messages: &[Aux]) -> String {
    messages.last().map(|message| message.id.clone()).unwrap_or_default()
}

/// Reads a Dockerfile from stdin.
async fn read_stdin_dockerfile() -> Result<String> {
    match String::from_utf8(input::read(STDIN_PATH).await?) {
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => bail!(
            "stdin is not a Dockerfile: to build from an archive, extract it and specify the \
             directory"
        ),
    }
}

/// Parses `NAME=VALUE` arguments, using `default` to obtain the value of a bare `NAME`.
fn parse_pairs(
    args: &[String],
    default: impl Fn(&str) -> Option<String>,
) -> BTreeMap<String, Option<String>> {
    let pair = |text: &String| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (text.clone(), default(text)),
    };
    args.iter().map(pair).collect()
}

/// Encodes the user's credentials for the base images' registries as an `X-Registry-Config` value.
async fn registry_config_header(dockerfile: &str) -> Result<String> {
    let mut auths = BTreeMap::new();
    // Ignore parse errors; the node reports them.
    let stages = Dockerfile::parse(dockerfile).map(|file| file.stages).unwrap_or_default();
    for stage in stages {
        let is_skipped = stage.base.contains('$') || stage.base == "scratch";
        let Some(image) = ImageRef::parse(&stage.base).ok().filter(|_| !is_skipped) else {
            continue;
        };
        if auths.contains_key(&image.registry) {
            continue;
        }
        if let Some(auth) = registry_auth::try_auth_for(&stage.base).await {
            auths.insert(image.registry, AuthConfig::from(auth));
        }
    }
    Ok(URL_SAFE.encode(serde_json::to_vec(&auths)?))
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

    #[test]
    fn detects_remote_context_url() {
        let text = "https://git.example/app.git#v1:web";
        assert_eq!(remote_url(Path::new(text)), Some(text));
        assert_eq!((remote_url(Path::new(".")), remote_url(Path::new("/http://x"))), (None, None));
    }
}
