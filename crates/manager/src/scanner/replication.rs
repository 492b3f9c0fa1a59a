//! Copies the programs and the database archive between the managers, so that any of them can scan as the leader.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use swarm_api::scanner_replica_client::ScannerReplicaClient;
use swarm_api::scanner_replica_server::ScannerReplica;
use swarm_api::{
    Cluster, ListScannerFilesRequest, ListScannerFilesResponse, Node, ScannerChunk, ScannerConfig,
    ScannerFile, ScannerReplicaStatus,
};
use swarm_raft_store::{Leadership, Member, View};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{ClusterScanner, stored_config};
use swarm_controller::changes::{affects, wait_for_change};

/// Timeout for the start of another manager's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a failed copy is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// Interval at which unused files are deleted.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);

impl ClusterScanner {
    /// Keeps this manager's files in sync with the configuration.
    pub async fn replicate(&self) -> Infallible {
        let store = self.replica.store();
        let (mut commits, mut leadership) = (store.subscribe(), self.replica.watch_leadership());
        loop {
            // Cannot fail, because the replica owns the sender.
            let _ = leadership.wait_for(|state| has_current_state(state, &self.node_id)).await;
            // A manager that is still loading or joining does not know which files are in use.
            let config = store.view().cluster().map(|c| c.scanner.clone().unwrap_or_default());
            let result = match &config {
                Some(config) => self.sync(config).await,
                None => Ok(()),
            };
            let delay = match result {
                Ok(()) if config.is_some() => CLEANUP_INTERVAL,
                Ok(()) => RETRY_DELAY,
                Err(error) => {
                    tracing::warn!(error, "failed to copy the files of the image scanners");
                    RETRY_DELAY
                }
            };
            let synced = config.unwrap_or_default();
            let is_unchanged = || {
                let current = stored_config(&store.view()).cloned().unwrap_or_default();
                current.files().eq(synced.files())
            };
            let changed = async {
                while is_unchanged() {
                    wait_for_change(&mut commits, affects::<Cluster>).await;
                }
            };
            tokio::select! {
                () = changed => {}
                () = sleep(delay) => {}
            }
        }
    }

    async fn sync(&self, config: &ScannerConfig) -> Result<(), String> {
        self.host.remove_unused(config).await?;
        let stored = self.host.list_files().await?;
        let missing: Vec<_> = config.files().filter(|f| !stored.contains(&f.digest)).collect();
        let mut result = Ok(());
        for file in missing {
            result = result.and(self.copy(file).await);
        }
        result
    }

    /// Copies a file from the first manager that has it.
    async fn copy(&self, file: &ScannerFile) -> Result<(), String> {
        let mut result = Err(format!("no other manager has {}", file.digest));
        for member in self.members() {
            if member.node_id != self.node_id && result.is_err() {
                result = self.copy_from(&member, file).await;
            }
        }
        result
    }

    async fn copy_from(&self, member: &Member, file: &ScannerFile) -> Result<(), String> {
        let mut client = self.client(member)?;
        let response = timeout(RESPONSE_TIMEOUT, client.fetch_scanner_file(file.clone())).await;
        let response = response.map_err(|_| format!("manager {} timed out", member.node_id))?;
        let chunks = response.map_err(|status| status.message().to_owned())?.into_inner();
        let data = chunks.map_ok(|chunk| chunk.data).map_err(io::Error::other).boxed();
        match self.host.store_file(data).await?.digest == file.digest {
            true => Ok(()),
            false => Err(format!("the copy of {} on {} is corrupt", file.digest, member.node_id)),
        }
    }

    /// Returns, for each manager, whether it has the files of `config`.
    pub async fn replica_statuses(
        &self,
        view: &View,
        config: &ScannerConfig,
    ) -> Vec<ScannerReplicaStatus> {
        let members = self.members();
        let requests: Vec<_> = members.iter().map(|member| self.files_of(member)).collect();
        let lists = join_all(requests).await;
        let status = |(member, stored): (&Member, Option<Vec<String>>)| ScannerReplicaStatus {
            hostname: view.get::<Node>(&member.node_id).map_or("", Node::hostname).to_owned(),
            is_reachable: stored.is_some(),
            is_complete: stored.is_some_and(|s| config.files().all(|f| s.contains(&f.digest))),
        };
        let mut statuses: Vec<_> = members.iter().zip(lists).map(status).collect();
        statuses.sort_by(|a, b| a.hostname.cmp(&b.hostname));
        statuses
    }

    async fn files_of(&self, member: &Member) -> Option<Vec<String>> {
        if member.node_id == self.node_id {
            return self.host.list_files().await.ok();
        }
        let mut client = self.client(member).ok()?;
        let response =
            timeout(RESPONSE_TIMEOUT, client.list_scanner_files(ListScannerFilesRequest {}));
        Some(response.await.ok()?.ok()?.into_inner().digests)
    }

    fn members(&self) -> Vec<Member> {
        self.replica.watch_members().borrow().to_vec()
    }

    fn client(&self, member: &Member) -> Result<ScannerReplicaClient<Channel>, String> {
        self.peers.channel(member).map(ScannerReplicaClient::new).map_err(|e| e.to_string())
    }
}

/// Returns whether files may be deleted. Until an election, a restarted manager may lack the last committed entries, and
/// would delete the only copy of a database that they activate. A follower can copy it from the leader again.
fn has_current_state(state: &Leadership, node_id: &str) -> bool {
    state.is_leader || state.leader.as_ref().is_some_and(|leader| leader.node_id != node_id)
}

impl ScannerReplica for ClusterScanner {
    type FetchScannerFileStream = BoxStream<'static, Result<ScannerChunk, Status>>;

    async fn list_scanner_files(
        &self,
        _: Request<ListScannerFilesRequest>,
    ) -> Result<Response<ListScannerFilesResponse>, Status> {
        let digests = self.host.list_files().await.map_err(Status::internal)?;
        Ok(Response::new(ListScannerFilesResponse { digests }))
    }

    async fn fetch_scanner_file(
        &self,
        request: Request<ScannerFile>,
    ) -> Result<Response<Self::FetchScannerFileStream>, Status> {
        let data = self.host.open_file(request.get_ref()).await.map_err(Status::not_found)?;
        let chunks = data.map_ok(|data| ScannerChunk { data }).map_err(Status::from);
        Ok(Response::new(chunks.boxed()))
    }
}
