//! The snapshots of a stack: their list, and the actions that take, remove and restore them.

use axum::extract::{Form, Path, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::SnapshotRef;
use swarm_api::id::short;
use swarm_client::call;
use swarm_client::engine::api_path;
use swarm_client::snapshot::{cause_name, state_name};
use swarm_client::stack::StackChange;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::stack_snapshot::State;
use swarm_rpc::{
    CreateStackSnapshotRequest, ListStackSnapshotsRequest, RemoveStackSnapshotRequest,
    RollbackStackRequest, StackSnapshot,
};

use super::context::{Context, Panel};
use super::control::{ConfirmButton, FormButton, checkbox};
use super::table::{ACTIONS, ago, empty, table, text};
use crate::server::change::{ChangeError, Changer};
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::stack::with_warnings;
use crate::view::format::format_size;

/// The stack and the snapshot of an action.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Selection {
    stack: String,
    snapshot: String,
    restore_secrets: bool,
}

/// Renders the snapshots of a stack, newest first.
pub async fn list(context: Context, Path(stack): Path<String>) -> Panel {
    let request = ListStackSnapshotsRequest { stack: stack.clone() };
    let snapshots = call!(context.client, list_stack_snapshots, request)?.snapshots;
    Ok(fragment_response(render(&stack, &snapshots, context.permissions.may_change(&stack))))
}

fn render(stack: &str, snapshots: &[StackSnapshot], may_change: bool) -> Html {
    let take = ConfirmButton {
        verb: "Take a snapshot",
        object: &format!("of {stack}"),
        url: api_path(&["snapshots", "create"], &[("stack", stack)]),
        consequence: "All volumes are copied while the services run. The containers pause briefly.",
        is_destructive: false,
        next: None,
    };
    let hint = "No snapshots yet. To get one before each update, add this to the Compose file:";
    let headers = ["Snapshot", "Created", "Revision", "Cause", "Size", "Status", ACTIONS];

    html! {
        @if may_change { div.actions { (take.render()) } }
        @if snapshots.is_empty() { (empty(hint, "x-snapshots: 3")) }
        @else { (table(headers, snapshots.iter().rev().map(|listed| row(listed, may_change)))) }
    }
}

fn row(listed: &StackSnapshot, may_change: bool) -> [Html; 7] {
    let snapshot = listed.snapshot.clone().unwrap_or_default();
    let class = match listed.state() {
        State::Complete => "success",
        State::Taking => "info",
        State::Incomplete => "warning",
    };
    let actions = html! {
        @if may_change {
            @if listed.state() == State::Complete { (rollback_button(&snapshot, &listed.volumes)) }
            (remove_button(&snapshot))
        }
    };

    [
        text(short(&snapshot.id)),
        ago(snapshot.captured_at.as_ref()),
        text(&snapshot.revision.to_string()),
        text(cause_name(snapshot.cause())),
        text(&format_size(listed.size_bytes)),
        html! { span class=(class) { (state_name(listed.state())) } },
        actions,
    ]
}

fn rollback_button(snapshot: &SnapshotRef, volumes: &[String]) -> Html {
    let SnapshotRef { id, stack, revision, captured_at, .. } = snapshot;
    let exact_time = rfc3339(captured_at.as_ref());
    let (time, _) = exact_time.split_once('.').unwrap_or_default();

    let title = format!("Roll {stack} back to snapshot {}", short(id));
    let url = "/snapshots/rollback".to_owned();
    FormButton { verb: "Roll back with data", title: &title, url, class: "danger" }.render(&html! {
        p {
            "All tasks stop, and start with the code and the data of this snapshot, from revision "
            (revision) "."
        }
        p {
            b { "All writes since " (time.replace('T', " ")) " UTC (" (ago(captured_at.as_ref())) ")" }
            " to " (volumes.join(", ")) " are set aside in a new snapshot. To get them back, roll \
             back to that snapshot."
        }
        input type="hidden" name="stack" value=(stack);
        input type="hidden" name="snapshot" value=(id);
        (checkbox("Also restore secrets that were replaced (--restore-secrets)", "restore_secrets"))
    })
}

fn remove_button(snapshot: &SnapshotRef) -> Html {
    let query = [("stack", snapshot.stack.as_str()), ("snapshot", snapshot.id.as_str())];
    let url = api_path(&["snapshots", "remove"], &query);
    let object = format!("snapshot {}", short(&snapshot.id));
    ConfirmButton::remove(&object, url, "Its copies of the volumes will be deleted.").render()
}

/// Takes a snapshot. It continues if the user leaves the page.
pub async fn create(
    Changer(client): Changer,
    Query(Selection { stack, .. }): Query<Selection>,
) -> Result<String, ChangeError> {
    let id = call!(client, create_stack_snapshot, CreateStackSnapshotRequest { stack })?.id;
    Ok(format!("Took snapshot {}", short(&id)))
}

/// Removes a snapshot, or cancels one that is being taken.
pub async fn remove(
    context: Context,
    Query(Selection { stack, snapshot, .. }): Query<Selection>,
) -> Result<String, HttpError> {
    let message = format!("Removed snapshot {}", short(&snapshot));
    call!(context.client, remove_stack_snapshot, RemoveStackSnapshotRequest { stack, snapshot })?;
    Ok(message)
}

/// Restores the code and the data of a snapshot.
pub async fn roll_back(
    Changer(client): Changer,
    Form(Selection { stack, snapshot, restore_secrets }): Form<Selection>,
) -> Result<String, ChangeError> {
    // Without a snapshot, the request would restore an earlier revision on the current data.
    if snapshot.is_empty() {
        return Err(HttpError::invalid("select a snapshot".to_owned()).into());
    }

    let message = format!("Rolled back {stack} to snapshot {}", short(&snapshot));
    let request = RollbackStackRequest { stack, snapshot, restore_secrets, ..Default::default() };
    let result = StackChange::Rollback(request).commit(&client).await?;
    Ok(with_warnings(message, &result.warnings))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(state: State, may_change: bool) -> String {
        let snapshot = SnapshotRef {
            id: "s1".into(),
            stack: "shop".into(),
            captured_at: Some(prost_types::Timestamp { seconds: 90, nanos: 5 }),
            ..SnapshotRef::default()
        };
        let listed = StackSnapshot {
            snapshot: Some(snapshot),
            state: state.into(),
            volumes: vec!["shop_<b>".into()],
            size_bytes: 0,
        };
        render("shop", &[listed], may_change).into_string()
    }

    #[test]
    fn rollback_names_the_period_and_the_volumes_whose_writes_are_set_aside() {
        let html = page(State::Complete, true);
        assert!(html.contains("All writes since 1970-01-01 00:01:30 UTC"), "{html}");
        assert!(html.contains("to shop_&lt;b&gt; are set aside"), "{html}");
    }

    #[test]
    fn offers_only_the_actions_that_can_succeed() {
        let html = page(State::Incomplete, true);
        assert!(html.contains("/snapshots/remove") && !html.contains("/snapshots/rollback"));
        assert!(!page(State::Complete, false).contains("<button"));
    }
}
