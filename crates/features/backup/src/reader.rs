//! Connection to the nodes that read backup repositories for the managers.

use std::time::Duration;

use futures::future::BoxFuture;
use swarm_access::error::call_peer;
use swarm_api::{Backup, BackupRepository, Node};
use swarm_ca::Credentials;
use swarm_rpc::ReadBackupsRequest;
use swarm_rpc::volume_data_client::VolumeDataClient;

use crate::AccessError;

/// Timeout for reading a repository. It includes the key derivation and one request per backup.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// Access to repositories through nodes.
pub trait BackupReader: Send + Sync {
    /// Returns the backups in `repository` as reported by `node`, or the cause of the failure.
    fn read<'a>(
        &'a self,
        node: &'a Node,
        repository: BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, AccessError>>;
}

impl BackupReader for Credentials {
    fn read<'a>(
        &'a self,
        node: &'a Node,
        repository: BackupRepository,
    ) -> BoxFuture<'a, Result<Vec<Backup>, AccessError>> {
        Box::pin(async move {
            let addr = node.description.as_ref().map_or("", |d| &d.listen_addr);
            let mut client = VolumeDataClient::new(self.peer_channel(addr, &node.id)?);

            let request = ReadBackupsRequest { repository: Some(repository) };
            Ok(call_peer(READ_TIMEOUT, client.read_backups(request)).await?.backups)
        })
    }
}
