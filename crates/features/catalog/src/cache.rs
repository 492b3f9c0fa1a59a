//! The catalogs that were used recently, in memory. Each request resolves the ref, so a result is
//! never outdated, and concurrent requests share one download.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, View};
use swarm_stack_source::catalog::Catalog;
use swarm_stack_source::{ErrorKind, Repository, SourceError, StackHelper};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

const MAX_CATALOGS: usize = 2;
/// Time after its last use at which a catalog is dropped, at the next check.
const MAX_IDLE_TIME: Duration = Duration::from_secs(900);
/// Time that a request waits for a download. It is shorter than the timeout of clients.
const WAIT_TIMEOUT: Duration = Duration::from_secs(50);

/// Continues while no request waits for it, and is canceled when its last copy is dropped.
type Download = Shared<BoxFuture<'static, Result<Arc<Catalog>, SourceError>>>;

struct Entry {
    repository: Repository,
    commit: String,
    download: Download,
    last_use: Instant,
}

/// Clones share the entries. As a controller, it drops the idle ones.
#[derive(Clone)]
pub struct CatalogCache {
    pub helper: StackHelper,
    /// The most recently used entry is last.
    entries: Arc<Mutex<Vec<Entry>>>,
}

impl CatalogCache {
    pub fn new(helper: StackHelper) -> Self {
        Self { helper, entries: Arc::default() }
    }

    /// Returns the current commit of the repository, and its catalog.
    pub async fn get(
        &self,
        repository: &Repository,
    ) -> Result<(String, Arc<Catalog>), SourceError> {
        let get = async {
            let commit = self.helper.resolve(repository).await?;
            let download = self.find_or_start(repository, &commit);
            download.await.map(|catalog| (commit, catalog))
        };

        timeout(WAIT_TIMEOUT, get).await.unwrap_or_else(|_| {
            let message = format!("{} is still being downloaded: try again", repository.url);
            Err(SourceError::new(ErrorKind::Unavailable, message))
        })
    }

    /// Returns the catalog if it is in memory.
    pub fn peek(&self, repository: &Repository) -> Option<Arc<Catalog>> {
        let entries = self.entries.lock();
        let entry = entries.iter().find(|entry| entry.repository == *repository)?;
        entry.download.peek()?.as_ref().ok().cloned()
    }

    fn find_or_start(&self, repository: &Repository, commit: &str) -> Download {
        let mut entries = self.entries.lock();
        let index = entries.iter().position(|entry| entry.repository == *repository);
        let reusable = index.map(|index| entries.remove(index)).filter(|entry| {
            entry.commit == commit && !entry.download.peek().is_some_and(Result::is_err)
        });
        let download =
            reusable.map_or_else(|| self.start(repository, commit), |entry| entry.download);

        if entries.len() >= MAX_CATALOGS {
            entries.remove(0);
        }
        entries.push(Entry {
            repository: repository.clone(),
            commit: commit.to_owned(),
            download: download.clone(),
            last_use: Instant::now(),
        });
        download
    }

    fn start(&self, repository: &Repository, commit: &str) -> Download {
        let (helper, repository, commit) =
            (self.helper.clone(), repository.clone(), commit.to_owned());
        let task = tokio::spawn(async move { helper.read_catalog(&repository, &commit).await });

        let download = AbortOnDropHandle::new(task).map(|joined| match joined {
            Ok(result) => result.map(Arc::new),
            Err(error) => Err(SourceError::internal("read the catalog", error)),
        });
        download.boxed().shared()
    }
}

impl Controller for CatalogCache {
    type Input = ();
    const NAME: &'static str = "catalog-expiry";

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        self.entries.lock().retain(|entry| entry.last_use.elapsed() < MAX_IDLE_TIME);
        Ok(Next::after(MAX_IDLE_TIME))
    }
}
