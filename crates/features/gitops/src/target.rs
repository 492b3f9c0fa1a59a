//! The stored state that one sync works with.

use std::collections::BTreeMap;

use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::{
    ApiClient, FollowSpec, FollowStatus, Secret, Stack, StackFollow, StackInputs, StackPolicy,
    SyncState,
};
use swarm_control::policy;
use swarm_raft_store::View;

use crate::rebuild::{self, Rebuild};

/// A followed stack at one version of the store.
pub struct Target {
    pub name: String,
    /// Identity of the stack's controller.
    pub identity: ApiClient,
    pub policy: StackPolicy,
    pub follow: StackFollow,
    pub spec: FollowSpec,
    pub status: FollowStatus,
    pub variables: BTreeMap<String, String>,
    /// The inputs of the latest revision that the commit may lack.
    pub fallback: StackInputs,
    pub credentials: Option<Secret>,
    pub registry_auth: Option<Secret>,
    pub rebuild: Option<Rebuild>,
}

impl Target {
    /// Returns the stack with this ID, unless it is not followed or is suspended.
    pub fn read(view: &View, stack_id: &Id<Stack>) -> Option<Self> {
        let stack = view.get::<Stack>(stack_id)?;
        let follow = active_follow(stack)?.clone();
        Some(Self {
            name: stack.name().to_owned(),
            identity: policy::controller(view, stack)?,
            policy: policy::effective(view, stack.name())?.clone(),
            spec: follow.spec.clone()?,
            status: follow.status.clone().unwrap_or_default(),
            variables: stack.variable_values(),
            fallback: swarm_control::stack::inputs_for_sync(view, stack),
            credentials: credentials(view, &follow).cloned(),
            registry_auth: secret(view, &follow.spec.as_ref()?.registry_auth_secret).cloned(),
            rebuild: rebuild::plan(view, stack),
            follow,
        })
    }

    /// Returns whether a user has made a sync of this target obsolete, so that the managers would
    /// reject its result.
    pub fn is_superseded(&self, view: &View) -> bool {
        let current = view.by_name::<Stack>(&self.name).and_then(active_follow);
        current.is_none_or(|current| current.redeploy && current.sync_id != self.follow.sync_id)
    }
}

/// The state whose change starts a sync: a request, a rotation of the credentials, or the failure
/// of a revision, whose image may have to be rebuilt.
#[derive(Clone, PartialEq)]
pub struct Trigger {
    requests: u64,
    credentials_id: Option<String>,
    last_failed_revision: Option<u64>,
}

impl Trigger {
    /// Returns `None` if the stack is not followed or is suspended.
    pub fn read(view: &View, stack: &Stack) -> Option<Self> {
        let follow = active_follow(stack)?;
        let credentials_id = credentials(view, follow).map(|secret| secret.id.clone());
        let failed = stack.revisions.iter().rfind(|revision| revision.result().is_failure());
        let last_failed_revision = failed.map(|revision| revision.number);
        Some(Self { requests: follow.requests, credentials_id, last_failed_revision })
    }
}

/// Returns the follow state of a stack that is followed and not suspended.
pub fn active_follow(stack: &Stack) -> Option<&StackFollow> {
    stack.follow.as_ref().filter(|follow| follow.state() != SyncState::Suspended)
}

fn credentials<'v>(view: &'v View, follow: &StackFollow) -> Option<&'v Secret> {
    secret(view, &follow.spec.as_ref()?.credentials_secret)
}

fn secret<'v>(view: &'v View, name: &str) -> Option<&'v Secret> {
    if name.is_empty() { None } else { view.by_name::<Secret>(name) }
}
