//! Doctor page: the diagnostics of `swarmctl doctor`, with the problems first.

use std::time::SystemTime;

use axum::extract::Extension;
use maud::{Html, html};
use swarm_api::Problem;
use swarm_api::time::timestamp;
use swarm_client::doctor::{Diagnosis, TaskErrors, format_counts};
use swarm_client::engine::api_path;
use swarm_rpc::NodeDiagnosis;

use super::context::Panel;
use super::table::{ago, section, table, text};
use crate::server::fragment_response;
use crate::session::User;
use crate::view::format::pluralize;

/// Runs all checks. Does not use the cache, so that it also works in a cluster without a leader.
pub async fn run(Extension(user): Extension<User>) -> Panel {
    let client = user.connection.client();
    match client.diagnose(TaskErrors::Include).await {
        Ok(diagnosis) => Ok(fragment_response(render(&diagnosis, SystemTime::now()))),
        Err(status) => Err(client.classify_error(status).await.into()),
    }
}

fn render(Diagnosis { report, notes }: &Diagnosis, now: SystemTime) -> Html {
    let mut problems: Vec<Html> =
        report.problems.iter().map(|problem| render_problem("cluster", problem)).collect();
    for node in &report.nodes {
        problems
            .extend(node.problems.iter().map(|problem| render_problem(&node.hostname, problem)));
    }

    html! {
        div.actions.verdict {
            @if problems.is_empty() { b.success { "No problems found" } }
            @else { b.danger { (pluralize(problems.len(), "problem")) " found" } }
            span.muted { "Checked " (ago(Some(&timestamp(now)))) }
            button type="button" data-reload { "Run again" }
        }
        @if !problems.is_empty() { ul.findings { @for problem in &problems { (problem) } } }
        (findings("Not checked", &report.skipped_checks))
        (findings("Notes", notes))
        (section("Nodes", &table(
            ["Node", "Result", "Checked", "Repaired since startup"],
            report.nodes.iter().map(node_row),
        )))
    }
}

/// Renders a section with a list, unless `items` is empty.
fn findings(title: &str, items: &[String]) -> Html {
    let content = html! { ul.findings { @for item in items { li { (item) } } } };
    html! { @if !items.is_empty() { (section(title, &content)) } }
}

fn render_problem(place: &str, problem: &Problem) -> Html {
    html! {
        li.problem {
            p { b { (super::attention::subject(problem)) } " " span.badge.muted { (place) } }
            p.muted {
                (problem.severity().name()) " " code { (problem.code) }
                @if let Some(time) = &problem.started_at { ", began " (ago(Some(time))) }
            }
            p { (problem.cause) }
            p { span.muted { "Remedy: " } (problem.remedy) }
        }
    }
}

fn node_row(node: &NodeDiagnosis) -> [Html; 4] {
    [
        html! { a href=(api_path(&["node", &node.node_id], &[])) { (node.hostname) } },
        match node.problems.len() {
            0 => html! { span.success { "healthy" } },
            count => html! { span.danger { (pluralize(count, "problem")) } },
        },
        text(&format_counts(&node.checks)),
        html! { @if !node.repairs.is_empty() { (format_counts(&node.repairs)) } },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_escaped_problems_with_remedies() {
        let mut diagnosis = Diagnosis::default();
        assert!(
            render(&diagnosis, SystemTime::UNIX_EPOCH).into_string().contains("No problems found")
        );
        let problems = vec![Problem { remedy: "<restart>".into(), ..Problem::default() }];
        diagnosis.report.nodes.push(NodeDiagnosis { problems, ..NodeDiagnosis::default() });
        let html = render(&diagnosis, SystemTime::UNIX_EPOCH).into_string();
        assert!(html.contains("1 problem found") && html.contains("&lt;restart&gt;"), "{html}");
    }
}
