//! Revision history of a stack. It is requested as the user, so the managers redact it for the user's role.

use maud::{Markup, html};
use swarm_api::{ChangeAction, DiffStackRequest, GetStackRequest, ObjectChange};
use swarm_client::{CallError, Client, call};

use crate::view::format::time_element;

/// Renders the page of a stack, which loads [`panel`].
pub fn page(stack: &str) -> Markup {
    html! {
        div.page-header { h1 { "Stack " (stack) } }
        section.panel {
            h2 { "Revisions" }
            div data-load={ "/panel/revisions/" (stack) } data-interval="10" {}
        }
    }
}

/// Renders the revisions, newest first, and the differences between the previous revision and the current objects.
pub async fn panel(client: &Client, name: String) -> Result<Markup, CallError> {
    let stack = call!(client, get_stack, GetStackRequest { stack: name.clone(), revision: 0 })?;
    let Some(base) = stack.revisions.iter().rev().take(2).next_back() else {
        return Ok(
            html! { p.muted { "The stack was deployed by a Docker client and has no revisions." } },
        );
    };
    let request = DiffStackRequest { stack: name, from: base.number, to: 0 };
    let changes = call!(client, diff_stack, request)?.changes;
    Ok(html! {
        @if stack.modified { p.warning { "The stack was modified after its latest revision." } }
        table {
            thead { tr {
                th.num { "Revision" } th { "Created" } th { "Author" } th { "Action" }
                th { "Changed" }
            } }
            tbody { @for revision in stack.revisions.iter().rev() {
                tr {
                    td.num { (revision.number) }
                    td.timestamp { (time_element(revision.created_at.as_ref())) }
                    td { (revision.author) } td { (revision.action) } td { (revision.changed) }
                }
            } }
        }
        @if !changes.is_empty() {
            h2 { "Changes since revision " (base.number) }
            table {
                thead { tr { th { "Object" } th { "Field" } th { "Before" } th { "After" } } }
                tbody { @for change in &changes { (change_rows(change)) } }
            }
        }
    })
}

fn change_rows(change: &ObjectChange) -> Markup {
    let object = format!("{} {}", change.noun(), change.name);
    let action = match change.action() {
        ChangeAction::Created => "created",
        ChangeAction::Updated => "updated",
        ChangeAction::Removed => "removed",
    };
    html! {
        @if change.fields.is_empty() { tr { td { (object) } td.muted colspan="3" { (action) } } }
        @for field in &change.fields {
            tr {
                td { (object) } td { (field.path) } td { (field.before()) } td { (field.after()) }
            }
        }
    }
}
