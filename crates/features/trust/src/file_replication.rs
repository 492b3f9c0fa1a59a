//! Copies files between the managers, so that any of them can scan as the leader.
//!
//! Each manager runs one job per [`FileSet`], which deletes the obsolete files and fetches the
//! missing ones. The cluster object lists the files of the scanners; the leader lists the results.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use swarm_api::id::Id;
use swarm_api::{Cluster, Node, ScannerConfig, ScannerFile};
use swarm_controller::changes::{Signal, affects, wait_for_change};
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Leadership, Member, View};
use swarm_rpc::file_replica_client::FileReplicaClient;
use swarm_rpc::file_replica_server::FileReplica;
use swarm_rpc::{
    FetchFileRequest, FileSet, ScannerChunk, ScannerReplicaStatus, WatchFilesRequest,
    WatchFilesResponse,
};
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::scanner::{ByteStream, ClusterScanner, stored_config};
use crate::vulnerability::Inventory;

/// Timeout for the start of another manager's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which a transfer may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum interval between the runs that copy results, which coalesces bursts of scans.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time for which a run waits for new results.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Interval at which unused files are deleted.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum size of a file list in bytes, enough for 100,000 images.
const MAX_LIST_SIZE: usize = 32 << 20;

/// The controller that fetches files, and the service that offers them. Runs on every manager.
#[derive(Clone)]
pub(crate) struct FileReplication {
    pub scanner: ClusterScanner,
    pub inventory: Inventory,
}

/// The files that this manager should have.
#[derive(Clone, PartialEq)]
pub(crate) enum Wanted {
    Scanner(Box<ScannerConfig>),
    ResultsOf(Member),
    /// The scanners are not set up.
    NoResults,
}

impl Controller for FileReplication {
    type Input = Wanted;
    const NAME: &'static str = "file-replication";
    const CONCURRENCY: usize = 2;
    const TIMEOUT: Duration = Duration::from_secs(6 * 3600);
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, _: &View) -> Jobs<Wanted> {
        // The view must be taken after the leadership. An earlier one can predate the entries that
        // this manager applied to become leader, and the active database would then seem unused.
        let leadership = self.scanner.replica.watch_leadership().borrow().clone();
        let view = &self.scanner.replica.store().view();

        // A manager that is still loading or joining does not know which files are in use.
        if view.cluster().is_none()
            || !has_current_state(&leadership, Id::new(&self.scanner.node_id))
        {
            return Jobs::none();
        }

        let config = stored_config(view);
        let scanner = Wanted::Scanner(Box::new(config.cloned().unwrap_or_default()));
        let results = match config {
            None => Some(Wanted::NoResults),
            Some(_) if leadership.is_leader => None,
            Some(_) => leadership.leader.map(Wanted::ResultsOf),
        };

        let mut jobs = vec![("scanner".to_owned(), scanner)];
        jobs.extend(results.map(|results| ("scan-results".to_owned(), results)));
        jobs.into_iter().collect()
    }

    fn signal(&self) -> Signal {
        Signal::new(self.scanner.replica.watch_leadership())
    }

    async fn run(&self, _: &str, wanted: Wanted) -> Result<Next, JobError> {
        let result = match wanted {
            Wanted::Scanner(config) => self.sync_scanner(&config).await,
            Wanted::ResultsOf(leader) => self.follow(&leader).await,
            Wanted::NoResults => {
                self.inventory.clear_if_removed().await;
                Ok(Next::after(CLEANUP_INTERVAL))
            }
        };
        result.map_err(|status| JobError::failed(status.message()))
    }
}

impl FileReplication {
    async fn sync_scanner(&self, config: &ScannerConfig) -> Result<Next, Status> {
        self.scanner.host.remove_unused(config).await.map_err(internal)?;
        let stored = self.list(FileSet::Scanner).await?.names;
        let missing: Vec<_> = config.files().filter(|f| !stored.contains(&f.digest)).collect();

        // One file that is unavailable must not hold up the others.
        let mut result = Ok(());
        for file in missing {
            result = result.and(self.copy_from_any(&file.digest).await);
        }
        result.map(|()| Next::after(CLEANUP_INTERVAL))
    }

