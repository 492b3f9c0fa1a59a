//! `swarmctl service history`: lists the revisions available to `service rollback --to`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::stack::gitops::short_commit;
use swarm_api::time::UnixTime;
use swarm_api::{DeployOutcome, Service};
use swarm_docker_types::display::{format_ago, without_digest};
use swarm_rpc::GetServiceRequest;

use crate::client::{Client, call};
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use swarm_docker_types::history::versions;

const COLUMNS: &[Column] = &[
    ("REVISION", "Revision"),
    ("SINCE", "Since"),
    ("AUTHOR", "Author"),
    ("COMMIT", "_Commit"),
    ("IMAGE", "Image"),
    ("RESULT", "Result"),
    ("DURATION", "Duration"),
    ("CHANGED", "Changed"),
    ("REASON", "Reason"),
];

#[derive(Args, Debug)]
pub struct HistoryFlags {
    #[command(flatten)]
    list: ListFlags,
    /// Service name or ID
    #[arg(value_name = "SERVICE")]
    service: String,
}

impl HistoryFlags {
    /// Lists the revisions of the service, newest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = call!(client, get_service, GetServiceRequest { service: self.service })?;
        let service = response.service.unwrap_or_default();
        let rows = rows(&service, response.outcome.as_ref(), SystemTime::now());
        Listing { columns: COLUMNS, rows, quiet_field: "Revision" }.print(&self.list)?;

        if self.list.quiet || !self.list.table.is_default_table() {
            return Ok(());
        }
        for version in versions(&service) {
            let outcome = service.outcome_of(version.number, response.outcome.as_ref());
            if let Some(outcome) = outcome.filter(|outcome| outcome.result().is_failure()) {
                let name = format!("revision {}", version.number);
                crate::view::history::print_log_lines(client, &name, outcome).await;
                break;
            }
        }
        Ok(())
    }
}

/// `current` is the outcome of the current revision.
fn rows(service: &Service, current: Option<&DeployOutcome>, now: SystemTime) -> Vec<Record> {
    let mut rows = Vec::new();
    for version in versions(service) {
        let image = version.spec.container().map_or("", |container| &container.image);
        let outcome = service.outcome_of(version.number, current);
        let started_at = version.active_since.map(UnixTime::from);
        let duration = started_at.and_then(|time| outcome?.duration_since(time));
        let row = Record::new()
            .set("Revision", version.number)
            .set("Since", format_ago(version.active_since.as_ref(), now))
            .set("Author", version.author)
            .set("Commit", version.commit)
            .set("_Commit", short_commit(version.commit))
            .set("Duration", duration.map(swarm_api::text::duration::format).unwrap_or_default())
            .set("Image", without_digest(image))
            .set("Digest", image.split_once('@').map_or("", |(_, digest)| digest))
            .set("Result", outcome.map_or("", |outcome| outcome.result().as_str()))
            .set("Reason", outcome.map_or("", |outcome| &outcome.reason))
            .set("Verified", outcome.map_or("", |outcome| &outcome.verified))
            .set("Changed", version.changed.join(", "));
        rows.push(row);
    }
    rows
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, Revision, ServiceSpec, TaskSpec};

    use super::*;

    fn spec_with(image: &str, env: &[&str]) -> Option<ServiceSpec> {
        let env = env.iter().map(|e| (*e).to_owned()).collect();
        let container = ContainerSpec { image: image.into(), env, ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        Some(ServiceSpec { task: Some(task), ..ServiceSpec::default() })
    }

    #[test]
    fn lists_versions_newest_first_with_changes() {
        let revision = |number, spec| Revision { number, spec, ..Revision::default() };
        let history =
            vec![revision(4, spec_with("web:1", &[])), revision(5, spec_with("web:2", &[]))];
        let service = Service { spec: spec_with("web:3", &["A=1"]), history, ..Service::default() };
        let rows = rows(&service, None, SystemTime::UNIX_EPOCH);
        let cells: Vec<String> = rows
            .iter()
            .map(|r| format!("{} {} {}", r["Revision"], r["Image"], r["Changed"]))
            .collect();
        let expected = ["6 \"web:3\" \"Image, Env\"", "5 \"web:2\" \"Image\"", "4 \"web:1\" \"\""];
        assert_eq!(cells, expected);
    }
}
