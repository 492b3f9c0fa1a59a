//! Builds a Dockerfile for a client: fetches the inputs, runs the build and reports progress.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use swarm_image::Platform;

use crate::{BuildError, BuildResult, Context, NamedContext, Request as BuildRequest};
use swarm_dockerfile::Dockerfile;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_util::io::{StreamReader, SyncIoBridge};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

use crate::buildkit::client_credentials::ClientCredentials;
use crate::buildkit::error::{BuildkitError, Result, SourceFile};
use crate::buildkit::filesync::fetch::{FetchOptions, fetch};
use crate::buildkit::job::Job;
use crate::buildkit::options::{ContextName, ContextSource, Options, RemoteContext};
use crate::buildkit::progress::RunningVertex;
use crate::buildkit::proto::llb::Definition;
use crate::buildkit::proto::upload;
use crate::buildkit::result_ref;
use crate::buildkit::service::Service;
use crate::buildkit::session::Session;
use crate::buildkit::steps::Steps;

/// Capacity of the build event queue.
const EVENT_QUEUE_SIZE: usize = 1024;
/// Names of the directories that clients expose.
const CONTEXT_DIR: &str = "context";
const DOCKERFILE_DIR: &str = "dockerfile";
/// Name of the ignore file. A Dockerfile-specific file is named `<dockerfile>.dockerignore`.
const DOCKERIGNORE: &str = ".dockerignore";
/// Metadata key that selects the piped input.
const URL_PATH_KEY: &str = "urlpath";

/// A solve request in progress.
pub struct Solve<'a> {
    service: &'a Service,
    job: &'a Job,
    options: Options,
    /// LLB inputs of the request, by name.
    inputs: HashMap<String, Definition>,
    /// The Dockerfile, set once it has been fetched.
    pub dockerfile: SourceFile,
}

impl<'a> Solve<'a> {
    /// Prepares a build with the entitlements of `job`.
    pub fn new(
        service: &'a Service,
        job: &'a Job,
        mut options: Options,
        inputs: HashMap<String, Definition>,
    ) -> Self {
        options.request.entitlements.clone_from(&job.entitlements);
        Self { service, job, options, inputs, dockerfile: SourceFile::default() }
    }

    /// Runs the build until it completes or the job is canceled. Returns one result per platform.
    pub async fn run(&mut self) -> Result<Vec<BuildResult>> {
        let job = self.job;
        // `run_until_cancelled` doubles the size of a future. Without the box, the frames of the
        // callers overflow the stack in a debug build.
        let results = job.cancel.run_until_cancelled(Box::pin(self.build_all())).await;
        results.unwrap_or(Err(BuildkitError::Interrupted))
    }

    async fn build_all(&mut self) -> Result<Vec<BuildResult>> {
        let credentials = Arc::new(self.service.credentials(self.job).await?);
        let remote = match self.options.remote_context.take() {
            Some(remote) => Some(self.fetch_remote(remote).await?),
            None => None,
        };
        let excludes = self.load_dockerfile(remote.as_ref()).await?;
        self.reject_policy(remote.as_ref()).await?;
        let file = Dockerfile::parse(&self.dockerfile.text)?;

        let context = match remote {
            Some(context) => context,
            None => {
                let task = self.job.progress.start_vertex("[internal] load build context").await;
                let context = self.fetch_context(&task, self.context_dir(), excludes).await;
                task.finish(context).await?
            }
        };
        let context = match &self.options.context_subdir {
            Some(path) => context.subdir(path).await?,
            None => context,
        };

        let named_contexts = self.resolve_contexts().await?;
        let mut request = std::mem::take(&mut self.options.request);
        request.dockerfile.clone_from(&self.dockerfile.text);
        let mut platforms = std::mem::take(&mut self.options.platforms);
        if platforms.len() <= 1 {
            request.platform = platforms.pop();
            request.contexts = contexts_for_platform(&named_contexts, request.platform.as_ref());
            return Ok(vec![self.build(request, &file, context, credentials, None).await?]);
        }

        let mut results = Vec::new();
        // Build sequentially, so that later platforms reuse cached steps.
        for platform in platforms {
            let contexts = contexts_for_platform(&named_contexts, Some(&platform));
            let request =
                BuildRequest { platform: Some(platform.clone()), contexts, ..request.clone() };
            let build =
                self.build(request, &file, context.clone(), credentials.clone(), Some(&platform));
            results.push(build.await?);
        }
        Ok(results)
    }

    /// Rejects a build that has a source policy, which would not be enforced. For a remote or piped
    /// context, buildx offers a policy even if there is none.
    async fn reject_policy(&self, remote: Option<&Context>) -> Result<()> {
        if !self.job.offers_policy {
            return Ok(());
        }

        let name = format!("{}.rego", self.dockerfile.name);
        if let Some(context) = remote
            && context.read_text(&name).await?.is_none()
        {
            return Ok(());
        }
        Err(BuildkitError::Unsupported("source policy".to_owned()))
    }

