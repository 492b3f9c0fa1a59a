//! The text for each effect on data. Errors, warnings, previews and drains all use it.

use std::collections::BTreeSet;

use swarm_api::Mount;
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::text::size::format_decimal;
use swarm_api::text::warning::{Code, Warning};
use swarm_api::time::UnixTime;
use swarm_api::volume::replica_data::{BIND_MOUNTS_LABEL, SHARED};
use swarm_orchestrator::volume::effect::{Arrival, Change, Data, Effect, EffectKind, Unaccepted};
use swarm_raft_store::View;
use swarm_spec::volume::{accept, policy, standby};

const DATA_EFFECT: Code = Code("data-effect");

/// The kind of a rejected request, which determines how a label can accept its effects.
#[derive(Clone, Copy)]
pub enum Request {
    Deployment,
    NodeUpdate,
    Rollback,
}

/// Returns the effects of a change that was allowed: its moves, and what the user has accepted.
pub fn warnings(before: &View, after: &View, now: UnixTime) -> Vec<Warning> {
    let effects = Change::between(before, after).effects(now);
    let warn = |effect: &Effect| {
        let text = match effect.name() {
            Some(name) => format!("{} ({name})", summary(effect)),
            None => summary(effect),
        };
        Warning::new(DATA_EFFECT, text).about(effect.data.name())
    };
    effects.iter().map(warn).collect()
}

/// Returns the error for a change with `unaccepted` effects, whose list of names is `names`.
pub fn rejection(unaccepted: &[Unaccepted], names: &str, request: Request) -> String {
    let mut lines = Vec::new();
    for (index, Unaccepted { effect, name, .. }) in unaccepted.iter().enumerate() {
        let outcome = if index == 0 { " Nothing was changed." } else { "" };
        lines.push(format!("{}.{outcome}", summary(effect)));

        // The advice for one effect also explains the others of its kind.
        if unaccepted[..index].iter().all(|earlier| earlier.name.danger() != name.danger()) {
            lines.extend(advice(effect));
        }
    }

    lines.push(format!("To continue anyway, add --accept {names}"));
    lines.extend(label_advice(unaccepted, names, request));

    // `swarmctl` prints an indented line as a part of the error above it.
    lines.join("\n    ")
}

fn label_advice(unaccepted: &[Unaccepted], names: &str, request: Request) -> Vec<String> {
    let label = accept::LABEL;
    let service = unaccepted.first().map_or("", |first| &first.effect.service);

    let mut lines = vec![match request {
        Request::Deployment => format!(
            "With docker or Git, give service {service} the label {label}={names} (in a Compose \
             file, under deploy.labels)"
        ),
        Request::NodeUpdate => format!("With docker, add --label-add {label}={names}"),
        Request::Rollback => return vec!["Only swarmctl and the web UI can do that.".to_owned()],
    }];
    if unaccepted.iter().any(|item| item.has_outdated_label) {
        lines.push(format!(
            "The label {label} counts only in the change that adds it: remove the old one first."
        ));
    }
    lines
}

/// Describes an effect in one line.
pub fn summary(effect: &Effect) -> String {
    let Effect { service, data, kind } = effect;
    let join = |names: &BTreeSet<String>| Vec::from_iter(names.clone()).join(", ");

    let text = match kind {
        EffectKind::Moves { size_bytes, from, to, stopped } => {
            let size = format_decimal(*size_bytes);
            let mut text = format!(
                "{data} ({size}) will move from node {from} to node {to}, because service {service} \
                 needs it there."
            );
            if !stopped.is_empty() {
                text +=
                    &format!(" These services stop briefly and move with it: {}.", join(stopped));
            }
            text
        }
        EffectKind::SharesWriters { replicas, .. } => {
            format!("{replicas} replicas of service {service} would write to the {data}")
        }
        EffectKind::Diverges { replicas, .. } => format!(
            "{replicas} replicas of service {service} would write to the {data}: to the same files \
             on one node, and to separate volumes on different nodes"
        ),
        EffectKind::ExceedsNodeLimit { replicas } => format!(
            "{replicas} replicas of service {service} need the node of the {data}, but \
             max_replicas_per_node allows fewer"
        ),
        EffectKind::JoinsWriter { other } => {
            format!("service {service} would run the same image on the {data} as service {other}")
        }
        EffectKind::Renames { from } => {
            format!("service {service} would replace service {from}, but start without its {data}")
        }
        EffectKind::MayMiss { from, node } => format!(
            "service {service} could start without the {data}, which service {from} has used on \
             node {node}"
        ),
        EffectKind::Unmounts { target, successor } => {
            let replacement = match successor {
                Some(successor) if successor == data => "other files".to_owned(),
                Some(successor) => format!("the {successor}"),
                None => "no volume".to_owned(),
            };
            format!(
                "service {service} would find {replacement} at {target}, not its data in the {data}"
            )
        }
        EffectKind::LeavesNode { node } => format!(
            "a task of service {service} would leave node {node}, but its data in the {data} would \
             stay there"
        ),
        EffectKind::IsUntracked => format!(
            "a task of service {service} would be replaced without its data in the {data}, because \
             the upgrade of the cluster is not finalized"
        ),
        EffectKind::StartsEmpty { node } => format!(
            "service {service} would start with an empty {data}, because it cannot run on node \
             {node}, which has that volume"
        ),
        EffectKind::AmbiguousCopy { nodes } => format!(
            "nodes {} each have a {data}, and service {service} would use only one of them",
            join(nodes)
        ),
        EffectKind::EndsBackups => {
            format!("the update of service {service} would end the scheduled backups of {data}")
        }
        EffectKind::EndsStandby => {
            format!("the update of service {service} would remove the standby copy of {data}")
        }
    };
    escape_single_line(&text).into_owned()
}