    /// Copies a file of the scanners from the first manager that has it.
    async fn copy_from_any(&self, digest: &str) -> Result<(), Status> {
        let mut result = Err(Status::not_found(format!("no other manager has {digest}")));
        for member in self.scanner.members() {
            if member.node_id.as_str() == self.scanner.node_id {
                continue;
            }

            result = self.copy(&member, FileSet::Scanner, digest).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Runs [`Self::sync_results`] unless the leader changes or the scanners are removed.
    async fn follow(&self, leader: &Member) -> Result<Next, Status> {
        let mut leadership = self.scanner.replica.watch_leadership();
        let store = self.scanner.replica.store();
        let mut commits = store.subscribe();
        let removed = async {
            while stored_config(&store.view()).is_some() {
                wait_for_change(&mut commits, affects::<Cluster>).await;
            }
        };

        tokio::select! {
            biased;
            _ = leadership.wait_for(|state| state.leader.as_ref() != Some(leader)) => {}
            () = removed => {}
            result = self.sync_results(leader) => result?,
        }
        Ok(Next::after(MIN_INTERVAL))
    }

    /// Copies the leader's results, and then waits until it has new ones.
    async fn sync_results(&self, leader: &Member) -> Result<(), Status> {
        let (offered, mut updates) = self.scanner.watch(leader, FileSet::ScanResults).await?;
        for name in self.inventory.prepare_copy(&offered).await.map_err(internal)? {
            match self.copy(leader, FileSet::ScanResults, &name).await {
                // A newer file has superseded it.
                Err(status) if status.code() == Code::NotFound => {}
                result => result?,
            }
        }

        // The next run reports a broken connection. The wait is short, because an earlier failure
        // is reported until this run ends.
        let _ = timeout(MAX_WAIT, updates.message()).await;
        Ok(())
    }

    async fn copy(&self, source: &Member, set: FileSet, name: &str) -> Result<(), Status> {
        let data = self.scanner.fetch(source, set, name).await?;
        match set {
            FileSet::ScanResults => self.inventory.store_copy(name, data).await.map_err(internal),
            FileSet::Scanner => {
                let stored = self.scanner.host.store_file(data).await.map_err(internal)?;
                if stored.digest != name {
                    let message = format!("the copy of {name} on {} is corrupt", source.node_id);
                    return Err(Status::data_loss(message));
                }
                Ok(())
            }
        }
    }

    async fn list(&self, set: FileSet) -> Result<WatchFilesResponse, Status> {
        let names = match set {
            FileSet::Scanner => self.scanner.host.list_files().await.map_err(internal)?,
            FileSet::ScanResults => self.inventory.list_files().await.map_err(internal)?,
        };
        Ok(WatchFilesResponse { names })
    }
}

impl ClusterScanner {
    /// Returns, for each manager, whether it has the files of `config`.
    pub async fn replica_statuses(
        &self,
        view: &View,
        config: &ScannerConfig,
    ) -> Vec<ScannerReplicaStatus> {
        let members = self.members();
        let requests: Vec<_> = members.iter().map(|member| self.files_of(member)).collect();
        let lists = join_all(requests).await;

        let mut statuses = Vec::new();
        for (member, stored) in members.iter().zip(lists) {
            statuses.push(ScannerReplicaStatus {
                hostname: view.get::<Node>(&member.node_id).map_or("", Node::hostname).to_owned(),
                is_reachable: stored.is_some(),
                is_complete: stored.is_some_and(|digests| {
                    config.files().all(|file| digests.contains(&file.digest))
                }),
            });
        }
        statuses.sort_by(|a, b| a.hostname.cmp(&b.hostname));
        statuses
    }

    async fn files_of(&self, member: &Member) -> Option<Vec<String>> {
        if member.node_id.as_str() == self.node_id {
            return self.host.list_files().await.ok();
        }
        self.watch(member, FileSet::Scanner).await.ok().map(|(names, _)| names)
    }

    /// Returns the names of another manager's files, and the stream of its later lists.
    async fn watch(
        &self,
        member: &Member,
        set: FileSet,
    ) -> Result<(Vec<String>, Streaming<WatchFilesResponse>), Status> {
        let mut client = self.client(member)?;
        let call = client.watch_files(WatchFilesRequest { set: set.into() });
        let response = timeout(RESPONSE_TIMEOUT, call).await.map_err(|_| timed_out(member))?;
        let mut lists = response?.into_inner();

        let first = timeout(STALL_TIMEOUT, lists.message()).await.map_err(|_| timed_out(member))?;
        let first = first?.ok_or_else(|| Status::internal("the list of files is missing"))?;
        Ok((first.names, lists))
    }

    async fn fetch(&self, member: &Member, set: FileSet, name: &str) -> Result<ByteStream, Status> {
        let mut client = self.client(member)?;
        let call = client.fetch_file(FetchFileRequest { set: set.into(), name: name.to_owned() });
        let response = timeout(RESPONSE_TIMEOUT, call).await.map_err(|_| timed_out(member))?;

        let data = stream::try_unfold(response?.into_inner(), |mut chunks| async move {
            let chunk =
                timeout(STALL_TIMEOUT, chunks.message()).await?.map_err(io::Error::other)?;
            io::Result::Ok(chunk.map(|chunk| (chunk.data, chunks)))
        });
        Ok(data.boxed())
    }

    fn members(&self) -> Vec<Member> {
        self.replica.watch_members().borrow().to_vec()
    }

    fn client(&self, member: &Member) -> Result<FileReplicaClient<Channel>, Status> {
        let Some(peers) = &self.peers else {
            return Err(Status::unavailable("this manager cannot contact other managers"));
        };
        let channel = peers.channel(member).map_err(|e| Status::unavailable(e.to_string()))?;
        Ok(FileReplicaClient::new(channel).max_decoding_message_size(MAX_LIST_SIZE))
    }
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

fn timed_out(member: &Member) -> Status {
    Status::deadline_exceeded(format!("manager {} timed out", member.node_id))
}

/// Returns whether files may be deleted. Until an election, a restarted manager may lack the last
/// committed entries, and would delete the only copy of a database that they activate. A follower
/// can copy it from the leader again.
fn has_current_state(state: &Leadership, node_id: &Id<Node>) -> bool {
    state.is_leader || state.leader.as_ref().is_some_and(|leader| leader.node_id != node_id)
}

impl FileReplica for FileReplication {
    type WatchFilesStream = BoxStream<'static, Result<WatchFilesResponse, Status>>;
    type FetchFileStream = BoxStream<'static, Result<ScannerChunk, Status>>;

    async fn watch_files(
        &self,
        request: Request<WatchFilesRequest>,
    ) -> Result<Response<Self::WatchFilesStream>, Status> {
        let set = request.get_ref().set();
        let scans = self.inventory.watch_scans();
        let first = stream::iter([Ok(self.list(set).await?)]);
        if set == FileSet::Scanner {
            return Ok(Response::new(first.boxed()));
        }

        let later = stream::unfold((self.clone(), scans), move |(this, mut scans)| async move {
            scans.changed().await.ok()?;
            let list = this.list(set).await;
            Some((list, (this, scans)))
        });
        // An open stream must not keep the replica of a stopped manager alive.
        let lists = first.chain(later).take_until(self.inventory.stopped());
        Ok(Response::new(lists.boxed()))
    }

    async fn fetch_file(
        &self,
        request: Request<FetchFileRequest>,
    ) -> Result<Response<Self::FetchFileStream>, Status> {
        let request = request.into_inner();
        let data = match request.set() {
            FileSet::Scanner => {
                let file = ScannerFile { digest: request.name, ..ScannerFile::default() };
                self.scanner.host.open_file(&file).await
            }
            FileSet::ScanResults => {
                self.inventory.open_file(&request.name).await.map_err(Into::into)
            }
        };

        let data = data.map_err(|error| Status::not_found(error.to_string()))?;
        let chunks = data.map_ok(|data| ScannerChunk { data });
        Ok(Response::new(chunks.map_err(Status::from).boxed()))
    }
}
