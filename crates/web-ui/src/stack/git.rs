//! The status of a stack that follows a Git repository, and the actions on it.

use maud::{Html, html};
use swarm_api::stack::gitops::{WEBHOOK_PATH, short_commit};
use swarm_api::text::duration;
use swarm_api::{FollowSpec, FollowStatus, StackFollow, SyncError, SyncState};
use swarm_rpc::GetStackResponse;

use super::Section;
use crate::permissions::Permissions;
use crate::view::format::time_element;

/// Renders the sync state and the drift.
pub fn badges(follow: &StackFollow, has_drifted: bool) -> Html {
    let class = match follow.state() {
        SyncState::Synced => "success",
        SyncState::Pending | SyncState::Syncing => "info",
        SyncState::Retrying | SyncState::Suspended => "warning",
        SyncState::Failed => "danger",
    };
    html! {
        span.badge.(class) { "git: " (follow.state().as_str()) }
        @if has_drifted { " " span.badge.warning { "drifted" } }
    }
}

/// Renders the Git tab.
pub fn render(name: &str, stack: &GetStackResponse, permissions: &Permissions) -> Html {
    let Some(follow) = &stack.follow else { return not_followed(name, permissions) };
    let spec = follow.spec.clone().unwrap_or_default();
    let status = follow.status.clone().unwrap_or_default();
    html! {
        @if let Some(error) = &status.failure {
            (problem("danger", "The commit was rejected, and the stack was not changed.", error))
        }
        @if let Some(error) = &status.outage {
            (problem("warning", "The sync failed, and is retried automatically.", error))
        }
        @if follow.state() == SyncState::Suspended {
            p.notice.warning { "Following is suspended: " (status.suspend_reason) "." }
        }
        @if stack.drifted {
            p.notice.warning {
                "The stack differs from the deployed commit. A sync restores it. "
                a href=(Section::History.url(name, 0)) { "Show the history" }
            }
        }
        (status_properties(&spec, &status))
        @if permissions.may_change(name) { (actions(name, follow.state())) }
        section.panel #git-settings { h2 { "Settings" } (settings(name, &spec)) }
    }
}

fn not_followed(name: &str, permissions: &Permissions) -> Html {
    html! {
        div.empty {
            h2 { "This stack does not follow a repository" }
            p { "A followed stack is deployed automatically for each new commit." }
            @if permissions.may_change(name) {
                p { a.button href=(Section::Follow.url(name, 0)) { "Follow a repository" } }
            }
        }
    }
}

fn problem(class: &str, title: &str, error: &SyncError) -> Html {
    html! {
        div.notice.(class) {
            b { (title) } " "
            @if !error.commit.is_empty() { "Commit " code { (short_commit(&error.commit)) } ", " }
            (time_element(error.occurred_at.as_ref())) " ago"
            pre { (error.message) }
        }
    }
}

fn status_properties(spec: &FollowSpec, status: &FollowStatus) -> Html {
    html! {
        dl.properties #git-status {
            div { dt { "Repository" } dd { (spec.url) } }
            div { dt { "Ref" } dd { (text_or(&spec.git_ref, "default branch")) } }
            div { dt { "Deployed commit" } dd {
                @if status.applied_commit.is_empty() { "none" } @else {
                    code title=(status.applied_commit) { (short_commit(&status.applied_commit)) }
                    ", " (time_element(status.applied_at.as_ref())) " ago, revision "
                    (status.applied_revision)
                }
            } }
            @if !status.syncing_commit.is_empty() {
                div { dt { "Deploying" } dd { code { (short_commit(&status.syncing_commit)) } } }
            }
        }
    }
}

fn settings(name: &str, spec: &FollowSpec) -> Html {
    let webhook = (!spec.webhook_secret.is_empty()).then(|| format!("{WEBHOOK_PATH}{name}"));
    let properties = [
        ("Compose files", text_or(&spec.paths.join(", "), "default").to_owned()),
        ("Poll interval", duration::format(spec.poll_interval())),
        ("Webhook", webhook.unwrap_or_else(|| "disabled".to_owned())),
        ("Repair drift", yes_no(spec.repair_drift)),
        ("Remove undefined services", yes_no(spec.prune)),
        ("Credentials secret", spec.credentials_secret.clone()),
        ("Profiles", spec.profiles.join(", ")),
    ];

    html! {
        dl.properties {
            @for (label, value) in properties.iter().filter(|(_, value)| !value.is_empty()) {
                div { dt { (label) } dd { (value) } }
            }
        }
    }
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}
fn text_or<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

fn actions(name: &str, state: SyncState) -> Html {
    let button = |action: &str, label: &str, confirmation: &str| {
        html! {
            button #{ "git-" (action) } type="button" data-post={ "/stack/" (name) "/" (action) }
                data-confirm=(confirmation) { (label) }
        }
    };
    let deploys = "The latest commit will be deployed, which replaces manual changes.";
    html! {
        div.actions #git-actions {
            @if state != SyncState::Suspended {
                (button("sync", "Sync now…", deploys))
                (button("suspend", "Suspend…", "No commit will be deployed until you resume."))
            } @else {
                (button("resume", "Resume…", deploys))
            }
            a.button href=(Section::Follow.url(name, 0)) { "Change settings" }
            (button("unfollow", "Stop following…", "The services of the stack keep running."))
        }
    }
}
