//! The revisions of a stack, their changes, and the preview of a rollback.

use maud::{Html, html};
use swarm_api::StackRevision;
use swarm_api::stack::gitops::short_commit;
use swarm_api::text::duration;
use swarm_client::stack::StackChange;
use swarm_client::{CallError, Client, call};
use swarm_rpc::{DiffStackRequest, GetStackResponse, RollbackStackRequest};

use super::source::missing_reason;
use super::{Section, get, latest_revision, plan, source_diff};
use crate::view::format::{result_badge, time_element};

/// Renders the revisions, newest first.
pub fn table(name: &str, stack: &GetStackResponse, may_change: bool) -> Html {
    if stack.revisions.is_empty() {
        return html! {
            div.empty {
                h2 { "No revisions yet" }
                p { (missing_reason(stack, 0)) }
                p { "Each deployment by the web UI, swarmctl or Git records a revision." }
            }
        };
    }

    let latest = latest_revision(stack);
    html! {
        @if stack.modified {
            p.notice.warning {
                "The stack was modified after revision " (latest) ", for example by scaling. "
                a href=(Section::Changes.url(name, 0)) { "Show the modifications" }
            }
        }
        table {
            thead { tr {
                th { "Revision" } th { "Age" } th { "Author" } th { "Action" } th { "Result" }
                th { "Changed" } td {}
            } }
            tbody { @for revision in stack.revisions.iter().rev() {
                @let is_latest = revision.number == latest;
                @let may_restore = may_change && (!is_latest || stack.modified);
                (row(name, revision, is_latest, may_restore))
            } }
        }
    }
}

fn row(name: &str, revision: &StackRevision, is_latest: bool, may_restore: bool) -> Html {
    let number = revision.number;
    html! {
        tr #{ "revision-" (number) } {
            th scope="row" {
                a href=(Section::Changes.url(name, number)) { "Revision " (number) }
                @if is_latest { " " span.badge.muted { "latest" } }
            }
            td.timestamp { (time_element(revision.created_at.as_ref())) }
            td { (revision.author) }
            td {
                (revision.action)
                @if !revision.commit.is_empty() { " " code { (short_commit(&revision.commit)) } }
            }
            td {
                (result_badge(revision.result()))
                @if let Some(time) = revision.duration() { " " span.muted { (duration::format(time)) } }
                @if !revision.reason().is_empty() { p.hint { (revision.reason()) } }
                @for line in revision.outcome.iter().flat_map(|outcome| outcome.verified.lines()) {
                    p.hint { (line) }
                }
            }
            td.image { (revision.changed) }
            td.links {
                a href=(Section::Source.url(name, number)) { "Source" }
                @if may_restore { a href=(Section::Rollback.url(name, number)) { "Roll back…" } }
            }
        }
    }
}

/// Renders the changes of revision `number`, or the changes since the latest revision if it is 0.
pub async fn changes(client: &Client, name: &str, number: u64) -> Result<Html, CallError> {
    let stack = get(client, name, number).await?;
    let from = if number == 0 { latest_revision(&stack) } else { number - 1 };
    if !stack.revisions.iter().any(|revision| revision.number == from) {
        return Ok(html! {
            div.empty {
                h2 { "No earlier revision to compare with" }
                p { a href=(Section::Source.url(name, number)) { "Show the Compose files" } }
            }
        });
    }

    let request = DiffStackRequest { stack: name.to_owned(), from, to: number };
    let changes = call!(client, diff_stack, request)?.changes;
    if number == 0 {
        return Ok(html! {
            h2 { "Modifications after revision " (from) }
            (plan::object_changes(&changes))
        });
    }

    let diff = compare_sources((get(client, name, from).await?, from), (stack, number)).await;
    Ok(html! {
        h2 { "Changes from revision " (from) " to " (number) }
        (plan::comparison(&changes, &diff))
    })
}

/// Renders the effect of a rollback to revision `number`, and the button that applies exactly this
/// effect.
pub async fn rollback(client: &Client, name: &str, number: u64) -> Result<Html, CallError> {
    let request =
        RollbackStackRequest { stack: name.to_owned(), revision: number, ..Default::default() };
    let response = plan::simulate(client, StackChange::Rollback(request)).await?;

    let current = get(client, name, 0).await?;
    let target = get(client, name, number).await?;
    let is_followed = current.follow.is_some();
    let diff = compare_sources((current, 0), (target, number)).await;

    let state = response.stack.as_ref().map_or("", |result| &result.base_state);
    Ok(html! {
        h2 { "Roll back to revision " (number) }
        p.hint {
            "Services that were added later are removed. The contents of volumes are not restored: \
             for that, roll back to a " a href={ "/stack/" (name) "/snapshots" } { "snapshot" } "."
            @if is_followed { " Following the repository is suspended until you resume it." }
        }
        (plan::render(&response, &diff))
        div.actions.decision {
            button.primary type="button" data-next={ "/stack/" (name) }
                data-post={ (Section::Rollback.url(name, number)) "&state=" (state) } {
                "Roll back"
            }
            a.button href=(Section::History.url(name, 0)) { "Cancel" }
        }
    })
}

/// Compares the files of two revisions, if the user can read both.
async fn compare_sources(before: (GetStackResponse, u64), after: (GetStackResponse, u64)) -> Html {
    let unreadable = [&after, &before].into_iter().find(|(stack, _)| stack.sources.is_empty());
    if let Some((stack, number)) = unreadable {
        return html! { p.muted { (missing_reason(stack, *number)) } };
    }
    source_diff::compute(before.0.sources, after.0.sources).await
}