    /// Builds one image. `display_platform` is included in step names for multi-platform builds.
    async fn build(
        &self,
        request: BuildRequest,
        file: &Dockerfile,
        context: Context,
        credentials: Arc<ClientCredentials>,
        display_platform: Option<&Platform>,
    ) -> Result<BuildResult> {
        let (events, mut receiver) = mpsc::channel(EVENT_QUEUE_SIZE);
        let build = self.service.builder.build(request, context, credentials, events);
        let report = async {
            let mut steps = Steps::new(file, display_platform, &self.job.progress);
            while let Some(event) = receiver.recv().await {
                steps.report(event).await;
            }
            steps.cancel_remaining().await;
        };
        Ok(tokio::join!(build, report).0?)
    }

    /// Returns the session that exposes the named directory. That session may provide no other
    /// services.
    async fn session_for_dir(&self, dir: &str) -> Result<Arc<Session>> {
        let id = self.options.session_ids.get(dir).unwrap_or(&self.job.session_id);
        self.service.find_session(id).await
    }

    /// Returns the name under which the client exposes the build context.
    fn context_dir(&self) -> &str {
        self.options.context_dir.as_deref().unwrap_or(CONTEXT_DIR)
    }

    /// Fetches the Dockerfile and returns the exclude patterns for the context.
    async fn load_dockerfile(&mut self, remote: Option<&Context>) -> Result<Vec<String>> {
        let name = self.options.dockerfile_path.clone();
        let title = format!("[internal] load build definition from {name}");
        let task = self.job.progress.start_vertex(&title).await;
        let result = self.read_dockerfile(&name, remote).await;
        let (text, ignore_file) = task.finish(result).await?;
        self.dockerfile = SourceFile { name, text };

        if remote.is_some() {
            return Ok(Vec::new());
        }
        match ignore_file {
            Some(text) => Ok(parse_ignore_patterns(&text)),
            None => {
                let task = self.job.progress.start_vertex("[internal] load .dockerignore").await;
                task.finish(self.load_excludes(self.context_dir()).await).await
            }
        }
    }

    /// Returns the Dockerfile `name`, and its specific ignore file if it has one.
    async fn read_dockerfile(
        &self,
        name: &str,
        remote: Option<&Context>,
    ) -> Result<(String, Option<String>)> {
        let ignore_file_name = format!("{name}{DOCKERIGNORE}");
        let files = match (remote, &self.options.dockerfile_dir) {
            (Some(Context { dockerfile: Some(text), .. }), None) => {
                return Ok((text.clone(), None));
            }
            (Some(context), None) => match &self.options.context_subdir {
                Some(path) => context.clone().subdir(path).await?,
                None => context.clone(),
            },
            (_, dir) => {
                let include = vec![name.to_owned(), ignore_file_name.clone(), name.to_lowercase()];
                self.fetch_files(dir.as_deref().unwrap_or(DOCKERFILE_DIR), include).await?
            }
        };

        let text = match files.read_text(name).await? {
            None => files.read_text(&name.to_lowercase()).await?,
            text => text,
        };
        let text = text.ok_or_else(|| BuildError::NoDockerfile(name.to_owned()))?;
        Ok((text, files.read_text(&ignore_file_name).await?))
    }

    /// Returns the patterns in a client directory's `.dockerignore`.
    async fn load_excludes(&self, dir: &str) -> Result<Vec<String>> {
        let files = self.fetch_files(dir, vec![DOCKERIGNORE.to_owned()]).await?;
        let text = files.read_text(DOCKERIGNORE).await?.unwrap_or_default();
        Ok(parse_ignore_patterns(&text))
    }

    /// Fetches specific files from a client directory.
    async fn fetch_files(&self, name: &str, include: Vec<String>) -> Result<Context> {
        let session = self.session_for_dir(name).await?;
        let options = FetchOptions { name, include, ..FetchOptions::default() };
        Ok(fetch(&session, options, &self.service.builder).await?.0)
    }

    /// Fetches a client directory except for `exclude`, and caches it for the next build.
    async fn fetch_context(
        &self,
        task: &RunningVertex<'_>,
        name: &str,
        exclude: Vec<String>,
    ) -> Result<Context> {
        let session = self.session_for_dir(name).await?;
        let request = &self.options.request;
        let shared_key = self.options.shared_keys.get(name).unwrap_or(&session.info.shared_key);
        let key = (!shared_key.is_empty())
            .then(|| session.owner.key(request, &format!("{name} {shared_key}")));

        let no_cache = request.no_cache;
        let options = FetchOptions { name, exclude, key, no_cache, ..FetchOptions::default() };
        let (context, stats) = fetch(&session, options, &self.service.builder).await?;
        task.report_status("transferring context:".to_owned(), stats.bytes).await;
        Ok(context)
    }

