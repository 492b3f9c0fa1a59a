//! `swarmctl version`.

use std::env::consts::{ARCH, OS};

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use swarm_api::constraint::normalize_arch;

use crate::client::Client;
use crate::engine::{Engine, api_path};
use crate::inspect::FormatFlags;
use crate::output;
use crate::target::DaemonTarget;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Options for `version`.
#[derive(Args, Debug)]
pub struct VersionFlags {
    #[command(flatten)]
    format: FormatFlags,
}

impl VersionFlags {
    /// Prints the client and daemon versions. The client version is printed even if the daemon is unreachable.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        let Some(format) = self.format.parse()? else {
            output::line(format_args!("swarmctl {VERSION}"))?;
            match async { Client::connect(target).await?.info().await }.await {
                Ok(info) => output::line(format_args!("swarmd   {}", info.version))?,
                Err(error) => output::diagnostic(format_args!("swarmd   unknown: {error:#}")),
            }
            return Ok(());
        };
        let server = match server_version(target).await {
            Ok(server) => server,
            Err(error) => {
                output::diagnostic(format_args!("failed to get daemon version: {error:#}"));
                Value::Null
            }
        };
        Ok(output::write_bytes(format.render(&version_json(server))?.as_bytes())?)
    }
}

/// Fetches the daemon version in Docker Engine API format.
async fn server_version(target: &DaemonTarget) -> Result<Value> {
    let client = Client::connect(target).await?;
    Engine::new(&client, None).get(api_path(&["version"], &[])).await
}

fn version_json(server: Value) -> Value {
    json!({
        "Client": {
            "Platform": { "Name": "swarmctl" },
            "Version": VERSION,
            // The client always uses the daemon's API version.
            "ApiVersion": server["ApiVersion"].as_str().unwrap_or_default(),
            "Os": OS,
            "Arch": normalize_arch(ARCH),
        },
        "Server": server,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::{DataKind, Template};

    #[test]
    fn version_fields_match_docker_templates() {
        let source =
            "{{.Client.Version}} {{.Client.APIVersion}} {{.Server.Version}} {{.Server.Os}}";
        let template = Template::parse(source, DataKind::Object).unwrap();
        let server = json!({"Version": "28", "ApiVersion": "1.51", "Os": "linux"});
        assert_eq!(
            template.render(&version_json(server)).unwrap(),
            format!("{VERSION} 1.51 28 linux")
        );
        let template =
            Template::parse("{{if .Server}}a{{else}}none{{end}}", DataKind::Object).unwrap();
        assert_eq!(template.render(&version_json(Value::Null)).unwrap(), "none");
    }
}