/// Returns the ways to reach the user's likely goal without the effect.
fn advice(effect: &Effect) -> Vec<String> {
    let name = effect.data.name();
    let line = match &effect.kind {
        EffectKind::Moves { .. } => return Vec::new(),
        EffectKind::SharesWriters { mount, .. } | EffectKind::Diverges { mount, .. } => {
            return sharing_choices(&effect.data, mount);
        }
        EffectKind::ExceedsNodeLimit { .. } => {
            "The other replicas would stay pending: give each replica a volume, or remove \
             max_replicas_per_node."
                .to_owned()
        }
        EffectKind::JoinsWriter { other } => format!(
            "Two database servers on the same files corrupt them. If you have renamed the service, \
             remove {other} first, or deploy with --prune."
        ),
        EffectKind::Renames { from } => format!(
            "An anonymous volume belongs to the name of its service. The data is not deleted. To \
             keep using it, keep the name {from}."
        ),
        EffectKind::MayMiss { node, .. } => {
            format!("To use that directory, add the constraint node.hostname=={node}.")
        }
        EffectKind::Unmounts { .. } if matches!(effect.data, Data::Anonymous(_)) => {
            "The anonymous volume would be deleted after a day. To keep using it, remove the new \
             mount. To move its data, mount the new volume at another path first, and copy the files."
                .to_owned()
        }
        EffectKind::LeavesNode { .. } if matches!(effect.data, Data::Directory(_)) => format!(
            "The cluster cannot move a directory. To let the task wait for the node, drain it with \
             --maintenance. If all nodes have the files, add the service label \
             {BIND_MOUNTS_LABEL}={SHARED}."
        ),
        EffectKind::IsUntracked => {
            "Upgrade all nodes, and run 'swarmctl cluster upgrade finalize' first.".to_owned()
        }
        EffectKind::Unmounts { .. } => {
            "The data is not deleted, but the service would start without it. To keep using it, \
             leave the source and the path of the mount unchanged."
                .to_owned()
        }
        EffectKind::LeavesNode { .. } => {
            "Each node has a separate volume of that name. If that is intended, add the volume label \
             swarm.sharing=per-node."
                .to_owned()
        }
        EffectKind::StartsEmpty { .. } => {
            format!("To use the data, run 'swarmctl volume move {name} NODE' first.")
        }
        EffectKind::AmbiguousCopy { .. } => format!(
            "To choose one, scale the volume's services to 0, see 'swarmctl volume copy ls {name}', \
             and run 'swarmctl volume copy promote {name} COPY'."
        ),
        EffectKind::EndsBackups => policy_choices("x-backup", policy::BACKUP_SWITCH_LABEL),
        EffectKind::EndsStandby => policy_choices("x-standby", standby::SWITCH_LABEL),
    };
    vec![line]
}

fn policy_choices(key: &str, label: &str) -> String {
    format!(
        "To prevent that, keep {key} or the volume labels {label}.*. If it is intended, set \
         '{key}: off' or the volume label {label}=off."
    )
}

fn sharing_choices(data: &Data, mount: &Mount) -> Vec<String> {
    let danger = "Two database servers on the same files corrupt them.";
    let Data::Volume(name) = data else {
        return vec![format!("{danger} If the service only reads that path, mount it read-only.")];
    };

    let is_local = swarm_api::container::mount::is_local_driver(&mount.volume_driver)
        && mount.volume_driver_opts.is_empty();
    if !is_local {
        return vec![format!(
            "{danger} If the service can share its files, add the volume label swarm.sharing=all."
        )];
    }

    let mut lines = vec![
        format!("{danger} Choose one of these for the volume:"),
        format!("- One volume for each replica: set 'name: {name}{{{{.Task.SlotSuffix}}}}'."),
        "- One volume and at most one replica on each node: add the label swarm.sharing=per-node."
            .to_owned(),
        "- One shared volume, never for a database: add the label swarm.sharing=all.".to_owned(),
        "In each case, the first replica keeps the existing data.".to_owned(),
    ];

    // `--mount-add` replaces the whole mount, so a short example would remove a backup schedule.
    let labels = &mount.volume_labels;
    let target = escape_single_line(&mount.target);
    if labels.contains_key(policy::TARGET_LABEL) || standby::is_declared(labels) {
        lines.push(
            "Without a Compose file, use --mount-add, and repeat the mount's backup and standby \
             labels."
                .to_owned(),
        );
    } else {
        lines.extend([
            "Without a Compose file, give --mount or --mount-add one of these values:".to_owned(),
            format!("  'target={target},source={name}{{{{.Task.SlotSuffix}}}}'"),
            format!("  target={target},source={name},volume-label=swarm.sharing=VALUE"),
        ]);
    }
    lines
}

/// Describes the data that a simulated task finds. Empty if all of it is already on its node.
pub fn arrivals(arrivals: &[(String, Arrival)]) -> String {
    let describe = |(name, arrival): &(String, Arrival)| match arrival {
        Arrival::Moved { size_bytes, from, to } => {
            format!("moves volume {name} ({}) from {from} to {to}", format_decimal(*size_bytes))
        }
        Arrival::FailedOver { to } => format!(
            "switches to the standby copy of volume {name} on {to}, which can lack the latest writes"
        ),
        Arrival::Adopted { to } => format!("copies existing data into volume {name} on {to}"),
        Arrival::Empty => format!("starts with a new, empty volume {name}"),
    };
    arrivals.iter().map(describe).collect::<Vec<_>>().join("; ")
}
