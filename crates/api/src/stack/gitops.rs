//! Stacks that follow a Git repository: defaults, accessors and the identity of the controller.

pub mod url;
mod validate;

use std::time::Duration;

pub use validate::InvalidFollow;

use crate::object::Stored;
use crate::stack::policy::{ANY, PermissionKind};
use crate::{
    ApiClient, ClientRole, Cluster, FollowSpec, FollowStatus, Stack, StackFollow, SyncState, time,
};

/// Default time between polls, at which 50 unchanged stacks cost less than 1% of a core.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Path of a stack's webhook on the web UI's port, without the stack name.
pub const WEBHOOK_PATH: &str = "/hooks/stacks/";
/// Prefix of a controller's client ID and name. Those of stored clients never contain `@`.
const CONTROLLER_PREFIX: &str = "gitops@";
/// Number of displayed characters of a commit ID.
const SHORT_COMMIT_LEN: usize = 12;

/// Returns the client ID and name with which the leader syncs `stack`.
pub fn controller_id(stack: &str) -> String {
    format!("{CONTROLLER_PREFIX}{stack}")
}

/// Returns the name of the stack if `client_id` identifies a controller.
pub fn controlled_stack(client_id: &str) -> Option<&str> {
    client_id.strip_prefix(CONTROLLER_PREFIX)
}

/// Abbreviates a commit ID for display.
pub fn short_commit(commit: &str) -> &str {
    commit.get(..SHORT_COMMIT_LEN).unwrap_or(commit)
}

impl Stack {
    /// Returns the client that syncs the stack, if it is followed: an operator of only this stack,
    /// which may also write it if it has host access. The client has no certificate, so only code in
    /// a manager's process can act as it.
    pub fn controller(&self, cluster: &Cluster) -> Option<ApiClient> {
        self.follow.as_ref()?;
        let images = match cluster.stack_policies.get(self.name()) {
            Some(policy) if policy.has_host_access() => vec![ANY.to_owned()],
            Some(policy) => policy.values(PermissionKind::Image).map(str::to_owned).collect(),
            None => Vec::new(),
        };

        Some(ApiClient {
            id: controller_id(self.name()),
            name: controller_id(self.name()),
            role: ClientRole::Operator.into(),
            stacks: vec![self.name().to_owned()],
            images,
            ..ApiClient::default()
        })
    }
}

impl StackFollow {
    /// Returns the sync state.
    pub fn state(&self) -> SyncState {
        self.status.as_ref().map_or(SyncState::Pending, |status| status.state())
    }
}

impl FollowStatus {
    /// Describes the error if the state is failed or retrying.
    pub fn problem(&self) -> Option<String> {
        match self.state() {
            SyncState::Failed => self.failure.as_ref().map(|failure| {
                format!("commit {} failed: {}", short_commit(&failure.commit), failure.message)
            }),
            SyncState::Retrying => {
                self.outage.as_ref().map(|outage| format!("sync failed: {}", outage.message))
            }
            _ => None,
        }
    }
}

impl FollowSpec {
    /// Returns the time between polls.
    pub fn poll_interval(&self) -> Duration {
        time::to_std_or(self.interval.as_ref(), DEFAULT_INTERVAL)
    }

    /// Returns the names of the referenced secrets.
    pub fn secret_names(&self) -> impl Iterator<Item = &str> {
        let names = [&self.credentials_secret, &self.webhook_secret, &self.registry_auth_secret];
        names.into_iter().map(String::as_str).filter(|name| !name.is_empty())
    }
}

impl SyncState {
    /// All states.
    pub const ALL: [Self; 6] =
        [Self::Pending, Self::Syncing, Self::Synced, Self::Failed, Self::Retrying, Self::Suspended];

    /// Returns the user-facing name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Syncing => "syncing",
            Self::Synced => "synced",
            Self::Failed => "failed",
            Self::Retrying => "retrying",
            Self::Suspended => "suspended",
        }
    }
}
