//! The daemon's interface to `git`. Each operation starts a new process.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::environment::network_variables;
use crate::error::{ErrorKind, SourceError};
use crate::limits::{CLONE_TIMEOUT, FETCH_TIMEOUT, RESOLVE_TIMEOUT, RESPONSE_TIMEOUT};
use crate::process::Process;
use crate::protocol::{
    CHECKOUT_SUBCOMMAND, CLONE_SUBCOMMAND, CloneRequest, GitRequest, GitResponse,
    RESOLVE_SUBCOMMAND,
};
use crate::repository::{Repository, is_commit_id, split_credentials};

const MAX_CONCURRENT_RESOLVES: usize = 32;
const MAX_CONCURRENT_CLONES: usize = 16;

/// Runs `git` in `swarmd-stack`, which requires root. Dropping a future kills its processes. Copies
/// share the limits on concurrency.
#[derive(Clone)]
pub struct GitClient {
    program: PathBuf,
    /// May contain the password of a proxy.
    environment: Vec<(&'static str, String)>,
    resolve_slots: Arc<Semaphore>,
    clone_slots: Arc<Semaphore>,
}

impl GitClient {
    /// Creates a client for the binary at `program`, with the proxy settings of this process.
    pub fn new(program: PathBuf) -> Self {
        Self::with_environment(program, &|name| std::env::var(name).ok())
    }

    /// Creates a client that reads variables such as `HTTPS_PROXY` from `lookup`.
    pub fn with_environment(program: PathBuf, lookup: &dyn Fn(&str) -> Option<String>) -> Self {
        Self {
            program,
            environment: network_variables(lookup),
            resolve_slots: Arc::new(Semaphore::new(MAX_CONCURRENT_RESOLVES)),
            clone_slots: Arc::new(Semaphore::new(MAX_CONCURRENT_CLONES)),
        }
    }

    /// Returns the ID of the commit that the ref points to. Downloads no objects, and does not
    /// contact the server for a commit ID.
    ///
    /// Including all child processes, a call takes about 25 ms of CPU time over HTTP, 30 ms over
    /// SSH, and 50 ms over HTTPS, where `git` parses the system's certificates.
    pub async fn resolve(&self, repository: &Repository) -> Result<String, SourceError> {
        repository.validate()?;
        if is_commit_id(&repository.git_ref) {
            return Ok(repository.git_ref.to_ascii_lowercase());
        }

        let _slot = self.resolve_slots.acquire().await;
        let request = GitRequest { repository: repository.clone(), commit: None };
        let mut process = self.spawn(&[OsStr::new(RESOLVE_SUBCOMMAND)])?;
        Ok(run_git(&mut process, &request, RESOLVE_TIMEOUT).await?.commit)
    }

    /// Fetches `commit` into memory. The returned process can read the files, and no longer has the
    /// credentials or network access.
    ///
    /// `tmpfs` is a mount with the [options](crate::limits::tmpfs_options) of a checkout. It must be
    /// empty, or the result of a successful call for this repository, in which case only the changes
    /// are fetched and written. After an error, it may contain the credentials. Without it, the files
    /// disappear with the process.
    pub async fn check_out(
        &self,
        repository: &Repository,
        commit: &str,
        tmpfs: Option<&Path>,
    ) -> Result<(Process, GitResponse), SourceError> {
        repository.validate()?;

        let request =
            GitRequest { repository: repository.clone(), commit: Some(commit.to_owned()) };
        let mut args = vec![OsStr::new(CHECKOUT_SUBCOMMAND)];
        args.extend(tmpfs.map(Path::as_os_str));
        let mut process = self.spawn(&args)?;
        let response = run_git(&mut process, &request, FETCH_TIMEOUT).await?;
        Ok((process, response))
    }

    /// Writes a commit and its submodules to the empty directory `destination`. Root owns the files
    /// afterwards. The caller must watch the free disk space.
    pub async fn clone_to(
        &self,
        request: &CloneRequest,
        destination: &Path,
    ) -> Result<(), SourceError> {
        self.run_clone(request, destination).await.map_err(|error| {
            let (url, _) = split_credentials(&request.url);
            SourceError::new(error.kind, format!("failed to fetch {url}: {error}"))
        })
    }

    async fn run_clone(
        &self,
        request: &CloneRequest,
        destination: &Path,
    ) -> Result<(), SourceError> {
        let _slot = self.clone_slots.acquire().await;
        let mut process = self.spawn(&[OsStr::new(CLONE_SUBCOMMAND), destination.as_os_str()])?;
        process.call::<()>(request, CLONE_TIMEOUT).await?;

        // A compromised `git` can forge a response, but not the exit of its parent process.
        process.wait(RESPONSE_TIMEOUT).await
    }

    fn spawn(&self, args: &[&OsStr]) -> Result<Process, SourceError> {
        Process::spawn_with_environment(&self.program, args, &self.environment)
    }
}

impl std::fmt::Debug for GitClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GitClient").field("program", &self.program).finish_non_exhaustive()
    }
}

async fn run_git(
    process: &mut Process,
    request: &GitRequest,
    limit: Duration,
) -> Result<GitResponse, SourceError> {
    let response: GitResponse = process.call(request, limit).await.map_err(|error| {
        SourceError::new(error.kind, format!("failed to read {}: {error}", request.repository.url))
    })?;

    if !is_commit_id(&response.commit) {
        return Err(SourceError::new(ErrorKind::Internal, "git returned an invalid commit ID"));
    }
    Ok(response)
}
