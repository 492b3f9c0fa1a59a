//! Simulates changes on the managers and prints their effect on tasks, for `--dry-run` and
//! `what-if`.

use anyhow::Result;
pub use swarm_rpc::simulate_change_request::Change;
use swarm_rpc::{SimulateChangeRequest, SimulateChangeResponse, SimulatedChanges, SimulatedSlot};

use crate::client::{Client, call};
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::output::table;

/// Combines service changes into one batch, preserving their order.
pub fn batch(changes: impl IntoIterator<Item = Change>) -> Change {
    let changes = changes
        .into_iter()
        .map(|change| SimulateChangeRequest { change: Some(change), validate_only: false });
    Change::Batch(SimulatedChanges { changes: changes.collect() })
}

/// Simulates the change and prints the result, without applying it.
pub async fn simulate_and_print(client: &Client, change: Change) -> Result<()> {
    let request = SimulateChangeRequest { change: Some(change), validate_only: false };
    let response = call!(client, simulate_change, request)?;

    output::warnings(&response.warnings);
    Ok(output::multiline(&format_result(response))?)
}

/// Formats the affected tasks and a summary.
pub fn format_result(mut response: SimulateChangeResponse) -> String {
    response.slots.sort_by(|a, b| natural_cmp(&a.name, &b.name));
    let mut text = String::new();
    if !response.slots.is_empty() {
        let mut lines = vec!["TASK\tCURRENT NODE\tNEW NODE\tREASON".to_owned()];
        lines.extend(response.slots.iter().map(row));
        text = table::align(&lines) + "\n";
    }

    text += &format_summary(&response);
    if response.incomplete {
        text += "The simulation stopped before the cluster converged; more changes may follow.\n";
    }
    text
}

fn row(slot: &SimulatedSlot) -> String {
    let before = if slot.node_before.is_empty() { "-" } else { &slot.node_before };
    let after = if slot.node_after.is_empty() { "-" } else { &slot.node_after };
    let notes =
        [slot.reason.as_str(), &slot.volume_note].into_iter().filter(|note| !note.is_empty());

    format!("{}\t{before}\t{after}\t{}", slot.name, notes.collect::<Vec<_>>().join("; "))
}

fn format_summary(response: &SimulateChangeResponse) -> String {
    // Count only tasks, which have names such as `web.1`. An entry without a dot describes a
    // service that has no tasks.
    let slots = response.slots.iter().filter(|slot| slot.name.contains('.'));
    let (unplaced, placed): (Vec<_>, Vec<_>) = slots.partition(|slot| slot.node_after.is_empty());
    let unchanged = usize::try_from(response.unchanged).unwrap_or(usize::MAX);
    let counts = [
        (placed.len(), "would be started"),
        (unplaced.len(), "would not run"),
        (unchanged, "would be unchanged"),
    ];

    let mut parts = Vec::new();
    for (count, outcome) in counts {
        match count {
            0 => {}
            1 => parts.push(format!("1 task {outcome}")),
            _ => parts.push(format!("{count} tasks {outcome}")),
        }
    }

    let summary = if parts.is_empty() { "No task would change".into() } else { parts.join(", ") };
    format!("{summary}. No changes were applied.\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_volume_note_after_reason() {
        let slot =
            SimulatedSlot { volume_note: "volume db would move".into(), ..Default::default() };
        assert!(row(&slot).ends_with("\tvolume db would move"));
        let slot = SimulatedSlot { reason: "pending".into(), ..slot };
        assert!(row(&slot).ends_with("\tpending; volume db would move"));
    }

    #[test]
    fn formats_slots_with_reasons_and_summary() {
        let slot = |name: &str, before: &str, after: &str, reason: &str| SimulatedSlot {
            name: name.into(),
            node_before: before.into(),
            node_after: after.into(),
            reason: reason.into(),
            volume_note: String::new(),
        };
        let reason = "no suitable node (insufficient resources on 2 nodes)";
        let slots = vec![slot("web.10", "m1", "", reason), slot("web.2", "m1", "m2", "")];
        let text =
            format_result(SimulateChangeResponse { slots, unchanged: 1, ..Default::default() });
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "TASK      CURRENT NODE   NEW NODE   REASON");
        assert!(lines[1].starts_with("web.2     m1             m2"), "{text}");
        assert!(lines[2].ends_with(&format!("-          {reason}")), "{text}");
        assert_eq!(
            lines[4],
            "1 task would be started, 1 task would not run, 1 task would be unchanged. No \
             changes were applied."
        );
        let slots = vec![slot("web.1", "", "", reason), slot("nightly", "", "", "scheduled job")];
        let text = format_result(SimulateChangeResponse { slots, ..Default::default() });
        assert!(text.ends_with("\n1 task would not run. No changes were applied.\n"), "{text}");
        let text = format_result(SimulateChangeResponse::default());
        assert_eq!(text, "No task would change. No changes were applied.\n");
    }
}
