//! Formats recovery plans (restored state and known data loss) and snapshot summaries.

use std::fmt::Write;
use std::time::SystemTime;

use serde_json::{Value, json};
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Node, Volume};
use swarm_manager::snapshot::recovery::{NewManager, RecoveredState};

use crate::args::RecoverArgs;
use crate::state::StateDir;

/// Effect of a recovery on managed volumes.
const VOLUME_WARNING: &str = "services with volumes wait until you have started or removed every \
    node; if a node joined after this state was saved, check the volumes that it had, because they \
    can return with older data or none";
/// Effect of a recovery on revoked credentials.
const ACCESS_WARNING: &str = "the join tokens are replaced, and clients, users, identity providers \
    and followed stacks are suspended until you run 'swarmctl client resume' on this node";
/// Effect of a recovery on removed nodes.
const NODE_WARNING: &str = "can reconnect and receive secrets; if you removed one of them after \
    this state was saved, pass it to --remove-node";
/// Effect of a recovery on autolock.
const AUTOLOCK_WARNING: &str = "the manager starts unlocked once, and then requires the unlock key \
    in this state; run 'swarmctl cluster unlock-key' to display that key before the next restart";

/// Formats the recovery plan as text.
pub fn format_plan(
    recovered: &RecoveredState,
    manager: &NewManager,
    local_state: &StateDir,
    options: &RecoverArgs,
    now: SystemTime,
) -> String {
    let mut text = format!("Recover cluster {}\n", recovered.cluster_id());
    write_field(&mut text, "From", &options.from.display().to_string());
    write_state(&mut text, recovered);
    write_field(&mut text, "Loss", &describe_loss(recovered, &manager.node_id, now));
    write_field(&mut text, "Volumes", VOLUME_WARNING);
    write_field(&mut text, "Access", ACCESS_WARNING);

    let spec = recovered.view.cluster().and_then(|cluster| cluster.spec.as_ref());
    if spec.is_some_and(|spec| spec.autolock) {
        write_field(&mut text, "Autolock", AUTOLOCK_WARNING);
    }

    let node = if recovered.contains_node(Id::new(&manager.node_id)) {
        let hostname = recovered.hostname(Id::new(&manager.node_id));
        format!("{} ({hostname}), an existing node", manager.node_id)
    } else {
        format!("{} ({}), a new node", manager.node_id, manager.hostname)
    };
    write_field(&mut text, "Manager", &format!("{node}, at {}", manager.addr));

    let demoted = other_managers(recovered, &manager.node_id);
    if !demoted.is_empty() {
        let hint = "will rejoin as workers; promote them to add managers again";
        write_field(&mut text, "Demoted", &format!("{} {hint}", demoted.join(", ")));
    }

    let path = local_state.root().display();
    let target = if local_state.root().exists() {
        format!("{path}; the existing directory will be renamed as a backup")
    } else {
        path.to_string()
    };
    write_field(&mut text, "Into", &target);

    let admitted = admitted_nodes(recovered, manager);
    let names: Vec<&str> = admitted.iter().map(|node| node.trusted_name()).collect();
    let nodes = match names[..] {
        [] => "no others".to_owned(),
        _ => format!("{} {NODE_WARNING}", names.join(", ")),
    };
    write_field(&mut text, "Nodes", &nodes);
    text
}

/// Returns the nodes that remain members next to the new manager.
fn admitted_nodes<'a>(recovered: &'a RecoveredState, manager: &NewManager) -> Vec<&'a Node> {
    let is_removed = |node: &Node| manager.removed_nodes.iter().any(|id| id.as_str() == node.id);
    let nodes = recovered.view.all::<Node>();
    nodes.filter(|node| node.id != manager.node_id && !is_removed(node)).collect()
}

/// Formats the steps that bring back the managed volumes. Returns an empty string if there are none.
pub fn format_volume_steps(recovered: &RecoveredState, manager: &NewManager) -> String {
    let mut volumes: Vec<&Volume> = recovered.view.all::<Volume>().collect();
    volumes.retain(|volume| volume.node_id().is_some());
    volumes.sort_by_key(|volume| volume.name());
    if volumes.is_empty() {
        return String::new();
    }

    let mut text = String::from("\nServices with volumes wait for the nodes and their data.\n");
    let nodes = admitted_nodes(recovered, manager);
    if !nodes.is_empty() {
        text += "Start the nodes that still exist, and remove those that are lost:\n";
    }
    for node in nodes {
        let _ = writeln!(text, "  swarmctl node rm --force {}  # {}", node.id, node.trusted_name());
    }

    text += "Restore the volumes of lost nodes from their backups:\n";
    for volume in volumes {
        let has_backup = volume.backup.as_ref().is_some_and(|status| status.last.is_some());
        let note = if has_backup { "" } else { ", without a known backup" };
        let name = volume.name();
        let _ = writeln!(text, "  swarmctl volume restore {name}  # on {}{note}", volume.hostname);
    }
    text
}

