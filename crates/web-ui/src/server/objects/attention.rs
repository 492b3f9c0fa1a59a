//! The leader's problems and the latest deployments. The first page shows
//! those of the cluster, and the page of a stack, service or node shows its own problems.

use std::cmp::Reverse;

use axum::extract::{Extension, Path, Query};
use futures::future::join_all;
use maud::{Html, html};
use swarm_api::stack::gitops::short_commit;
use swarm_api::time::UnixTime;
use swarm_api::{Problem, StackRevision};
use swarm_client::{CallError, Client, call};
use swarm_rpc::{ListProblemsRequest, ListStacksRequest, StackSummary};
use tonic::Code;

use super::context::{Panel, Target};
use super::table::{ago, link};
use crate::server::fragment_response;
use crate::session::User;
use crate::view::format::{pluralize, result_badge};

/// Maximum number of problems and of deployments, so that the content below them remains visible.
const MAX_ITEMS: usize = 4;

/// Renders the problems of the cluster and the latest deployments.
pub async fn overview(Extension(user): Extension<User>) -> Panel {
    let client = user.connection.client();
    let mut problems = list(&client, String::new()).await?;
    problems.retain(Problem::is_unhealthy);
    let mut stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
    stacks.retain(|stack| !stack.is_removed);

    Ok(fragment_response(html! {
        @if !problems.is_empty() {
            section.attention #needs-attention {
                h2 { (pluralize(problems.len(), "problem")) }
                ul.findings {
                    @for problem in problems.iter().take(MAX_ITEMS) { (item(problem, &[])) }
                }
                @if problems.len() > MAX_ITEMS { p.hint { a href="/doctor" { "Show all" } } }
            }
        }
        (deployments(&stacks))
    }))
}

/// Renders the problems of a stack or service, with the last log lines of their tasks.
pub async fn of_object(Extension(user): Extension<User>, Path(name): Path<String>) -> Panel {
    let client = user.connection.client();
    let mut problems = list(&client, name).await?;
    problems.truncate(MAX_ITEMS);
    let results =
        join_all(problems.iter().map(|problem| client.last_log_lines(&problem.task_id))).await;
    let logs: Vec<Vec<String>> = results
        .into_iter()
        .map(|result| result.unwrap_or_else(|error| vec![format!("({error})")]))
        .collect();

    Ok(fragment_response(html! {
        @if !problems.is_empty() {
            ul.findings.attention {
                @for (problem, lines) in problems.iter().zip(&logs) { (item(problem, lines)) }
            }
        }
    }))
}

/// Renders the problems of a node, and those that it reports about itself.
pub async fn of_node(Extension(user): Extension<User>, Query(target): Query<Target>) -> Panel {
    let mut problems = list(&user.connection.client(), String::new()).await?;
    problems.retain(|problem| {
        !target.node.is_empty()
            && (problem.object_id() == target.node || problem.node_id == target.node)
    });

    Ok(fragment_response(html! {
        @if !problems.is_empty() {
            ul.findings.attention {
                @for problem in problems.iter().take(MAX_ITEMS) { (item(problem, &[])) }
            }
        }
    }))
}

async fn list(client: &Client, reference: String) -> Result<Vec<Problem>, CallError> {
    match call!(client, list_problems, ListProblemsRequest { probe: false, reference }) {
        // The page says that its object was removed.
        Err(CallError::Rejected(status)) if status.code() == Code::NotFound => Ok(Vec::new()),
        result => Ok(result?.problems),
    }
}

fn item(problem: &Problem, log_lines: &[String]) -> Html {
    let object = problem.object.as_ref();
    let service = object.filter(|object| object.kind == "service" && !object.id.is_empty());
    html! {
        li.problem {
            p { b { (subject(problem)) } ": " (problem.cause) }
            @if !log_lines.is_empty() { pre { (log_lines.join("\n")) } }
            p { span.muted { "Remedy: " } (problem.remedy) }
            @if let Some(service) = service {
                p { a href={ "/service/" (service.name) "/logs" } { "Show the logs" } }
            }
        }
    }
}

/// Renders the object of a problem, with a link if it has a page.
pub fn subject(problem: &Problem) -> Html {
    // Nodes cannot report an ID, so they cannot choose the target of a link.
    let stored = problem.object.as_ref().filter(|object| !object.id.is_empty());
    match stored {
        Some(object) if matches!(object.kind.as_str(), "service" | "stack" | "volume") => {
            html! { (object.kind) " " (link(&object.kind, &object.name)) }
        }
        _ => html! { (problem.subject()) },
    }
}

fn deployments(stacks: &[StackSummary]) -> Html {
    let mut latest: Vec<(&str, &StackRevision)> =
        stacks.iter().filter_map(|stack| Some((&*stack.name, stack.latest.as_ref()?))).collect();
    latest.sort_by_key(|(_, revision)| Reverse(revision.created_at.map(UnixTime::from)));
    latest.truncate(MAX_ITEMS);

    html! {
        @if !latest.is_empty() {
            section.attention #deployments {
                h2 { "Recent deployments" }
                ul.findings { @for (name, revision) in &latest {
                    li {
                        b { (link("stack", name)) } " revision " (revision.number) " "
                        (result_badge(revision.result())) " "
                        @if !revision.commit.is_empty() {
                            code { (short_commit(&revision.commit)) } " "
                        }
                        span.muted { (revision.author) ", " (ago(revision.created_at.as_ref())) }
                    }
                } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::ProblemObject;

    use super::*;

    #[test]
    fn links_stored_objects_and_escapes_log_lines() {
        let mut problem =
            Problem { object: Some(ProblemObject::named("service", "web")), ..Problem::default() };
        assert!(!item(&problem, &[]).into_string().contains("href"));

        problem.object.as_mut().unwrap().id = "id".into();
        let html = item(&problem, &["<script>".into()]).into_string();
        assert!(html.contains("href=\"/service/web\"") && !html.contains("<script>"), "{html}");
    }
}
