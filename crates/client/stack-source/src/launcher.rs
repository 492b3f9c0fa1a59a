//! The daemon's interface to `swarmd-stack`.

use std::path::PathBuf;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_git::limits::{MAX_CHECKOUT_BYTES, RESPONSE_TIMEOUT};
use swarm_git::{GitClient, Process, Repository, SourceError};
use tokio::sync::Semaphore;

use crate::checkout::Checkout;
use crate::converter::Converter;
use crate::protocol::{LoadRequest, request_stack};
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
        }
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
        // The size is unknown until the commit is fetched, so reserve the maximum.
        let mut memory = self
            .memory
            .clone()
            .acquire_many_owned(MAX_CHECKOUT_MIB)
            .await
            .map_err(|error| SourceError::internal("reserve memory", error))?;

        let (mut process, fetched) = self.git.check_out(repository, commit).await?;
        let request = LoadRequest { options: options.clone(), omitted: fetched.omitted };
        let stack = request_stack(&mut process, &request).await?;

        // Builds can take long, so retain only the memory that the files use.
        let used_mib = (fetched.used_bytes >> 20) as usize;
        let used = memory.split(used_mib).unwrap_or(memory);
        Ok((stack, Checkout::new(process, used)))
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