fn write_field(text: &mut String, name: &str, value: &str) {
    // Writing to a `String` cannot fail.
    let _ = writeln!(text, " {:<9} {value}", format!("{name}:"));
}

fn write_state(text: &mut String, recovered: &RecoveredState) {
    let changed_at = format_time(recovered.changed_at());
    let state = format!(
        "index {}, term {}, last change {changed_at}",
        recovered.last_index(),
        recovered.term
    );
    write_field(text, "State", &state);
    if let Some(saved_at) = recovered.saved_at {
        write_field(text, "Saved", &format_time(saved_at));
    }

    let counts: Vec<String> =
        recovered.object_counts().iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    write_field(text, "Objects", &counts.join(", "));
}

/// Lists the managers other than `node_id` as `HOSTNAME (ADDRESS)`.
pub(super) fn other_managers(recovered: &RecoveredState, node_id: &str) -> Vec<String> {
    recovered
        .members
        .iter()
        .filter(|member| member.node_id.as_str() != node_id)
        .map(|member| format!("{} ({})", recovered.hostname(&member.node_id), member.addr))
        .collect()
}

/// Describes the data loss that can be determined from the recovered state.
fn describe_loss(recovered: &RecoveredState, node_id: &str, now: SystemTime) -> String {
    // A snapshot lacks every change since it was saved.
    if let Some(saved_at) = recovered.saved_at {
        let seconds = UnixTime::from(now).saturating_duration_since(saved_at).as_secs();
        return format!(
            "all changes after {}, {} ago",
            format_time(saved_at),
            swarm_api::text::duration::format(std::time::Duration::from_secs(seconds))
        );
    }

    // The state is a manager's own store, whose log may end with unconfirmed changes.
    let index = recovered.last_index();
    let committed = recovered.committed_index.unwrap_or_default();
    let mut text = match index.saturating_sub(committed) {
        0 => format!("none on this manager: all changes up to index {index} were committed"),
        unconfirmed => format!(
            "none on this manager: the last {unconfirmed} changes (index {} to {index}) were not \
             confirmed as committed and will be kept",
            committed + 1
        ),
    };

    let peers: Vec<String> = recovered
        .members
        .iter()
        .filter(|member| {
            member.node_id.as_str() != node_id
                && Some(member.node_id.as_str()) != recovered.node_id.as_deref()
        })
        .map(|member| recovered.hostname(&member.node_id))
        .collect();
    if !peers.is_empty() {
        let _ = write!(
            text,
            "; changes after index {index} that were acknowledged only by {} are lost",
            peers.join(" and ")
        );
    }
    text
}

/// Formats a snapshot summary as text.
pub fn format_snapshot_text(recovered: &RecoveredState, file: &str) -> String {
    let mut text = format!("Snapshot of cluster {}\n", recovered.cluster_id());
    write_field(&mut text, "File", file);
    write_state(&mut text, recovered);

    let managers: Vec<String> = recovered
        .members
        .iter()
        .map(|member| format!("{} ({})", recovered.hostname(&member.node_id), member.addr))
        .collect();
    write_field(&mut text, "Managers", &managers.join(", "));
    text
}

/// Returns a snapshot summary as JSON.
pub fn snapshot_json(recovered: &RecoveredState, file: &str) -> Value {
    let managers: Vec<Value> = recovered
        .members
        .iter()
        .map(|member| {
            let hostname = recovered.hostname(&member.node_id);
            json!({"ID": member.node_id.as_str(), "Hostname": hostname, "Addr": member.addr})
        })
        .collect();

    json!({
        "File": file,
        "ClusterID": recovered.cluster_id(),
        "Index": recovered.last_index(),
        "Term": recovered.term,
        "SavedAt": recovered.saved_at.map(format_time),
        "ChangedAt": format_time(recovered.changed_at()),
        "Counts": recovered.object_counts(),
        "Managers": managers,
    })
}

fn format_time(time: UnixTime) -> String {
    match jiff::Timestamp::from_second(time.as_nanos().div_euclid(1_000_000_000)) {
        Ok(timestamp) => timestamp.to_string(),
        Err(_) => "an unknown time".to_owned(),
    }
}
