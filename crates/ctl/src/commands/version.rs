//! `swarmctl version`.

use std::env::consts::{ARCH, OS};

use anyhow::Result;
use clap::Args;
use swarm_api::cluster::version;
use swarm_api::service::constraint::normalize_arch;
use swarm_client::engine::{Document, Engine};
use swarm_docker_types::system::Version;

use crate::client::Client;
use crate::client::target::DaemonTarget;
use crate::output;
use crate::output::record::Record;
use crate::view::inspect::FormatFlags;

#[derive(Args, Debug)]
pub struct VersionFlags {
    #[command(flatten)]
    format: FormatFlags,
}

impl VersionFlags {
    /// Prints the client and daemon versions. The client version is printed even if the daemon is
    /// unreachable.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        let Some(format) = self.format.parse()? else {
            output::line(format_args!("swarmctl {}", version::binary()))?;
            match daemon_version(target).await {
                Ok(version) => output::line(format_args!("swarmd   {version}"))?,
                Err(error) => output::diagnostic(format_args!("swarmd   unknown: {error:#}")),
            }
            return Ok(());
        };

        let server = server_version(target).await.inspect_err(|error| {
            output::diagnostic(format_args!("failed to get daemon version: {error:#}"));
        });
        Ok(output::write_bytes(format.render(&version_json(server.ok()))?.as_bytes())?)
    }
}

async fn daemon_version(target: &DaemonTarget) -> Result<String> {
    let client = Client::connect(target).await?;
    Ok(client.info().await?.version)
}

/// Fetches the daemon version in Docker Engine API format.
async fn server_version(target: &DaemonTarget) -> Result<Document<Version>> {
    let client = Client::connect(target).await?;
    Ok(Engine::new(&client, None).version().await?)
}

fn version_json(server: Option<Document<Version>>) -> Record {
    let client = Record::new()
        .set("Platform", Record::new().set("Name", "swarmctl"))
        .set("Version", version::binary())
        // The client always uses the daemon's API version.
        .set("ApiVersion", server.as_ref().map_or("", |server| &server.api_version))
        .set("Os", OS)
        .set("Arch", normalize_arch(ARCH));

    Record::new().set("Client", client).set("Server", server.map(Document::into_json))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::template::{DataKind, Template};

    #[test]
    fn version_fields_match_docker_templates() {
        let source =
            "{{.Client.Version}} {{.Client.APIVersion}} {{.Server.Version}} {{.Server.Os}}";
        let template = Template::parse(source, DataKind::Object).unwrap();
        let server = json!({"Version": "28", "ApiVersion": "1.51", "Os": "linux"});
        assert_eq!(
            template.render(&version_json(serde_json::from_value(server).unwrap())).unwrap(),
            format!("{} 1.51 28 linux", version::binary())
        );
        let template =
            Template::parse("{{if .Server}}a{{else}}none{{end}}", DataKind::Object).unwrap();
        assert_eq!(template.render(&version_json(None)).unwrap(), "none");
    }
}
