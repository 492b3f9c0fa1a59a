//! Keeps an operator from restoring the backups of another stack.
//!
//! A backup belongs to a volume name, and `shop_db_data` is a name of both `shop` and `shop_db`. The
//! backups outlive the stack, and may be from a cluster or a version that kept no record of it.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{ApiClient, Backup, id};
use swarm_control::operator;
use swarm_raft_store::View;

use crate::repository::created_at;

/// Fails if `backup` may be of an earlier volume of another stack, unless `client` is an admin. The
/// client must have access to the volume `name`.
pub(super) fn check(
    client: Option<&ApiClient>,
    view: &View,
    name: &str,
    backup: &Backup,
) -> Result<(), ApiError> {
    let fits_several_stacks = name.matches('_').count() > 1;
    let Some(client) = operator::restricted_client(client).filter(|_| fits_several_stacks) else {
        return Ok(());
    };

    let volumes = super::known_volumes(view, name);
    let latest_start =
        volumes.iter().filter_map(|volume| volume.meta()?.created_at).map(UnixTime::from).max();
    if latest_start.is_some_and(|start| start <= created_at(backup)) {
        return Ok(());
    }

    Err(ApiError::Denied(format!(
        "client {} may not restore backup {}: it is from an earlier volume {name}, which may have \
         belonged to another stack: ask an admin to restore it",
        client.name,
        id::short(&backup.id)
    )))
}
