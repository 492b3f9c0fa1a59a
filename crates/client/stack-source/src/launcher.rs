//! The daemon's interface to `swarmd-stack`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;

use crate::checkout::Checkout;
use crate::converter::Converter;
use crate::error::{ErrorKind, SourceError};
use crate::limits::{FETCH_TIMEOUT, MAX_CHECKOUT_BYTES, RESOLVE_TIMEOUT, RESPONSE_TIMEOUT};
use crate::process::Process;
use crate::protocol::{GitRequest, GitResponse, LoadRequest};
use crate::repository::{Repository, is_commit_id};
use crate::stack::{ConvertedStack, LoadOptions};

/// File name of the program, which is installed in the directory of `swarmd`.
pub const PROGRAM: &str = "swarmd-stack";
/// Maximum number of concurrent processes that resolve a ref or serve [`StackHelper::call`].
const MAX_CONCURRENCY: usize = 32;
/// Checkouts are held in memory. Together they may use this fraction of it, or the size of two checkouts if that is more.
const MEMORY_DIVISOR: u64 = 4;
const MAX_CHECKOUT_MIB: u32 = (MAX_CHECKOUT_BYTES >> 20) as u32;

/// Runs `swarmd-stack`, which requires root. Dropping a future kills its processes. Clones share the limits on concurrency.
#[derive(Debug, Clone)]
pub struct StackHelper {
    program: PathBuf,
    converter: Converter,
    slots: Arc<Semaphore>,
    /// Memory for checkouts, in MiB.
    memory: Arc<Semaphore>,
}

impl StackHelper {
    /// Creates a helper for the binary at `program`. Starts no process.
    pub fn new(program: PathBuf) -> Self {
        let total = nix::sys::sysinfo::sysinfo().map_or(0, |info| info.ram_total());
        let memory = (total / MEMORY_DIVISOR).max(2 * MAX_CHECKOUT_BYTES) >> 20;
        Self {
            converter: Converter::new(program.clone(), &["convert"]),
            program,
            slots: Arc::new(Semaphore::new(MAX_CONCURRENCY)),
            memory: Arc::new(Semaphore::new(memory as usize)),
        }
    }

    /// Returns the converter for in-memory files.
    pub fn converter(&self) -> &Converter {
        &self.converter
    }

    /// Returns the ID of the commit that the ref points to. Downloads no objects, and does not contact the server for a
    /// commit ID.
    ///
    /// Including all child processes, a call takes about 25 ms of CPU time over HTTP, 30 ms over SSH, and 50 ms over HTTPS, where
    /// `git` parses the system's certificates. At an interval of five minutes, 50 stacks therefore cost less than 1% of a core.
    pub async fn resolve(&self, repository: &Repository) -> Result<String, SourceError> {
        repository.validate()?;
        if is_commit_id(&repository.git_ref) {
            return Ok(repository.git_ref.to_ascii_lowercase());
        }
        let _slot = self.slots.acquire().await;
        let request = GitRequest { repository: repository.clone(), commit: None };
        let mut process = Process::spawn(&self.program, &["resolve"], true)?;
        let response = run_git(&mut process, &request, RESOLVE_TIMEOUT).await?;
        Ok(response.commit)
    }

    /// Fetches `commit`, a result of [`Self::resolve`], and converts its Compose files. Keep the checkout until the
    /// images are built.
    pub async fn load(
        &self,
        repository: &Repository,
        commit: &str,
        options: &LoadOptions,
    ) -> Result<(ConvertedStack, Checkout), SourceError> {
        repository.validate()?;
        let memory = self.memory.clone().acquire_many_owned(MAX_CHECKOUT_MIB).await;
        let mut memory = memory.map_err(|error| SourceError::internal("reserve memory", error))?;
        let request =
            GitRequest { repository: repository.clone(), commit: Some(commit.to_owned()) };
        let mut process = Process::spawn(&self.program, &["checkout"], true)?;
        let GitResponse { used_bytes, omitted, .. } =
            run_git(&mut process, &request, FETCH_TIMEOUT).await?;
        let stack = process.convert(&LoadRequest { options: options.clone(), omitted }).await?;
        // Builds can take long, so retain only the memory that the files use.
        let used = memory.split((used_bytes >> 20) as usize).unwrap_or(memory);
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
        Process::spawn(&self.program, &[subcommand], false)?.call(request, RESPONSE_TIMEOUT).await
    }
}

async fn run_git(
    process: &mut Process,
    request: &GitRequest,
    limit: Duration,
) -> Result<GitResponse, SourceError> {
    let response: Result<GitResponse, _> = process.call(request, limit).await;
    let response = response.map_err(|SourceError { kind, message }| {
        SourceError::new(kind, format!("failed to read {}: {message}", request.repository.url))
    })?;
    match is_commit_id(&response.commit) {
        true => Ok(response),
        false => Err(SourceError::new(ErrorKind::Internal, "git returned an invalid commit ID")),
    }
}
