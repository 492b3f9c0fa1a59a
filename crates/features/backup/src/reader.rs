//! Connection to the nodes that read backup repositories for the managers.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_access::error::status_cause;
use swarm_api::{Backup, BackupRepository, Node};
use swarm_ca::Credentials;
use swarm_rpc::ReadBackupsRequest;
use swarm_rpc::volume_data_client::VolumeDataClient;

/// Timeout for reading a repository. It includes the key derivation and one request per backup.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// Access to repositories through nodes.
pub trait BackupReader: Send + Sync {
    /// Returns the backups in `repository` as reported by `node`, or the cause of the failure.
    fn read<'a>(
        &'a self,
        node: &'a Node,
        repository: BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, String>>;
}

impl BackupReader for Credentials {
    fn read<'a>(
        &'a self,
        node: &'a Node,
        repository: BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, String>> {
        Box::pin(async move {
            let addr = node.description.as_ref().map_or("", |d| &d.listen_addr);
            let channel = self.peer_channel(addr, &node.id).map_err(|error| error.to_string())?;
            let mut client = VolumeDataClient::new(channel);
            let request = ReadBackupsRequest { repository: Some(repository) };
            match tokio::time::timeout(READ_TIMEOUT, client.read_backups(request)).await {
                Ok(Ok(response)) => Ok(response.into_inner().backups),
                Ok(Err(status)) => Err(status_cause(&status)),
                Err(_) => Err(format!("no response within {} s", READ_TIMEOUT.as_secs())),
            }
        })
    }
}
