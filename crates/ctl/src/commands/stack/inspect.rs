//! `swarmctl stack inspect`.

mod clone;
mod follow;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use swarm_api::ComposeFile;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{GetStackRequest, GetStackResponse};

use self::clone::CloneDetails;
use self::follow::FollowDetails;
use super::revision_parser;
use crate::client::{Client, call};
use crate::view::inspect::{self, FormatFlags};

#[derive(Args, Debug)]
pub struct InspectFlags {
    /// Revision to show, as listed by 'stack history' (default: the current state)
    #[arg(long, value_name = "REVISION", value_parser = revision_parser())]
    revision: Option<u64>,
    #[command(flatten)]
    format: FormatFlags,
    /// Stack names
    #[arg(value_name = "STACK", required = true)]
    stacks: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct StackDetails {
    name: String,
    revision: u64,
    author: String,
    created_at: String,
    action: String,
    /// Git commit of the revision. Empty for a manual deployment.
    commit: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    follow: Option<FollowDetails>,
    #[serde(skip_serializing_if = "Option::is_none")]
    clone: Option<CloneDetails>,
    /// Whether the current objects differ from the latest revision.
    modified: bool,
    services: Vec<String>,
    networks: Vec<String>,
    secrets: Vec<String>,
    configs: Vec<String>,
    sources: Vec<SourceDetails>,
    profiles: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SourceDetails {
    name: String,
    text: String,
    /// Whether the file was only read through `include` or `extends`.
    referenced: bool,
}

impl From<ComposeFile> for SourceDetails {
    fn from(ComposeFile { name, text, referenced, .. }: ComposeFile) -> Self {
        Self { name, text, referenced }
    }
}

impl InspectFlags {
    /// Prints the objects and Compose files of each stack.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut objects = Vec::new();
        let mut errors = Vec::new();
        for name in self.stacks {
            let request =
                GetStackRequest { stack: name.clone(), revision: self.revision.unwrap_or(0) };
            match call!(client, get_stack, request) {
                Ok(stack) => {
                    objects.push(serde_json::to_value(details(name, stack, self.revision))?)
                }
                Err(error) => errors.push(error),
            }
        }
        inspect::print(&objects, errors, &self.format)
    }
}

fn details(name: String, stack: GetStackResponse, number: Option<u64>) -> StackDetails {
    let mut revisions = stack.revisions.into_iter();
    let revision = match number {
        Some(number) => revisions.rfind(|revision| revision.number == number),
        None => revisions.next_back(),
    };
    let revision = revision.unwrap_or_default();

    StackDetails {
        follow: stack.follow.map(|follow| FollowDetails::new(&name, follow, stack.drifted)),
        clone: stack.clone_state.map(CloneDetails::from),
        commit: revision.commit,
        name,
        revision: revision.number,
        author: revision.author,
        created_at: rfc3339(revision.created_at.as_ref()),
        action: revision.action,
        modified: stack.modified,
        services: stack.services,
        networks: stack.networks,
        secrets: stack.secrets,
        configs: stack.configs,
        sources: stack.sources.into_iter().map(SourceDetails::from).collect(),
        profiles: stack.profiles,
    }
}
