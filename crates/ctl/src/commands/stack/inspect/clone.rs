//! The `Clone` section of `swarmctl stack inspect`.

use serde::Serialize;
use swarm_api::StackClone;
use swarm_api::stack::stack_clone::Scrub;
use swarm_docker_types::time::rfc3339;

/// Options and state of a clone.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CloneDetails {
    source: String,
    parent: String,
    captured_at: String,
    expires_at: Option<String>,
    allow: Vec<String>,
    hosts: Vec<String>,
    sign_in: bool,
    scrub: &'static str,
    rehearsal: bool,
}

impl From<StackClone> for CloneDetails {
    fn from(state: StackClone) -> Self {
        let scrub = match state.scrub() {
            Scrub::None => "none",
            Scrub::Pending => "pending",
            Scrub::Done => "done",
        };
        let spec = state.spec.unwrap_or_default();

        Self {
            source: spec.source,
            parent: state.parent,
            captured_at: rfc3339(state.captured_at.as_ref()),
            expires_at: state.expires_at.map(|time| rfc3339(Some(&time))),
            allow: spec.allow,
            hosts: spec.hosts.into_iter().map(|entry| entry.host).collect(),
            sign_in: spec.sign_in,
            scrub,
            rehearsal: spec.is_rehearsal,
        }
    }
}
