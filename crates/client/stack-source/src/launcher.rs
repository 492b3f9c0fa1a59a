//! The daemon's interface to `swarmd-stack`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_git::limits::{FETCH_TIMEOUT, MAX_CHECKOUT_BYTES, RESPONSE_TIMEOUT};
use swarm_git::protocol::GitResponse;
use swarm_git::{ErrorKind, GitClient, Process, Repository, SourceError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::cache::{CheckoutCache, Workspace};
use crate::catalog::{self, Catalog};
use crate::checkout::Checkout;
use crate::converter::Converter;
use crate::protocol::{CheckoutRequest, LoadRequest, request_stack};
use crate::stack::{ConvertedStack, LoadOptions};

/// Maximum number of concurrent processes that serve [`StackHelper::call`].
const MAX_CONCURRENCY: usize = 32;
/// Checkouts are held in memory. Together they may use this fraction of it, or the size of two
/// checkouts if that is more.
const MEMORY_DIVISOR: u64 = 4;
const MAX_CHECKOUT_MIB: u32 = (MAX_CHECKOUT_BYTES >> 20) as u32;

/// Runs `swarmd-stack`, which requires root. Dropping a future kills its processes. Clones share
/// the limits on concurrency.
#[derive(Debug, Clone)]
pub struct StackHelper {
    program: PathBuf,
    converter: Converter,
    git: GitClient,
    slots: Arc<Semaphore>,
    /// Memory for checkouts, in MiB.
    memory: Arc<Semaphore>,
    cache: Option<CheckoutCache>,
}

impl StackHelper {
    /// Creates a helper for the binary at `program`. Starts no process.
    pub fn new(program: PathBuf) -> Self {
        let total_bytes = nix::sys::sysinfo::sysinfo().map_or(0, |info| info.ram_total());
        let memory_mib = (total_bytes / MEMORY_DIVISOR).max(2 * MAX_CHECKOUT_BYTES) >> 20;

        Self {
            converter: Converter::new(program.clone(), &["convert"]),
            git: GitClient::new(program.clone()),
            program,
            slots: Arc::new(Semaphore::new(MAX_CONCURRENCY)),
            memory: Arc::new(Semaphore::new(memory_mib as usize)),
            cache: None,
        }
    }

    /// Keeps the checkouts of the stacks that build images in `cache`.
    #[must_use]
    pub fn with_cache(self, cache: CheckoutCache) -> Self {
        Self { cache: Some(cache), ..self }
    }

    /// Deletes the cached checkouts of all other stacks. See [`CheckoutCache::retain`].
    pub async fn retain_checkouts(&self, stacks: BTreeSet<String>) {
        let Some(cache) = self.cache.clone() else { return };
        // A panic has already been logged, and the checkouts expire eventually.
        let _ = tokio::task::spawn_blocking(move || cache.retain(&stacks)).await;
    }

    /// Returns the converter for in-memory files.
    pub fn converter(&self) -> &Converter {
        &self.converter
    }

    /// Returns the Git client, which uses the same program.
    pub fn git(&self) -> &GitClient {
        &self.git
    }

    /// Returns the ID of the commit that the ref points to. See [`GitClient::resolve`].
    pub async fn resolve(&self, repository: &Repository) -> Result<String, SourceError> {
        self.git.resolve(repository).await
    }

    /// Fetches `commit`, a result of [`Self::resolve`], and converts its Compose files. Keep the
    /// checkout until the images are built.
    pub async fn load(
        &self,
        repository: &Repository,
        commit: &str,
        options: &LoadOptions,
    ) -> Result<(ConvertedStack, Checkout), SourceError> {
        let mut memory = self.reserve_memory().await?;

        // All attempts share one deadline, because other stacks may be waiting for the memory.
        let attempts = timeout(FETCH_TIMEOUT, self.check_out(&options.stack, repository, commit));
        let (mut process, fetched, mut workspace) = attempts.await.map_err(|_| {
            let seconds = FETCH_TIMEOUT.as_secs();
            let message = format!("failed to read {}: timed out after {seconds} s", repository.url);
            SourceError::new(ErrorKind::Unavailable, message)
        })??;
        let request = LoadRequest { options: options.clone(), omitted: fetched.omitted };
        let stack = request_stack(&mut process, &CheckoutRequest::Load(Box::new(request))).await?;

        // Without builds, few files are read, and keeping all of them is not worth the memory.
        if let Some(workspace) = &mut workspace
            && !stack.builds.is_empty()
        {
            workspace.keep();
        }

        // Builds can take long, so retain only the memory that the files use.
        let used_mib = (fetched.used_bytes >> 20) as usize;
        let used = memory.split(used_mib).unwrap_or(memory);
        Ok((stack, Checkout::new(process, workspace, used)))
    }

    /// Fetches `commit`, a result of [`Self::resolve`], and reads its templates.
    pub async fn read_catalog(
        &self,
        repository: &Repository,
        commit: &str,
    ) -> Result<Catalog, SourceError> {
        let _memory = self.reserve_memory().await?;
        let (mut process, _) = self.git.check_out(repository, commit, None).await?;
        catalog::request(&mut process).await
    }

    /// Reserves the maximum size of a checkout, whose size is unknown until the commit is fetched.
    async fn reserve_memory(&self) -> Result<OwnedSemaphorePermit, SourceError> {
        let permit = self.memory.clone().acquire_many_owned(MAX_CHECKOUT_MIB).await;
        permit.map_err(|error| SourceError::internal("reserve memory", error))
    }

    /// Updates the stack's previous checkout, or creates a new one.
    async fn check_out(
        &self,
        stack: &str,
        repository: &Repository,
        commit: &str,
    ) -> Result<(Process, GitResponse, Option<Workspace>), SourceError> {
        loop {
            let workspace = self.take_workspace(stack, repository).await;
            let path = workspace.as_ref().map(Workspace::path);
            let is_reused = workspace.as_ref().is_some_and(|workspace| workspace.is_reused);

            match self.git.check_out(repository, commit, path.as_deref()).await {
                Ok((process, fetched)) => return Ok((process, fetched, workspace)),
                // Earlier commits may have filled the tmpfs, which must not fail this one. The
                // workspace is deleted, so the next attempt starts with an empty one.
                Err(error) if is_reused => {
                    tracing::debug!(stack, %error, "failed to update the previous checkout");
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns `None` if the commit must be checked out without the cache.
    async fn take_workspace(&self, stack: &str, repository: &Repository) -> Option<Workspace> {
        let cache = self.cache.clone()?;
        let name = stack.to_owned();
        let repository = repository.clone();

        let taken = tokio::task::spawn_blocking(move || cache.take(&name, &repository)).await;
        match taken.unwrap_or_else(|error| Err(error.into())) {
            Ok(workspace) => Some(workspace),
            Err(error) => {
                tracing::warn!(stack, %error, "failed to use the cache of checkouts");
                None
            }
        }
    }

    /// Runs a subcommand that has one request and one response, and needs no network.
    pub async fn call<T>(
        &self,
        subcommand: &str,
        request: &impl Serialize,
    ) -> Result<T, SourceError>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let _slot = self.slots.acquire().await;
        Process::spawn(&self.program, &[subcommand])?.call(request, RESPONSE_TIMEOUT).await
    }
}
