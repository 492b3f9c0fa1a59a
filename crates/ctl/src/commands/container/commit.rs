//! `swarmctl commit`: creates an image from a container.

use anyhow::Result;
use clap::Args;
use swarm_client::engine::api_path;
use swarm_docker_types::response::IdResponse;

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::output;

#[derive(Args, Debug)]
pub struct CommitFlags {
    /// Author of the image
    #[arg(short, long, default_value = "")]
    #[arg(hide_default_value = true)]
    author: String,
    /// Commit message
    #[arg(short, long, default_value = "")]
    #[arg(hide_default_value = true)]
    message: String,
    /// Modify the image configuration with a Dockerfile instruction (e.g., 'CMD ["sh"]';
    /// repeatable)
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Do not pause the container during the commit
    #[arg(long)]
    no_pause: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or single-task service
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Name of the new image
    #[arg(value_name = "NAME[:TAG]", default_value = "", hide_default_value = true)]
    image: String,
}

impl CommitFlags {
    /// Creates the image on the container's node and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find_container(client, &self.container).await?;

        let mut query = vec![
            ("container", container.id.as_str()),
            ("repo", &self.image),
            ("author", &self.author),
            ("comment", &self.message),
            ("pause", if self.no_pause { "0" } else { "1" }),
        ];
        query.extend(self.change.iter().map(|change| ("changes", change.as_str())));

        let image: IdResponse = container.engine.post(api_path(&["commit"], &query), &()).await?;
        Ok(output::line(image.id)?)
    }
}
