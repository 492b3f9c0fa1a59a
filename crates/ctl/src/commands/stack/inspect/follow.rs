//! The `Follow` section of `swarmctl stack inspect`.

use serde::Serialize;
use swarm_api::stack::gitops::WEBHOOK_PATH;
use swarm_api::text::duration;
use swarm_api::{StackFollow, SyncError};
use swarm_docker_types::time::rfc3339;

/// Spec and status of a followed stack.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct FollowDetails {
    #[serde(rename = "URL")]
    url: String,
    r#ref: String,
    paths: Vec<String>,
    interval: String,
    profiles: Vec<String>,
    credentials: String,
    known_hosts: String,
    #[serde(rename = "CA")]
    ca: String,
    webhook_secret: String,
    webhook_path: Option<String>,
    repair_drift: bool,
    prune: bool,
    rehearse: bool,
    rehearse_allow: Vec<String>,
    sign_builds: bool,
    state: &'static str,
    state_changed_at: String,
    drifted: bool,
    applied_commit: String,
    applied_at: Option<String>,
    applied_revision: u64,
    warnings: Vec<String>,
    syncing_commit: String,
    failure: Option<ErrorDetails>,
    outage: Option<ErrorDetails>,
    suspend_reason: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorDetails {
    commit: String,
    message: String,
    occurred_at: String,
}

impl From<SyncError> for ErrorDetails {
    fn from(SyncError { commit, message, occurred_at, .. }: SyncError) -> Self {
        Self { commit, message, occurred_at: rfc3339(occurred_at.as_ref()) }
    }
}

impl FollowDetails {
    /// Converts the follow state of `stack`.
    pub fn new(stack: &str, follow: StackFollow, drifted: bool) -> Self {
        let spec = follow.spec.unwrap_or_default();
        let status = follow.status.unwrap_or_default();
        let has_webhook = !spec.webhook_secret.is_empty();

        Self {
            interval: duration::format(spec.poll_interval()),
            state: status.state().as_str(),
            sign_builds: follow.sign_builds,
            rehearse: spec.rehearsal.is_some(),
            rehearse_allow: spec.rehearsal.unwrap_or_default().allow,
            url: spec.url,
            r#ref: spec.git_ref,
            paths: spec.paths,
            profiles: spec.profiles,
            credentials: spec.credentials_secret,
            known_hosts: spec.known_hosts,
            ca: spec.ca_pem,
            webhook_secret: spec.webhook_secret,
            webhook_path: has_webhook.then(|| format!("{WEBHOOK_PATH}{stack}")),
            repair_drift: spec.repair_drift,
            prune: spec.prune,
            state_changed_at: rfc3339(status.changed_at.as_ref()),
            drifted,
            applied_commit: status.applied_commit,
            applied_at: status.applied_at.map(|time| rfc3339(Some(&time))),
            applied_revision: status.applied_revision,
            warnings: status.warnings,
            syncing_commit: status.syncing_commit,
            failure: status.failure.map(ErrorDetails::from),
            outage: status.outage.map(ErrorDetails::from),
            suspend_reason: status.suspend_reason,
        }
    }
}
