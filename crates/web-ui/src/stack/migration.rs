//! Locations of the stacks during a migration from Docker Swarm. The managers show them only to
//! admins.

use maud::{Html, html};
use swarm_client::migration::{describe_details, describe_location, describe_state};
use swarm_client::{CallError, Client, call};
use swarm_rpc::{GetMigrationStatusRequest, GetMigrationStatusResponse, StackLocation};

/// Interval in seconds at which the panel reloads. Each reload during a migration queries Docker.
pub const REFRESH_SECONDS: u32 = 5;

/// Renders the locations, or nothing if no migration is in progress.
pub async fn panel(client: &Client) -> Result<Html, CallError> {
    let request = GetMigrationStatusRequest { include_docker: false };
    let mut status = call!(client, get_migration_status, request)?;
    if status.stacks.is_empty() {
        return Ok(html! {});
    }

    // The state of the moves matters most when Docker does not respond.
    let request = GetMigrationStatusRequest { include_docker: true };
    match call!(client, get_migration_status, request) {
        Ok(complete) => status = complete,
        Err(error) => status.docker_error = error.to_string(),
    }
    Ok(section(&status))
}

fn section(status: &GetMigrationStatusResponse) -> Html {
    html! {
        section.panel #migration {
            h2 { "Migration from Docker Swarm" }
            @if !status.docker_error.is_empty() {
                p.notice.warning {
                    "Stacks that have never moved may be missing: " (status.docker_error)
                }
            }
            table {
                thead { tr { th { "Stack" } th { "Location" } th { "State" } th { "Details" } } }
                tbody { @for stack in &status.stacks { (row(stack)) } }
            }
            p.hint { "Use " code { "swarmctl migrate" } " to move stacks or to finish." }
        }
    }
}

fn row(stack: &StackLocation) -> Html {
    let has_failed = !stack.error.is_empty() || !stack.changed_service.is_empty();
    html! {
        tr {
            th scope="row" { (stack.name) }
            td data-label="Location" { (describe_location(stack)) }
            td data-label="State" { (describe_state(stack)) }
            td { span.danger[has_failed] { (describe_details(stack)) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{MigrationSide, MigrationStep};

    use super::*;

    #[test]
    fn shows_locations_and_escapes_text_from_docker() {
        let moved = StackLocation {
            name: "<script>".into(),
            destination: MigrationSide::Cluster.into(),
            step: MigrationStep::Done.into(),
            changed_service: "<script>".into(),
            ..StackLocation::default()
        };
        let unmoved = StackLocation { step: MigrationStep::Done.into(), ..Default::default() };
        let stacks = vec![moved, unmoved];
        let status = GetMigrationStatusResponse { stacks, docker_error: "<script>".into() };

        let html = section(&status).into_string();

        for text in [">this cluster<", ">Docker<", ">stopped<", "changed on Docker", "missing"] {
            assert!(html.contains(text), "{text}: {html}");
        }
        assert!(!html.contains("<script>"), "{html}");
    }
}
