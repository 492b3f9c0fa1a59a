//! `swarmctl migrate finish`.

use anyhow::Result;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::text::sanitize::escape_single_line;
use swarm_rpc::{FinishMigrationRequest, FinishMigrationResponse};

use super::report::join_names;
use crate::client::{Client, call};
use crate::{input, output};

#[derive(Args, Debug)]
pub struct FinishFlags {
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Forget only this stack, even in the middle of its move, and leave both sides as they are
    #[arg(long, value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
    abandon: Option<String>,
}

impl FinishFlags {
    /// Shows what will be deleted and, after confirmation, deletes it.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = client.with_migration_timeout();
        let abandon = self.abandon.clone().unwrap_or_default();
        let mut request = FinishMigrationRequest { abandon, ..Default::default() };
        let preview = call!(client, finish_migration, request.clone())?;

        let warning = match &self.abandon {
            Some(stack) => describe_abandonment(stack),
            None => describe_deletion(&preview),
        };
        if self.yes {
            output::diagnostic(format_args!("{warning}."));
        } else if !input::confirm_with_hint(&warning, "--yes").await? {
            return Ok(());
        }

        request.confirm = true;
        request.expected_state = preview.state;
        let finished = call!(client, finish_migration, request)?;
        match &self.abandon {
            Some(stack) => Ok(output::line(escape_single_line(stack))?),
            None => Ok(output::multiline(&format_remaining_steps(&finished))?),
        }
    }
}

fn describe_abandonment(stack: &str) -> String {
    format!(
        "The migration will forget stack {}. Its stopped services stay stopped on both sides, and \
         you must\ndeploy it again on the side that has its current data, and remove it on the other",
        escape_single_line(stack)
    )
}

fn describe_deletion(preview: &FinishMigrationResponse) -> String {
    let mut text = String::new();
    if !preview.docker_services.is_empty() {
        let services = join_names(&preview.docker_services);
        text += &format!("These services will be deleted on Docker: {services}\n");
    }
    if !preview.stacks.is_empty() {
        let stacks = join_names(&preview.stacks);
        text += &format!("These stacks will be unable to return to Docker: {stacks}\n");
    }
    text + "The placeholders and the records of the migration will be deleted"
}

fn format_remaining_steps(finished: &FinishMigrationResponse) -> String {
    let mut text = String::from("The migration is finished.\n\n");
    if !finished.docker_volumes.is_empty() {
        text += "Docker still has outdated copies of these volumes (NAME@HOST). When you no longer \
                 need one,\nrun 'docker volume rm NAME' on its host:\n";
        for volume in &finished.docker_volumes {
            text += &format!("  {}\n", escape_single_line(volume));
        }
        text.push('\n');
    }

    text + "When nothing runs on Docker any more, do this on each host, starting with the workers:\n  \
            1. Run 'docker swarm leave'. A manager needs --force.\n  \
            2. Run 'systemctl disable --now docker.socket docker.service'.\n  \
            3. Run 'systemctl restart swarmd', which then serves /run/docker.sock unless its\n     \
            configuration sets docker-api-socket.\n"
}
