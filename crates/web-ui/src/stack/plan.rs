//! The effect of a deployment or rollback on objects and tasks.

use maud::{Html, html};
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::{ChangeAction, ObjectChange};
use swarm_client::stack::StackChange;
use swarm_client::{CallError, Client};
use swarm_rpc::{SimulateChangeResponse, SimulatedSlot};

/// Maximum number of tasks to list.
const MAX_SLOTS: usize = 200;

/// Runs a dry run. Effects on data do not prevent a preview, which shows them as warnings. The user
/// is asked to accept them when applying the change.
pub async fn simulate(
    client: &Client,
    change: StackChange,
) -> Result<SimulateChangeResponse, CallError> {
    let result = change.clone().simulate(client).await;
    let effects = result.as_ref().err().map(CallError::unaccepted_effects).unwrap_or_default();
    if effects.is_empty() {
        return result;
    }
    change.simulate(&client.clone().with_accepted(effects)).await
}

/// Renders the result of a dry run, followed by the differences of the Compose files.
pub fn render(response: &SimulateChangeResponse, source_diff: &Html) -> Html {
    let (changes, warnings) = match &response.stack {
        Some(result) => (result.changes.as_slice(), result.warnings.as_slice()),
        None => (&[][..], &[][..]),
    };
    html! {
        @for warning in warnings { p.notice.warning { (warning) } }
        (comparison(changes, source_diff))
        section.panel { h2 { "Tasks" } (tasks(response)) }
    }
}

/// Renders the differences of the Compose files and of the objects.
pub fn comparison(changes: &[ObjectChange], source_diff: &Html) -> Html {
    html! {
        div.comparison {
            section.panel { h2 { "Compose files" } (source_diff) }
            section.panel { h2 { "Objects" } (object_changes(changes)) }
        }
    }
}

/// Renders the changed objects with their changed fields.
pub fn object_changes(changes: &[ObjectChange]) -> Html {
    html! {
        @if changes.is_empty() { p.muted { "No object differs." } }
        @for change in changes { (object_change(change)) }
    }
}

fn object_change(change: &ObjectChange) -> Html {
    let (class, action) = match change.action() {
        ChangeAction::Created => ("success", "create"),
        ChangeAction::Updated => ("info", "update"),
        ChangeAction::Removed => ("danger", "remove"),
    };
    html! {
        div.object-change {
            p { span.badge.(class) { (action) } " " (change.noun()) " " b { (change.name) } }
            @if !change.fields.is_empty() { dl { @for field in &change.fields {
                dt { (field.path) }
                dd {
                    @if let Some(value) = &field.before { del { "- " (value) } }
                    @if let Some(value) = &field.after { ins { "+ " (value) } }
                }
            } } }
        }
    }
}

/// Lists the affected tasks, starting with those that have a problem.
fn tasks(response: &SimulateChangeResponse) -> Html {
    let mut slots: Vec<&SimulatedSlot> = response.slots.iter().collect();
    slots.sort_by(|a, b| {
        a.reason.is_empty().cmp(&b.reason.is_empty()).then_with(|| natural_cmp(&a.name, &b.name))
    });
    html! {
        @if !slots.is_empty() {
            table {
                thead { tr {
                    th { "Task" } th { "Current node" } th { "New node" } th { "Notes" }
                } }
                tbody { @for slot in slots.iter().take(MAX_SLOTS) { (slot_row(slot)) } }
            }
        }
        p.muted {
            @if slots.len() > MAX_SLOTS { (slots.len() - MAX_SLOTS) " more are not listed. " }
            @if slots.is_empty() { "No task will change." }
            @else if slots.len() <= MAX_SLOTS { "Other tasks are unchanged." }
            @if response.incomplete {
                " The simulation stopped before the cluster converged; more changes may follow."
            }
        }
    }
}

fn slot_row(slot: &SimulatedSlot) -> Html {
    html! {
        tr {
            th scope="row" { (slot.name) }
            td data-label="From" { (node_name(&slot.node_before)) }
            td data-label="To" { (node_name(&slot.node_after)) }
            td.status { span.reason { (slot.reason) } " " (slot.volume_note) }
        }
    }
}

fn node_name(name: &str) -> Html {
    html! { @if name.is_empty() { span.muted { "none" } } @else { (name) } }
}
