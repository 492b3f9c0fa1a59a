//! `swarmctl build`: an image of a folder with a Dockerfile, built by the connected node or another one.

mod context;
mod platforms;
mod secrets;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use clap::Args;
use hyper::Request;
use hyper::header::{CONTENT_TYPE, HOST};
use serde_json::{Value, json};
use swarm_api::image::ImageRef;
use swarm_dockerfile::Dockerfile;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::context::BuildContext;
use super::NodeFlag;
use super::transfer::push;
use crate::client::Client;
use crate::engine::json_progress::{ProgressOutput, display_progress};
use crate::engine::{Engine, empty_body, path, stream_body};
use crate::registry_auth::RegistryRef;
use crate::{input, output, registry_auth};

/// Standard input in the place of a path.
const STDIN_PATH: &str = "-";
/// Begin the address of what is built in place of a folder.
const REMOTE_PREFIXES: [&str; 5] = ["git://", "git@", "http://", "https://", "ssh://"];
/// The file that is built, unless another one is named.
const DOCKERFILE: &str = "Dockerfile";
/// Pieces of the archive that wait for the node.
const QUEUE_CAPACITY: usize = 16;

/// Flags of `build`.
#[derive(Args, Debug, Default)]
pub struct BuildFlags {
    /// Name of the image; repeatable
    #[arg(short, long, value_name = "NAME[:TAG]")]
    pub tag: Vec<String>,
    /// Dockerfile; the default is that of the folder, and "-" reads standard input
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Stage to build; the default is the last one
    #[arg(long, value_name = "STAGE", default_value = "")]
    pub target: String,
    /// Value for an ARG, or its name alone for that of the environment; repeatable
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub build_arg: Vec<String>,
    /// Label of the image; repeatable
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub label: Vec<String>,
    /// File for 'RUN --mount=type=secret'; repeatable
    #[arg(long, value_name = "id=NAME[,src=FILE|env=VARIABLE]")]
    pub secret: Vec<String>,
    /// Make all steps anew
    #[arg(long)]
    pub no_cache: bool,
    /// Look for newer base images
    #[arg(long)]
    pub pull: bool,
    /// The only images to take steps from; repeatable
    #[arg(long, value_name = "IMAGE")]
    pub cache_from: Vec<String>,
    /// Platform of the image; several, as linux/amd64,linux/arm64, make one image for each, with one name
    #[arg(long, value_name = "OS/ARCHITECTURE", default_value = "")]
    pub platform: String,
    /// Network of RUN commands: default, none, host, or one by name
    #[arg(long, value_name = "NETWORK", default_value = "")]
    pub network: String,
    /// Grant a privilege to the Dockerfile: network.host allows 'RUN --network=host'
    #[arg(long, value_name = "ENTITLEMENT", value_delimiter = ',')]
    pub allow: Vec<String>,
    /// Line for the hosts file of RUN commands; repeatable
    #[arg(long, value_name = "HOST:IP")]
    pub add_host: Vec<String>,
    /// Push the image: to the registry that its name says, or else to the cluster's own one
    #[arg(long)]
    pub push: bool,
    /// Only print the image's id
    #[arg(short, long)]
    pub quiet: bool,
    /// Write the image's id into a file
    #[arg(long, value_name = "FILE")]
    pub iidfile: Option<PathBuf>,
    #[command(flatten)]
    pub node: NodeFlag,
    /// Folder to build, or the address of a git repository or an archive; "-" builds a Dockerfile alone, from standard input
    #[arg(value_name = "PATH")]
    pub context_dir: PathBuf,
    /// The Dockerfile, if it came from standard input
    #[arg(skip)]
    pub stdin_dockerfile: Option<String>,
}

