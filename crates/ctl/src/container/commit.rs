//! `swarmctl commit`: an image of a container.

use anyhow::Result;
use clap::Args;
use serde_json::json;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::engine::path;
use crate::output;

/// Flags of `commit`.
#[derive(Args, Debug)]
pub struct CommitFlags {
    /// Who has made it
    #[arg(short, long, default_value = "")]
    author: String,
    /// What it is
    #[arg(short, long, default_value = "")]
    message: String,
    /// Instruction of a Dockerfile for the image, as 'CMD ["sh"]'; repeatable
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Let the container go on meanwhile
    #[arg(long)]
    no_pause: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (web.1) or service with one task
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Name of the image
    #[arg(value_name = "NAME[:TAG]", default_value = "")]
    image: String,
}

impl CommitFlags {
    /// Makes the image on the container's node, and prints its id.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find(client, &self.container).await?;
        let mut query = vec![
            ("container", container.id.as_str()),
            ("repo", &self.image),
            ("author", &self.author),
            ("comment", &self.message),
            ("pause", if self.no_pause { "0" } else { "1" }),
        ];
        query.extend(self.change.iter().map(|change| ("changes", change.as_str())));
        let response = container.engine.post(path(&["commit"], &query), &json!({})).await?;
        Ok(output::line(response["Id"].as_str().unwrap_or_default())?)
    }
}
