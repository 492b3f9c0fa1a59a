//! Rejects a write after which the replicas of a service would share a managed volume by accident.
//! [`swarm_orchestrator::volume::sharing`] has the rule.

use swarm_access::error::ApiError;
use swarm_api::{Service, Volume};
use swarm_orchestrator::volume::sharing::{self, Conflict};
use swarm_raft_store::{Transaction, View};
use swarm_spec::volume::{claim, policy, standby};

/// Maximum number of conflicts in one error.
const MAX_LISTED: usize = 5;

/// `before` is the state that precedes the writes of `tx`.
pub(super) fn check(before: &View, tx: &Transaction) -> Result<(), ApiError> {
    if !can_add_conflict(tx) {
        return Ok(());
    }

    let conflicts = sharing::new_conflicts(before, tx.view());
    let rejected = conflicts.iter().filter(|conflict| !conflict.has_one_node(tx.view()));
    let messages: Vec<String> = rejected.take(MAX_LISTED).map(describe_choices).collect();
    if messages.is_empty() { Ok(()) } else { Err(ApiError::Invalid(messages.join("\n"))) }
}

/// Returns whether the transaction changes a service with volumes, or makes a volume managed.
fn can_add_conflict(tx: &Transaction) -> bool {
    for (before, after) in tx.changes::<Service>() {
        if let Some(service) = after
            && before.is_none_or(|before| before.spec != service.spec)
            && !claim::first_slot_claims(service).is_empty()
        {
            return true;
        }
    }

    tx.changes::<Volume>().any(|(before, after)| {
        after.is_some_and(|volume| !volume.pending_delete)
            && before.is_none_or(|volume| volume.pending_delete)
    })
}

fn describe_choices(conflict: &Conflict<'_>) -> String {
    let summary = conflict.summary();
    let name = &conflict.claim.name;
    let target = &conflict.claim.mount.target;
    let remove_limit =
        if conflict.exceeds_node_limit() { ", and remove max_replicas_per_node" } else { "" };

    let mut lines = vec![
        format!("{summary}. Nothing was changed."),
        "Two database servers on the same files corrupt them. Choose one of these for the volume:"
            .to_owned(),
        format!("- One volume for each replica: set 'name: {name}{{{{.Task.SlotSuffix}}}}'."),
        "- One volume on each node: add the label swarm.sharing=per-node.".to_owned(),
        format!(
            "- One shared volume, never for a database: add the label \
             swarm.sharing=all{remove_limit}."
        ),
        "In each case, the first replica keeps the existing data.".to_owned(),
    ];

    // `--mount-add` replaces the whole mount, so a short example would remove a backup schedule.
    let labels = &conflict.claim.mount.volume_labels;
    if labels.contains_key(policy::TARGET_LABEL) || standby::is_declared(labels) {
        lines.push(
            "Without a Compose file, use --mount-add, and repeat the mount's backup and standby \
             labels."
                .to_owned(),
        );
    } else {
        lines.extend([
            "Without a Compose file, change the mount:".to_owned(),
            format!("  --mount-add 'target={target},source={name}{{{{.Task.SlotSuffix}}}}'"),
            format!("  --mount-add target={target},source={name},volume-label=swarm.sharing=VALUE"),
        ]);
    }

    // `swarmctl` prints an indented line as a part of the error above it.
    lines.join("\n    ")
}