impl BuildFlags {
    /// Builds the image, and pushes it if that is wanted.
    pub async fn run(mut self, client: &Client) -> Result<()> {
        let mut push_refs = Vec::new();
        if self.push {
            for tag in &self.tag {
                push_refs.push(RegistryRef::resolve(client, tag).await?.0);
            }
            if push_refs.is_empty() {
                bail!("an image needs a name to be pushed: give it one with --tag");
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
            std::fs::write(file, id).with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(())
    }

    /// Builds the image, and shows how that goes on. Gives its id, or the digest of the index if it is for several platforms.
    pub async fn build(&self, client: &Client, progress: ProgressOutput) -> Result<String> {
        let platforms = self.platform.split(',').map(str::trim).filter(|text| !text.is_empty());
        match platforms.collect::<Vec<_>>().as_slice() {
            multiple @ [_, _, ..] => platforms::build(self, client, multiple, progress).await,
            _ => {
                self.build_on(&self.node.engine(client), &self.platform, &self.tag, progress).await
            }
        }
    }

    /// Sends the folder to a node.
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
        let request = self.request(self.path(&context.dockerfile_name, "", platform, tags)?)?;
        let request =
            request.header("X-Registry-Config", registry_config(&context.dockerfile).await);
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        let pack_task = tokio::task::spawn_blocking(move || context.pack(sender));
        let response = engine.send(request.body(stream_body(ReceiverStream::new(receiver)))?).await;
        // What could not be read explains all that follows.
        pack_task.await?.context("cannot read the folder")?;
        Ok(image_id(&display_progress(response?, progress).await?))
    }

    /// Has a node build what is at an address.
    async fn build_remote(
        &self,
        engine: &Engine,
        address: &str,
        platform: &str,
        tags: &[String],
        progress: ProgressOutput,
    ) -> Result<String> {
        if self.stdin_dockerfile.is_some() {
            bail!("{address} has a Dockerfile: none is read from standard input");
        }
        let file = self.file.as_deref().unwrap_or(Path::new(DOCKERFILE)).display().to_string();
        let request = self.request(self.path(&file, address, platform, tags)?)?;
        let response = engine.send(request.body(empty_body())?).await?;
        Ok(image_id(&display_progress(response, progress).await?))
    }

    fn request(&self, path: String) -> Result<hyper::http::request::Builder> {
        let secrets = secrets::read(&self.secret)?;
        let request = Request::post(path).header(HOST, "node");
        let request = request.header(CONTENT_TYPE, "application/x-tar");
        Ok(match secrets.is_empty() {
            true => request,
            false => request.header("X-Build-Secrets", URL_SAFE.encode(json!(secrets).to_string())),
        })
    }

    /// The path of the call, for a folder that is sent or for the one at an address.
    fn path(
        &self,
        dockerfile: &str,
        remote: &str,
        platform: &str,
        tags: &[String],
    ) -> Result<String> {
        let arguments = json!(pairs(&self.build_arg, |name| std::env::var(name).ok())).to_string();
        let labels = json!(pairs(&self.label, |_| Some(String::new()))).to_string();
        let cache_from = json!(self.cache_from).to_string();
        let flag = |is_set: bool| if is_set { "1" } else { "" };
        let mut query = vec![
            ("dockerfile", dockerfile),
            ("remote", remote),
            ("target", &self.target),
            ("buildargs", &arguments),
            ("labels", &labels),
            ("nocache", flag(self.no_cache)),
            ("pull", flag(self.pull)),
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
        Ok(path(&["build"], &query))
    }
}

/// The address that a folder's path is, if it is one.
fn remote_url(dir: &Path) -> Option<&str> {
    let text = dir.to_str()?;
    REMOTE_PREFIXES.iter().any(|prefix| text.starts_with(prefix)).then_some(text)
}

/// The id of the image that was built.
fn image_id(messages: &[Value]) -> String {
    messages.iter().rev().find_map(|message| message["ID"].as_str()).unwrap_or_default().to_owned()
}

/// The Dockerfile on standard input.
async fn read_stdin_dockerfile() -> Result<String> {
    match String::from_utf8(input::read(STDIN_PATH).await?) {
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => bail!("standard input is no Dockerfile: unpack an archive, and name its folder"),
    }
}

/// `NAME=VALUE`, or a name whose value `missing` knows.
fn pairs(
    args: &[String],
    default: impl Fn(&str) -> Option<String>,
) -> BTreeMap<String, Option<String>> {
    let pair = |text: &String| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (text.clone(), default(text)),
    };
    args.iter().map(pair).collect()
}

/// The user's logins at the registries of the base images.
async fn registry_config(dockerfile: &str) -> String {
    let mut auths = BTreeMap::new();
    // The node says what is wrong with the file.
    let stages = Dockerfile::parse(dockerfile).map(|file| file.stages).unwrap_or_default();
    for stage in stages {
        let is_stage = stage.base.contains('$') || stage.base == "scratch";
        let Some(image) = ImageRef::parse(&stage.base).ok().filter(|_| !is_stage) else { continue };
        if auths.contains_key(&image.domain) {
            continue;
        }
        if let Some(auth) = registry_auth::try_auth_for(&stage.base).await {
            let credentials = json!({
                "username": auth.username,
                "password": auth.password,
                "identitytoken": auth.identity_token,
            });
            auths.insert(image.domain, credentials);
        }
    }
    URL_SAFE.encode(json!(auths).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bare_names_use_default_value() {
        let args = ["A=1=2".to_owned(), "B".to_owned()];
        let pairs = pairs(&args, |name| Some(format!("own {name}")));
        assert_eq!(pairs["A"].as_deref(), Some("1=2"));
        assert_eq!(pairs["B"].as_deref(), Some("own B"));
    }

    #[test]
    fn detects_remote_context_url() {
        let text = "https://git.example/app.git#v1:web";
        assert_eq!(remote_url(Path::new(text)), Some(text));
        assert_eq!((remote_url(Path::new(".")), remote_url(Path::new("/http://x"))), (None, None));
    }
}