    /// Fetches a remote or piped context.
    async fn fetch_remote(&self, remote: RemoteContext) -> Result<Context> {
        let task = self.job.progress.start_vertex("[internal] load remote build context").await;
        let context = match remote {
            RemoteContext::Uploaded(context) => Ok(context),
            RemoteContext::Piped(id) => self.fetch_piped(&id).await,
            RemoteContext::Url(address) => {
                let build_args = &self.options.request.build_args;
                self.service.builder.fetch_context(&address, build_args).await.map_err(Into::into)
            }
        };
        task.finish(context).await
    }

    async fn fetch_piped(&self, id: &str) -> Result<Context> {
        let session = self.service.find_session(&self.job.session_id).await?;
        let mut request = Request::new(tokio_stream::empty::<upload::BytesMessage>());
        let path = AsciiMetadataValue::try_from(format!("/{id}"));
        let path = path.map_err(|_| BuildkitError::NotFound(format!("context {id}")))?;
        request.metadata_mut().insert(URL_PATH_KEY, path);

        let chunks = session.upload().pull(request).await?.into_inner();
        let chunks = chunks.map(|chunk| {
            chunk.map(|chunk| std::io::Cursor::new(chunk.data)).map_err(std::io::Error::other)
        });
        let archive = SyncIoBridge::new(StreamReader::new(chunks));
        Ok(Context::unpack(self.service.builder.images(), archive).await?)
    }

    /// Resolves the named contexts.
    async fn resolve_contexts(&mut self) -> Result<Vec<(ContextName, NamedContext)>> {
        let mut named = Vec::new();
        for (name, source) in std::mem::take(&mut self.options.named_contexts) {
            let context = match source {
                ContextSource::Image(image) => NamedContext::Image(image),
                ContextSource::Url(url) => {
                    let no_args = BTreeMap::new();
                    NamedContext::Files(self.service.builder.fetch_context(&url, &no_args).await?)
                }
                ContextSource::Input(input) => {
                    NamedContext::Build(self.input_result(&input).await?)
                }
                ContextSource::Dir(dir) => {
                    let title = format!("[context {}] load from client", name.text);
                    let task = self.job.progress.start_vertex(&title).await;
                    let loading = async {
                        let excludes = self.load_excludes(&dir).await?;
                        self.fetch_context(&task, &dir, excludes).await
                    };
                    let files = loading.await;
                    NamedContext::Files(task.finish(files).await?)
                }
            };
            named.push((name, context));
        }
        Ok(named)
    }

    /// Returns the result of another build that was passed as an input.
    async fn input_result(&self, name: &str) -> Result<BuildResult> {
        let missing = || BuildkitError::NotFound(format!("input {name}"));
        let graph = self.inputs.get(name).ok_or_else(missing)?;
        let Some((build, result)) = result_ref::decode(graph) else {
            return Err(BuildkitError::Unsupported(format!("LLB input {name}")));
        };
        let job = self.service.jobs.find(&build).await;
        job.and_then(|job| job.result(&result)).ok_or_else(missing)
    }
}

/// Returns the named contexts for a platform. Platform-specific entries take precedence.
fn contexts_for_platform(
    named_contexts: &[(ContextName, NamedContext)],
    platform: Option<&Platform>,
) -> BTreeMap<String, NamedContext> {
    let platform = platform.cloned().unwrap_or_else(Platform::host);
    let generic = named_contexts.iter().filter(|(name, _)| name.platform.is_none());
    let specific = named_contexts.iter().filter(|(name, _)| {
        name.platform.as_ref().is_some_and(|target| target.is_compatible_with(&platform))
    });
    generic.chain(specific).map(|(name, context)| (name.text.clone(), context.clone())).collect()
}

/// Normalizes `.dockerignore` lines into patterns for the client, which applies them.
fn parse_ignore_patterns(text: &str) -> Vec<String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);

    let mut patterns = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')).map(str::trim) {
        let (negation, path) = match line.strip_prefix('!') {
            Some(path) => ("!", path.trim()),
            None => ("", line),
        };
        let names: Vec<&str> = path.split('/').filter(|name| !["", "."].contains(name)).collect();
        if !names.is_empty() {
            patterns.push(format!("{negation}{}", names.join("/")));
        }
    }
    patterns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_ignore_patterns() {
        let text = "\u{feff}# none\n\n /a/b/ \n!./c//*.md\n!\n.\n";
        assert_eq!(parse_ignore_patterns(text), ["a/b", "!c/*.md"]);
    }
}
